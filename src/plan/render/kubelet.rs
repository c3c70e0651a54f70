//! kubelet on a node that is in no cluster: it runs static pods, and asks and answers nobody.

use crate::config::Driver;
use crate::plan::Plan;

/// Its configuration, what its unit is told, and what containerd's is.
pub const FILES: [&str; 3] = [
    "/var/lib/kubelet/config.yaml",
    "/etc/default/kubelet",
    "/etc/systemd/system/containerd.service.d/static-pods.conf",
];

/// Writes its configuration, as kubeadm's guide has it for etcd on nodes of its own (`setup-ha-etcd-with-kubeadm`), but without
/// a server. What concerns the machine is the same as on every node (`render::kubeadm`).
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

/// Writes what containerd's unit is told: it starts without a pod network too, which static pods of the node's own network do not
/// need. Other nodes that have none run no containers.
pub fn runtime() -> String {
    "[Unit]\nConditionDirectoryNotEmpty=\n".to_owned()
}

/// Writes what its unit is told: no kubeconfig, so no API.
pub fn environment() -> String {
    "KUBELET_KUBECONFIG_ARGS=\n".to_owned()
}
