//! Makes sure that the API server reaches the kubelets of new nodes: approves their serving certificates, or reports what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use regent_clients::kubernetes::{Kubernetes, KubernetesError};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::fan_out;
use regent_model::name::NodeName;
use regent_model::node_time;
use regent_model::plan::Plan;

use crate::{Outcome, ReconcileError};

const PAUSE: Duration = Duration::from_millis(500);

/// Each concurrent request needs its own connection to the API.
const PROBES_AT_ONCE: usize = 8;

/// A kubelet requests its certificate within seconds of registering. A virtual machine may be emulated and take longer.
fn timeout(plan: &Plan) -> Duration {
    match Capabilities::of(plan).own_kernel {
        false => Duration::from_secs(30),
        true => Duration::from_secs(120),
    }
}

/// The decisions about pending CSRs so far.
#[derive(Default)]
struct Review {
    approved: BTreeSet<NodeName>,
    /// The reason for each node with a CSR that regent leaves pending.
    refused: BTreeMap<NodeName, String>,
}

/// Approves the pending serving CSRs of the nodes that regent set up, then waits until their kubelets and those of the `new` nodes answer.
/// A kubelet that does not answer is a warning: its node still runs pods.
pub(crate) async fn ensure(
    site: &Site,
    new: BTreeSet<NodeName>,
) -> Result<Outcome, ReconcileError> {
    // The API server answers 503 for a kubelet that it cannot reach. This client does not retry that.
    let kubernetes = &Kubernetes::connect_to_evict(&site.kubeconfig()).await?;
    let deadline = Instant::now() + node_time::on_host(timeout(&site.plan));
    let (mut review, mut waiting) = (Review::default(), new);
    let mut outcome = Outcome::Unchanged;
    loop {
        let failure = review.run(site, kubernetes).await.err();
        if !review.approved.is_empty() {
            outcome = Outcome::Changed;
        }
        waiting.append(&mut review.approved);
        let probes = std::mem::take(&mut waiting).into_iter();
        let probes = probes.map(|node| async move {
            let error = kubernetes.reach_kubelet(node.as_str()).await.err()?;
            Some((node, chain(&error)))
        });
        let answers = fan_out::at_most(PROBES_AT_ONCE, probes).await;
        for (node, error) in answers.into_iter().flatten() {
            let cause = match (review.refused.get(&node), &failure) {
                (Some(refusal), _) => refusal.clone(),
                _ if Instant::now() < deadline => {
                    waiting.insert(node);
                    continue;
                }
                (None, Some(failure)) => chain(failure),
                (None, None) => format!(
                    "check that the API servers reach port 10250 on {node} and trust its kubelet's certificate"
                ),
            };
            site.events.warn(format!(
                "`kubectl logs` and `kubectl exec` fail for pods on {node}: {error}; {cause}"
            ));
        }
        if waiting.is_empty() {
            return Ok(outcome);
        }
        node_time::sleep(PAUSE).await;
    }
}

impl Review {
    /// Approves each pending CSR that is exactly its node's. The CSRs of adopted nodes are left to the cluster's owner.
    async fn run(&mut self, site: &Site, kubernetes: &Kubernetes) -> Result<(), KubernetesError> {
        let plan = site.plan.indexed();
        for request in kubernetes.serving_requests().await? {
            let node = request.node().and_then(|name| plan.named(name));
            let Some(node) = node.filter(|node| node.kind().is_installed_by_regent()) else {
                continue;
            };
            if !kubernetes.is_current(&request).await? {
                continue;
            }
            let (name, csr) = (&node.name, request.name());
            match request.check(name.as_str(), node.address) {
                Ok(()) => {
                    kubernetes.approve(&request).await?;
                    site.events.note(format!(
                        "{name}: approved its kubelet's serving certificate ({csr})"
                    ));
                    self.approved.insert(name.clone());
                }
                Err(why) => {
                    let refusal = format!(
                        "CertificateSigningRequest {csr} was not approved because {why}. Inspect it, then run `kubectl certificate approve {csr}`"
                    );
                    self.refused.insert(name.clone(), refusal);
                }
            }
        }
        Ok(())
    }
}
