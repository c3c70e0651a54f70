//! The configurations of the kubelet and kube-proxy, which kubeadm distributes to every node.

use std::collections::BTreeMap;

use super::document::{
    Conntrack, CrashLoopBackOff, KubeProxyConfiguration, KubeletConfiguration, Meta,
};
use crate::config::{Connect, Driver, KubeProxyMode};
use crate::plan::Plan;

/// The fields of kubelet's configuration that follow from `podFailover`.
pub const KUBELET_TIMERS: [&str; 4] = [
    "crashLoopBackOff",
    "evictionPressureTransitionPeriod",
    "featureGates",
    "nodeLeaseDurationSeconds",
];

pub(super) fn kubelet(plan: &Plan) -> KubeletConfiguration {
    let lxc = plan.driver == Driver::Lxc;
    let in_lab = plan.connect != Connect::Machines;
    let fast = plan.has_fast_pod_failover();
    // The feature gate exists from 1.32, and a kubelet exits on an unknown one.
    let short_back_off = fast && plan.kubernetes.minor >= 32;
    KubeletConfiguration {
        meta: Meta {
            api_version: "kubelet.config.k8s.io/v1beta1",
            kind: "KubeletConfiguration",
        },
        cgroup_driver: "systemd",
        // The host decides on cgroups and swap.
        fail_cgroup_v1: lxc.then_some(false),
        fail_swap_on: lxc.then_some(false),
        // In a lab, a deleted image cannot be pulled again. On servers, regent's own images are pinned instead.
        image_gc_high_threshold_percent: in_lab.then_some(100),
        // Once a loaded image has also been pulled under another name, the kubelet would ask a registry for the loaded name.
        image_pull_credentials_verification_policy: (in_lab && verifies_pulls_by_default(plan))
            .then_some("NeverVerify"),
        // A lab's containers evict only on memory: the disk is the host's, and its usage says nothing about the node.
        eviction_hard: (lxc && in_lab).then(|| BTreeMap::from([("memory.available", "100Mi")])),
        // The time for which a node takes no pods after memory pressure. The default is five minutes.
        eviction_pressure_transition_period: fast.then_some("30s"),
        // Renewed after a quarter of it; the stock 40 s would leave one missed renewal within the fast grace period.
        node_lease_duration_seconds: fast.then_some(20),
        // The kubelet retries a failed mirror pod only at this interval. That happens when it gets its certificate and
        // closes its connections; with the default, `up` was measured to wait 68 s of up to 90.
        sync_frequency: "10s",
        // An API server exits while its etcd is not up yet, and its clients exit with it. After a boot each has crashed
        // twice or more, and the default back-off is 10 s, 20 s, 40 s.
        crash_loop_back_off: short_back_off.then_some(CrashLoopBackOff {
            max_container_restart_period: "3s",
        }),
        // Enabled by default from 1.35. Set for later versions too, because a kubelet may get the next version's
        // configuration before it is upgraded.
        feature_gates: BTreeMap::from_iter(
            short_back_off.then_some(("KubeletCrashLoopBackOffMax", true)),
        ),
    }
}

/// A kubelet exits if it has a verification policy while that feature is off.
fn verifies_pulls_by_default(plan: &Plan) -> bool {
    let patches = plan.patches.iter().map(|(_, text)| text);
    let mut settings = patches.chain(plan.extra_args.kubelet.values());
    plan.kubernetes.minor >= 35
        && !settings.any(|it| it.contains("KubeletEnsureSecretPulledImages"))
}

pub(super) fn proxy(plan: &Plan) -> KubeProxyConfiguration {
    let mode = plan
        .custom
        .kube_proxy
        .filter(|it| *it != KubeProxyMode::None);
    let mode = mode.unwrap_or_default();
    // In this mode alone, kube-proxy's default is the node's primary address.
    let is_limited = mode == KubeProxyMode::Nftables && plan.hosts().next().is_some();
    KubeProxyConfiguration {
        meta: Meta {
            api_version: "kubeproxy.config.k8s.io/v1alpha1",
            kind: "KubeProxyConfiguration",
        },
        // nftables by default: iptables would need modules that a container's kernel may lack.
        mode,
        node_port_addresses: is_limited.then_some(["0.0.0.0/0"]),
        // The size of the connection table stays the kernel's: it is read-only in a container, and a server may be one.
        conntrack: Conntrack {
            max_per_core: 0,
            min: 0,
        },
    }
}
