//! Machines as `ssh` shows them.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use camino::Utf8Path;
use futures::future::{join, join_all};
use jiff::Timestamp;

use super::interface::{self, Interface};
use super::reached::{are_reached, is_reached};
use super::ssh_session::{SshSession, run};
use super::{Machine, Peer};
use crate::config::Destination;
use crate::infra::lab::{self, Login, RemoteError};
use crate::infra::node::{ScriptFile, script_file};
use crate::plan::{NodePlan, NodeRole};

/// One `key=value` a line.
const LOOK: &str = include_str!("look.sh");

/// Whom it does not reach.
const REACH: ScriptFile = script_file!("reach.sh");

/// Where it tries them: the API, etcd's clients and members, kubelet.
const PORTS: [&str; 4] = ["6443", "2379", "2380", "10250"];

/// Who has an address.
const TAKEN: &str = include_str!("taken.sh");

/// Ends what listens on a machine for the look. It would end by itself, but until then Kubernetes would find its ports taken.
const CLOSE: &str = "systemctl stop regent-preflight.service";

/// What mends that a machine cannot be looked at.
pub(crate) const LOG_IN: &str = "`ssh HOST true` must work without a prompt, as root or as a user with passwordless `sudo`. Under `sudo`, regent \
 uses root's SSH keys and configuration: try `sudo ssh HOST true`, name a key (`ssh.key` in cluster.yaml, or \
 `--key`), or keep your agent (`sudo --preserve-env=SSH_AUTH_SOCK`)";

/// What was seen of machines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seen {
    /// Those that could be looked at.
    pub machines: Vec<Machine>,
    /// What `ssh` calls the others, and why not.
    pub closed: Vec<(String, String)>,
}

/// Why a machine could not be looked at.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LookError {
    /// `ssh` could not be started.
    #[error("cannot run ssh")]
    Ssh(#[from] std::io::Error),
    /// It, or the shell at its other end, has failed.
    #[error("{host}: {said}")]
    Refused {
        /// Which machine.
        host: String,
        /// What was said last.
        said: String,
    },
    /// It lacks the interface that is named.
    #[error("{host} has no address on {name}; it has {has}")]
    NoInterface {
        /// Which machine.
        host: String,
        /// Which interface.
        name: String,
        /// Its others.
        has: String,
    },
    /// The jump host before them hands on no connections.
    #[error(transparent)]
    Jump(#[from] RemoteError),
}

impl LookError {
    /// Which machine has refused, and what was said; an error where no machine is to blame.
    fn refusal(self) -> Result<(String, String), Self> {
        match self {
            Self::Refused { host, said } => Ok((host, said)),
            error @ (Self::Ssh(_) | Self::NoInterface { .. } | Self::Jump(_)) => Err(error),
        }
    }
}

/// Looks at machines, all at the same time; `config` is in the place of the user's `~/.ssh/config`. They are then asked whether they reach one another:
/// by the interface that is `named`, else in a network of all of them in which they do, else at the addresses by which their default routes lead out.
///
/// # Errors
/// When there is no `ssh`, or a machine lacks that interface.
pub async fn look(
    hosts: &[Destination],
    named: Option<&str>,
    config: Option<&Utf8Path>,
) -> Result<Seen, LookError> {
    let listed = hosts.iter().map(async |host| {
        let mut session = SshSession::begin(host, config)?;
        let said = session.run(&interface::LIST.plain()).await?;
        Ok((host, (interfaces(host, &said, named)?, session)))
    });
    let mut closed = Vec::new();
    let listed = split_failures(join_all(listed).await, &mut closed)?;
    let (hosts, (has, mut sessions)): (Vec<_>, (Vec<_>, Vec<_>)) = listed.into_iter().unzip();
    let chosen = match named {
        Some(_) => has.iter().map(|has| has.first()).collect(),
        None => interface::choose(&has, &mut sessions).await,
    };
    let told = chosen.into_iter().flatten();
    let mut told = told.map(|own| format!("own={}", own.address.addr()));
    let looks = hosts.into_iter().zip(sessions);
    let looks = looks.map(|(host, session)| (host, session, told.next().unwrap_or_default()));
    check_all(looks.collect(), &[], closed, ApiRoute::Never).await
}

/// The interfaces that a machine has listed; only those of a name, where one is given.
fn interfaces(
    host: &Destination,
    said: &str,
    named: Option<&str>,
) -> Result<Vec<Interface>, LookError> {
    let mut has: Vec<_> = said.lines().filter_map(Interface::read).collect();
    has.retain(|one| named.is_none_or(|name| one.name == name));
    match named {
        Some(name) if has.is_empty() => Err(LookError::NoInterface {
            host: host.to_string(),
            name: name.to_owned(),
            has: said.trim().replace('\n', ", "),
        }),
        _ => Ok(has),
    }
}

/// What was found where machines have let regent in; the others are added to `closed`.
fn split_failures<T>(
    all: Vec<Result<T, LookError>>,
    closed: &mut Vec<(String, String)>,
) -> Result<Vec<T>, LookError> {
    let mut found = Vec::new();
    for one in all {
        match one {
            Ok(one) => found.push(one),
            Err(error) => closed.push(error.refusal()?),
        }
    }
    Ok(found)
}

/// How etcd and the API on machines will be asked from here.
enum ApiRoute {
    /// Whoever makes the cluster need not.
    Never,
    Direct,
    Through(Login),
}

/// The same at those that these nodes are to be on, and at the addresses by which a cluster will know them. No disk is timed on which etcd will not write.
/// They also try the `members` that the cluster has already.
///
/// # Errors
/// As for [`look`], or when the jump host before them hands on no connections.
pub async fn look_at_nodes(nodes: &[&NodePlan], members: &[&NodePlan]) -> Result<Seen, LookError> {
    let jump = lab::jump_host(nodes.iter().filter_map(|node| node.machine.as_ref()));
    let machines = nodes.iter().filter_map(|node| {
        let (machine, etcd) = (node.machine.as_ref()?, node.role == NodeRole::ControlPlane);
        let told = format!("own={} etcd={etcd} pulls=false", machine.address);
        let session = SshSession::begin(&machine.login, None);
        Some(session.map(|session| (&machine.login, session, told)))
    });
    let asked = jump.map_or(ApiRoute::Direct, ApiRoute::Through);
    let members: Vec<_> = members
        .iter()
        .map(|node| node.address.to_string())
        .collect();
    check_all(
        machines.collect::<Result<_, _>>()?,
        &members,
        Vec::new(),
        asked,
    )
    .await
}

/// Whether somebody has an address in the network of a machine, that machine included.
///
/// # Errors
/// When the machine cannot be logged in to.
pub async fn is_taken(host: &Destination, address: Ipv4Addr) -> Result<bool, LookError> {
    let ask = format!("address={address}\n{TAKEN}");
    let said = run(host, None, &ask).await?;
    Ok(said.contains(&address.to_string()))
}

/// Looks at each machine, after its shell has been told a line of variables.
async fn check_all(
    looks: Vec<(&Destination, SshSession, String)>,
    members: &[String],
    mut closed: Vec<(String, String)>,
    asked: ApiRoute,
) -> Result<Seen, LookError> {
    let looks = looks.into_iter().map(async |(host, mut session, told)| {
        let begun = Timestamp::now();
        let said = session.run(&format!("{told}\n{LOOK}")).await?;
        Ok((read(host, &said, (begun, Timestamp::now())), session))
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
        let (mtu, ports) = (machine.mtu.to_string(), PORTS.join(" "));
        let script = REACH.with([&*mtu, &*ports].iter().chain(&peers));
        match peers.is_empty() {
            true => Ok(String::new()),
            false => session.run(&script).await,
        }
    }));
    let reached = async {
        match asked {
            ApiRoute::Never => Ok(vec![true; machines.len()]),
            ApiRoute::Direct => Ok(join_all(machines.iter().map(is_reached)).await),
            ApiRoute::Through(jump) => are_reached(jump, &machines).await,
        }
    };
    let (lost, reached) = join(lost, reached).await;
    // Also where it was not seen to listen: it may have begun since.
    join_all(sessions.iter_mut().map(|session| session.run(CLOSE))).await;
    join_all(sessions.into_iter().map(SshSession::end)).await;
    for (machine, (said, reached)) in machines.iter_mut().zip(lost.into_iter().zip(reached?)) {
        machine.reached = reached;
        match said {
            Ok(said) => (machine.lost, machine.unpinged) = out_of_reach(&said, &open, members),
            Err(error) => closed.push(error.refusal()?),
        }
    }
    Ok(Seen { machines, closed })
}

/// What stands behind `key=` in any line.
fn values(said: &str, key: &str) -> Vec<String> {
    let values = said
        .lines()
        .filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    values.map(str::to_owned).collect()
}

/// Reads a look that took from one moment to another, by this machine's clock.
fn read(host: &Destination, said: &str, (begun, ended): (Timestamp, Timestamp)) -> Machine {
    let all = |key: &str| values(said, key);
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
    // The other machines are told it in a script of root's, and somebody may have taken this one over.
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

/// Whom a machine has not reached, and who has answered no ping. A member that says nothing at all may be dead, which keeps nobody from joining.
fn out_of_reach(
    said: &str,
    open: &BTreeSet<String>,
    members: &[String],
) -> (Vec<Peer>, Vec<String>) {
    let (mut lost, mut unpinged) = (unreached(said, open), values(said, "unpinged"));
    let is_dead = |peer: &mut Peer| {
        members.contains(&peer.address)
            && unpinged.contains(&peer.address)
            && peer.ports.len() == PORTS.len()
    };
    let dead: Vec<_> = lost
        .extract_if(.., is_dead)
        .map(|peer| peer.address)
        .collect();
    unpinged.retain(|address| !dead.contains(address));
    unpinged.sort_unstable();
    (lost, unpinged)
}

/// Whom a machine has not reached. That a port refuses is as it should be, unless it is one of the `open`.
fn unreached(said: &str, open: &BTreeSet<String>) -> Vec<Peer> {
    let mut peers: Vec<Peer> = Vec::new();
    let mut lines: Vec<_> = said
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
