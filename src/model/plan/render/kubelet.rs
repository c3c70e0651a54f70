//! The standalone kubelet of an external etcd node. It runs static pods, and has no API connection or server.

use crate::config::Driver;
use crate::plan::Plan;

/// The paths of its configuration, and of the unit settings for the kubelet and containerd.
pub const FILES: [&str; 3] = [
    "/var/lib/kubelet/config.yaml",
    "/etc/default/kubelet",
    "/etc/systemd/system/containerd.service.d/static-pods.conf",
];

/// Renders the configuration from kubeadm's guide `setup-ha-etcd-with-kubeadm`, without a server. The host settings are
/// the same as on other nodes (`render::kubeadm`).
pub fn config(plan: &Plan) -> String {
    let machine = match plan.driver {
        Driver::Lxc => {
            "evictionHard:\n  memory.available: 100Mi\nfailCgroupV1: false\nfailSwapOn: false\n"
        }
        Driver::Qemu => "",
    };
    format!(
        "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  anonymous:
    enabled: false
  webhook:
    enabled: false
authorization:
  mode: AlwaysAllow
cgroupDriver: systemd
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
enableServer: false
imageGCHighThresholdPercent: 100
staticPodPath: /etc/kubernetes/manifests
{machine}"
    )
}

/// Renders the unit settings that let containerd start without a pod network, which host-network static pods do not
/// need. On other nodes it does not run without one.
pub fn runtime() -> String {
    "[Unit]\nConditionDirectoryNotEmpty=\n".to_owned()
}

/// Renders the kubelet's unit settings. They name no kubeconfig, so it contacts no API.
pub fn environment() -> String {
    "KUBELET_KUBECONFIG_ARGS=\n".to_owned()
}
