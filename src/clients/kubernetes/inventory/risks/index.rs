//! The Ready pods by workload, by Service and by label, so that no lookup has to scan all pods.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::api::core::v1::{Pod, Service};

use super::{Risk, RiskKind};
use crate::kubernetes::VERIFICATION;
use crate::kubernetes::inventory::selectors::{Labels, has_all};
use crate::kubernetes::inventory::{Inventory, Template, qualified};
use crate::kubernetes::placement::running_on;
use crate::kubernetes::pod::{is_ready, namespace};

/// A Ready pod and its node.
type Placed<'a> = (&'a Pod, &'a str);

/// The Ready pods of one workload.
pub(super) struct Group<'a> {
    /// The workload, such as `Deployment shop/web`.
    owner: String,
    /// Known for Deployments and StatefulSets.
    pub(super) template: Option<&'a Template>,
    /// In the order of their names.
    pub(super) pods: Vec<Placed<'a>>,
    /// The Services that select any of them.
    pub(super) services: BTreeSet<String>,
}

impl<'a> Group<'a> {
    pub(super) fn only_node(&self) -> Option<&'a str> {
        let (_, node) = *self.pods.first()?;
        let is_only = self.pods.iter().all(|(_, other)| *other == node);
        is_only.then_some(node)
    }

    /// CoreDNS has a check of its own, and regent sets the replicas of its add-ons.
    fn is_reported(&self) -> bool {
        let is_addon = self.template.is_some_and(|it| it.is_addon);
        !is_addon && self.owner != "Deployment kube-system/coredns"
    }
}

/// The Ready pods of one Service.
pub(super) struct Backends<'a> {
    pub(super) selector: &'a Labels,
    pub(super) pods: Vec<Placed<'a>>,
    /// Whether their workloads are all on one node. A Service that selects only the primary of a spread workload is
    /// not confined, because another pod can take over.
    pub(super) confined: bool,
}

#[derive(Default)]
pub(super) struct Index<'a> {
    /// By namespace, key and value.
    by_label: HashMap<[&'a str; 3], Vec<Placed<'a>>>,
    groups: BTreeMap<String, Group<'a>>,
    /// The workload of each pod, by `namespace/name`.
    owners: HashMap<String, String>,
    /// By `namespace/name`.
    pub(super) services: BTreeMap<String, Backends<'a>>,
}

impl<'a> Index<'a> {
    pub(super) fn of(inventory: &'a Inventory, services: &'a [Service]) -> Self {
        let mut index = Self::default();
        let templates = inventory.templates.iter();
        let templates: HashMap<_, _> = templates.map(|it| (it.owner.as_str(), it)).collect();
        let pods = inventory.pods.values().flatten();
        let pods = pods.filter(|pod| is_ready(pod) && !namespace(pod).starts_with(VERIFICATION));
        let mut pods: Vec<_> = pods.filter_map(|it| Some((it, running_on(it)?))).collect();
        pods.sort_by(|(a, _), (b, _)| a.metadata.name.cmp(&b.metadata.name));
        for (pod, node) in pods {
            for (key, value) in pod.metadata.labels.iter().flatten() {
                let label = [namespace(pod), key.as_str(), value.as_str()];
                index.by_label.entry(label).or_default().push((pod, node));
            }
            let owner = owner(pod);
            index.owners.insert(qualified(&pod.metadata), owner.clone());
            let group = index.groups.entry(owner.clone()).or_insert_with(|| Group {
                template: templates.get(owner.as_str()).copied(),
                owner,
                pods: Vec::new(),
                services: BTreeSet::new(),
            });
            group.pods.push((pod, node));
        }
        services.iter().for_each(|service| index.add(service));
        index
    }

    fn add(&mut self, service: &'a Service) {
        let Some(selector) = service.spec.as_ref().and_then(|it| it.selector.as_ref()) else {
            return;
        };
        let name = qualified(&service.metadata);
        let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        let pods = self.selected(namespace, selector);
        let owners: BTreeSet<_> = pods.iter().map(|(pod, _)| owner(pod)).collect();
        let mut nodes = BTreeSet::new();
        for owner in owners {
            if let Some(group) = self.groups.get_mut(&owner) {
                group.services.insert(name.clone());
                nodes.insert(group.only_node());
            }
        }
        let backends = Backends {
            selector,
            pods,
            confined: nodes.len() == 1 && !nodes.contains(&None),
        };
        self.services.insert(name, backends);
    }

    /// The pods that have all these labels. An empty selector selects none, as in a Service.
    fn selected(&self, namespace: &'a str, selector: &'a Labels) -> Vec<Placed<'a>> {
        let each = selector.iter().map(|(key, value)| {
            let pods = self
                .by_label
                .get(&[namespace, key.as_str(), value.as_str()]);
            pods.map_or(&[][..], Vec::as_slice)
        });
        let fewest = each.min_by_key(|pods| pods.len()).unwrap_or_default();
        let matches =
            |placed: &Placed<'a>| has_all(placed.0.metadata.labels.as_ref(), Some(selector));
        fewest.iter().copied().filter(matches).collect()
    }

    pub(super) fn reported(&self) -> impl Iterator<Item = &Group<'a>> {
        self.groups.values().filter(|group| group.is_reported())
    }

    /// The Services of the workload of a pod, given as `namespace/name`.
    pub(super) fn services_of_pod(&self, pod: &str) -> Vec<String> {
        let group = self.owners.get(pod).and_then(|it| self.groups.get(it));
        let services = group.into_iter().flat_map(|group| &group.services);
        services.cloned().collect()
    }

    /// The first of these selectors whose pods are all on the node, or else the pod's name.
    pub(super) fn selector(
        &self,
        pod: &'a Pod,
        node: &str,
        selectors: impl IntoIterator<Item = &'a Labels>,
    ) -> String {
        let found = selectors.into_iter().find(|&selector| {
            let pods = self.selected(namespace(pod), selector);
            !pods.is_empty() && pods.iter().all(|(_, other)| *other == node)
        });
        let Some(selector) = found else {
            return pod.metadata.name.clone().unwrap_or_default();
        };
        let pairs = selector.iter().map(|(key, value)| format!("{key}={value}"));
        pairs.collect::<Vec<_>>().join(",")
    }

    /// A risk of a workload that the loss of this pod's node shows.
    pub(super) fn risk(
        &self,
        kind: RiskKind,
        group: &Group<'a>,
        (pod, node): Placed<'a>,
        services: Vec<String>,
    ) -> Risk {
        let own = group.template.and_then(|it| it.match_labels.as_ref());
        let of_services = services.iter().filter_map(|name| self.services.get(name));
        let selectors = own.into_iter().chain(of_services.map(|it| it.selector));
        Risk {
            kind,
            object: group.owner.clone(),
            selector: self.selector(pod, node, selectors),
            services,
            node: node.to_owned(),
            namespace: namespace(pod).to_owned(),
        }
    }
}

/// The workload of a pod. A Deployment names its ReplicaSets `NAME-HASH`, and labels their pods with that hash.
fn owner(pod: &Pod) -> String {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let controller = owners.find(|owner| owner.controller == Some(true) && owner.kind != "Node");
    let Some(controller) = controller else {
        return format!("Pod {}", qualified(&pod.metadata));
    };
    let labels = pod.metadata.labels.as_ref();
    let hash = labels.and_then(|labels| labels.get("pod-template-hash"));
    let hash = hash.filter(|_| controller.kind == "ReplicaSet");
    match hash.and_then(|hash| controller.name.strip_suffix(&format!("-{hash}"))) {
        Some(name) => format!("Deployment {}/{name}", namespace(pod)),
        None => format!("{} {}/{}", controller.kind, namespace(pod), controller.name),
    }
}
