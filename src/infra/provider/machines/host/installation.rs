//! What an installation needs to know about its node and cluster.

use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::{HostPart, NodeImage};

use super::SCRIPT;
use crate::node::{NodeFile, quoted};

/// The settings that a new host node gets in addition to its plan, such as the packages of its peers.
#[derive(Debug, Clone, Default)]
pub struct HostSettings {
    /// Files that are written first, such as the definition and key of a package repository.
    pub files: Vec<NodeFile>,
    /// Packages to install, as the server's package manager names them. The store supplies what they lack.
    pub packages: Vec<String>,
    /// The pause image for a containerd that regent installs. The default is kubeadm's.
    pub(crate) sandbox_image: Option<String>,
    /// Whether the cluster has images of its own, so that the node gets none from the store.
    pub own_images: bool,
}

/// Everything that makes a server a host node.
#[derive(Debug, Clone)]
pub struct Installation {
    /// The shell assignments that the script reads.
    pub(super) variables: String,
    pub(super) image: NodeImage,
    pub(super) parts: Vec<HostPart>,
    pub(super) settings: HostSettings,
    /// Whether the node imports its images in the background, once it is configured.
    pub defers_images: bool,
    /// Called with the name of each step that is done.
    pub(super) after_step: fn(&NodeName, &str),
}

impl Installation {
    pub fn new(
        (plan, node): (&Plan, &NodePlan),
        image: &NodeImage,
        settings: HostSettings,
        after_step: fn(&NodeName, &str),
    ) -> Self {
        let mut parts = HostPart::for_node(plan, node);
        if settings.own_images {
            parts.retain(|part| {
                ![HostPart::NodeImages, HostPart::ControlPlaneImages].contains(part)
            });
        }
        Self {
            variables: variables(plan, &settings)
                + &format!("HAS_MEMBER={}\nJOINS={}\n", node.has_member(), node.joins()),
            image: image.clone(),
            parts,
            settings,
            defers_images: false,
            after_step,
        }
    }
}

/// Returns the script that prints a server's facts for the checks before an installation, one `key=value` per line.
pub fn inspection(plan: &Plan) -> String {
    let variables = variables(plan, &HostSettings::default());
    format!(": inspect the server\n{variables}set -- inspect\n{SCRIPT}")
}

/// Returns the script's settings as shell assignments.
pub(super) fn variables(plan: &Plan, settings: &HostSettings) -> String {
    let (layout, network) = (&plan.layout, &plan.network);
    let cni = match network.cni.is_bridge() {
        true => "bridge",
        false => "other",
    };
    let removable = plan.removable_pod_range();
    let variables = [
        ("PKI", layout.certificates_dir.to_string()),
        ("ETCD_DATA", layout.etcd_data_dir.to_string()),
        ("IMAGE_REPOSITORY", layout.repository().to_owned()),
        (
            "SANDBOX_IMAGE",
            settings.sandbox_image.clone().unwrap_or_default(),
        ),
        ("CNI", cni.to_owned()),
        ("POD_SUBNET", network.pod_subnet.to_string()),
        // Routes into this range are removed with the node.
        (
            "POD_RANGE",
            removable.map(|range| range.to_string()).unwrap_or_default(),
        ),
        ("CLUSTER_HOSTS", cluster_hosts(plan)),
    ];
    let lines = variables.map(|(name, value)| format!("{name}={}\n", quoted([value])));
    lines.concat()
}

/// Returns what must be reached without a proxy, in the form of `no_proxy`. CNI plugins inherit containerd's
/// environment, and some call the API.
fn cluster_hosts(plan: &Plan) -> String {
    let network = &plan.network;
    let mut hosts = vec![
        "localhost,127.0.0.1,::1".to_owned(),
        network.cidr.to_string(),
        network.pod_ranges(),
        network.service_ranges(),
        format!(".svc,.{}", network.domain()),
    ];
    let addresses = plan.nodes.iter().map(|node| node.address);
    let addresses = addresses.chain([network.endpoint]);
    let elsewhere = addresses.filter(|address| !network.cidr.contains(address));
    hosts.extend(elsewhere.map(|address| address.to_string()));
    hosts.extend(plan.called_host().map(str::to_owned));
    hosts.join(",")
}
