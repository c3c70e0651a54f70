//! A user's servers, simulated in a [rack](crate::harness::rack). Server number 1 is `server1`.

mod shape;
mod shop;
mod tutorial;
mod upstream;

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::symlink;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::layout::CLUSTER_RECORD;
use regent_testing::registry::{Registry, in_network};

use self::upstream::Release;
use crate::harness::check::Result;
use crate::harness::other_host::write_client;
use crate::harness::rack::systems::{DEBIAN, System};
use crate::harness::rack::{Kind, Rack, Server};
use crate::harness::regent::{Regent, as_user};
use crate::harness::state::State;
use crate::harness::web::Web;
use crate::harness::workspace::Workspace;
use crate::runner::journey::Fixture;

pub use self::tutorial::{BALANCER, ENDPOINT_NAME};
pub use self::upstream::{BUSYBOX, OLDER_VERSION, VERSION};

/// The addresses of the first servers.
pub const FIRST: &str = "198.18.0.21";
pub const SECOND: &str = "198.18.0.22";
pub const THIRD: &str = "198.18.0.23";
pub const FOURTH: &str = "198.18.0.24";

/// A free address in their network.
pub const ENDPOINT: &str = "198.18.0.10";

/// The address at which the owner reaches the jump host.
pub const GATE: &str = "203.0.113.3";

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
    /// This machine before the servers started.
    host: State,
    workspace: Workspace,
    /// The owner's working directory, with the SSH configuration and `cluster.yaml`.
    home: Utf8PathBuf,
    state: Utf8PathBuf,
}

impl Servers {
    /// Starts one server per system.
    pub fn start(workspace: &Workspace, systems: &[&System]) -> Result<Self> {
        let (host, rack) = (State::new()?, Rack::new(workspace)?);
        let (home, state) = workspace.directories(1)?;
        workspace.once("ssh", || {
            for file in ["key", "known_hosts"] {
                symlink(rack.directory().join(file), home.join(file))?;
            }
            write_client(&home)
        })?;
        let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80));
        let listener = in_network(Some(rack.network()?.as_path()), listen)?;
        let servers = Self {
            registry: None,
            releases: Vec::new(),
            web: Web::start(listener, rack.directory().join("www"))?,
            rack,
            all: Vec::new(),
            host,
            workspace: workspace.clone(),
            home,
            state,
        };
        systems
            .iter()
            .try_fold(servers, |servers, system| servers.and(Kind::Near, system))
    }

    /// Starts one more server.
    pub fn and(mut self, kind: Kind, system: &System) -> Result<Self> {
        let number = u8::try_from(self.all.len())? + 1;
        let server = Server {
            name: format!("server{number}"),
            number: 20 + number,
            kind,
        };
        // Listing a machine's files would take minutes under emulation.
        if self.rack.start(&server, system)? && matches!(kind, Kind::Near | Kind::Far) {
            self.rack.on(&server, IS_USED)?;
            self.remember_one(&server)?;
        }
        self.all.push(server);
        Ok(self)
    }

    fn server(&self, number: usize) -> &Server {
        &self.all[number - 1]
    }

    pub const fn workspace(&self) -> &Workspace {
        &self.workspace
    }

    /// Runs a script on a server's console, and returns its standard output.
    #[track_caller]
    pub fn on(&self, server: usize, script: &str) -> Result<String> {
        self.rack.on(self.server(server), script)
    }

    /// Copies a program of this machine into a server's `/usr/local/bin`.
    pub fn install(&self, server: usize, program: &str) -> Result {
        self.rack
            .put(self.server(server), "/usr/local/bin", &[program.into()])
    }

    pub fn on_all(&self, script: &str) -> Result {
        self.all
            .iter()
            .try_for_each(|server| self.rack.on(server, script).map(drop))
    }

    /// Like `on`, with the administrator's kubeconfig.
    #[track_caller]
    pub fn as_admin(&self, server: usize, script: &str) -> Result<String> {
        self.on(
            server,
            &format!("export KUBECONFIG=/etc/kubernetes/admin.conf\n{script}"),
        )
    }

    /// Sets or changes a name in the DNS of the servers' network. Answers are not cacheable.
    pub fn resolve(&self, name: &str, address: &str) -> Result {
        self.rack.resolve(name, address)
    }

    /// Makes a server accept the user `admin`, with `sudo`, instead of root.
    pub fn add_admin(&self, server: usize) -> Result {
        self.on(server, HAS_AN_ADMIN).map(drop)
    }

    /// Removes the identity file from the SSH configuration. The key remains as `key` in the owner's directory.
    pub fn forget_the_key(&self) -> Result {
        self.put(
            "ssh_config",
            format!("UserKnownHostsFile {}/known_hosts\n", self.home),
        )
    }

    pub fn add_to_ssh_config(&self, lines: &str) -> Result {
        self.put(
            "ssh_config",
            fs::read_to_string(self.home.join("ssh_config"))? + lines,
        )
    }

    /// Adds a [second interface](Rack::uplink) to a server and returns its address.
    pub fn uplink(&self, server: usize) -> Result<String> {
        self.rack.uplink(self.server(server))
    }

    /// Starts a jump host at [`GATE`], which runs no commands. From now on regent reaches only it and second interfaces.
    pub fn start_jump_host(&self) -> Result {
        let gate = self.rack.boot("gate", 3, &DEBIAN)?;
        self.rack.on(&gate, "chsh --shell /bin/false")?;
        self.rack.uplink(&gate).map(drop)
    }

    /// Starts a jump host and configures `ssh` to reach all servers through it.
    pub fn hide_behind_a_jump_host(&self) -> Result {
        self.start_jump_host()?;
        self.add_to_ssh_config(&format!("Host 198.18.0.*\n  ProxyJump root@{GATE}\n"))
    }

    /// Runs `work` while the first server has one of its owner's containers on the pod bridge. The container must
    /// survive.
    pub fn beside_a_container<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.on(1, JOINS_THE_BRIDGE)?;
        let done = work();
        self.on(1, LEAVES_THE_BRIDGE)?;
        done
    }

    /// Permanently cuts the power of a server.
    pub fn lose(&self, server: usize) -> Result {
        self.rack.call("cut", self.server(server), &[]).map(drop)
    }

    /// Runs `work` while these servers are frozen and use no CPU time.
    pub fn while_frozen<T>(
        &self,
        servers: &[usize],
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let each = |verb| {
            servers
                .iter()
                .try_for_each(|it| self.rack.call(verb, self.server(*it), &[]).map(drop))
        };
        each("freeze")?;
        let done = work();
        each("thaw")?;
        done
    }

    /// Gives the cluster that `init --ssh` described its journey's name. Names are unique on a host, which both lanes share.
    pub fn rename_the_cluster(&self) -> Result {
        let name = self.workspace.name();
        self.edit("\nname: servers\n", &format!("\nname: {name}\n"))
    }

    /// A command line with the cluster's name as consent.
    pub fn confirmed(&self, line: &str) -> Result<String> {
        let name = self.shell("sed -n 's/^name: //p' cluster.yaml")?;
        Ok(format!("{line} --i-know-this-is {}", name.trim()))
    }

    /// Runs a command that needs consent, and requires success.
    #[track_caller]
    pub fn run_confirmed(&self, line: &str) -> Result<String> {
        self.run(&self.confirmed(line)?)
    }

    /// Deletes `cluster.yaml` and regent's record, as if regent had never seen the cluster.
    pub fn forget_the_cluster(&self) -> Result {
        for server in self
            .all
            .iter()
            .filter(|it| self.rack.directory().join(&it.name).join("pid").exists())
        {
            self.rack.on(server, &format!("rm -f {CLUSTER_RECORD}"))?;
        }
        self.shell("rm -rf cluster.yaml cluster-patches \"$REGENT_STATE\"/*")
            .map(drop)
    }
}

impl Regent for Servers {
    fn directory(&self) -> &Utf8Path {
        &self.home
    }

    /// The owner is in the servers' network, or outside it if there is a jump host.
    fn program(&self, program: &str) -> Command {
        let place = if self.rack.directory().join("gate").exists() {
            "office"
        } else {
            "switch"
        };
        let mut command = self.rack.from(place, program);
        command.envs(self.mirror_variables());
        as_user(command, &self.home, &self.state)
    }
}

impl Fixture for Servers {
    fn works(&self) -> Result {
        self.works_if_it_exists()
    }

    fn keep(self) -> Result<bool> {
        println!(
            "        vmtests/rack/rack on {} server1 COMMAND",
            self.rack.directory()
        );
        self.rack.keep().map(|()| true)
    }

    fn end(self) -> Result {
        drop((self.registry, self.web));
        self.rack.end()?;
        // After a resume, this machine's recorded state has the rack in it.
        match self.workspace.is_resumed() {
            true => Ok(()),
            false => self.host.nothing_is_left(),
        }
    }
}
