//! The lines of `workloads.jsonl`.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;

/// A new state of an object, or of the recording.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Line {
    /// When regent learned of it.
    #[serde(rename = "at_us")]
    pub(super) at: Moment,
    /// `namespace/name`, or the name of a cluster-scoped object. Empty for a state of the recording.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    pub(super) state: State,
}

/// A watched resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Services,
    EndpointSlices,
    Pods,
    Nodes,
    Leases,
    PersistentVolumes,
    VolumeAttachments,
}

impl Kind {
    pub(super) const ALL: [Self; 7] = [
        Self::Services,
        Self::EndpointSlices,
        Self::Pods,
        Self::Nodes,
        Self::Leases,
        Self::PersistentVolumes,
        Self::VolumeAttachments,
    ];

    /// The path of the cluster-wide collection.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Services => "/api/v1/services",
            Self::EndpointSlices => "/apis/discovery.k8s.io/v1/endpointslices",
            Self::Pods => "/api/v1/pods",
            Self::Nodes => "/api/v1/nodes",
            Self::Leases => "/apis/coordination.k8s.io/v1/leases",
            Self::PersistentVolumes => "/api/v1/persistentvolumes",
            Self::VolumeAttachments => "/apis/storage.k8s.io/v1/volumeattachments",
        }
    }

    /// The resource's name, as in RBAC rules.
    pub(super) fn resource(self) -> &'static str {
        self.path().rsplit('/').next().unwrap_or_default()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Service(Service),
    Slice(Slice),
    Pod(Pod),
    Node(Node),
    Lease(Lease),
    Volume(Volume),
    Attachment(Attachment),
    Deleted(Kind),
    /// The first list of this resource is complete.
    Listed(Kind),
    /// The API refuses to list or watch this resource, or the recording is full.
    Unreadable {
        kind: Kind,
        why: String,
    },
    /// The watch of this resource was broken from `from` until now. Changes in that time arrived late.
    Gap {
        kind: Kind,
        #[serde(rename = "from_us")]
        from: Moment,
    },
    /// The recording ended.
    End,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) headless: bool,
    /// `publishNotReadyAddresses`
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) publishes_unready: bool,
}

/// An EndpointSlice.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Slice {
    /// The Service's name, without its namespace.
    pub(super) service: String,
    /// The endpoints that are ready or serving.
    pub(super) endpoints: Vec<Endpoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Endpoint {
    /// The pod's `namespace/name`; empty if the endpoint is no pod.
    pub(super) pod: String,
    pub(super) node: String,
    /// False for an endpoint that is terminating but still serving.
    pub(super) ready: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    pub(super) uid: String,
    /// Empty until the pod is scheduled.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) node: String,
    /// The controller, such as `Deployment/shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) owner: String,
    pub(super) phase: Phase,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) ready: bool,
    /// The earliest `startedAt` of the running containers. It tells a restarted pod from a stale status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) started: Option<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) terminating: bool,
    /// Whether the scheduler names a volume's node affinity as a reason why the pod fits no node.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) volume_conflict: bool,
    /// The names of its PersistentVolumeClaims.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) claims: Vec<String>,
    /// The containers that have restarted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) restarted: Vec<Container>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    Pending,
    Running,
    Succeeded,
    Failed,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Container {
    pub(super) name: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) init: bool,
    pub(super) restarts: u32,
    /// How the previous instance ended.
    pub(super) reason: Option<String>,
    pub(super) exit_code: Option<i32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    /// Whether the Ready condition is `Unknown`: the kubelet has stopped reporting.
    pub(super) silent: bool,
    pub(super) boot_id: String,
}

/// A series of timely renewals by one holder. The line's time is that of the first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lease {
    /// Empty if the Lease was released.
    pub(super) holder: String,
    pub(super) duration_s: u32,
    /// The last renewal. None if the Lease had expired before it was listed.
    #[serde(rename = "renewed_us")]
    pub(super) renewed: Option<Moment>,
}

/// A PersistentVolume that is bound to a claim.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Volume {
    /// The claim's `namespace/name`.
    pub(super) claim: String,
    /// The values that its node affinity accepts. For a local volume, that is its node's name.
    pub(super) affinity: Vec<String>,
}

/// A VolumeAttachment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attachment {
    pub(super) volume: String,
    pub(super) node: String,
}
