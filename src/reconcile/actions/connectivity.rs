//! Checks before kubeadm runs that the nodes reach each other on every port that they need. Later, a blocked connection
//! would only show as a timeout elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::fan_out::try_on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{IndexedPlan, NodeRole, Plan};
use regent_model::wait::Wait;

use crate::ReconcileError;
use crate::lookup::{session, silent_nodes};

/// A TCP connection that the cluster needs between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{from} to {to} port {port}")]
pub struct Link {
    /// The client node.
    pub from: NodeName,
    /// The server node.
    pub to: NodeName,
    /// The server's TCP port.
    pub port: u16,
}

/// Returns every connection that the cluster needs.
pub(crate) fn links(plan: &Plan) -> Vec<Link> {
    let mut links = Vec::new();
    let all: Vec<_> = plan.nodes.iter().collect();
    let mut servers = all.clone();
    servers.retain(|node| node.role != NodeRole::Worker);
    for from in &plan.nodes {
        // Workers need no port of each other.
        let targets = match from.role {
            NodeRole::Worker => &servers,
            _ => &all,
        };
        for to in targets.iter().filter(|to| to.name != from.name) {
            links.extend(plan.ports_between(from, to).into_iter().map(|port| Link {
                from: from.name.clone(),
                to: to.name.clone(),
                port,
            }));
        }
    }
    links
}

/// A connection on the same network takes milliseconds. This allows for one retransmitted SYN (1 s).
const CONNECT_SECONDS: u32 = 2;

/// Listeners stop by themselves if regent dies. This is long enough for every node to try every connection.
const LISTEN_SECONDS: u32 = 30;

/// An adopted node gets no test listeners, and its components may be restarting, as after a renewal. kubelet waits up
/// to 20 s before it restarts one.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Starts listeners on the ports that nothing serves yet, tries every connection, and reports those that fail.
///
/// Adopted nodes serve their ports already and may lack `socat`, so they are only targets. Unreachable nodes are
/// reported elsewhere, and must not keep others from joining.
pub(crate) async fn check(site: &Site) -> Result<(), ReconcileError> {
    let silent = BTreeSet::from_iter(silent_nodes(site).await?);
    let plan = site.plan.indexed();
    let mut links = links(&site.plan);
    links.retain(|link| !silent.contains(&link.from) && !silent.contains(&link.to));
    let adopted: BTreeSet<_> = site.plan.adopted().map(|node| &node.name).collect();
    let mut served: BTreeMap<&NodeName, Vec<u16>> = BTreeMap::new();
    links.retain(|link| !adopted.contains(&link.from));
    for link in &links {
        if adopted.contains(&link.to) {
            continue;
        }
        let ports = served.entry(&link.to).or_default();
        if !ports.contains(&link.port) {
            ports.push(link.port);
        }
    }
    try_on_nodes(
        served
            .iter()
            .map(|(node, ports)| run(site, node, listen(&plan, node, ports))),
    )
    .await?;
    let failed = failing(site, &links).await;
    try_on_nodes(served.keys().map(|node| run(site, node, stop_listeners()))).await?;
    let mut failed = failed?;
    let wait = Wait::new(RESTART_TIMEOUT, RETRY_INTERVAL);
    let is_starting = |link: &Link| adopted.contains(&link.to);
    while !failed.is_empty() && failed.iter().all(is_starting) && wait.pause_for_retry().await {
        failed = failing(site, &failed).await?;
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(ReconcileError::Connectivity(failed))
    }
}

/// Tries all links in parallel, and returns those that fail.
async fn failing(site: &Site, links: &[Link]) -> Result<Vec<Link>, ReconcileError> {
    let mut tried: BTreeMap<&NodeName, Vec<&Link>> = BTreeMap::new();
    for link in links {
        tried.entry(&link.from).or_default().push(link);
    }
    let plan = site.plan.indexed();
    let failed = tried.iter().map(|(node, links)| async {
        let output = run(site, node, connect(&plan, links)).await?;
        Ok::<_, ReconcileError>(failures(links, &output))
    });
    Ok(try_on_nodes(failed).await?.concat())
}

async fn run(site: &Site, node: &NodeName, script: String) -> Result<String, ReconcileError> {
    let deadline = Duration::from_secs(u64::from(LISTEN_SECONDS));
    Ok(session(site, node)?
        .script(script)
        .deadline(deadline)
        .run()
        .await?)
}

/// The prefix of this process's listener units. It differs from that of a killed run, whose commands may still be
/// running.
fn unit_prefix() -> String {
    format!("regent-listen-{}", std::process::id())
}

/// The script that makes a node accept connections on these ports.
fn listen(plan: &IndexedPlan<'_>, node: &NodeName, ports: &[u16]) -> String {
    let Some(node) = plan.node(node) else {
        return String::new();
    };
    let address = node.address.to_string();
    let arguments = [unit_prefix(), address, LISTEN_SECONDS.to_string()];
    let ports = ports.iter().map(u16::to_string);
    script_file!("../scripts/listen-on-ports.sh").with_arguments(arguments.into_iter().chain(ports))
}

fn stop_listeners() -> String {
    let prefix = unit_prefix();
    format!("systemctl stop '{prefix}-*.service' 2>/dev/null || true")
}

/// The script that tries these links and prints `TO PORT` for each that fails.
fn connect(plan: &IndexedPlan<'_>, links: &[&Link]) -> String {
    let mut arguments = vec![CONNECT_SECONDS.to_string()];
    for link in links {
        if let Some(to) = plan.node(&link.to) {
            arguments.extend([
                to.name.to_string(),
                to.address.to_string(),
                link.port.to_string(),
            ]);
        }
    }
    script_file!("../scripts/try-connections.sh").with_arguments(arguments)
}

fn failures(links: &[&Link], output: &str) -> Vec<Link> {
    let failed: BTreeSet<&str> = output.lines().collect();
    links
        .iter()
        .filter(|link| failed.contains(&*format!("{} {}", link.to, link.port)))
        .map(|&link| link.clone())
        .collect()
}
