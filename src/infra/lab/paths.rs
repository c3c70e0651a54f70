//! The paths of a lab's files.

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_model::file::PARTIAL;
use regent_model::name::{ClusterName, NodeName};

/// Prefixes of the other entries in a lab's directory: the files of `regent ssh`, SSH sockets, kubectl's lock, partial
/// files, and `lost+found` of a mounted disk.
const OTHER_PREFIXES: [&str; 7] = [
    "ssh_key",
    "ssh_known_hosts_",
    "ssh_told_",
    "ssh-",
    "kubeconfig.lock",
    PARTIAL,
    "lost+found",
];

/// The paths of one lab, `STATE/labs/CLUSTER/…`; pure, nothing is created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabPaths {
    root: Utf8PathBuf,
    cluster: ClusterName,
}

impl LabPaths {
    /// The lab of `cluster` under the state directory `state` (`REGENT_STATE`).
    pub fn new(state: &Utf8Path, cluster: &ClusterName) -> Self {
        Self {
            root: state.join("labs").join(cluster.as_str()),
            cluster: cluster.clone(),
        }
    }

    /// The cluster that the lab runs.
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// The state directory, which labs share.
    pub fn state(&self) -> Utf8PathBuf {
        let labs = self.root.parent().unwrap_or(&self.root);
        labs.parent().unwrap_or(labs).to_owned()
    }

    /// The lab's directory (0700), which `down` removes.
    pub fn root(&self) -> &Utf8Path {
        &self.root
    }

    /// Keys and tokens, one file (JSON, 0600).
    pub fn secrets(&self) -> Utf8PathBuf {
        self.root.join("secrets.json")
    }

    /// The lab's [`Record`](super::Record) (JSON, 0600).
    pub fn record(&self) -> Utf8PathBuf {
        self.root.join("lab.json")
    }

    /// A part of the records before version 4: the state directory in which the lab was last entered (JSON).
    pub(super) fn entered_in(&self) -> Utf8PathBuf {
        self.root.join("entered-in.json")
    }

    /// The revision of the cluster's record that [`record`](Self::record) is based on, if the cluster holds one (JSON).
    pub(super) fn revision(&self) -> Utf8PathBuf {
        self.root.join("revision.json")
    }

    /// What identifies the cluster files that were applied to the lab (JSON).
    pub fn applied_files(&self) -> Utf8PathBuf {
        self.root.join("applied-files.json")
    }

    /// Exists from the start of `regent stop` until the lab is entered again.
    pub(super) fn stopped(&self) -> Utf8PathBuf {
        self.root.join("stopped")
    }

    /// The lock that a process holds while it changes the lab.
    pub fn lock(&self) -> Utf8PathBuf {
        // Outside the lab's directory, so that `down` can hold it while it removes the directory.
        self.root.with_extension("lock")
    }

    /// Exists while the holder of [`lock`](Self::lock) lends the lab. The child process that changes the lab locks it.
    pub fn lock_below(&self) -> Utf8PathBuf {
        self.root.join("below.lock")
    }

    /// The administrator's kubeconfig (0600), endpoint: the load balancer.
    pub fn kubeconfig(&self) -> Utf8PathBuf {
        self.root.join("kubeconfig")
    }

    /// Copies of kubeadm's files on the nodes from before the cluster got its endpoint (0600).
    pub fn saved(&self) -> Utf8PathBuf {
        self.root.join("before-endpoint")
    }

    /// A node's directory. Of a container: overlay (`upper`, `work`, `root`), data directories (`var/…`). Of a virtual
    /// machine: disk, credentials, console log.
    pub fn node(&self, node: &NodeName) -> Utf8PathBuf {
        self.nodes().join(node.as_str())
    }

    /// The parent of the nodes' directories.
    pub(super) fn nodes(&self) -> Utf8PathBuf {
        self.root.join("nodes")
    }

    /// The directory for a node's set-aside disk. Nothing boots from it, and `down` removes it with the lab.
    pub fn set_aside(&self, node: &NodeName, at: Timestamp) -> Utf8PathBuf {
        let name = format!("{node}-{}", at.strftime("%Y%m%dT%H%M%SZ"));
        self.all_set_aside().join(name)
    }

    fn all_set_aside(&self) -> Utf8PathBuf {
        self.root.join("set-aside")
    }

    /// The private daemon's directories: `etc lib run log cache`.
    pub fn libvirt(&self) -> Utf8PathBuf {
        self.root.join("libvirt")
    }

    /// The directory in which that daemon saves the memory of stopped virtual machines, one file each.
    pub fn memory(&self) -> Utf8PathBuf {
        self.libvirt().join("var/lib/libvirt/qemu/save")
    }

    /// The API's port on the host, and the kubeconfigs that have the lab's context (JSON).
    pub(crate) fn access(&self) -> Utf8PathBuf {
        self.root.join("access.json")
    }

    /// The configuration, PID files and logs of the lab's services.
    pub(crate) fn services(&self) -> Utf8PathBuf {
        self.root.join("services")
    }

    /// The archives from `regent load`, and the image cache's settings and records.
    pub fn images(&self) -> Utf8PathBuf {
        self.root.join("images")
    }

    /// The operations that an adopted cluster ruled out when it was last inspected (JSON).
    pub fn limits(&self) -> Utf8PathBuf {
        self.root.join("limits.json")
    }

    /// Every event of every command on this lab, one JSON object a line.
    pub fn events(&self) -> Utf8PathBuf {
        self.root.join("events.jsonl")
    }

    /// The whole output of programs that have failed on nodes (0600).
    pub fn failures(&self) -> Utf8PathBuf {
        self.root.join("failures.log")
    }

    /// Whether regent creates this entry of the lab's directory.
    pub(super) fn has(&self, entry: &Utf8Path) -> bool {
        let own = [
            self.secrets(),
            self.record(),
            self.entered_in(),
            self.revision(),
            self.applied_files(),
            self.stopped(),
            self.lock_below(),
            self.kubeconfig(),
            self.saved(),
            self.images(),
            self.nodes(),
            self.all_set_aside(),
            self.libvirt(),
            self.access(),
            self.services(),
            self.events(),
            self.failures(),
            self.limits(),
        ];
        let name = entry.file_name().unwrap_or_default();
        own.iter().any(|own| own == entry)
            || OTHER_PREFIXES.iter().any(|begins| name.starts_with(begins))
    }
}
