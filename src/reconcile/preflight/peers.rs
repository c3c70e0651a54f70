//! Compares the servers of new nodes with their peers in an adopted cluster.

use futures::{StreamExt as _, stream};
use regent_clients::kubernetes::{Kubernetes, NodeStatus, Workloads, retry_within};
use regent_infra::site::{Site, SkippableCheck};
use regent_model::config::PackageSource;
use regent_model::event::chain;
use regent_model::plan::{NodePlan, Plan};

use super::scope::Scope;
use super::{API_RETRY, Concern, Obstacle, Report};
use crate::ReconcileError;
use crate::actions::node_settings;
use crate::peers::{self, Cluster, Gap, PeerCopy, Server};

/// The number of servers that are compared at the same time. They all use the same peer.
const AT_ONCE: usize = 3;

pub(super) async fn check(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    scope: &Scope<'_>,
) -> Report {
    let mut report = Report::default();
    let mut created = scope.created();
    created.retain(|node| peers::applies(site, node));
    let (Some(kubernetes), false) = (kubernetes, created.is_empty()) else {
        return report;
    };
    let read = retry_within(API_RETRY, || async {
        futures::try_join!(
            Cluster::read(kubernetes),
            kubernetes.workloads(),
            kubernetes.nodes()
        )
    });
    let (cluster, workloads, nodes) = match read.await {
        Ok(read) => read,
        Err(error) => {
            let why = chain(&error);
            report.warnings.push(format!(
                "the preflight could not compare new servers with their peers: {why}"
            ));
            return report;
        }
    };
    let compared = created.iter().map(async |node| {
        let gaps = compare(site, scope.wanted, node, (&cluster, &workloads, &nodes)).await;
        (&node.name, gaps)
    });
    let compared: Vec<_> = compared.collect();
    let compared: Vec<_> = stream::iter(compared).buffered(AT_ONCE).collect().await;
    for (name, gaps) in compared {
        let gaps = gaps.unwrap_or_else(|error| {
            let why = chain(&error);
            report.warnings.push(format!(
                "{name}: the preflight could not compare it with its peers: {why}"
            ));
            Vec::new()
        });
        for gap in gaps {
            let (problem, fix) = (gap.problem, gap.fix);
            if gap.refuses && !site.overrides.skip.contains(&SkippableCheck::Peers) {
                let fix = format!("{fix}; to join without it, pass `--skip-check peers`");
                let concern = Concern::Skippable(SkippableCheck::Peers);
                let obstacle = Obstacle::new(concern, Some(name), problem, &fix);
                report.obstacles.push(obstacle);
            } else {
                report.warnings.push(format!("{name}: {problem}; {fix}"));
            }
        }
    }
    report
}

async fn compare(
    site: &Site,
    plan: &Plan,
    node: &NodePlan,
    (cluster, workloads, nodes): (&Cluster, &Workloads, &[NodeStatus]),
) -> Result<Vec<Gap>, ReconcileError> {
    let found = peers::find(site, node, &cluster.nodes).await;
    let needs = workloads.needs(
        node.name.as_str(),
        &node_settings::expected(site, nodes, node),
    );
    let gaps = async {
        match PeerCopy::read(site, plan, cluster, Server::New(node), &found).await? {
            Some(copy) => {
                let (settings, images) = futures::try_join!(
                    copy.compare(site, plan, &needs),
                    copy.image_gaps(site, plan, cluster)
                )?;
                Ok([settings, images].concat())
            }
            None => Ok::<_, ReconcileError>(vec![peers::no_peer()]),
        }
    };
    let (mut gaps, packages) =
        futures::try_join!(gaps, peers::packages(site, node, plan.kubernetes, &found))?;
    match (plan.packages, packages) {
        (PackageSource::Peers, Err(gap)) => gaps.push(gap),
        (PackageSource::Store, Ok(packages)) => gaps.push(Gap {
            refuses: false,
            problem: format!(
                "its peers have Kubernetes from packages ({}), and it gets binaries from the store",
                packages.versions.join(", ")
            ),
            fix: "to install the same packages, add `packages: peers` to cluster.yaml".to_owned(),
        }),
        (PackageSource::Peers, Ok(_)) | (PackageSource::Store, Err(_)) => {}
    }
    Ok(gaps)
}
