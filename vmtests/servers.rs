//! Servers that somebody has: Debian in containers, each with an SSH server, in a network of their own. regent's own labs are only how they
//! come to be.

mod with_a_cluster;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent::image::NodeImage;
use regent::plan::{NodePlan, NodeRole, Plan};
use regent::provider::Fault;
use regent::spec::MachineAddress;

use crate::admin;
use crate::gate::Gate;
use crate::lab::{Result, Running, State, holder, planned};
use crate::other_host::write_client;
use crate::place;
use crate::process::says;
use crate::program::{at, deploy, evidence_stays};
use crate::scenarios::expect;
use crate::systems::{DEBIAN, System, installed};

/// What makes a container that a lab has booted any server: Kubernetes is not there, and `/var/lib` is on a disk, on which containers can be. regent may run on
/// it as well, with its labs. Before its own address stands Docker's, where that place is free, which is the same on every server.
const BARE: &str = "
systemctl disable --quiet --now containerd kubelet haproxy keepalived 2>/dev/null || true
rm -f /usr/bin/kube* /usr/bin/containerd* /usr/bin/ctr /usr/bin/etcd*
mkdir /var/lib/kubelet/lib
for directory in /var/lib/*; do
    case $directory in
    */containerd | */etcd | */kubelet) ;;
    *) cp -a $directory /var/lib/kubelet/lib ;;
    esac
done
mount --bind /var/lib/kubelet/lib /var/lib
mkdir -p /var/lib/regent/labs
ip route | sed -n 's/ via .*//p' | grep / | while read -r pods; do ip route delete $pods; done
ip link add docker0 index 2 type bridge 2>/dev/null || ip link add docker0 type bridge
ip address add 172.17.0.1/16 dev docker0
ip link set docker0 up
";

/// All that a server's owner would mind: files, addresses, routes, rules, settings of the network, services. An address that has just come is
/// `tentative` for a second or two.
const SHAPE: &str = "
find / -xdev \\( -path /tmp -o -path /var/log -o -path /var/tmp \\) -prune -o -printf '%p %m %s\\n' | grep -v '^/root/\\|^/ ' | sort
find /var/lib -xdev -printf '%p %m %s\\n' | grep -v ' /var/lib/systemd' | sort
ip -o address | sed 's/ tentative\\| *valid_lft.*//g'
ip route
nft list ruleset
grep -rs '' /proc/sys/net | grep -v -e conntrack_count -e /neigh/ | sort
systemctl list-units --all --no-legend --plain --type service | awk '{print $1, $3}' | grep -v '^user\\|^systemd-'
find /sys/fs/cgroup -type d -name '*regent*'
";

/// Has a container of its owner's be on the bridge that pods have too.
const JOINS_THE_BRIDGE: &str = "
ip link show cni0 >/dev/null 2>&1 || ip link add cni0 type bridge
ip link add owners type veth peer name inside
ip link set owners master cni0
";

/// Has it go, which fails if somebody else has done that, and the bridge where that is not a node's too.
const LEAVES_THE_BRIDGE: &str = "
ip link delete owners
[ -d /var/lib/regent-node ] || ip link delete cni0
";

/// The servers.
pub struct Servers {
    // Dropped before the state, which then takes the lab down.
    running: Running,
    state: State,
    plan: Plan,
    /// What their owner has: a configuration of `ssh`, a file.
    directory: tempfile::TempDir,
    shape: Vec<String>,
    /// The jump host that alone leads to them.
    gate: Option<Gate>,
}

impl Servers {
    /// Starts as many as a cluster has control-plane nodes.
    pub fn start(image: &NodeImage) -> Result<Self> {
        Self::with(&DEBIAN, image)
    }

    /// The same with another system.
    pub fn with(system: &System, image: &NodeImage) -> Result<Self> {
        let image = installed(system, image)?;
        Self::prepared(&image, &[NodeRole::ControlPlane], |_, _, _| BARE.to_owned())
    }

    /// The same and as many more as it has workers.
    pub fn with_workers(image: &NodeImage) -> Result<Self> {
        let roles = [NodeRole::ControlPlane, NodeRole::Worker];
        Self::prepared(&installed(&DEBIAN, image)?, &roles, |_, _, _| {
            BARE.to_owned()
        })
    }

    /// Has regent enter the second of them as somebody who has `sudo`, and not as root.
    pub fn with_an_admin(mut self) -> Result<Self> {
        let second = self.plan.nodes.get_mut(1).ok_or("no server")?;
        self.running.push(second, admin::sudo()?)?;
        self.running.run(second, admin::COMES)?;
        self.shape[1] = self.running.run(second, SHAPE)?;
        second.machine = Some(MachineAddress {
            user: Some("admin".to_owned()),
            address: second.address,
        });
        Ok(self)
    }

    /// Starts nodes of these roles, of which all but load balancers become the servers, and runs a script of its own on each, made of what the
    /// one before has said.
    fn prepared(
        image: &NodeImage,
        roles: &[NodeRole],
        script: impl Fn(&Plan, &NodePlan, &str) -> String,
    ) -> Result<Self> {
        let state = State::new()?;
        let mut plan = planned("rack")?;
        plan.nodes.retain(|node| roles.contains(&node.role));
        let running = Running::start(state.path(), &plan, image)?;
        let mut said = String::new();
        for node in &plan.nodes {
            running.boot(node)?;
            said = running.run(node, &script(&plan, node, &said))?;
        }
        plan.nodes
            .retain(|node| node.role != NodeRole::LoadBalancer);
        let mut servers = Self {
            state,
            plan,
            running,
            directory: tempfile::tempdir()?,
            shape: Vec::new(),
            gate: None,
        };
        servers.shape = servers.shapes()?;
        evidence_stays(servers.directory()?)?;
        servers.let_in()?;
        Ok(servers)
    }

    /// Has this machine, where regent then runs, reach them by nothing but a jump host, as `ssh` is told. Nobody can run anything there.
    pub fn behind_a_jump_host(mut self, image: &NodeImage) -> Result<Self> {
        let directory = self.directory()?;
        let client = &self.running.lab.secrets().client.public;
        fs::write(directory.join("key.pub"), client)?;
        let holder = holder(&self.state.lab(&self.plan))?;
        let gate = Gate::open(holder, image, directory, "/usr/sbin/nologin")?;
        let (addresses, _) = self.addresses();
        let jump = format!(
            "Host {}\n  ProxyJump root@{}\n",
            addresses.join(" "),
            Gate::ADDRESS
        );
        for (file, more) in [("known_hosts", gate.known()?), ("ssh_config", jump)] {
            let path = directory.join(file);
            fs::write(&path, fs::read_to_string(&path)? + &more)?;
        }
        self.gate = Some(gate);
        Ok(self)
    }

    /// What each is like now.
    fn shapes(&self) -> Result<Vec<String>> {
        let nodes = self.plan.nodes.iter();
        nodes.map(|node| self.running.run(node, SHAPE)).collect()
    }

    /// Fails where one of them is not as it was at first.
    pub fn are_as_before(&self) -> Result {
        for ((node, before), now) in self.plan.nodes.iter().zip(&self.shape).zip(self.shapes()?) {
            let of = |text: &str, other: &str| -> Vec<String> {
                let other: std::collections::BTreeSet<_> = other.lines().collect();
                let lines = text.lines().filter(|line| !other.contains(line));
                lines.take(20).map(str::to_owned).collect()
            };
            let (gone, new) = (of(before, &now), of(&now, before));
            if !gone.is_empty() || !new.is_empty() {
                return Err(format!("{}: gone {gone:#?}, new {new:#?}", node.name).into());
            }
        }
        Ok(())
    }

    /// Has `ssh` know the servers and be known to them, as its user's configuration would.
    fn let_in(&self) -> Result {
        let directory = self.directory()?;
        let secrets = self.running.lab.secrets();
        let known = self.plan.nodes.iter().map(|node| {
            let key = &secrets.hosts[&node.name].public;
            format!("{} {key}\n", node.address)
        });
        fs::write(directory.join("known_hosts"), known.collect::<String>())?;
        let key = directory.join("key");
        fs::write(&key, &secrets.client.private)?;
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
        write_client(directory)
    }

    /// `regent ARGS…` from within their network, for a cluster of this name on all of them.
    pub fn regent(&self, cluster: &str, args: &[&str]) -> Result<Command> {
        fs::write(self.cluster_file()?, self.file(cluster))?;
        self.command(args)
    }

    /// The same with an endpoint that somebody in their network has.
    pub fn with_a_taken_endpoint(&self, cluster: &str, args: &[&str]) -> Result<Command> {
        let command = self.regent(cluster, args)?;
        let (_, free) = self.addresses();
        let taken = self.plan.network.gateway;
        self.edit(&format!("address: {free}"), &format!("address: {taken}"))?;
        Ok(command)
    }

    /// Does something while the first of them has a container of its owner's, on the bridge that pods have too. It must still be there afterwards.
    pub fn beside_a_container<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.on(0, JOINS_THE_BRIDGE)?;
        let done = work()?;
        self.on(0, LEAVES_THE_BRIDGE)?;
        Ok(done)
    }

    /// Runs a script on one of them, the first being 0.
    pub fn on(&self, server: usize, script: &str) -> Result<String> {
        let server = self.plan.nodes.get(server).ok_or("no such server")?;
        self.running.run(server, script)
    }

    /// One of them loses its power for good, the first being 0.
    pub fn lose(&self, server: usize) -> Result {
        let server = self.plan.nodes.get(server).ok_or("no such server")?;
        self.running.inject(server, Fault::PowerCut)?;
        Ok(())
    }

    /// Does something while the last of them does not answer.
    pub fn while_one_sleeps<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let last = self.plan.nodes.last().ok_or("no server")?;
        self.running.inject(last, Fault::Pause)?;
        let done = work();
        self.running.heal(last)?;
        done
    }

    /// Where the cluster's file is.
    pub fn cluster_file(&self) -> Result<Utf8PathBuf> {
        Ok(self.directory()?.join("cluster.yaml"))
    }

    /// Has Kubernetes go from the first of them, as its owner would take it out. What a regent has that runs there must still be there.
    pub fn clear_first(&self) -> Result {
        let script = format!("ls -d /var/lib/regent/labs /run/regent/labs\n{BARE}");
        self.on(0, &script).map(drop)
    }

    /// Replaces something in that file.
    pub fn edit(&self, from: &str, to: &str) -> Result {
        let path = self.cluster_file()?;
        let text = fs::read_to_string(&path)?;
        expect(text.contains(from), format!("`{from}` in {text}"))?;
        Ok(fs::write(path, text.replace(from, to))?)
    }

    /// Applies a manifest that has a deployment `app`, and waits until that is rolled out.
    pub fn deploys(&self, manifest: &str) -> Result {
        deploy(manifest, self.directory()?, |args| {
            says(self.command(args)?)
        })
    }

    /// Their addresses, and a free one.
    pub fn addresses(&self) -> (Vec<String>, String) {
        let addresses = self.plan.nodes.iter().map(|node| node.address.to_string());
        (addresses.collect(), self.plan.network.endpoint.to_string())
    }

    /// `regent ARGS…` from within their network, or from before the jump host, with the file that is there.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        let (directory, file) = (self.directory()?, self.cluster_file()?);
        let (_, store) = place::directories();
        let path = std::env::var("PATH").unwrap_or_default();
        let regent = env!("CARGO_BIN_EXE_regent");
        let mut command = match self.gate {
            None => self.running.lab.command(regent),
            Some(_) => Command::new(regent),
        };
        command
            .args(["-f", file.as_str()])
            .args(args)
            .current_dir(directory)
            .stdin(std::process::Stdio::null())
            .env("PATH", format!("{directory}:{path}"))
            .env("REGENT_STATE", directory.join("state"))
            .env("REGENT_STORE", store);
        Ok(command)
    }

    /// `regent verify`, which does what `regent ARGS` does while clients use the cluster. Three servers that unpack images have the same two cores
    /// as their clients: single requests then take over a second, and none fails.
    pub fn under_load(&self, args: &str) -> Result<Command> {
        let during = at(&self.cluster_file()?, &format!("exec @regent {args}"));
        self.command(&["verify", "--json", "--budget", "10s", "--during", &during])
    }

    fn file(&self, cluster: &str) -> String {
        let workers = match self.machines(NodeRole::Worker) {
            none if none.is_empty() => "count: 0".to_owned(),
            some => format!("machines: [{some}]"),
        };
        format!(
            "apiVersion: regent/v1\nname: {cluster}\nnetwork: {{cidr: {}}}\ncontrolPlane: {{machines: [{}]}}\nworkers: {{{workers}}}\n\
             loadBalancer: {{on: controlPlane, address: {}}}\n",
            self.plan.network.cidr,
            self.machines(NodeRole::ControlPlane),
            self.plan.network.endpoint
        )
    }

    /// Those for a role, as the cluster's file names them.
    fn machines(&self, role: NodeRole) -> String {
        let named = self.plan.nodes_with(role).map(|node| match &node.machine {
            Some(machine) => machine.to_string(),
            None => node.address.to_string(),
        });
        named.collect::<Vec<_>>().join(", ")
    }

    /// Where their owner works.
    pub fn directory(&self) -> Result<&Utf8Path> {
        Ok(self.directory.path().try_into()?)
    }

    /// Takes them away.
    pub fn end(self) -> Result {
        drop(self.running);
        self.state.down(&self.plan)?;
        self.gate.map_or(Ok(()), Gate::close)?;
        self.state.nothing_is_left()
    }
}
