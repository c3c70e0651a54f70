//! Proof that every node reaches every other on every port the recipe needs, before kubeadm begins: afterwards a
//! missing connection shows only as a timeout somewhere else.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::time::sleep;

use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, Plan};
use crate::reconcile::ReconcileError;
use crate::reconcile::lookup::{session, silent};

/// A connection that the recipe needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// Who connects.
    pub from: NodeName,
    /// Who listens.
    pub to: NodeName,
    /// On which TCP port.
    pub port: u16,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} port {}", self.from, self.to, self.port)
    }
}

/// Returns every link that the recipe needs.
pub(in crate::reconcile) fn links(plan: &Plan) -> Vec<Link> {
    let mut links = Vec::new();
    for from in &plan.nodes {
        for to in plan.nodes.iter().filter(|to| to.name != from.name) {
            links.extend(from.asks(to).map(|port| Link {
                from: from.name.clone(),
                to: to.name.clone(),
                port,
            }));
        }
    }
    links
}

/// A connection on the same network takes milliseconds; one repeated SYN (1 s) is forgiven.
const CONNECT_SECONDS: u32 = 2;

/// Listeners end by themselves, in case nobody ends them: long enough for every node to have tried every link.
const LISTEN_SECONDS: u32 = 30;

/// What somebody else has set up has no listener in its place, and may just be starting again, as after a renewal: kubelet waits up to 20 s before it
/// does.
const STARTS: Duration = Duration::from_secs(60);
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// Listens on every port that nothing serves yet, lets every node try every link, and names those that fail. Where somebody else has
/// set a node up everything is served, and there may be nothing to try with. Who does not answer is told elsewhere, and keeps nobody from
/// joining.
pub(in crate::reconcile) async fn prove(site: &Site) -> Result<(), ReconcileError> {
    let silent = silent(site).await?;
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
    try_join_all(
        served
            .iter()
            .map(|(node, ports)| run(site, node, listen(&site.plan, node, ports))),
    )
    .await?;
    let failed = failing(site, &links).await;
    try_join_all(
        served
            .keys()
            .map(|node| run(site, node, unlisten(&format!("{}-*", prefix())))),
    )
    .await?;
    let mut failed = failed?;
    let begun = Instant::now();
    let is_starting = |link: &Link| adopted.contains(&link.to);
    while !failed.is_empty() && failed.iter().all(is_starting) && begun.elapsed() < STARTS {
        sleep(TRY_AGAIN).await;
        failed = failing(site, &failed).await?;
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(ReconcileError::Connectivity(failed))
    }
}

/// Has every node try its links at once.
async fn failing(site: &Site, links: &[Link]) -> Result<Vec<Link>, ReconcileError> {
    let mut tried: BTreeMap<&NodeName, Vec<&Link>> = BTreeMap::new();
    for link in links {
        tried.entry(&link.from).or_default().push(link);
    }
    let failed = tried.iter().map(|(node, links)| async {
        let output = run(site, node, connect(&site.plan, links)).await?;
        Ok::<_, ReconcileError>(failures(links, &output))
    });
    Ok(try_join_all(failed).await?.concat())
}

async fn run(site: &Site, node: &NodeName, script: String) -> Result<String, ReconcileError> {
    let deadline = Duration::from_secs(u64::from(LISTEN_SECONDS));
    Ok(session(site, node)?
        .script(script)
        .deadline(deadline)
        .run()
        .await?)
}

/// What this process's listeners are called: what a killed one has left, or is still doing on a node, is not in the way.
fn prefix() -> String {
    format!("regent-listen-{}", std::process::id())
}

/// A transient unit for each listener: it has a name to be stopped by, and an end of its own. Those of a run that was
/// killed would end at any moment. It listens at the node's own address, if nobody does: haproxy may have the port at the endpoint's.
fn listen(plan: &Plan, node: &NodeName, ports: &[u16]) -> String {
    let mut script = unlisten("regent-listen-*");
    let prefix = prefix();
    let Some(NodePlan { address, .. }) = plan.node(node) else {
        return script;
    };
    for port in ports {
        let listens = format!("socat -u OPEN:/dev/null TCP:{address}:{port} 2>/dev/null");
        let _ = writeln!(
            script,
            "{listens} || systemd-run --quiet --collect --unit={prefix}-{port} -p RuntimeMaxSec={LISTEN_SECONDS} \
             socat -u TCP-LISTEN:{port},bind={address},fork,reuseaddr OPEN:/dev/null"
        );
        let _ = writeln!(
            script,
            "n=0; until {listens}; do n=$((n+1)); [ $n -lt 100 ]; sleep 0.05; done"
        );
    }
    script
}

fn unlisten(units: &str) -> String {
    format!("systemctl stop '{units}.service' 2>/dev/null || true\n")
}

/// Tries all links at once and prints `TO PORT` for each that fails.
fn connect(plan: &Plan, links: &[&Link]) -> String {
    let mut script = String::new();
    for link in links {
        if let Some(to) = plan.node(&link.to) {
            let (address, port) = (to.address, link.port);
            let _ = writeln!(
                script,
                "(socat -u OPEN:/dev/null TCP:{address}:{port},connect-timeout={CONNECT_SECONDS} 2>/dev/null || echo {} {port}) &",
                link.to
            );
        }
    }
    script.push_str("wait\n");
    script
}

fn failures(links: &[&Link], output: &str) -> Vec<Link> {
    let failed: Vec<&str> = output.lines().collect();
    links
        .iter()
        .filter(|link| failed.contains(&&*format!("{} {}", link.to, link.port)))
        .map(|&link| link.clone())
        .collect()
}
