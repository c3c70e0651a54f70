//! The Leases of kubelets and of leader elections.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1 as coordination;
use kube::api::{Api, Patch, PatchParams};

use super::{Kubernetes, KubernetesError, SYSTEM, failed};

/// A lease that a kubelet renews.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lease {
    /// The last renewal, by the holder's clock.
    pub renewed: Option<Timestamp>,
    /// How long a renewal is valid, in real time like `renewed`.
    pub seconds: i32,
}

impl Kubernetes {
    /// Returns every kubelet's lease, by the node's name.
    pub async fn leases(&self) -> Result<BTreeMap<String, Lease>, KubernetesError> {
        let api: Api<coordination::Lease> = self.api("kube-node-lease");
        let leases = self.list(api, "", "list the leases").await?;
        let read = |lease: coordination::Lease| {
            let spec = lease.spec.unwrap_or_default();
            let lease_of = Lease {
                renewed: spec.renew_time.map(|time| time.0),
                seconds: real_seconds(spec.lease_duration_seconds.unwrap_or(40)),
            };
            (lease.metadata.name.unwrap_or_default(), lease_of)
        };
        Ok(leases.into_iter().map(read).collect())
    }

    /// Releases the controller manager's and the scheduler's Leases of a node that has certainly stopped. Other nodes
    /// then take over within 2 s. Expiry would take 15 s, in which no certificate is signed, no pod scheduled and no
    /// dead node noticed. client-go does the same on a graceful shutdown (`release` in its leaderelection.go).
    pub async fn release_leases(&self, node: &str) -> Result<(), KubernetesError> {
        let api: Api<coordination::Lease> = self.api(SYSTEM);
        let failed = failed("release a Lease");
        for name in ["kube-controller-manager", "kube-scheduler"] {
            let Some(lease) = api.get_opt(name).await.map_err(failed)? else {
                continue;
            };
            let holder = lease.spec.and_then(|spec| spec.holder_identity);
            if !holder.is_some_and(|holder| holder.starts_with(&format!("{node}_"))) {
                continue;
            }
            let given_up = serde_json::json!({
                "metadata": { "resourceVersion": lease.metadata.resource_version },
                "spec": { "holderIdentity": "", "leaseDurationSeconds": 1 },
            });
            let patch = Patch::Merge(given_up);
            match api.patch(name, &PatchParams::default(), &patch).await {
                // Another node has acquired it meanwhile.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                patched => drop(patched.map_err(failed)?),
            }
        }
        Ok(())
    }
}

/// Converts a duration of the nodes' time, in which a kubelet renews its lease.
fn real_seconds(seconds: i32) -> i32 {
    seconds.saturating_mul(i32::try_from(node_time::slowdown()).unwrap_or(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_lasts_longer_in_slowed_time() {
        node_time::enter(20);
        let slowed = real_seconds(20);
        node_time::enter(1);
        assert_eq!((slowed, real_seconds(20)), (400, 20));
    }
}
