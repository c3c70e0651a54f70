//! Approves the serving certificates that kubelets request with `serverTLSBootstrap`.

use regent_clients::kubernetes::KubernetesError;
use regent_infra::site::Site;
use regent_model::event::chain;

use crate::lookup::connect_api;

/// The decisions about the pending CSRs.
#[derive(Debug, Default)]
pub(crate) struct Review {
    pub(crate) has_approved: bool,
    /// Why CSRs stay pending, and what the user can do.
    pub(crate) refusals: Vec<String>,
}

/// Approves each pending CSR that is exactly its node's. The CSRs of adopted nodes are left to the cluster's owner. If the
/// API fails, the remaining ones wait for the next call.
pub(crate) async fn approve_certificates(site: &Site) -> Review {
    let mut review = Review::default();
    if let Err(error) = review.run(site).await {
        tracing::debug!("cannot review serving certificates: {}", chain(&error));
    }
    review
}

impl Review {
    async fn run(&mut self, site: &Site) -> Result<(), KubernetesError> {
        let (kubernetes, plan) = (connect_api(site).await?, site.plan.indexed());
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
                    self.has_approved = true;
                }
                Err(why) => self.refusals.push(format!(
                    "{name}'s CertificateSigningRequest {csr} was not approved because {why}. Inspect it, then run `kubectl certificate approve {csr}`"
                )),
            }
        }
        Ok(())
    }
}
