//! What is written, and why.
//!
//! Files, not flags: a flag for each of these settings does not exist, and secrets do not belong in a process list.

use std::collections::BTreeMap;

use base64::Engine as _;

use super::document::*;
use super::{CertificateKey, InitSecrets, JoinSecrets, SECRETS_KEY};
use crate::config::layout::ETCD_CLIENT_FILES;
use crate::config::yaml;
use crate::config::{Driver, Endpoint, RELOAD_FLAG, SECRETS_FLAG, Taint, Tuning};
use crate::plan::{CONTROL_PLANE, NodePlan, NodeRole, PATCHES, Plan, Read};

/// Writes the file for `kubeadm init` on `node`, and for the phases of it that want one later (`upload-certs`):
/// without the cluster's configuration they would ask the internet for the current version.
pub fn init(plan: &Plan, node: &NodePlan, secrets: &InitSecrets) -> Result<String, yaml::Error> {
    written(plan, node, secrets, cluster(plan))
}

/// Writes the same file for the phases that make a member of an external etcd on a node of its own: as if it were stacked there.
/// `joined` is etcd's initial cluster, `NAME=PEER-URL` by commas, where the member comes to others; the first has its data before.
pub fn etcd_member(
    plan: &Plan,
    node: &NodePlan,
    secrets: &InitSecrets,
    joined: Option<&str>,
) -> Result<String, yaml::Error> {
    let others = joined.map(|members| Arg::new("initial-cluster", members));
    let existing = Arg::new("initial-cluster-state", "existing");
    let flags = args(&plan.extra_args.etcd).chain(others).chain([existing]);
    let cluster = ClusterConfiguration {
        etcd: Some(Etcd::Local(Component::of(flags))),
        ..cluster(plan)
    };
    written(plan, node, secrets, cluster)
}

/// Writes the same file for a node that has its data, whoever made it: if that is lost, etcd does not found another cluster in the place
/// of the one that it was of.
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
                ttl: "30m0s",
            }],
            node_registration: node_registration(plan, node),
            local_api_endpoint: ApiEndpoint {
                advertise_address: node.address,
            },
            certificate_key: secrets.certificate_key.as_str(),
            patches: patches(plan, node),
            timeouts: timeouts(plan.driver),
        })?,
        yaml::to_string(&cluster)?,
        yaml::to_string(&kubelet(plan))?,
        yaml::to_string(&PROXY)?,
    ]))
}

/// Where a certificate is made that takes another one's place only when it is whole. On the same file system as that.
pub const ASIDE: &str = "/var/lib/regent/pki";

/// Writes the same file as [`init`] with kubeadm's certificates in [`ASIDE`].
pub fn aside(plan: &Plan, node: &NodePlan, secrets: &InitSecrets) -> Result<String, yaml::Error> {
    let cluster = ClusterConfiguration {
        certificates_dir: Some(ASIDE),
        ..cluster(plan)
    };
    written(plan, node, secrets, cluster)
}

/// Where a joining node finds what [`discovery`] writes: gone with the next boot.
pub const DISCOVERY: &str = "/run/regent/discovery.conf";

/// The user of [`discovery`]: cluster information is read without credentials.
const NOBODY: &str = "nobody";

/// Writes where the API servers are and what recognises them: the endpoint, and the cluster's CA certificate, which regent has from
/// a member. Not by a bootstrap token, as in kubeadm's guide: for that the controller manager must have signed the cluster's
/// information with it, and kubeadm looks for the signature every 5 s (measured: each join of a new token lost 5 s).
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
                user: NOBODY,
            },
        }],
        current_context: name(),
        users: [NamedUser {
            name: NOBODY,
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
    yaml::to_string(&JoinConfiguration {
        meta: Meta::kubeadm("JoinConfiguration"),
        node_registration: node_registration(plan, node),
        discovery: Discovery {
            file: FileDiscovery {
                kube_config_path: DISCOVERY,
            },
            tls_bootstrap_token: secrets.token.as_str(),
        },
        control_plane: (node.role == NodeRole::ControlPlane).then(|| JoinControlPlane {
            local_api_endpoint: ApiEndpoint {
                advertise_address: node.address,
            },
            certificate_key: secrets.certificate_key.as_ref().map(CertificateKey::as_str),
        }),
        patches: patches(plan, node),
        timeouts: timeouts(plan.driver),
    })
}

/// Returns the arguments of `kubeadm upgrade node` that has kubelet's configuration and kubeconfig be of the new version, and looks whether the
/// rest can be. CoreDNS and kube-proxy come last, when every node is of their version.
pub fn upgrade_arguments(plan: &Plan, node: &NodePlan) -> String {
    // Whoever has set it up may have told its kubelet more than the cluster's configuration says.
    let kept = if node.adopted { ",kubelet-config" } else { "" };
    let ignored = ignored_preflight_errors(plan.driver, node).join(",");
    let patches = match patches(plan, node) {
        Some(Patches { directory }) => format!(" --patches={directory}"),
        None => String::new(),
    };
    format!("--skip-phases=control-plane,addon{kept} --ignore-preflight-errors={ignored}{patches}")
}

/// What somebody else has set up is patched already, and has no files of regent's.
fn patches(plan: &Plan, node: &NodePlan) -> Option<Patches> {
    (!plan.patches.is_empty() && !node.adopted).then_some(Patches { directory: PATCHES })
}

/// kubeadm's own waits are 4 and 5 minutes. With a container's, several times what a healthy node takes on two busy
/// cores, it is kubeadm that gives up, and it says why. A virtual machine may be emulated, and then takes minutes.
/// The first call to the API comes before its server's health is waited for.
fn timeouts(driver: Driver) -> Timeouts {
    match driver {
        Driver::Lxc => Timeouts {
            control_plane_component_health_check: "2m0s",
            kubelet_health_check: "1m0s",
            tls_bootstrap: "1m0s",
            discovery: "1m0s",
            kubernetes_api_call: "1m0s",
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

fn node_registration(plan: &Plan, node: &NodePlan) -> NodeRegistration {
    NodeRegistration {
        name: node.name.to_string(),
        cri_socket: "unix:///run/containerd/containerd.sock",
        // Every image is in the node already. With `Never` a missing one would show only later, as a pod.
        image_pull_policy: "IfNotPresent",
        ignore_preflight_errors: ignored_preflight_errors(plan.driver, node),
        kubelet_extra_args: kubelet_args(plan, node),
        taints: (!node.taints.is_empty()).then(|| taints(node)),
    }
}

fn kubelet_args(plan: &Plan, node: &NodePlan) -> Vec<Arg> {
    let mut flags = vec![
        // Else kubelet may come to report the address of the pods' bridge.
        Arg::new("node-ip", node.address),
        // Else a node whose host name somebody changes asks for another Node when it starts again, and never comes back.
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
    if node.role == NodeRole::ControlPlane {
        // kubeadm taints it when its API server runs, and it may be ready for pods long before.
        let taints: Vec<_> = taints(node).iter().map(Taint::to_string).collect();
        flags.push(Arg::new("register-with-taints", taints.join(",")));
    }
    if plan.may_be_somebodys() {
        // Somebody else may have made the cluster, whose configuration of kubelets is for servers of theirs. They have no swap; and until 1.36
        // kubeadm wrote there where systemd-resolved keeps the name servers, which Ubuntu has: without that file no pod starts.
        flags.push(Arg::new("resolv-conf", "/etc/resolv.conf"));
        flags.extend(["fail-swap-on", "fail-cgroupv1"].map(|flag| Arg::new(flag, false)));
    }
    flags.extend(args(&plan.extra_args.kubelet));
    flags
}

/// What was wished for replaces kubeadm's own taint, so that stands beside it.
fn taints(node: &NodePlan) -> Vec<Taint> {
    let own = Taint {
        key: CONTROL_PLANE.to_owned(),
        value: String::new(),
        effect: "NoSchedule".to_owned(),
    };
    let named = |taint: &Taint| taint.key == own.key && taint.effect == own.effect;
    let missing = node.role == NodeRole::ControlPlane && !node.taints.iter().any(named);
    let own = missing.then_some(own);
    own.into_iter().chain(node.taints.iter().cloned()).collect()
}

fn args(flags: &BTreeMap<String, String>) -> impl Iterator<Item = Arg> {
    flags.iter().map(|(name, value)| Arg::new(name, value))
}

/// What kubeadm's checks may find wrong without stopping.
fn ignored_preflight_errors(driver: Driver, node: &NodePlan) -> Vec<&'static str> {
    // The spec is free to plan nodes below kubeadm's minimum of 2 processors and 1700 MB.
    let mut ignored = vec!["NumCPU", "Mem"];
    if driver == Driver::Lxc {
        // A node shares the host's kernel: its configuration file is not in the node, its cgroups may be version 1,
        // its swap may be on.
        ignored.extend(["SystemVerification", "Swap"]);
    }
    if node.balances() {
        // It tries every address, and haproxy has the endpoint's.
        ignored.push("Port-6443");
    }
    ignored
}

/// Names and addresses in the API servers' certificates beside those that kubeadm puts there by itself, as it does the endpoint's: of who
/// reaches one through the endpoint, a load balancer, or a forwarded port.
pub fn sans(plan: &Plan) -> Vec<String> {
    // What somebody else has made stays as it is until it has a reason to change.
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

/// The address of the node that a pod runs on: kubelet puts it in. kubeadm has one configuration for all API servers.
const NODE_ADDRESS: EnvVar = EnvVar {
    name: "NODE_ADDRESS",
    value_from: ValueFrom {
        field_ref: FieldRef {
            field_path: "status.hostIP",
        },
    },
};

/// Writes the cluster's part of the file for [`init`], which kubeadm keeps in the API for who joins.
pub fn configuration(plan: &Plan) -> Result<String, yaml::Error> {
    yaml::to_string(&cluster(plan))
}

fn cluster(plan: &Plan) -> ClusterConfiguration {
    let (mut api_server, mut controller_manager) = (Vec::new(), Vec::new());
    if plan.network.cni.is_bridge() {
        // Each node's pods have their planned subnet (`render::cni`); the controller would hand out others.
        controller_manager.push(Arg::new("allocate-node-cidrs", false));
    }
    if plan.tuning == Tuning::Fast {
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
        // The endpoint's is haproxy's, at the same port. With `--permit-port-sharing` the API server could have both: then clients that
        // haproxy loses would come to it at once, and hang when the address has moved.
        api_server.push(Arg::new("bind-address", "$(NODE_ADDRESS)"));
        extra_envs.push(NODE_ADDRESS);
    }
    if !plan.secrets().is_none() {
        api_server.push(Arg::new(SECRETS_FLAG, SECRETS_KEY));
        // So that a key can be replaced while it runs.
        api_server.push(Arg::new(RELOAD_FLAG, true));
    }
    let extra = &plan.extra_args;
    api_server.extend(args(&extra.api_server));
    controller_manager.extend(args(&extra.controller_manager));
    ClusterConfiguration {
        meta: Meta::kubeadm("ClusterConfiguration"),
        cluster_name: plan.cluster.to_string(),
        kubernetes_version: plan.kubernetes.tag(),
        control_plane_endpoint: plan.control_plane_endpoint(),
        certificates_dir: None,
        networking: Networking {
            pod_subnet: plan.network.pod_subnet,
            service_subnet: plan.network.service_subnet,
            dns_domain: plan.network.dns_domain.clone(),
        },
        // An RSA key takes 9 to 16 s on an emulated processor, and kubeadm makes a dozen.
        encryption_algorithm: "ECDSA-P256",
        api_server: ApiServer {
            cert_sans: sans(plan),
            extra_args: api_server,
            extra_envs,
            extra_volumes: volumes(plan, &extra.api_server),
        },
        controller_manager: Component {
            extra_args: controller_manager,
            extra_volumes: volumes(plan, &extra.controller_manager),
        },
        scheduler: Component {
            extra_args: args(&extra.scheduler).collect(),
            extra_volumes: volumes(plan, &extra.scheduler),
        },
        etcd: etcd(plan),
    }
}

/// Has a component see what its flags name. Who joins somebody's cluster has its owner's volumes; these are for a static pod that is written while
/// there may be no API to ask, as after a restore.
fn volumes(plan: &Plan, flags: &BTreeMap<String, String>) -> Vec<Volume> {
    let read = Read::by(flags).into_iter();
    let read = read.filter(|_| plan.may_be_somebodys()).enumerate();
    let volumes = read.map(|(number, Read { path, is_directory })| Volume {
        name: format!("read-by-flag-{number}"),
        host_path: path.to_string(),
        mount_path: path.into(),
        read_only: true,
        path_type: if is_directory { "Directory" } else { "File" },
    });
    volumes.collect()
}

/// etcd as control-plane nodes have it: by kubeadm's defaults where nothing is said.
fn etcd(plan: &Plan) -> Option<Etcd> {
    if plan.control_plane().any(|node| node.external_etcd) {
        let [ca_file, cert_file, key_file] = ETCD_CLIENT_FILES;
        let members = plan.members().into_iter();
        return Some(Etcd::External(ExternalEtcd {
            endpoints: members.map(|(_, at)| format!("https://{at}")).collect(),
            ca_file,
            cert_file,
            key_file,
        }));
    }
    let flags = &plan.extra_args.etcd;
    (!flags.is_empty()).then(|| Etcd::Local(Component::of(args(flags))))
}

fn kubelet(plan: &Plan) -> KubeletConfiguration {
    let lxc = plan.driver == Driver::Lxc;
    let fast = plan.tuning == Tuning::Fast;
    KubeletConfiguration {
        meta: Meta {
            api_version: "kubelet.config.k8s.io/v1beta1",
            kind: "KubeletConfiguration",
        },
        cgroup_driver: "systemd",
        // The host decides on cgroups and swap.
        fail_cgroup_v1: lxc.then_some(false),
        fail_swap_on: lxc.then_some(false),
        // No image comes back once it is deleted: there is no registry.
        image_gc_high_threshold_percent: 100,
        // Only memory: the disk is the host's, and how full it is says nothing about the node.
        eviction_hard: lxc.then(|| BTreeMap::from([("memory.available", "100Mi")])),
        // So long after it had too little memory no pod comes to the node; stock are five minutes.
        eviction_pressure_transition_period: fast.then_some("30s"),
        // Renewed after a quarter of it; the stock 40 s would leave one missed renewal within the fast grace period.
        node_lease_duration_seconds: fast.then_some(20),
        // A static pod that the API could not be told of is told again only then. That happens when kubelet gets its certificate,
        // for it closes its connections: of the stock minute and a half `up` then waited for 68 s.
        sync_frequency: "10s",
        // An API server ends where its etcd is not there yet, and what asks it ends with it: after a node's boot each has died twice or more,
        // and the stock pauses are 10 s, 20 s, 40 s.
        crash_loop_back_off: fast.then_some(CrashLoopBackOff {
            max_container_restart_period: "3s",
        }),
        // By default from 1.35 on. Said to all, since a kubelet may get the configuration of the next version before its own change.
        feature_gates: BTreeMap::from_iter(fast.then_some(("KubeletCrashLoopBackOffMax", true))),
    }
}

const PROXY: KubeProxyConfiguration = KubeProxyConfiguration {
    meta: Meta {
        api_version: "kubeproxy.config.k8s.io/v1alpha1",
        kind: "KubeProxyConfiguration",
    },
    // Its image has nft; iptables would need modules that a container's kernel may lack.
    mode: "nftables",
    // The size of the connection table is the host's, and read-only in a node.
    conntrack: Conntrack {
        max_per_core: 0,
        min: 0,
    },
};
