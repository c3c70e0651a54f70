//! A user's servers, simulated in a [rack](crate::harness::rack), and helpers to run regent against them.

mod shape;
mod shop;
mod upstream;
mod with_a_cluster;

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::symlink;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_testing::registry::{Registry, in_network};

use self::upstream::Release;
use crate::harness::lab::{Result, State};
use crate::harness::other_host::write_client;
use crate::harness::place;
use crate::harness::process::says;
use crate::harness::program::{at, deploy, evidence_stays};
use crate::harness::rack::systems::{DEBIAN, System};
use crate::harness::rack::{self, Kind, NETWORK, Rack, Server};
use crate::harness::web::Web;
use crate::scenarios::expect;

pub use self::upstream::{BUSYBOX, VERSION};

/// The directory, below the owner's, that has a file for each stage that has passed.
const PASSED: &str = "passed";

/// Makes a server look used: it has had a login, and it holds lab directories as if regent also ran there.
const IS_USED: &str = "touch /run/motd.dynamic; mkdir -p /var/lib/regent/labs /run/regent/labs";

/// Moves root's SSH access to the user `admin`, and creates the file that a first use of `sudo` leaves.
const HAS_AN_ADMIN: &str = "
useradd --create-home admin
mv /root/.ssh /home/admin
touch /home/admin/.sudo_as_admin_successful
chown -R admin: /home/admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
";

/// Simulates one of the owner's containers on the bridge that pods also use.
const JOINS_THE_BRIDGE: &str = "
ip link show cni0 >/dev/null 2>&1 || ip link add cni0 type bridge
ip link add owners type veth peer name inside
ip link set owners master cni0
";

/// Removes that container's interface, and fails if it is already gone. Also removes the bridge, unless a node uses it.
const LEAVES_THE_BRIDGE: &str = "
ip link delete owners
[ -d /var/lib/regent-node ] || ip link delete cni0
";

/// A set of simulated servers, and the working directory of their owner.
pub struct Servers {
    /// The registry on the switch, if the scenario needs one.
    registry: Option<Registry>,
    /// The releases that the switch mirrors. Without any, regent uses the store's source build.
    releases: Vec<Release>,
    /// The switch's HTTP server.
    web: Web,
    rack: Rack,
    all: Vec<Server>,
    /// Each server as `cluster.yaml` names it.
    named: Vec<String>,
    /// More top-level keys for the file that `regent` writes.
    keys: String,
    /// The rack network in which regent runs.
    place: &'static str,
    /// This machine's state before the servers started.
    state: State,
    /// The owner's working directory, with the SSH configuration and `cluster.yaml`.
    directory: Utf8PathBuf,
}

impl Servers {
    /// Starts three Debian 13 servers.
    pub fn start() -> Result<Self> {
        Self::of(&[&DEBIAN; 3])
    }

    /// Starts one server per system. Servers after the third become workers.
    pub fn of(systems: &[&System]) -> Result<Self> {
        let (state, rack) = (State::new()?, Rack::new()?);
        let directory = rack.directory().join("owner");
        if !directory.exists() {
            fs::create_dir_all(directory.join(PASSED))?;
            evidence_stays(&directory)?;
            for file in ["key", "known_hosts"] {
                symlink(rack.directory().join(file), directory.join(file))?;
            }
            write_client(&directory)?;
        }
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80));
        let listener = in_network(Some(rack.network()?.as_path()), listen)?;
        let mut servers = Self {
            registry: None,
            releases: Vec::new(),
            web: Web::start(listener, rack.directory().join("www"))?,
            rack,
            all: Vec::new(),
            named: Vec::new(),
            keys: String::new(),
            place: "switch",
            state,
            directory,
        };
        for system in systems {
            servers.add(system)?;
        }
        Ok(servers)
    }

    /// Starts one more server, and returns its index.
    pub fn add(&mut self, system: &System) -> Result<usize> {
        self.add_as(Kind::Near, system)
    }

    /// Like `add`, in a second subnet that the switch routes to.
    pub fn add_far(&mut self, system: &System) -> Result<usize> {
        self.add_as(Kind::Far, system)
    }

    /// Like `add`, for any kind of server.
    pub fn add_as(&mut self, kind: Kind, system: &System) -> Result<usize> {
        let index = self.all.len();
        let server = Server {
            name: format!("server{}", index + 1),
            number: 21 + u8::try_from(index)?,
            kind,
        };
        // Listing a machine's files would take minutes under emulation.
        if self.rack.start(&server, system)? && !matches!(kind, Kind::Emulated) {
            self.rack.on(&server, IS_USED)?;
            self.remember_one(&server)?;
        }
        self.named.push(server.address());
        self.all.push(server);
        Ok(index)
    }

    /// Makes `regent` write a file with `install: host`.
    pub fn with_host_nodes(mut self) -> Self {
        self.keys.push_str("install: host\n");
        self
    }

    /// Sets or changes a name in the DNS of the servers' network. Answers are not cacheable.
    pub fn resolves(&self, name: &str, address: &str) -> Result {
        self.rack.resolve(name, address)
    }

    /// Runs one stage of a scenario, and returns its summary. On a rack from `REGENT_RACK`, a stage that has passed is
    /// skipped.
    pub fn stage(&self, name: &str, work: impl FnOnce() -> Result<String>) -> Result<String> {
        let passed = self.directory.join(PASSED).join(name);
        if !passed.exists() {
            let seen = work().map_err(|error| format!("stage {name}: {error}"))?;
            fs::write(&passed, seen)?;
        }
        Ok(fs::read_to_string(passed)?)
    }

    /// Makes the second server accept a user with `sudo` instead of root.
    pub fn with_an_admin(mut self) -> Result<Self> {
        self.on(1, HAS_AN_ADMIN)?;
        self.named[1].insert_str(0, "admin@");
        self.remember()?;
        Ok(self)
    }

    /// Removes the identity file from the SSH configuration. The key remains as `key` in the owner's directory.
    pub fn without_a_key(self) -> Result<Self> {
        let directory = self.directory()?;
        let known = format!("UserKnownHostsFile {directory}/known_hosts\n");
        fs::write(directory.join("ssh_config"), known)?;
        Ok(self)
    }

    /// Adds a [second interface](Rack::uplink) to a server and returns its address.
    pub fn uplink(&self, server: usize) -> Result<String> {
        self.rack.uplink(&self.all[server])
    }

    /// Moves regent to a network that reaches only second interfaces, and starts a jump host that has one. The jump
    /// host runs no commands. Returns its address.
    pub fn jump_host(&mut self) -> Result<String> {
        self.place = "office";
        let gate = self.rack.boot("gate", 3, &DEBIAN)?;
        self.rack.on(&gate, "chsh --shell /bin/false")?;
        self.rack.uplink(&gate)
    }

    /// Starts a jump host and configures `ssh` to reach all servers through it.
    pub fn behind_a_jump_host(mut self) -> Result<Self> {
        let (hosts, gate) = (self.addresses().0.join(" "), self.jump_host()?);
        let path = self.directory()?.join("ssh_config");
        let jump = format!("Host {hosts}\n  ProxyJump root@{gate}\n");
        fs::write(&path, fs::read_to_string(&path)? + &jump)?;
        Ok(self)
    }

    /// Writes a `cluster.yaml` with this name for all servers, and builds the command `regent ARGS…`.
    pub fn regent(&self, cluster: &str, args: &[&str]) -> Result<Command> {
        fs::write(self.cluster_file()?, self.file(cluster))?;
        self.command(args)
    }

    /// Like `regent`, with an endpoint address that is already in use in the servers' network.
    pub fn with_a_taken_endpoint(&self, cluster: &str, args: &[&str]) -> Result<Command> {
        let command = self.regent(cluster, args)?;
        let (_, free) = self.addresses();
        let taken = rack::address(1);
        self.edit(&format!("address: {free}"), &format!("address: {taken}"))?;
        Ok(command)
    }

    /// Runs `work` while the first server has one of its owner's containers on the pod bridge. The container must
    /// survive.
    pub fn beside_a_container<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.on(0, JOINS_THE_BRIDGE)?;
        let done = work()?;
        self.on(0, LEAVES_THE_BRIDGE)?;
        Ok(done)
    }

    /// Runs a script on the server with this index, counted from 0.
    pub fn on(&self, server: usize, script: &str) -> Result<String> {
        self.rack.on(&self.all[server], script)
    }

    /// Copies a directory in the first server's `/var/lib` to all the others.
    pub fn share(&self, directory: &str) -> Result {
        let shares = |other| {
            self.rack
                .call("share", other, &[&self.all[0].name, directory])
        };
        self.all[1..]
            .iter()
            .try_for_each(|other| shares(other).map(drop))
    }

    /// Permanently cuts the power of the server with this index, counted from 0.
    pub fn lose(&self, server: usize) -> Result {
        self.rack.call("cut", &self.all[server], &[]).map(drop)
    }

    /// Runs `work` while the last server is frozen.
    pub fn while_one_sleeps<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let last = self.all.last().ok_or("no server")?;
        self.while_these_sleep(std::slice::from_ref(last), work)
    }

    /// Runs `work` while all servers are frozen and use no CPU time.
    pub fn while_all_sleep<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.while_these_sleep(&self.all, work)
    }

    fn while_these_sleep<T>(&self, some: &[Server], work: impl FnOnce() -> Result<T>) -> Result<T> {
        let each = |verb| {
            some.iter()
                .try_for_each(|server| self.rack.call(verb, server, &[]).map(drop))
        };
        each("freeze")?;
        let done = work();
        each("thaw")?;
        done
    }

    /// Returns the path of `cluster.yaml`.
    pub fn cluster_file(&self) -> Result<Utf8PathBuf> {
        Ok(self.directory()?.join("cluster.yaml"))
    }

    /// Replaces `from` with `to` in `cluster.yaml`.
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

    /// Returns the servers' addresses and one free address.
    pub fn addresses(&self) -> (Vec<String>, String) {
        let addresses = self.all.iter().map(Server::address);
        (addresses.collect(), rack::address(10))
    }

    /// Builds the command `regent ARGS…` with the existing `cluster.yaml`.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        let mut command = self.program(env!("CARGO_BIN_EXE_regent"))?;
        command.arg("-f").arg(self.cluster_file()?).args(args);
        Ok(command)
    }

    /// Runs regent with the words of `line`, requires success, and returns its standard output.
    pub fn run(&self, line: &str) -> Result<String> {
        says(self.command(&Vec::from_iter(line.split_whitespace()))?)
    }

    /// Builds a command that runs a binary as the owner would: in the servers' network, or outside it if there is a
    /// jump host.
    pub fn program(&self, program: &str) -> Result<Command> {
        let (directory, (_, store)) = (self.directory()?, place::directories());
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = self.rack.from(self.place, program);
        command
            .current_dir(directory)
            .env("PATH", format!("{directory}:{path}"))
            .env("REGENT_STATE", directory.join("state"))
            .env("REGENT_STORE", store)
            .envs(self.mirror_variables());
        Ok(command)
    }

    /// Builds a `regent verify` that runs `regent ARGS` under load. The budget is wide because three servers that
    /// unpack images share two cores with the clients: single requests then take over a second, though none fails.
    pub fn under_load(&self, args: &str) -> Result<Command> {
        let during = at(&self.cluster_file()?, &format!("exec @regent {args}"));
        let file = fs::read_to_string(self.cluster_file()?)?;
        let name = file.lines().find_map(|line| line.strip_prefix("name: "));
        let mut verify =
            self.command(&["verify", "--json", "--budget", "10s", "--during", &during])?;
        verify.args(["--i-know-this-is", name.ok_or("a file without a name")?]);
        Ok(verify)
    }

    fn file(&self, cluster: &str) -> String {
        let (control_plane, workers) = self.named.split_at(3);
        let workers = match workers {
            [] => "count: 0".to_owned(),
            some => format!("machines: [{}]", some.join(", ")),
        };
        format!(
            "apiVersion: regent/v1\nname: {cluster}\nnetwork: {{cidr: {NETWORK}}}\ncontrolPlane: {{machines: [{}]}}\nworkers: {{{workers}}}\n\
             loadBalancer: {{on: controlPlane, address: {}}}\n{}",
            control_plane.join(", "),
            self.addresses().1,
            self.keys
        )
    }

    /// Returns the owner's working directory.
    pub fn directory(&self) -> Result<&Utf8Path> {
        Ok(&self.directory)
    }

    /// Deletes the servers and checks that nothing is left.
    pub fn end(self) -> Result {
        drop((self.registry, self.web));
        self.rack.end()?;
        self.state.nothing_is_left()
    }
}
