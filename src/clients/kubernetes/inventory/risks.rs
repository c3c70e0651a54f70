//! Finds the workloads that depend on one node, or that would stop its drain.

mod index;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::WebhookClientConfig;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::ObjectMeta;
use serde::Deserialize;

use self::index::{Group, Index};
use super::selectors::as_text;
use super::{Confidence, EvictionObstacle, Inventory, qualified};
use crate::kubernetes::pod::{namespace, volumes};
use crate::kubernetes::{Kubernetes, KubernetesError};

/// An object that the loss or the drain of one node affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Risk {
    pub kind: RiskKind,
    /// The object, such as `Deployment shop/web`.
    pub object: String,
    /// The affected Services, as `namespace/name`.
    pub services: Vec<String>,
    pub node: String,
    /// The namespace of the pods.
    pub namespace: String,
    /// A label selector of the pods, or a pod's name. For a blocked drain it is the budget's selector.
    pub selector: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RiskKind {
    /// A fail-closed webhook has this many Ready backends, all on the node.
    Webhook { backends: usize },
    /// All Ready replicas are on the node.
    OneNode { ready: usize, wanted: usize },
    /// These claims have volumes that are each bound to a node. `spread`: the replicas are on several nodes.
    Volumes { claims: Vec<String>, spread: bool },
    /// A PodDisruptionBudget refuses to let this pod leave.
    BlockedDrain {
        pod: String,
        obstacle: EvictionObstacle,
    },
}

/// The part of a validating or mutating webhook configuration that names its backends.
#[derive(Deserialize)]
struct Webhooks {
    #[serde(default)]
    metadata: ObjectMeta,
    webhooks: Option<Vec<Webhook>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Webhook {
    client_config: WebhookClientConfig,
    failure_policy: Option<String>,
}

/// A fail-closed webhook configuration, such as `ValidatingWebhookConfiguration policy`, and a Service that it calls.
type Backend = (String, String);

impl Webhooks {
    fn fail_closed(self, kind: &str) -> BTreeSet<Backend> {
        let object = format!("{kind} {}", self.metadata.name.unwrap_or_default());
        let webhooks = self.webhooks.into_iter().flatten();
        let closed = webhooks.filter(|it| it.failure_policy.as_deref() != Some("Ignore"));
        let services = closed.filter_map(|it| it.client_config.service);
        services
            .map(|it| (object.clone(), format!("{}/{}", it.namespace, it.name)))
            .collect()
    }
}

impl Kubernetes {
    /// Reads the cluster's workloads, and returns their risks.
    pub async fn risks(&self, now: Timestamp) -> Result<Vec<Risk>, KubernetesError> {
        let backends = async |kind: &str| {
            let resource = kind.to_ascii_lowercase();
            let path = format!("/apis/admissionregistration.k8s.io/v1/{resource}s");
            let all = self.list_all::<Webhooks>(&path, "list webhooks");
            let all = all.await?.into_iter();
            Ok::<Vec<_>, KubernetesError>(all.flat_map(|one| one.fail_closed(kind)).collect())
        };
        let (inventory, services, validating, mutating) = futures::try_join!(
            self.inventory(),
            self.list_all::<Service>("/api/v1/services", "list Services"),
            backends("ValidatingWebhookConfiguration"),
            backends("MutatingWebhookConfiguration"),
        )?;
        Ok(inventory.risks(&services, &[validating, mutating].concat(), now))
    }
}

impl Inventory {
    fn risks(&self, services: &[Service], backends: &[Backend], now: Timestamp) -> Vec<Risk> {
        let index = Index::of(self, services);
        let webhooks = backends.iter().filter_map(|it| webhook(&index, it));
        let mut risks: Vec<_> = webhooks.collect();
        risks.extend(index.reported().filter_map(|it| one_node(&index, it)));
        risks.extend(self.bound_volumes(&index));
        risks.extend(self.disruption_budget_risks(&index, now));
        risks
    }

    /// One risk for each workload that mounts such volumes.
    fn bound_volumes(&self, index: &Index<'_>) -> Vec<Risk> {
        let by_claim = self.volumes.iter().filter_map(|volume| {
            let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
            Some((
                format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?),
                volume,
            ))
        });
        let by_claim: HashMap<_, _> = by_claim.collect();
        let bound_claims = |pod: &Pod, node: &str| -> Vec<String> {
            let claims = volumes(pod).filter_map(|volume| volume.persistent_volume_claim.as_ref());
            let claims = claims.map(|claim| format!("{}/{}", namespace(pod), claim.claim_name));
            let is_bound = |claim: &String| {
                let data = by_claim.get(claim).and_then(|volume| {
                    self.volume_on(volume, &self.node(node), std::slice::from_ref(pod))
                });
                data.is_some_and(|data| data.confidence == Confidence::Certain)
            };
            claims.filter(is_bound).collect()
        };
        let risks = index.reported().filter_map(|group| {
            let (mut first, mut claims) = (None, BTreeSet::new());
            for &(pod, node) in &group.pods {
                let bound = bound_claims(pod, node);
                first = first.or((!bound.is_empty()).then_some((pod, node)));
                claims.extend(bound);
            }
            let kind = RiskKind::Volumes {
                claims: claims.into_iter().collect(),
                spread: group.only_node().is_none(),
            };
            let services = group.services.iter().cloned().collect();
            Some(index.risk(kind, group, first?, services))
        });
        risks.collect()
    }

    /// One risk for each budget, with the first node whose drain it stops.
    fn disruption_budget_risks(&self, index: &Index<'_>, now: Timestamp) -> Vec<Risk> {
        let selectors = self.budgets.iter().filter_map(|budget| {
            let selector = budget.spec.as_ref()?.selector.as_ref()?;
            Some((qualified(&budget.metadata), selector))
        });
        let selectors: HashMap<_, _> = selectors.collect();
        let nodes = self.nodes.iter();
        let nodes: BTreeSet<_> = nodes.filter_map(|it| it.metadata.name.as_deref()).collect();
        let mut risks = BTreeMap::new();
        for (node, blocked) in self.blocked_drains(nodes.into_iter(), now) {
            if blocked.obstacle == EvictionObstacle::Recovering
                || risks.contains_key(&blocked.budget)
            {
                continue;
            }
            let (namespace, _) = blocked.budget.split_once('/').unwrap_or_default();
            let selector = selectors.get(&blocked.budget).and_then(|it| as_text(it));
            let risk = Risk {
                object: format!("PodDisruptionBudget {}", blocked.budget),
                services: index.services_of_pod(&blocked.pod),
                node: node.to_owned(),
                namespace: namespace.to_owned(),
                selector: selector.unwrap_or_default(),
                kind: RiskKind::BlockedDrain {
                    pod: blocked.pod,
                    obstacle: blocked.obstacle,
                },
            };
            risks.insert(blocked.budget, risk);
        }
        risks.into_values().collect()
    }
}

fn webhook(index: &Index<'_>, (object, service): &Backend) -> Option<Risk> {
    let backends = index.services.get(service)?;
    let &(pod, node) = backends.pods.first()?;
    let is_confined = backends.pods.iter().all(|(_, other)| *other == node);
    is_confined.then(|| Risk {
        kind: RiskKind::Webhook {
            backends: backends.pods.len(),
        },
        object: object.clone(),
        services: vec![service.clone()],
        node: node.to_owned(),
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        selector: index.selector(pod, node, [backends.selector]),
    })
}

/// A workload is at no risk if each of its Services also selects a workload with a pod on another node.
fn one_node(index: &Index<'_>, group: &Group<'_>) -> Option<Risk> {
    let node = group.only_node()?;
    let is_lost = |name: &&String| index.services.get(*name).is_some_and(|it| it.confined);
    let lost: Vec<_> = group.services.iter().filter(is_lost).cloned().collect();
    let is_controller = group.template.is_some();
    if lost.is_empty() && !(is_controller && group.services.is_empty()) {
        return None;
    }
    let ready = group.pods.len();
    let wanted = group.template.and_then(|it| it.replicas).unwrap_or(ready);
    let kind = RiskKind::OneNode { ready, wanted };
    Some(index.risk(kind, group, (group.pods.first()?.0, node), lost))
}
