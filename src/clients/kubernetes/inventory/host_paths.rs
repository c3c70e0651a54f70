//! Tells `hostPath` volumes that can hold user data from those that expose the node's own system.

use std::collections::BTreeSet;

use camino::{Utf8Component, Utf8Path, Utf8PathBuf};
use k8s_openapi::api::core::v1::PodSpec;

/// Trees that never hold user data: kernel interfaces, sockets, logs, CNI, and what kubeadm or the image provides.
const SYSTEM_TREES: &[&str] = &[
    "/bin",
    "/dev",
    "/etc/ca-certificates",
    "/etc/cni",
    "/etc/pki",
    "/etc/ssl",
    "/lib/modules",
    "/opt/cni",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib/modules",
    "/usr/sbin",
    "/usr/share/ca-certificates",
    "/usr/share/zoneinfo",
    "/var/lib/cni",
    "/var/lib/docker/containers",
    "/var/lib/kubelet/device-plugins",
    "/var/lib/kubelet/plugins",
    "/var/lib/kubelet/plugins_registry",
    "/var/lib/kubelet/pod-resources",
    "/var/lib/kubelet/pods",
    "/var/lock",
    "/var/log",
    "/var/run",
];

/// Paths that pods mount to see the node itself. A directory below one of them can still hold user data.
const SYSTEM_VIEWS: &[&str] = &[
    "/",
    "/etc",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/resolv.conf",
    "/etc/timezone",
    "/lib",
    "/lib64",
    "/usr",
    "/usr/lib",
    "/usr/lib64",
    "/var/lib/containerd",
    "/var/lib/kubelet",
];

/// Trees of the operating system and the runtime. A DaemonSet manages the node there, and a read-only mount inspects it.
const NODE_TREES: &[&str] = &[
    "/boot",
    "/etc",
    "/lib",
    "/lib64",
    "/usr",
    "/var/cache",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/dbus",
    "/var/lib/docker",
    "/var/lib/dpkg",
    "/var/lib/etcd",
    "/var/lib/iscsi",
    "/var/lib/kubelet",
    "/var/lib/rpm",
    "/var/lib/systemd",
];

/// Network, log and monitoring agents. They rebuild their directory in one of [`AGENT_PARENTS`] on a new node.
const AGENTS: &[&str] = &[
    "alloy",
    "antrea",
    "auditbeat",
    "calico",
    "cilium",
    "datadog",
    "elastic-agent",
    "falco",
    "filebeat",
    "flannel",
    "fluent",
    "kube-router",
    "metricbeat",
    "multus",
    "node-exporter",
    "node_exporter",
    "openvswitch",
    "otelcol",
    "promtail",
    "vector",
    "weave",
];

const AGENT_PARENTS: &[&str] = &["/opt", "/tmp", "/var", "/var/lib"];

/// The host paths in which a pod can keep user data.
pub(super) fn data_paths(pod: &PodSpec, of_daemon_set: bool) -> BTreeSet<Utf8PathBuf> {
    let containers = pod.containers.iter();
    let containers = containers.chain(pod.init_containers.iter().flatten());
    let mounts = containers.flat_map(|one| &one.volume_mounts).flatten();
    let paths = mounts.filter_map(|mount| {
        let mut volumes = pod.volumes.iter().flatten();
        let volume = volumes.find(|volume| volume.name == mount.name)?;
        let source = volume.host_path.as_ref()?;
        let kind = source.type_.as_deref();
        if matches!(kind, Some("Socket" | "CharDevice" | "BlockDevice")) {
            return None;
        }
        let below = mount.sub_path.as_deref().unwrap_or_default();
        let path = normalized(&format!("{}/{below}", source.path));
        let manages_node = of_daemon_set || mount.read_only == Some(true);
        let is_system = is_system(&path) || (manages_node && is_node_state(&path));
        (!is_system).then_some(path)
    });
    paths.collect()
}

/// Whether a path is part of the node's system, whichever pod mounts it.
pub(super) fn is_system(path: &Utf8Path) -> bool {
    SYSTEM_TREES.iter().any(|tree| path.starts_with(tree)) || SYSTEM_VIEWS.contains(&path.as_str())
}

/// Whether a path holds state of the operating system, the runtime or a well-known agent.
pub(super) fn is_node_state(path: &Utf8Path) -> bool {
    let of_agent = AGENT_PARENTS.iter().any(|parent| {
        let below = path.strip_prefix(parent).map(Utf8Path::as_str);
        below.is_ok_and(|below| below.is_empty() || AGENTS.iter().any(|it| below.starts_with(it)))
    });
    of_agent || NODE_TREES.iter().any(|tree| path.starts_with(tree))
}

/// An absolute path without `.`, `..` or repeated slashes.
pub(super) fn normalized(path: &str) -> Utf8PathBuf {
    let mut normal = Utf8PathBuf::from("/");
    for part in Utf8Path::new(path).components() {
        match part {
            Utf8Component::Normal(name) => normal.push(name),
            Utf8Component::ParentDir => drop(normal.pop()),
            _ => {}
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn found(path: &str, mut mount: Value, of_daemon_set: bool) -> Vec<Utf8PathBuf> {
        (mount["name"], mount["mountPath"]) = (json!("host"), json!("/host"));
        let pod = json!({
            "containers": [{ "name": "app", "volumeMounts": [mount] }],
            "volumes": [{ "name": "host", "hostPath": { "path": path } }],
        });
        let paths = data_paths(&from_value(pod).unwrap(), of_daemon_set);
        paths.into_iter().collect()
    }

    /// The directories that kube-proxy, Flannel, Calico, Cilium, log collectors, node-exporter and CSI drivers mount.
    #[test]
    fn the_usual_daemon_sets_hold_no_data() {
        for path in [
            "/",
            "/etc/cni/net.d",
            "/lib/modules",
            "/opt/cni/bin/",
            "/proc",
            "/run/xtables.lock",
            "/sys/fs/bpf",
            "/usr/libexec/kubernetes/kubelet-plugins/volume/exec/nodeagent~uds",
            "/var/fluent-bit/state",
            "/var/lib/calico",
            "/var/lib/docker/containers",
            "/var/lib/filebeat-data",
            "/var/lib/kubelet/plugins_registry",
            "/var/log/pods",
            "/var/run/cilium",
        ] {
            assert_eq!(found(path, json!({}), true), [""; 0], "{path}");
        }
    }

    #[test]
    fn data_is_found_however_its_path_is_written() {
        let read_only = json!({ "readOnly": true });
        for (path, mount, of_daemon_set, expected) in [
            ("/srv/db/", json!({}), false, "/srv/db"),
            ("/srv/models", read_only, false, "/srv/models"),
            ("/", json!({ "subPath": "srv/db" }), false, "/srv/db"),
            ("/var/log/../lib//mysql", json!({}), false, "/var/lib/mysql"),
            ("/var/logbook", json!({}), false, "/var/logbook"),
            ("/usr/local/pgsql", json!({}), false, "/usr/local/pgsql"),
            ("/var/lib/vector-db", json!({}), false, "/var/lib/vector-db"),
            ("/var/lib/longhorn", json!({}), true, "/var/lib/longhorn"),
        ] {
            assert_eq!(found(path, mount, of_daemon_set), [expected]);
        }
    }
}
