//! Renders kubeadm's configuration, with the reason for each setting.
//!
//! regent uses files because some settings have no flag, and because secrets must not appear in a process list.

use std::collections::BTreeMap;

use base64::Engine as _;

use super::components::{kubelet, proxy};
use super::document::*;
use super::volumes::volumes;
use super::{CertificateKey, InitSecrets, JoinSecrets};
use crate::config::yaml;
use crate::config::{BIND_ADDRESS_ALIAS, Driver, Endpoint, RELOAD_FLAG, SECRETS_FLAG, Taint};
use crate::plan::{CONTROL_PLANE, NodeKind, NodePlan, NodeRole, PATCHES, Plan};

/// Renders the file for `kubeadm init` on `node`. Later phases such as `upload-certs` need it too, or they would look
/// up the current version on the internet.
pub fn init(plan: &Plan, node: &NodePlan, secrets: &InitSecrets) -> Result<String, yaml::Error> {
    written(plan, node, secrets, cluster(plan))
}

/// Renders the file for the phases that create an external etcd member, configured as if it were stacked. `joined` is
/// the initial cluster of a joining member, as comma-separated `NAME=PEER-URL`. The first member already has its data.
pub fn etcd_member(
    plan: &Plan,
    node: &NodePlan,
    secrets: &InitSecrets,
    joined: Option<&str>,
) -> Result<String, yaml::Error> {
    let others = joined.map(|members| Arg::new("initial-cluster", members));
    let existing = Arg::new("initial-cluster-state", "existing");
    let flags = plan.etcd_flags();
    let flags = args(&flags).chain(others).chain([existing]);
    let cluster = ClusterConfiguration {
        etcd: Some(local_etcd(plan, flags)),
        ..cluster(plan)
    };
    written(plan, node, secrets, cluster)
}

/// Renders the file for a node with restored etcd data. If that data is lost, etcd must not bootstrap a new cluster in
/// place of the old one.
pub fn restored(
    plan: &Plan,
    node: &NodePlan,
    secrets: &InitSecrets,
) -> Result<String, yaml::Error> {
    match node.has_member() {
        true => etcd_member(plan, node, secrets, None),
        false => init(plan, node, secrets),
    }
}

fn written(
    plan: &Plan,
    node: &NodePlan,
    secrets: &InitSecrets,
    cluster: ClusterConfiguration,
) -> Result<String, yaml::Error> {
    Ok(yaml::join([
        yaml::to_string(&InitConfiguration {
            meta: Meta::kubeadm("InitConfiguration"),
            bootstrap_tokens: [BootstrapToken {
                token: secrets.token.as_str(),
                ttl: format!("{}m0s", plan.token_minutes()),
            }],
            node_registration: node_registration(plan, node),
            local_api_endpoint: api_endpoint(plan, node),
            certificate_key: secrets.certificate_key.as_str(),
            patches: patches(plan, node),
            timeouts: timeouts(plan.driver, node),
        })?,
        yaml::to_string(&cluster)?,
        yaml::to_string(&kubelet(plan))?,
        yaml::to_string(&proxy(plan))?,
    ]))
}

/// The staging directory for a certificate that replaces another atomically. It is on the same file system.
pub const ASIDE: &str = "/var/lib/regent/pki";

/// Writes the same file as [`init`] with kubeadm's certificates in [`ASIDE`].
pub fn init_with_staged_certificates(
    plan: &Plan,
    node: &NodePlan,
    secrets: &InitSecrets,
) -> Result<String, yaml::Error> {
    let cluster = ClusterConfiguration {
        certificates_dir: Some(ASIDE.to_owned()),
        ..cluster(plan)
    };
    written(plan, node, secrets, cluster)
}

/// The path of the [`discovery`] file on a joining node. It disappears at the next boot.
pub const DISCOVERY: &str = "/run/regent/discovery.conf";

/// The user of [`discovery`]: cluster information is read without credentials.
const ANONYMOUS_USER: &str = "nobody";

/// Renders the discovery kubeconfig: the endpoint, and the CA certificate that regent read from a member. Token
/// discovery, as in kubeadm's guide, waits for the controller manager to sign the cluster information, and kubeadm
/// polls for that every 5 s (measured: 5 s lost per join with a new token).
pub fn discovery(plan: &Plan, ca: &[u8]) -> Result<String, yaml::Error> {
    let name = || plan.cluster.to_string();
    yaml::to_string(&KubeConfig {
        meta: Meta {
            api_version: "v1",
            kind: "Config",
        },
        contexts: [NamedContext {
            name: name(),
            context: KubeConfigContext {
                cluster: name(),
                user: ANONYMOUS_USER,
            },
        }],
        current_context: name(),
        users: [NamedUser {
            name: ANONYMOUS_USER,
            user: NoCredentials {},
        }],
        clusters: [NamedCluster {
            name: name(),
            cluster: KubeConfigCluster {
                certificate_authority_data: base64::engine::general_purpose::STANDARD.encode(ca),
                server: format!("https://{}", plan.called_endpoint()),
            },
        }],
    })
}

/// Writes the file for `kubeadm join` on `node`, as a control-plane node or a worker, as its role says.
pub fn join(plan: &Plan, node: &NodePlan, secrets: &JoinSecrets) -> Result<String, yaml::Error> {
    let layout = &plan.layout;
    yaml::to_string(&JoinConfiguration {
        meta: Meta::kubeadm("JoinConfiguration"),
        node_registration: node_registration(plan, node),
        // The cluster's kubelet configuration names this file on workers too.
        ca_cert_path: layout.other_certificates_dir().map(|_| layout.ca()),
        discovery: Discovery {
            file: FileDiscovery {
                kube_config_path: DISCOVERY,
            },
            tls_bootstrap_token: secrets.token.as_str(),
        },
        control_plane: (node.role == NodeRole::ControlPlane).then(|| JoinControlPlane {
            local_api_endpoint: api_endpoint(plan, node),
            certificate_key: secrets.certificate_key.as_ref().map(CertificateKey::as_str),
        }),
        patches: patches(plan, node),
        timeouts: timeouts(plan.driver, node),
    })
}

/// Returns the arguments of `kubeadm upgrade node` that upgrade the kubelet's configuration and kubeconfig, and run the
/// preflight checks. CoreDNS and kube-proxy are upgraded last, after all nodes.
pub fn upgrade_arguments(plan: &Plan, node: &NodePlan) -> String {
    // A host node's kubelet may have settings that the cluster's configuration lacks. regent checks such a node itself,
    // and kubeadm's preflight would pull images that the cluster may not use.
    let kept = match node.kind().is_host() {
        true => ",preflight,kubelet-config",
        false => "",
    };
    let ignored = ignored_preflight_errors(plan, node).join(",");
    let patches = match patches(plan, node) {
        Some(Patches { directory }) => format!(" --patches={directory}"),
        None => String::new(),
    };
    // Before 1.32 the add-ons are part of the phase `control-plane`, and kubeadm refuses to skip an unknown phase.
    let addon = if plan.kubernetes.minor >= 32 {
        ",addon"
    } else {
        ""
    };
    format!("--skip-phases=control-plane{addon}{kept} --ignore-preflight-errors={ignored}{patches}")
}

/// Returns the patch directory. An adopted node is already patched, and has no patch files from regent.
fn patches(plan: &Plan, node: &NodePlan) -> Option<Patches> {
    (!plan.patches.is_empty() && node.kind().is_installed_by_regent())
        .then_some(Patches { directory: PATCHES })
}

/// Returns kubeadm's timeouts, which default to 4 and 5 minutes. For containers they are several times what a healthy
/// node needs on two busy cores, so that kubeadm gives up first and reports why. An emulated virtual machine needs
/// minutes. kubeadm's first API call comes before it waits for the API server's health, so it gets as long.
fn timeouts(driver: Driver, node: &NodePlan) -> Timeouts {
    match driver {
        // kubeadm's defaults, except for that call.
        _ if node.kind() == NodeKind::Host => Timeouts {
            control_plane_component_health_check: "4m0s",
            kubelet_health_check: "4m0s",
            tls_bootstrap: "5m0s",
            discovery: "5m0s",
            kubernetes_api_call: "4m0s",
        },
        Driver::Lxc => Timeouts {
            control_plane_component_health_check: "2m0s",
            kubelet_health_check: "1m0s",
            tls_bootstrap: "1m0s",
            discovery: "1m0s",
            kubernetes_api_call: "2m0s",
        },
        Driver::Qemu => Timeouts {
            control_plane_component_health_check: "6m0s",
            kubelet_health_check: "4m0s",
            tls_bootstrap: "5m0s",
            discovery: "5m0s",
            kubernetes_api_call: "6m0s",
        },
    }
}

fn api_endpoint(plan: &Plan, node: &NodePlan) -> ApiEndpoint {
    ApiEndpoint {
        advertise_address: node.address,
        bind_port: plan.layout.other_api_port(),
    }
}

fn node_registration(plan: &Plan, node: &NodePlan) -> NodeRegistration {
    let mut ignored = ignored_preflight_errors(plan, node);
    if node.kind() == NodeKind::Host {
        // The first is ignored only on a server that cannot pass it. The second is a warning worth logging.
        ignored.retain(|check| check != "SystemVerification" && check != "Swap");
    }
    NodeRegistration {
        name: node.name.to_string(),
        cri_socket: "unix:///run/containerd/containerd.sock",
        // The node already has every image. With `Never`, a missing one would show only later, as a failed pod.
        image_pull_policy: "IfNotPresent",
        ignore_preflight_errors: ignored,
        kubelet_extra_args: kubelet_args(plan, node),
        // An empty list turns kubeadm's default off.
        taints: (node.schedulable || !node.taints.is_empty()).then(|| taints(node)),
    }
}

fn kubelet_args(plan: &Plan, node: &NodePlan) -> Vec<Arg> {
    let mut flags = vec![
        // Otherwise the kubelet may report the address of the pod bridge.
        Arg::new("node-ip", node.address),
        // Otherwise a node whose host name changes registers as another Node after a restart, and never recovers.
        Arg::new("hostname-override", &node.name),
    ];
    let labels = node.kubelet_labels();
    if !labels.is_empty() {
        let labels: Vec<_> = labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        flags.push(Arg::new("node-labels", labels.join(",")));
    }
    let taints: Vec<_> = taints(node).iter().map(Taint::to_string).collect();
    if node.role == NodeRole::ControlPlane && !taints.is_empty() {
        // kubeadm taints the node only once its API server runs, and pods could be scheduled before that.
        flags.push(Arg::new("register-with-taints", taints.join(",")));
    }
    if plan.may_be_adopted() {
        // An adopted cluster's kubelet configuration is written for its own servers, which have no swap. Until 1.36
        // kubeadm also put systemd-resolved's resolv.conf path there, as on Ubuntu, and no pod starts without that
        // file. On a host node, /etc/resolv.conf may name a resolver that pods cannot reach.
        if node.kind() != NodeKind::Host {
            flags.push(Arg::new("resolv-conf", "/etc/resolv.conf"));
        }
        flags.extend(["fail-swap-on", "fail-cgroupv1"].map(|flag| Arg::new(flag, false)));
    }
    flags.extend(args(&plan.extra_args.kubelet));
    flags
}

/// Returns the node's taints. Custom taints replace kubeadm's default, so this adds it back unless the node is
/// schedulable.
fn taints(node: &NodePlan) -> Vec<Taint> {
    let own = Taint {
        key: CONTROL_PLANE.to_owned(),
        value: String::new(),
        effect: "NoSchedule".to_owned(),
    };
    let named = |taint: &Taint| taint.key == own.key && taint.effect == own.effect;
    let missing = node.role == NodeRole::ControlPlane && !node.taints.iter().any(named);
    let own = (missing && !node.schedulable).then_some(own);
    own.into_iter().chain(node.taints.iter().cloned()).collect()
}

fn args(flags: &BTreeMap<String, String>) -> impl Iterator<Item = Arg> {
    flags.iter().map(|(name, value)| Arg::new(name, value))
}

/// Returns the kubeadm preflight checks to ignore.
fn ignored_preflight_errors(plan: &Plan, node: &NodePlan) -> Vec<String> {
    // A spec may have nodes below kubeadm's minimum of 2 CPUs and 1700 MB.
    let mut ignored = vec!["NumCPU", "Mem"];
    if plan.driver == Driver::Lxc {
        // A node shares the host's kernel: its configuration file is not in the node, its cgroups may be version 1,
        // its swap may be on.
        ignored.extend(["SystemVerification", "Swap"]);
    }
    let port = format!("Port-{}", plan.layout.api_port);
    if node.balances() {
        // The check tries every address, and haproxy listens on the virtual IP.
        ignored.push(&port);
    }
    ignored.into_iter().map(str::to_owned).collect()
}

/// Returns the extra names for API server certificates, for clients that connect through the endpoint, a load balancer
/// or a forwarded port. kubeadm adds the endpoint's own name itself.
pub fn sans(plan: &Plan) -> Vec<String> {
    // An adopted cluster's certificates stay unchanged until there is a reason to change them.
    let found = plan.adopted().next().is_some() && plan.load_balancers().next().is_none();
    let mut sans = Vec::new();
    if plan.endpoint == Endpoint::LoadBalancer && !found {
        sans.extend([plan.endpoint_name(), plan.network.endpoint.to_string()]);
    }
    for node in plan.nodes_with(NodeRole::LoadBalancer) {
        sans.extend([node.name.to_string(), node.address.to_string()]);
    }
    if !found {
        sans.extend(["localhost".to_owned(), "127.0.0.1".to_owned()]);
    }
    sans.extend(plan.extra_sans.iter().cloned());
    sans
}

/// The pod's node address, filled in by the kubelet. kubeadm has one configuration for all API servers.
const NODE_ADDRESS: EnvVar = EnvVar {
    name: "NODE_ADDRESS",
    value_from: ValueFrom {
        field_ref: FieldRef {
            field_path: "status.hostIP",
        },
    },
};

/// Renders the `ClusterConfiguration` part of [`init`], which kubeadm stores in the API for joining nodes.
pub fn configuration(plan: &Plan) -> Result<String, yaml::Error> {
    yaml::to_string(&cluster(plan))
}

fn cluster(plan: &Plan) -> ClusterConfiguration {
    let (mut api_server, mut controller_manager) = (Vec::new(), Vec::new());
    if plan.network.cni.is_bridge() {
        // Each node's pods have their planned subnet (`render::cni`); the controller would hand out others.
        controller_manager.push(Arg::new("allocate-node-cidrs", false));
    }
    if plan.has_fast_pod_failover() {
        // A silent worker is NotReady after 15 to 22 s and its pods are evicted 10 s later, instead of 50 s and 5
        // minutes. The price: a worker that is cut off for half a minute loses its pods. Kubelets renew every 5 s
        // (`nodeLeaseDurationSeconds`), so three renewals in a row must fail.
        controller_manager.push(Arg::new("node-monitor-grace-period", "20s"));
        controller_manager.push(Arg::new("node-monitor-period", "2s"));
        api_server.push(Arg::new("default-not-ready-toleration-seconds", 10));
        api_server.push(Arg::new("default-unreachable-toleration-seconds", 10));
    }
    let mut extra_envs = Vec::new();
    if plan.control_plane_balances() {
        // haproxy listens on the virtual IP at the same port. With `--permit-port-sharing` the API server could bind it
        // too, but clients that haproxy drops would then connect directly, and hang after the address moves.
        api_server.push(Arg::new(BIND_ADDRESS_ALIAS, "$(NODE_ADDRESS)"));
        extra_envs.push(NODE_ADDRESS);
    }
    if !plan.secrets().is_none() {
        api_server.push(Arg::new(SECRETS_FLAG, plan.layout.secrets_key()));
        // Allows key rotation without a restart.
        api_server.push(Arg::new(RELOAD_FLAG, true));
    }
    let extra = &plan.extra_args;
    api_server.extend(args(&extra.api_server));
    controller_manager.extend(args(&plan.with_leader_election(&extra.controller_manager)));
    ClusterConfiguration {
        meta: Meta::kubeadm("ClusterConfiguration"),
        cluster_name: plan.cluster.to_string(),
        kubernetes_version: plan.kubernetes.tag(),
        control_plane_endpoint: plan.control_plane_endpoint(),
        certificates_dir: plan.layout.other_certificates_dir().map(str::to_owned),
        image_repository: plan.layout.image_repository.clone(),
        networking: Networking {
            pod_subnet: plan.network.pod_ranges(),
            service_subnet: plan.network.service_ranges(),
            dns_domain: plan.network.dns_domain.clone(),
        },
        // An RSA key takes 9 to 16 s on an emulated processor, and kubeadm makes a dozen.
        encryption_algorithm: "ECDSA-P256",
        api_server: ApiServer {
            cert_sans: sans(plan),
            extra_args: api_server,
            extra_envs,
            extra_volumes: volumes(plan, "apiServer", &extra.api_server),
        },
        controller_manager: Component {
            extra_args: controller_manager,
            extra_volumes: volumes(plan, "controllerManager", &extra.controller_manager),
        },
        scheduler: Component {
            extra_args: args(&plan.with_leader_election(&extra.scheduler)).collect(),
            extra_volumes: volumes(plan, "scheduler", &extra.scheduler),
        },
        etcd: etcd(plan),
        proxy: (!plan.custom.has_kube_proxy()).then_some(Proxy { disabled: true }),
    }
}

/// Returns the etcd settings of control-plane nodes, or `None` for kubeadm's defaults.
fn etcd(plan: &Plan) -> Option<Etcd> {
    if plan.control_plane().any(|node| node.external_etcd) {
        let [ca_file, cert_file, key_file] = plan.layout.etcd_client_files();
        let members = plan.members().into_iter();
        return Some(Etcd::External(ExternalEtcd {
            endpoints: members.map(|(_, at)| format!("https://{at}")).collect(),
            ca_file,
            cert_file,
            key_file,
        }));
    }
    let flags = &plan.etcd_flags();
    let is_default = flags.is_empty() && plan.layout.other_etcd_data_dir().is_none();
    (!is_default).then(|| local_etcd(plan, args(flags)))
}

fn local_etcd(plan: &Plan, flags: impl Iterator<Item = Arg>) -> Etcd {
    Etcd::Local(LocalEtcd {
        data_dir: plan.layout.other_etcd_data_dir().map(str::to_owned),
        extra_args: flags.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::planned;

    /// The kubelet of 1.31 exits on the feature gate, and its kubeadm refuses to skip the phase.
    #[test]
    fn settings_from_1_32_are_left_out_before() {
        for (version, expected) in [("1.31.4", false), ("1.32.0", true)] {
            let plan = planned(|spec| spec.kubernetes = version.parse().unwrap());
            let kubelet = yaml::to_string(&kubelet(&plan)).unwrap();
            for setting in ["KubeletCrashLoopBackOffMax", "crashLoopBackOff"] {
                assert_eq!(kubelet.contains(setting), expected, "{kubelet}");
            }
            let arguments = upgrade_arguments(&plan, &plan.nodes[0]);
            assert_eq!(arguments.contains(",addon"), expected, "{arguments}");
        }
    }

    #[test]
    fn a_kubelet_without_the_feature_gets_no_verification_policy() {
        for (version, gate, expected) in [
            ("1.35.0", "Other", Some("NeverVerify")),
            ("1.34.4", "Other", None),
            ("1.35.0", "KubeletEnsureSecretPulledImages", None),
        ] {
            let plan = planned(|spec| {
                spec.kubernetes = version.parse().unwrap();
                spec.kubeadm.extra_args.kubelet =
                    [("feature-gates".into(), format!("{gate}=false"))].into();
            });
            assert_eq!(
                kubelet(&plan).image_pull_credentials_verification_policy,
                expected
            );
        }
    }
}
