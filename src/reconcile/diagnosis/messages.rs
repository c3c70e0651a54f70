//! The errors with which kubelet, containerd, etcd and the control plane are known to exit.

/// What repairs the cause of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    /// A command on the node, and what it does.
    Run(&'static str, &'static str),
    /// The user must look at what this command on the node lists, and do as the text says.
    Inspect(&'static str, &'static str),
    /// A setting is wrong, in `cluster.yaml` or on the node.
    Setting,
    /// The etcd member needs the others' data.
    Data,
    /// `regent up` does it.
    Up,
}

/// Parts of messages in lower case, what they mean, and the repair. The first row that matches counts.
const KNOWN: &[(&[&str], &str, Repair)] = &[
    (
        &["running with swap on"],
        "swap is on",
        Repair::Run(
            "swapoff -a",
            "turns it off until the next boot; remove it from /etc/fstab too",
        ),
    ),
    (
        &["address already in use"],
        "another program has its port",
        Repair::Inspect("ss -ltnp", "stop that program"),
    ),
    (
        &["inotify_init", "inotify_add_watch", "too many open files"],
        "the kernel's limits for inotify or open files are reached",
        Repair::Run(
            "sysctl -w fs.inotify.max_user_instances=8192 fs.inotify.max_user_watches=1048576",
            "raises those for inotify until the next boot",
        ),
    ),
    (
        &[
            "unknown flag",
            "flag provided but not defined",
            "unrecognized feature gate",
            "invalid value",
            "invalid argument \"",
            "is unknown",
        ],
        "it rejects a setting",
        Repair::Setting,
    ),
    (
        &[
            "failed to load kubelet config",
            "failed to validate kubelet configuration",
            "failed to load toml",
            "failed to unmarshal toml",
            "cgroup driver",
            "couldn't parse as pod",
        ],
        "its configuration is invalid",
        Repair::Setting,
    ),
    (
        &[
            "crc mismatch",
            "walpb",
            "wal: ",
            "invalid database",
            "freepages",
            "page expected",
            "invalid page",
            "checksum error",
            "failed to open database",
            "failed to recover v3 backend",
            "snapshot file doesn't exist",
            "was the raft log corrupted",
            "data inconsistency",
        ],
        "its data is damaged",
        Repair::Data,
    ),
    (
        &[
            "permanently removed",
            "already been bootstrapped",
            "cluster id mismatch",
        ],
        "it is no member of this etcd cluster",
        Repair::Up,
    ),
    (
        &[
            "certificate has expired",
            "certificate in /etc/kubernetes/kubelet.conf is expired",
            "bootstrap-kubelet.conf",
        ],
        "its credentials are missing or have expired",
        Repair::Up,
    ),
];

/// What a message means, and its repair.
pub(super) fn recognise(message: &str) -> Option<(&'static str, Repair)> {
    let message = message.to_lowercase();
    let mut rows = KNOWN.iter();
    let (_, meaning, repair) =
        rows.find(|(parts, ..)| parts.iter().any(|part| message.contains(part)))?;
    Some((meaning, *repair))
}
