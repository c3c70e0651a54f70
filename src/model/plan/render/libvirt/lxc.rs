//! A domain that is a system container.

use camino::Utf8Path;

use super::element::{domain, element, interface, lifecycle};
use crate::name::LabId;
use crate::plan::{NodePlan, Plan};
use crate::xml::XmlError;

/// The `/var/lib` directories of an LXC node that cannot be on its overlay: an overlay cannot hold the
/// upper layers of another one (containerd), and etcd and the kubelet want a real disk.
pub const DATA_DIRECTORIES: [&str; 3] = ["containerd", "etcd", "kubelet"];

/// Writes the document of a node that is a system container. `directory` is the node's directory as libvirt sees it.
pub fn lxc_domain(
    lab: Option<&LabId>,
    plan: &Plan,
    node: &NodePlan,
    directory: &Utf8Path,
) -> Result<String, XmlError> {
    let bind = |source: &str, target: &str| {
        element("filesystem")
            .attr("type", "mount")
            .attr("accessmode", "passthrough")
            .child(element("source").attr("dir", format!("{directory}/{source}")))
            .child(element("target").attr("dir", target))
    };
    let data = |name| bind(&format!("var/{name}"), &format!("/var/lib/{name}"));
    // The kubelet reads the kernel's log for out-of-memory kills and does not start without it.
    let kernel_log = element("hostdev")
        .attr("mode", "capabilities")
        .attr("type", "misc")
        .child(element("source").child(element("char").text("/dev/kmsg")));
    let devices = element("devices")
        .child(bind("root", "/"))
        .children(DATA_DIRECTORIES.map(data))
        .child(interface(plan, node))
        .child(kernel_log)
        .child(element("console").attr("type", "pty"));
    let cgroup = element("initenv").attr("name", "REGENT_CGROUP");
    let os = element("os")
        .child(element("type").text("exe"))
        .child(element("init").text("/usr/lib/regent/node-init"))
        .child(cgroup.text(&node.domain));
    // The container has its own network. It keeps all capabilities, because containerd, the kubelet and kube-proxy mount
    // file systems, create devices and set up networks.
    let features = element("features")
        .child(element("privnet"))
        .child(element("capabilities").attr("policy", "allow"));
    domain("lxc", lab, plan, node)
        .child(element("vcpu").text(node.cpus))
        .child(os)
        .child(features)
        .children(lifecycle("restart"))
        .child(devices)
        .document()
}
