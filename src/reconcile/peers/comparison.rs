//! Compares a new server with its peer, and with what the cluster's workloads need there.
//!
//! A requirement is tested on both servers. It refuses the join only if the peer meets it: what the peer lacks too
//! works there anyway, or is in use nowhere.

use std::collections::BTreeSet;
use std::net::IpAddr;

use regent_clients::kubernetes::{HostNeed, Needed};
use regent_infra::node::quoted;
use regent_infra::os::{DEBIAN, Family};
use serde_json::Value;

use super::replica::Replica;
use super::static_pods::{command_line, with_name};
use super::substitution::has_word;
use super::{Gap, Pair};

/// Kernel limits that workloads depend on. `describe-server.sh` prints them.
const LIMITS: [&str; 4] = [
    "fs.inotify.max_user_instances",
    "fs.inotify.max_user_watches",
    "vm.max_map_count",
    "vm.nr_hugepages",
];

/// The directories in which each family keeps added CA certificates, and the command that activates them.
const DEBIAN_ANCHORS: (&str, &str) = (
    "/usr/local/share/ca-certificates/",
    "update-ca-certificates",
);
const RHEL_ANCHORS: (&str, &str) = ("/etc/pki/ca-trust/source/anchors/", "update-ca-trust");

/// Something that the new server should have.
#[derive(Debug)]
pub(crate) struct Requirement {
    /// The argument of `test-server-has.sh`.
    pub(crate) question: String,
    gap: Gap,
    /// Whether to warn even if the peer lacks it too.
    always: bool,
}

impl Requirement {
    pub(super) fn new(question: String, refuses: bool, problem: String, fix: String) -> Self {
        Self {
            question,
            gap: Gap::new(refuses, problem, fix),
            always: false,
        }
    }
}

/// The gaps of a server, given the questions that are true of the peer and of the server.
pub(crate) fn unmet(
    requirements: Vec<Requirement>,
    peer: &BTreeSet<String>,
    own: &BTreeSet<String>,
) -> Vec<Gap> {
    let unmet = requirements
        .into_iter()
        .filter(|it| !own.contains(&it.question));
    let gaps = unmet.filter_map(|requirement| {
        let peer_has = peer.contains(&requirement.question);
        let refuses = requirement.gap.refuses && peer_has;
        (requirement.always || peer_has).then_some(Gap {
            refuses,
            ..requirement.gap
        })
    });
    gaps.collect()
}

fn family(pair: &Pair<'_>) -> &'static Family {
    pair.own
        .get("system")
        .and_then(Family::of)
        .unwrap_or(&DEBIAN)
}

/// Checks the server against the needs of the cluster's volumes and DaemonSets.
pub(super) fn of_workloads(
    pair: &Pair<'_>,
    replica: &Replica,
    needs: &[Needed],
) -> Vec<Requirement> {
    let (family, peer) = (family(pair), &pair.peer.name);
    let requirements = needs.iter().filter_map(|needed| {
        let by = needed.users();
        let (question, lacks, fix) = match &needed.need {
            HostNeed::Program { name, debian, rhel } => {
                let package = if *family == DEBIAN { debian } else { rhel };
                let fix = format!("run `{}` on the server", family.install_command(package));
                (format!("program:{name}"), (*name).to_owned(), fix)
            }
            HostNeed::Module(name) => (
                format!("module:{name}"),
                format!("the kernel module {name}"),
                module_fix(name),
            ),
            HostNeed::Path { path, kind } => {
                let mut copied = replica.paths.copied.iter();
                if copied.any(|it| camino::Utf8Path::new(it).starts_with(path)) {
                    return None;
                }
                let fix = match kind.as_str() {
                    "Directory" => format!("run `{}` on the server", quoted(["mkdir", "-p", path])),
                    _ => format!("provide it as on {peer}"),
                };
                let fix = format!("{fix}, or keep the DaemonSet off this node");
                (format!("path:{path}"), path.clone(), fix)
            }
        };
        let problem = format!("the server lacks {lacks}, which is needed by {by}");
        Some(Requirement {
            always: needed.is_certain,
            ..Requirement::new(question, needed.blocks_pods, problem, fix)
        })
    });
    requirements.collect()
}

/// The sockets and devices that the copied static pods mount.
pub(super) fn of_static_pods(pair: &Pair<'_>, replica: &Replica) -> Vec<Requirement> {
    let peer = &pair.peer.name;
    let mut paths = Vec::from_iter(&replica.paths.required);
    // containerd may not be installed yet.
    paths.retain(|path| !path.contains("/run/containerd"));
    let requirements = paths.into_iter().map(|path| {
        Requirement::new(
            format!("path:{path}"),
            true,
            format!("the server lacks {path}, which a static pod of {peer} mounts"),
            format!("provide it as on {peer}"),
        )
    });
    requirements.collect()
}

/// The kernel modules of kube-proxy, and those that the peer loads at boot.
pub(super) fn of_modules(pair: &Pair<'_>, replica: &Replica) -> Vec<Requirement> {
    let requirements = modules(pair, replica).into_iter().map(|name| {
        let for_proxy = replica.proxy_modules.contains(&name);
        let why = match for_proxy {
            true => "kube-proxy's IPVS mode needs".to_owned(),
            false => format!("{} loads at boot", pair.peer.name),
        };
        Requirement::new(
            format!("module:{name}"),
            for_proxy,
            format!("the server lacks the kernel module {name}, which {why}"),
            module_fix(&name),
        )
    });
    requirements.collect()
}

fn module_fix(name: &str) -> String {
    format!("install the kernel's extra modules, until `modprobe {name}` works on the server")
}

/// The modules that the new node should load at boot.
pub(super) fn modules(pair: &Pair<'_>, replica: &Replica) -> BTreeSet<String> {
    let peers = pair.peers.all("module").into_iter().map(str::to_owned);
    let mut all: BTreeSet<_> = peers.chain(replica.proxy_modules.iter().cloned()).collect();
    // Every installation loads these two.
    all.retain(|name| !["overlay", "br_netfilter"].contains(&name.as_str()));
    all
}

/// The names in the peer's `/etc/hosts` that occur in `settings`, the text of all that the node gets.
pub(super) fn of_host_names(pair: &Pair<'_>, settings: &str) -> Vec<Requirement> {
    let (peer, mut requirements) = (&pair.peer.name, Vec::new());
    let mut handled = BTreeSet::from(["localhost", "kubernetes", pair.node.name.as_str()]);
    for line in pair.peers.file("/etc/hosts").lines() {
        let mut words = line
            .split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace();
        let Some(address) = words.next().and_then(|it| it.parse::<IpAddr>().ok()) else {
            continue;
        };
        let address = match address.is_loopback() {
            true => pair.peer.address.into(),
            false => address,
        };
        for name in words {
            // A bare word may be anything, such as etcd's name for a member.
            let is_used = [
                format!("//{name}"),
                format!("\"{name}:"),
                format!("\"{name}/"),
            ];
            let is_used = is_used.iter().any(|start| settings.contains(start));
            if is_used && has_word(settings, name) && handled.insert(name) {
                let entry = quoted([format!("{address} {name}")]);
                requirements.push(Requirement::new(
                    format!("host:{name}"),
                    true,
                    format!("the server cannot resolve {name}, which the cluster's settings use and {peer} has in /etc/hosts"),
                    format!("run `echo {entry} >>/etc/hosts` on the server"),
                ));
            }
        }
    }
    requirements
}

/// The CA certificates that were added to the peer's trust store.
pub(super) fn of_authorities(pair: &Pair<'_>, replica: &Replica) -> Vec<Requirement> {
    let api_server = replica.control_plane.get("kube-apiserver");
    let flags = command_line(api_server.unwrap_or(&Value::Null));
    let has = |name| !with_name(&flags, name).is_empty();
    let for_oidc = has("oidc-issuer-url") && !has("oidc-ca-file");
    let (directory, update) = match *family(pair) == DEBIAN {
        true => DEBIAN_ANCHORS,
        false => RHEL_ANCHORS,
    };
    let anchors = [DEBIAN_ANCHORS, RHEL_ANCHORS].map(|(it, _)| pair.peers.files(it));
    let requirements = anchors.into_iter().flatten().filter_map(|(path, pem)| {
        // The end of a certificate is its signature.
        let body = pem
            .split("-----")
            .nth(2)?
            .split_whitespace()
            .collect::<String>();
        let end = body.get(body.len().checked_sub(64)?..)?;
        let peer = &pair.peer.name;
        let reason = match for_oidc {
            true => ", and --oidc-issuer-url is verified with the system's CAs",
            false => "",
        };
        Some(Requirement::new(
            format!("ca:{end}"),
            for_oidc,
            format!("the server does not trust the CA in {path} of {peer}{reason}"),
            format!("copy that file to {directory} on the server, and run `{update}`"),
        ))
    });
    requirements.collect()
}

/// The differences between the two systems. None of them stops a join.
pub(super) fn of_systems(pair: &Pair<'_>) -> Vec<Gap> {
    let (peer, mut gaps) = (&pair.peer.name, Vec::new());
    for (key, what, fix) in [
        (
            "architecture",
            "the architecture",
            "make sure that every image exists for both",
        ),
        (
            "cgroup",
            "cgroup",
            "check that the workloads support both versions",
        ),
    ] {
        if let (Some(own), Some(peers)) = (pair.own.get(key), pair.peers.get(key))
            && own != peers
        {
            let problem = format!("the server has {what} {own}, and {peer} has {peers}");
            gaps.push(Gap::warning(problem, fix));
        }
    }
    if pair.own.get("swap").is_some() && pair.peers.get("swap").is_none() {
        gaps.push(Gap::warning(
            format!("the server has swap, and {peer} has none"),
            "to turn it off, run `swapoff -a` and remove it from /etc/fstab",
        ));
    }
    for key in LIMITS {
        let [own, peers] = [pair.own, pair.peers].map(|it| it.get(key)?.parse::<u64>().ok());
        // The kernel derives the default number of watches from the memory size.
        let margin = if key.ends_with("watches") { 4 } else { 1 };
        if let (Some(own), Some(peers)) = (own, peers)
            && own.saturating_mul(margin) < peers
        {
            gaps.push(Gap::warning(
                format!("{key} is {own} on the server, and {peers} on {peer}"),
                format!("if pods need that, put `{key} = {peers}` into a file in /etc/sysctl.d and run `sysctl --system`"),
            ));
        }
    }
    gaps
}
