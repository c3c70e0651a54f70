//! The documents' types: those fields of kubeadm's, kubelet's and kube-proxy's that regent sets.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::Serialize;

use crate::config::{HostPathType, KubeProxyMode, Taint};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Meta {
    pub(super) api_version: &'static str,
    pub(super) kind: &'static str,
}

impl Meta {
    pub(super) fn kubeadm(kind: &'static str) -> Self {
        Self {
            api_version: "kubeadm.k8s.io/v1beta4",
            kind,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Arg {
    pub(super) name: String,
    pub(super) value: String,
}

impl Arg {
    pub(super) fn new(name: impl ToString, value: impl ToString) -> Self {
        Self {
            name: name.to_string(),
            value: value.to_string(),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InitConfiguration<'a> {
    #[serde(flatten)]
    pub(super) meta: Meta,
    pub(super) bootstrap_tokens: [BootstrapToken<'a>; 1],
    pub(super) node_registration: NodeRegistration,
    #[serde(rename = "localAPIEndpoint")]
    pub(super) local_api_endpoint: ApiEndpoint,
    pub(super) certificate_key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) patches: Option<Patches>,
    pub(super) timeouts: Timeouts,
}

#[derive(Serialize)]
pub(super) struct BootstrapToken<'a> {
    pub(super) token: &'a str,
    pub(super) ttl: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ApiEndpoint {
    pub(super) advertise_address: Ipv4Addr,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bind_port: Option<u16>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NodeRegistration {
    pub(super) name: String,
    pub(super) cri_socket: &'static str,
    pub(super) image_pull_policy: &'static str,
    pub(super) ignore_preflight_errors: Vec<String>,
    pub(super) kubelet_extra_args: Vec<Arg>,
    /// If absent, kubeadm taints control-plane nodes only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) taints: Option<Vec<Taint>>,
}

#[derive(Serialize)]
pub(super) struct Patches {
    pub(super) directory: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Timeouts {
    pub(super) control_plane_component_health_check: &'static str,
    pub(super) kubelet_health_check: &'static str,
    pub(super) tls_bootstrap: &'static str,
    pub(super) discovery: &'static str,
    #[serde(rename = "kubernetesAPICall")]
    pub(super) kubernetes_api_call: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct JoinConfiguration<'a> {
    #[serde(flatten)]
    pub(super) meta: Meta,
    pub(super) node_registration: NodeRegistration,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ca_cert_path: Option<String>,
    pub(super) discovery: Discovery<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) control_plane: Option<JoinControlPlane<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) patches: Option<Patches>,
    pub(super) timeouts: Timeouts,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Discovery<'a> {
    pub(super) file: FileDiscovery,
    pub(super) tls_bootstrap_token: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FileDiscovery {
    pub(super) kube_config_path: &'static str,
}

/// A kubeconfig without credentials. kubeadm still requires a context and a user.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct KubeConfig {
    #[serde(flatten)]
    pub(super) meta: Meta,
    pub(super) clusters: [NamedCluster; 1],
    pub(super) contexts: [NamedContext; 1],
    pub(super) current_context: String,
    pub(super) users: [NamedUser; 1],
}

#[derive(Serialize)]
pub(super) struct NamedUser {
    pub(super) name: &'static str,
    pub(super) user: NoCredentials,
}

#[derive(Serialize)]
pub(super) struct NoCredentials {}

#[derive(Serialize)]
pub(super) struct NamedContext {
    pub(super) name: String,
    pub(super) context: KubeConfigContext,
}

#[derive(Serialize)]
pub(super) struct KubeConfigContext {
    pub(super) cluster: String,
    pub(super) user: &'static str,
}

#[derive(Serialize)]
pub(super) struct NamedCluster {
    pub(super) name: String,
    pub(super) cluster: KubeConfigCluster,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct KubeConfigCluster {
    pub(super) certificate_authority_data: String,
    pub(super) server: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct JoinControlPlane<'a> {
    #[serde(rename = "localAPIEndpoint")]
    pub(super) local_api_endpoint: ApiEndpoint,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) certificate_key: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterConfiguration {
    #[serde(flatten)]
    pub(super) meta: Meta,
    pub(super) cluster_name: String,
    pub(super) kubernetes_version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) control_plane_endpoint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) certificates_dir: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) image_repository: Option<String>,
    pub(super) networking: Networking,
    pub(super) encryption_algorithm: &'static str,
    pub(super) api_server: ApiServer,
    pub(super) controller_manager: Component,
    #[serde(skip_serializing_if = "Component::is_empty")]
    pub(super) scheduler: Component,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) etcd: Option<Etcd>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) proxy: Option<Proxy>,
}

#[derive(Serialize)]
pub(super) struct Proxy {
    pub(super) disabled: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Etcd {
    Local(LocalEtcd),
    External(ExternalEtcd),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LocalEtcd {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data_dir: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) extra_args: Vec<Arg>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExternalEtcd {
    pub(super) endpoints: Vec<String>,
    pub(super) ca_file: String,
    pub(super) cert_file: String,
    pub(super) key_file: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Networking {
    pub(super) pod_subnet: String,
    pub(super) service_subnet: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dns_domain: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ApiServer {
    #[serde(rename = "certSANs")]
    pub(super) cert_sans: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) extra_args: Vec<Arg>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) extra_envs: Vec<EnvVar>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) extra_volumes: Vec<Volume>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) host_path: String,
    pub(super) mount_path: String,
    pub(super) read_only: bool,
    pub(super) path_type: HostPathType,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EnvVar {
    pub(super) name: &'static str,
    pub(super) value_from: ValueFrom,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ValueFrom {
    pub(super) field_ref: FieldRef,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FieldRef {
    pub(super) field_path: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Component {
    pub(super) extra_args: Vec<Arg>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) extra_volumes: Vec<Volume>,
}

impl Component {
    fn is_empty(&self) -> bool {
        self.extra_args.is_empty()
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct KubeletConfiguration {
    #[serde(flatten)]
    pub(super) meta: Meta,
    pub(super) cgroup_driver: &'static str,
    #[serde(rename = "failCgroupV1", skip_serializing_if = "Option::is_none")]
    pub(super) fail_cgroup_v1: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fail_swap_on: Option<bool>,
    #[serde(
        rename = "imageGCHighThresholdPercent",
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) image_gc_high_threshold_percent: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) image_pull_credentials_verification_policy: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) eviction_hard: Option<BTreeMap<&'static str, &'static str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) eviction_pressure_transition_period: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node_lease_duration_seconds: Option<u32>,
    pub(super) sync_frequency: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) crash_loop_back_off: Option<CrashLoopBackOff>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) feature_gates: BTreeMap<&'static str, bool>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct CrashLoopBackOff {
    pub(super) max_container_restart_period: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct KubeProxyConfiguration {
    #[serde(flatten)]
    pub(super) meta: Meta,
    pub(super) mode: KubeProxyMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node_port_addresses: Option<[&'static str; 1]>,
    pub(super) conntrack: Conntrack,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Conntrack {
    pub(super) max_per_core: u32,
    pub(super) min: u32,
}
