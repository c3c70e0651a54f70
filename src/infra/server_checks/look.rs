//! Collects facts about servers over SSH.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use camino::Utf8Path;
use futures::future::{join, join_all};
use jiff::Timestamp;
use regent_model::config::Destination;
use regent_model::config::layout::API_PORT;
use regent_model::plan::{Layout, NodePlan, NodeRole};

use super::interface::{self, Interface};
use super::reached::{are_reached, is_reached};
use super::ssh_session::SshSession;
use super::{Machine, Peer};
use crate::lab::{self, Login, RemoteError};
use crate::node::{ScriptFile, script_file};

/// Prints a server's facts, one `key=value` per line.
const LOOK: &str = include_str!("look.sh");

/// Prints the peers that a server cannot reach.
const REACH: ScriptFile = script_file!("reach.sh");

/// The ports to test besides the API's: etcd's client and peer ports, and the kubelet.
const PORTS: [&str; 3] = ["2379", "2380", "10250"];

/// Stops the check's listeners. They expire by themselves, but until then they would block Kubernetes' ports.
const CLOSE: &str = "systemctl stop regent-preflight.service";

/// The hint for a server that regent cannot log in to.
pub const LOG_IN: &str = "`ssh HOST true` must work without a prompt, as root or as a user with passwordless `sudo`. regent uses \
 the SSH agent and configuration of the user who runs it, so run it without `sudo`, or name a key (`ssh.key` in \
 cluster.yaml, or `--key`)";

/// The facts about a set of servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InspectedServers {
    /// The servers that were checked.
    pub machines: Vec<Machine>,
    /// The SSH destination and the error of each other server.
    pub closed: Vec<(String, String)>,
}

/// Why a server could not be checked.
#[derive(Debug, thiserror::Error)]
pub enum InspectionError {
    /// `ssh` could not be started.
    #[error("cannot run ssh")]
    Ssh(#[from] std::io::Error),
    /// `ssh` or the remote shell failed.
    #[error("{host}: {said}")]
    Refused {
        /// The server.
        host: String,
        /// The error message.
        said: String,
    },
    /// The server lacks the named interface.
    #[error("{host} has no address on {name}; it has {has}")]
    NoInterface {
        /// The server.
        host: String,
        /// The interface.
        name: String,
        /// The interfaces that it has.
        has: String,
    },
    /// The jump host does not forward connections.
    #[error(transparent)]
    Jump(#[from] RemoteError),
}

impl InspectionError {
    /// Returns the server and its message, or the error itself if it is not one server's fault.
    fn refusal(self) -> Result<(String, String), Self> {
        match self {
            Self::Refused { host, said } => Ok((host, said)),
            error @ (Self::Ssh(_) | Self::NoInterface { .. } | Self::Jump(_)) => Err(error),
        }
    }
}

/// Checks servers concurrently; `config` replaces the user's `~/.ssh/config`. Then tests that they reach each other: on
/// the `named` interface, or else in a working shared network, or else at the addresses of their default routes.
///
/// When `ssh` is missing, or a server lacks the named interface.
pub async fn inspect_servers(
    hosts: &[Destination],
    named: Option<&str>,
    config: Option<&Utf8Path>,
) -> Result<InspectedServers, InspectionError> {
    let listed = hosts.iter().map(async |host| {
        let mut session = SshSession::begin(host, config)?;
        let output = session.run(&interface::LIST.plain()).await?;
        Ok((host, (interfaces(host, &output, named)?, session)))
    });
    let mut closed = Vec::new();
    let listed = split_failures(join_all(listed).await, &mut closed)?;
    let (hosts, (has, mut sessions)): (Vec<_>, (Vec<_>, Vec<_>)) = listed.into_iter().unzip();
    let chosen = match named {
        Some(_) => has.iter().map(|has| has.first()).collect(),
        None => interface::choose(&has, &mut sessions).await,
    };
    let variables = chosen.into_iter().flatten();
    let mut variables = variables.map(|own| format!("own={}", own.address.addr()));
    let looks = hosts.into_iter().zip(sessions);
    let looks = looks.map(|(host, session)| (host, session, variables.next().unwrap_or_default()));
    check_all(looks.collect(), &[], closed, ApiRoute::Never, API_PORT).await
}

/// Parses a server's interfaces, keeping only the `named` one if given.
fn interfaces(
    host: &Destination,
    output: &str,
    named: Option<&str>,
) -> Result<Vec<Interface>, InspectionError> {
    let mut has: Vec<_> = output.lines().filter_map(Interface::read).collect();
    has.retain(|one| named.is_none_or(|name| one.name == name));
    match named {
        Some(name) if has.is_empty() => Err(InspectionError::NoInterface {
            host: host.to_string(),
            name: name.to_owned(),
            has: output.trim().replace('\n', ", "),
        }),
        _ => Ok(has),
    }
}

/// Returns the successful results, and adds the failed servers to `closed`.
fn split_failures<T>(
    all: Vec<Result<T, InspectionError>>,
    closed: &mut Vec<(String, String)>,
) -> Result<Vec<T>, InspectionError> {
    let mut found = Vec::new();
    for one in all {
        match one {
            Ok(one) => found.push(one),
            Err(error) => closed.push(error.refusal()?),
        }
    }
    Ok(found)
}

/// How this host will reach etcd and the API on the servers.
enum ApiRoute {
    /// It will not: another tool creates the cluster.
    Never,
    Direct,
    Through(Login),
}

/// Like [`inspect_servers`], for the servers of these nodes at their cluster addresses. Disk latency is measured only where etcd
/// will run. The servers also test their connections to the cluster's existing `members`.
///
/// # Errors
/// As for [`inspect_servers`], or when the jump host does not forward connections.
pub async fn inspect_nodes(
    layout: &Layout,
    nodes: &[&NodePlan],
    members: &[&NodePlan],
) -> Result<InspectedServers, InspectionError> {
    let places = format!(
        "api_port={} etcd_data={}",
        layout.api_port, layout.etcd_data_dir
    );
    let jump = lab::jump_host(nodes.iter().filter_map(|node| node.machine.as_ref()));
    let machines = nodes.iter().filter_map(|node| {
        let (machine, etcd) = (node.machine.as_ref()?, node.role == NodeRole::ControlPlane);
        let variables = format!("own={} etcd={etcd} pulls=false {places}", machine.address);
        let session = SshSession::begin(&machine.login, None);
        Some(session.map(|session| (&machine.login, session, variables)))
    });
    let route = jump.map_or(ApiRoute::Direct, ApiRoute::Through);
    let members: Vec<_> = members
        .iter()
        .map(|node| node.address.to_string())
        .collect();
    check_all(
        machines.collect::<Result<_, _>>()?,
        &members,
        Vec::new(),
        route,
        layout.api_port,
    )
    .await
}

/// Checks each server, after setting a line of shell variables.
async fn check_all(
    looks: Vec<(&Destination, SshSession, String)>,
    members: &[String],
    mut closed: Vec<(String, String)>,
    route: ApiRoute,
    api_port: u16,
) -> Result<InspectedServers, InspectionError> {
    let looks = looks
        .into_iter()
        .map(async |(host, mut session, variables)| {
            let begun = Timestamp::now();
            let output = session.run(&format!("{variables}\n{LOOK}")).await?;
            Ok((read(host, &output, (begun, Timestamp::now())), session))
        });
    let looked = split_failures(join_all(looks).await, &mut closed)?;
    let (mut machines, mut sessions): (Vec<_>, Vec<_>) = looked.into_iter().unzip();
    let open: BTreeSet<_> = machines.iter().flat_map(|one| one.open.clone()).collect();
    let each = machines.iter().zip(&mut sessions);
    let lost = join_all(each.map(async |(machine, session)| {
        let peers = machines
            .iter()
            .map(|peer| &peer.address)
            .chain(members)
            .map(String::as_str);
        let peers = peers.filter(|peer| !peer.is_empty() && *peer != machine.address);
        let peers: Vec<_> = peers.collect();
        let (mtu, ports) = (
            machine.mtu.to_string(),
            format!("{api_port} {}", PORTS.join(" ")),
        );
        let script = REACH.with_arguments([&*mtu, &*ports].iter().chain(&peers));
        match peers.is_empty() {
            true => Ok(String::new()),
            false => session.run(&script).await,
        }
    }));
    let reached = async {
        match route {
            ApiRoute::Never => Ok(vec![true; machines.len()]),
            ApiRoute::Direct => {
                Ok(join_all(machines.iter().map(|it| is_reached(it, api_port))).await)
            }
            ApiRoute::Through(jump) => are_reached(jump, &machines, api_port).await,
        }
    };
    let (lost, reached) = join(lost, reached).await;
    // Stop the listeners everywhere: they may have started after they were checked.
    join_all(sessions.iter_mut().map(|session| session.run(CLOSE))).await;
    join_all(sessions.into_iter().map(SshSession::end)).await;
    for (machine, (output, reached)) in machines.iter_mut().zip(lost.into_iter().zip(reached?)) {
        machine.reached = reached;
        match output {
            Ok(output) => (machine.lost, machine.unpinged) = out_of_reach(&output, &open, members),
            Err(error) => closed.push(error.refusal()?),
        }
    }
    Ok(InspectedServers { machines, closed })
}

/// Returns the value of every `key=` line.
pub(super) fn values(output: &str, key: &str) -> Vec<String> {
    let values = output
        .lines()
        .filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    values.map(str::to_owned).collect()
}

/// Parses a server's facts. `begun` and `ended` bracket the check, by this host's clock.
fn read(host: &Destination, output: &str, (begun, ended): (Timestamp, Timestamp)) -> Machine {
    let all = |key: &str| values(output, key);
    let text = |key: &str| all(key).into_iter().next().unwrap_or_default();
    let number = |key: &str| text(key).parse().unwrap_or(0);
    let seconds = |moment: Timestamp| moment.as_duration().as_secs_f64();
    let moment = |key: &str, otherwise| text(key).parse().unwrap_or(seconds(otherwise));
    let (behind, ahead) = (
        seconds(begun) - moment("begin", begun),
        moment("end", ended) - seconds(ended),
    );
    let skew = behind.max(ahead).max(0.0);
    let sync: Option<f64> = text("sync").parse().ok();
    // Validate the address: root scripts on other servers receive it, and this server may be compromised.
    let address: Option<Ipv4Addr> = text("address").parse().ok();
    Machine {
        host: host.to_owned(),
        name: text("name"),
        system: text("system"),
        architecture: text("architecture"),
        id: text("machine"),
        product: text("product"),
        processors: number("processors"),
        memory_mib: number("memory") / 1024,
        swaps: all("swap"),
        cgroup: text("cgroup"),
        uptime: Duration::from_secs(number("uptime")),
        outdated: !all("outdated").is_empty(),
        address: address.map_or_else(String::new, |address| address.to_string()),
        interface: Interface::read(&text("interface")),
        own: all("own").is_empty(),
        routed: all("route").is_empty(),
        mtu: number("mtu"),
        modules: all("module"),
        forwards: text("forward") != "0",
        drops: !all("drops").is_empty(),
        new_nft_sets: all("set"),
        unfiltered: all("unfiltered"),
        containers: all("container"),
        containerd: all("containerd").into_iter().next(),
        cri: all("cri").is_empty(),
        resolver: all("resolver").into_iter().next(),
        resolves: all("names").is_empty(),
        ports: all("port"),
        open: all("open").into_iter().collect(),
        kubernetes: all("kubernetes"),
        free_mib: number("free"),
        sync: sync.and_then(|sync| Duration::try_from_secs_f64(sync).ok()),
        skew: Duration::try_from_secs_f64(skew).unwrap_or(Duration::MAX),
        lost: Vec::new(),
        unpinged: Vec::new(),
        reached: true,
    }
}

/// Returns the peers that a server could not reach, and those that answered no ping. A completely silent member may be
/// dead, which does not block a join.
fn out_of_reach(
    output: &str,
    open: &BTreeSet<String>,
    members: &[String],
) -> (Vec<Peer>, Vec<String>) {
    let (mut lost, mut unpinged) = (unreached(output, open), values(output, "unpinged"));
    let is_dead = |peer: &mut Peer| {
        members.contains(&peer.address)
            && unpinged.contains(&peer.address)
            && peer.ports.len() > PORTS.len()
    };
    let dead: Vec<_> = lost
        .extract_if(.., is_dead)
        .map(|peer| peer.address)
        .collect();
    unpinged.retain(|address| !dead.contains(address));
    unpinged.sort_unstable();
    (lost, unpinged)
}

/// Returns the peers that a server could not reach. A refused connection is fine, unless the port is among the `open`
/// ones.
fn unreached(output: &str, open: &BTreeSet<String>) -> Vec<Peer> {
    let mut peers: Vec<Peer> = Vec::new();
    let mut lines: Vec<_> = output
        .lines()
        .filter_map(|line| line.split_once('='))
        .filter(|(what, value)| match *what {
            "refused" => open.contains(*value),
            other => other != "unpinged",
        })
        .collect();
    lines.sort_unstable();
    for (what, value) in lines {
        let (address, port) = value.split_once(' ').unwrap_or((value, ""));
        let place = peers.iter().position(|peer| peer.address == address);
        let place = place.unwrap_or_else(|| {
            peers.push(Peer {
                address: address.to_owned(),
                ports: Vec::new(),
                packets: false,
            });
            peers.len() - 1
        });
        match what {
            "packet" => peers[place].packets = true,
            _ => peers[place].ports.push(port.to_owned()),
        }
    }
    peers
}

#[cfg(test)]
mod tests;
