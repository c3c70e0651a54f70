//! Reduces the API's objects to the few fields that the analysis needs. The rest is skipped while parsing.

use jiff::Timestamp;
use regent_clients::kubernetes::VERIFICATION;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::line::{self, Kind, Phase, State};

/// Defines structs whose fields are all optional in JSON.
macro_rules! partial {
    ($($(#[$doc:meta])* $vis:vis struct $name:ident { $($body:tt)* })*) => {$(
        $(#[$doc])*
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $vis struct $name { $($body)* }
    )*};
}

partial! {
    /// An object of any watched resource. Their fields do not collide.
    pub(super) struct Object {
        pub(super) metadata: Metadata,
        spec: Spec,
        status: Status,
        endpoints: Option<Vec<Endpoint>>,
    }
    pub(super) struct Metadata {
        name: String,
        namespace: String,
        uid: String,
        pub(super) resource_version: String,
        deletion_timestamp: Option<IgnoredAny>,
        labels: Labels,
        owner_references: Vec<Reference>,
    }
    struct Labels {
        #[serde(rename = "kubernetes.io/service-name")]
        service: Option<String>,
        #[serde(rename = "pod-template-hash")]
        template_hash: Option<String>,
        #[serde(rename = "apiserver.kubernetes.io/identity")]
        api_server: Option<IgnoredAny>,
    }
    struct Reference {
        kind: String,
        namespace: String,
        name: String,
        controller: bool,
    }
    struct Spec {
        #[serde(rename = "type")]
        service_type: String,
        #[serde(rename = "clusterIP")]
        cluster_ip: String,
        publish_not_ready_addresses: bool,
        node_name: String,
        volumes: Vec<PodVolume>,
        holder_identity: String,
        lease_duration_seconds: u32,
        renew_time: Option<Timestamp>,
        claim_ref: Option<Reference>,
        node_affinity: Affinity,
        source: Source,
    }
    struct PodVolume {
        persistent_volume_claim: Option<Source>,
    }
    struct Source {
        claim_name: String,
        persistent_volume_name: String,
    }
    struct Affinity {
        required: Selector,
    }
    struct Selector {
        node_selector_terms: Option<Vec<Term>>,
    }
    struct Term {
        match_expressions: Vec<Requirement>,
        match_fields: Vec<Requirement>,
    }
    struct Requirement {
        operator: String,
        values: Vec<String>,
    }
    struct Status {
        phase: Phase,
        conditions: Vec<Condition>,
        container_statuses: Vec<Container>,
        init_container_statuses: Vec<Container>,
        node_info: NodeInfo,
        attached: bool,
    }
    struct Condition {
        #[serde(rename = "type")]
        name: String,
        status: String,
        message: String,
    }
    struct Container {
        name: String,
        restart_count: u32,
        state: ContainerState,
        last_state: ContainerState,
    }
    struct ContainerState {
        running: Option<Instance>,
        terminated: Option<Instance>,
    }
    struct Instance {
        started_at: Option<String>,
        reason: Option<String>,
        exit_code: Option<i32>,
    }
    struct NodeInfo {
        #[serde(rename = "bootID")]
        boot_id: String,
    }
    struct Endpoint {
        conditions: EndpointConditions,
        node_name: String,
        target_ref: Option<Reference>,
    }
    struct EndpointConditions {
        ready: Option<bool>,
        serving: Option<bool>,
        terminating: Option<bool>,
    }
}

impl Object {
    /// `namespace/name`, or the name of a cluster-scoped object.
    pub(super) fn name(&self) -> String {
        match self.metadata.namespace.as_str() {
            "" => self.metadata.name.clone(),
            namespace => format!("{namespace}/{}", self.metadata.name),
        }
    }

    /// A Lease's last renewal, by its holder's clock.
    pub(super) fn renew_time(&self) -> Option<Timestamp> {
        self.spec.renew_time
    }

    /// Returns the state to record. None for regent's own objects, and for those that the analysis ignores.
    pub(super) fn reduce(self, kind: Kind) -> Option<State> {
        if self.metadata.namespace.starts_with(VERIFICATION) {
            return None;
        }
        match kind {
            // An ExternalName Service is a DNS alias, and never has endpoints.
            Kind::Services if self.spec.service_type == "ExternalName" => None,
            Kind::Services => Some(State::Service(line::Service {
                headless: self.spec.cluster_ip == "None",
                publishes_unready: self.spec.publish_not_ready_addresses,
            })),
            Kind::EndpointSlices => self.slice().map(State::Slice),
            Kind::Pods => Some(State::Pod(self.pod())),
            Kind::Nodes => Some(State::Node(line::Node {
                silent: self.has_condition("Ready", "Unknown"),
                boot_id: self.status.node_info.boot_id,
            })),
            Kind::Leases if self.metadata.labels.api_server.is_some() => None,
            Kind::Leases => Some(State::Lease(line::Lease {
                holder: self.spec.holder_identity,
                duration_s: self.spec.lease_duration_seconds,
                renewed: None,
            })),
            Kind::PersistentVolumes => self.volume().map(State::Volume),
            Kind::VolumeAttachments if !self.status.attached => None,
            Kind::VolumeAttachments => Some(State::Attachment(line::Attachment {
                volume: self.spec.source.persistent_volume_name,
                node: self.spec.node_name,
            })),
        }
    }

    fn has_condition(&self, name: &str, status: &str) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|it| it.name == name && it.status == status)
    }

    fn slice(self) -> Option<line::Slice> {
        let namespace = self.metadata.namespace;
        let endpoints = self.endpoints.into_iter().flatten().filter_map(|endpoint| {
            let conditions = endpoint.conditions;
            // The API defines an absent `ready` or `serving` as true.
            let ready = conditions.ready != Some(false);
            let drains = conditions.terminating == Some(true) && conditions.serving != Some(false);
            let pod = endpoint.target_ref.filter(|target| target.kind == "Pod");
            let pod = pod.map(|pod| match pod.namespace.as_str() {
                "" => format!("{namespace}/{}", pod.name),
                own => format!("{own}/{}", pod.name),
            });
            (ready || drains).then(|| line::Endpoint {
                pod: pod.unwrap_or_default(),
                node: endpoint.node_name,
                ready,
            })
        });
        let mut endpoints: Vec<_> = endpoints.collect();
        // The controller may reorder endpoints, which is no change.
        endpoints.sort_by(|a, b| a.pod.cmp(&b.pod));
        Some(line::Slice {
            service: self.metadata.labels.service?,
            endpoints,
        })
    }

    fn pod(self) -> line::Pod {
        let status = &self.status;
        let running = status.container_statuses.iter();
        let running = running.filter_map(|it| it.state.running.as_ref()?.started_at.clone());
        let init = status.init_container_statuses.iter().map(|it| (it, true));
        let containers = status.container_statuses.iter().map(|it| (it, false));
        let restarted = containers
            .chain(init)
            .filter(|(it, _)| it.restart_count > 0);
        let restarted = restarted.map(|(container, init)| {
            let ended = container.last_state.terminated.as_ref();
            line::Container {
                name: container.name.clone(),
                init,
                restarts: container.restart_count,
                reason: ended.and_then(|it| it.reason.clone()),
                exit_code: ended.and_then(|it| it.exit_code),
            }
        });
        let claims = self.spec.volumes.iter();
        let claims = claims.filter_map(|it| it.persistent_volume_claim.as_ref());
        line::Pod {
            uid: self.metadata.uid.clone(),
            node: self.spec.node_name.clone(),
            owner: self.owner().unwrap_or_default(),
            phase: status.phase,
            ready: self.has_condition("Ready", "True"),
            started: running.min(),
            terminating: self.metadata.deletion_timestamp.is_some(),
            volume_conflict: status.conditions.iter().any(is_volume_conflict),
            claims: claims.map(|it| it.claim_name.clone()).collect(),
            restarted: restarted.collect(),
        }
    }

    /// The pod's controller. A Deployment names each ReplicaSet after itself and the pod template's hash.
    fn owner(&self) -> Option<String> {
        let mut owners = self.metadata.owner_references.iter();
        let owner = owners.find(|owner| owner.controller)?;
        let hash = self.metadata.labels.template_hash.as_deref();
        let deployment = hash.and_then(|hash| owner.name.strip_suffix(hash)?.strip_suffix('-'));
        Some(match deployment {
            Some(name) if owner.kind == "ReplicaSet" => format!("Deployment/{name}"),
            _ => format!("{}/{}", owner.kind, owner.name),
        })
    }

    fn volume(self) -> Option<line::Volume> {
        let claim = self.spec.claim_ref?;
        let terms = self.spec.node_affinity.required.node_selector_terms;
        let terms = terms.into_iter().flatten();
        let accepted = terms
            .flat_map(|term| term.match_expressions.into_iter().chain(term.match_fields))
            .filter(|requirement| requirement.operator == "In");
        Some(line::Volume {
            claim: format!("{}/{}", claim.namespace, claim.name),
            affinity: accepted.flat_map(|it| it.values).collect(),
        })
    }
}

/// The scheduler's wording depends on its version.
fn is_volume_conflict(condition: &Condition) -> bool {
    let wordings = ["volume node affinity", "PersistentVolume's node affinity"];
    condition.name == "PodScheduled" && wordings.iter().any(|it| condition.message.contains(it))
}
