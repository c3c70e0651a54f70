//! Exit codes and hints for the errors of the lower layers.

use std::io::ErrorKind;

use regent_clients::kubernetes::KubernetesError;
use regent_infra::fault::FaultError;
use regent_infra::lab::RemoteError;
use regent_infra::node::NodeError;
use regent_infra::provider::ProviderError;
use regent_infra::site::SiteError;
use regent_model::plan::ChangeKind;
use regent_model::plan::derive::NoTwin;
use regent_reconcile::{BackupError, ReconcileError};
use regent_store::image::{ImageError, LockError, NewVersionError, ResolveError};
use regent_store::{FetchError, FileError, StoreError};
use regent_verify::{EvidenceError, MatrixError, VerifyError};
use rustix::process::geteuid;

use super::{Failure, Kind};
use regent_ops::OpsError;

/// The hint for a node whose SSH keys differ from the lab's. Restarting the node does not help.
const OTHER_KEYS: &str = "the cluster's secrets.json is not the one that the node was created with; restore that file, or recreate the node with `regent replace NODE`";

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        match error.is_of_other_keys() {
            true => Self::operation(error).hint(OTHER_KEYS),
            false => Self::operation(error),
        }
    }
}

impl From<NoTwin> for Failure {
    fn from(error: NoTwin) -> Self {
        Self::usage(format!("cannot create a twin of this cluster: {error}"))
    }
}

impl From<ProviderError> for Failure {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::DaemonDead | ProviderError::DaemonDied { .. } => {
                Self::operation(error).hint("run `regent up` to restart it")
            }
            ProviderError::File(error) => error.into(),
            ProviderError::Remote(error) => error.into(),
            ProviderError::NoQemu { ref host, .. } => {
                let hint = format!("on {host}, run `apt-get install qemu-system-x86 qemu-utils`");
                Self::machine(error).hint(hint)
            }
            ProviderError::QemuOwner { ref host, .. } => {
                let hint = format!(
                    "on {host}, set these in /etc/libvirt/qemu.conf: user = \"root\", group = \"root\", security_driver = \"none\"; then run `systemctl restart libvirtd`"
                );
                Self::machine(error).hint(hint)
            }
            ProviderError::ForeignPool { ref host, ref pool } => {
                let hint = format!("on {host}, inspect the pool with `virsh pool-dumpxml {pool}`, and rename it");
                Self::operation(error).hint(hint)
            }
            ProviderError::Connect { ref uri, .. } if uri.contains("+ssh:") => {
                Self::operation(error).hint(
                    "libvirt must run on that host: `apt-get install libvirt-daemon-system qemu-system-x86 qemu-utils`",
                )
            }
            ProviderError::Connect { .. } => Self::operation(error).hint(
                "start libvirt, for example with `systemctl start libvirtd`, or set `connect: private` to give the lab its own",
            ),
            ProviderError::Lost { .. } => Self::operation(error)
                .hint("the nodes keep running while their host is up; run `regent up` to resume"),
            ProviderError::Foreign { .. } | ProviderError::ForeignNetwork(_) => Self::operation(error)
                .hint("change `name` in cluster.yaml, or rename the other one if it is yours"),
            ProviderError::Silent { .. } => Self::operation(error)
                .hint("`regent up` restarts a lab's private libvirt if it hangs; the nodes keep running"),
            ProviderError::Taken { .. } => Self::operation(error).hint(
                "if that node and its data are no longer needed, run as root on the server `sh /var/lib/regent-node/host.sh uninstall` for a host node, \
                 `sh /var/lib/regent-node/node/node.sh sweep` for a container, or `rm -r /var/lib/regent-node` if both scripts are missing",
            ),
            ProviderError::State { .. } => {
                Self::operation(error).hint("`regent status` shows every node's state")
            }
            ProviderError::Upload { .. }
            | ProviderError::Libvirt { .. }
            | ProviderError::Left(_)
            | ProviderError::Missing { .. }
            | ProviderError::Deadline { .. }
            | ProviderError::Unkillable { .. }
            | ProviderError::Io { .. }
            | ProviderError::Media { .. }
            | ProviderError::Part { .. }
            | ProviderError::Copy { .. }
            | ProviderError::Program { .. }
            | ProviderError::Xml { .. }
            | ProviderError::Dropped => Self::operation(error),
        }
    }
}

impl From<FaultError> for Failure {
    fn from(error: FaultError) -> Self {
        match error {
            FaultError::Provider(error) => error.into(),
            FaultError::Node(error) => error.into(),
            FaultError::Lab(error) => error.into(),
            FaultError::NoNode(_) | FaultError::Missing { .. } => Self::operation(error),
        }
    }
}

impl From<RemoteError> for Failure {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Program { .. } => {
                Self::machine(error).hint("install it: `apt-get install openssh-client util-linux`")
            }
            RemoteError::Login { ref attempt, .. } => {
                let hint = format!("as root, this must work without a prompt: {attempt}");
                Self::operation(error).hint(hint)
            }
            RemoteError::NotRoot { ref host } => {
                let hint = format!("connect as root: `qemu+ssh://root@{host}/system`");
                Self::operation(error).hint(hint)
            }
            RemoteError::Lost { .. }
            | RemoteError::Silent { .. }
            | RemoteError::Endless { .. }
            | RemoteError::Refused { .. }
            | RemoteError::Relay { .. } => Self::operation(error),
        }
    }
}

impl From<OpsError> for Failure {
    fn from(error: OpsError) -> Self {
        match error {
            OpsError::Lab(error) => error.into(),
            OpsError::Reconcile(error) => error.into(),
            OpsError::Image(error) => error.into(),
            OpsError::Fault(error) => (*error).into(),
            OpsError::Faulty { .. } | OpsError::Elsewhere(_) => Self::operation(error),
            OpsError::Stopped(_) => Self::operation(error).hint("run `regent start` to start it"),
            OpsError::NotRunning(_) => Self::operation(error).hint("run `regent up` to start it"),
            OpsError::Flags { .. } => Self::usage(error).hint(
                "nothing was changed; correct the flags in cluster.yaml and run `regent up`. Add flags that only the next version accepts after the upgrade",
            ),
            OpsError::OtherStore {
                ref recorded,
                ref current,
            } => {
                let hint = format!(
                    "the nodes' disks refer to the image by its path. If the store was moved, run `mkdir -p {recorded} && mount --bind {current} {recorded}` and add that mount to /etc/fstab; otherwise pass `--store {recorded}` to rebuild it there"
                );
                Self::usage(error).hint(hint)
            }
            OpsError::OtherSource { .. } => Self::usage(error),
            OpsError::OtherImage { .. } => Self::usage(error).hint(
                "use the regent and the lock file that created the lab (a `regent.lock` in the current directory overrides the built-in one), or create a new cluster with `regent down` and `regent up`",
            ),
        }
    }
}

impl From<KubernetesError> for Failure {
    fn from(error: KubernetesError) -> Self {
        match error {
            KubernetesError::Kubeconfig { .. } => Self::usage(error),
            KubernetesError::Token
            | KubernetesError::Proxy(_)
            | KubernetesError::Unresolved { .. }
            | KubernetesError::Endpoint(_)
            | KubernetesError::Request { .. }
            | KubernetesError::Expired { .. } => Self::operation(error),
        }
    }
}

impl From<VerifyError> for Failure {
    fn from(error: VerifyError) -> Self {
        match error {
            VerifyError::Kubeconfig { .. } | VerifyError::Endpoint(_) => {
                Self::operation(error).hint("run `regent up` to fetch a new kubeconfig")
            }
            VerifyError::Api(ref denied) if denied.is_policy_denial() => Self::operation(error)
                .hint("if the policy requires labels, pass them with `--label KEY=VALUE`"),
            VerifyError::Api(ref denied) if denied.is_denial() => Self::operation(error),
            VerifyError::Api(_) => Self::operation(error).hint(
                "the API server must be reachable from here, and the kubeconfig's user must be allowed to create namespaces",
            ),
            VerifyError::Evidence(_)
            | VerifyError::Reconcile(_)
            | VerifyError::Provider(_)
            | VerifyError::Etcd(_)
            | VerifyError::Page(_)
            | VerifyError::Junit(_)
            | VerifyError::Command(_)
            | VerifyError::Probes(_) => Self::operation(error),
        }
    }
}

impl From<MatrixError> for Failure {
    fn from(error: MatrixError) -> Self {
        Self::usage(error)
    }
}

impl From<EvidenceError> for Failure {
    fn from(error: EvidenceError) -> Self {
        match error {
            EvidenceError::Write { .. } => Self::operation(error),
            EvidenceError::Read { .. } => Self::usage(error).hint(
                "name the directory of one run: `regent verify` creates them under `evidence`",
            ),
            EvidenceError::Schema { .. } => {
                Self::usage(error).hint("judge it with the regent version that recorded it")
            }
            EvidenceError::Foreign { .. } | EvidenceError::Format { .. } => Self::usage(error),
        }
    }
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        match error {
            ImageError::Store(error) => error.into(),
            ImageError::NoRelease { .. } => Self::usage(error)
                .hint("check `kubernetes` in cluster.yaml against https://kubernetes.io/releases/, and that the mirror has that release"),
            ImageError::Unpinned { .. } | ImageError::Architecture { .. } => Self::usage(error),
            ImageError::LockFile(error) => error.into(),
            ImageError::Pin(error) => (*error).into(),
            ImageError::Version { .. } | ImageError::Lock { .. } => Self::usage(error),
            ImageError::NoRecipe { .. }
            | ImageError::Recipe { .. }
            | ImageError::Unbuilt { .. }
            | ImageError::Absent { .. }
            | ImageError::Packages { .. }
            | ImageError::Path(_) => Self::operation(error),
        }
    }
}

/// Whether sudo would help. If root is denied, the cause is different, such as an unprivileged container.
fn needs_root(file: &FileError) -> bool {
    file.source.kind() == ErrorKind::PermissionDenied && !geteuid().is_root()
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let full = error.is_full();
        match error {
            StoreError::Tool { remedy, .. } => Self::machine(error).hint(remedy),
            StoreError::Foreign { .. } => Self::usage(error)
                .hint("nothing in it was changed; point REGENT_STORE or `--store` at a directory that holds only the store"),
            StoreError::Fetch(error) => error.into(),
            StoreError::Download(error) if !full => error.into(),
            StoreError::Record(error) => error.into(),
            StoreError::Bundle(regent_store::BundleError::Zstd(_)) => Self::machine(error).hint("apt-get install zstd"),
            StoreError::Bundle(regent_store::BundleError::NoCache) => Self::usage(error),
            StoreError::File(ref file) if needs_root(file) => {
                Self::machine(error).hint("only the store's owner can use it; set REGENT_STORE to a directory of your own, or use sudo")
            }
            _ if full => Self::new(Kind::Operation, error)
                .hint("free some disk space, or point REGENT_STORE at another disk; finished builds are kept"),
            StoreError::File(_)
            | StoreError::Build { .. }
            | StoreError::Download(_)
            | StoreError::Bundle(_)
            | StoreError::Oci(_)
            | StoreError::ImageCache(_)
            | StoreError::Held { .. }
            | StoreError::Busy { .. } => Self::operation(error),
        }
    }
}

impl From<FetchError> for Failure {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::NoMirror => Self::machine(error),
            FetchError::File(_)
            | FetchError::Download(_)
            | FetchError::Gone { .. }
            | FetchError::Unreachable { .. }
            | FetchError::Mismatch { .. } => Self::operation(error),
        }
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        match error {
            LockError::Parse { .. } => Self::usage(error)
                .hint("restore the file, or delete it to use the built-in lock file"),
            _ => Self::usage(error),
        }
    }
}

impl From<ResolveError> for Failure {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::Fetch(error) => error.into(),
            ResolveError::File(_)
            | ResolveError::Image(_)
            | ResolveError::Apt { .. }
            | ResolveError::Answer { .. } => Self::operation(error),
        }
    }
}

impl From<NewVersionError> for Failure {
    fn from(error: NewVersionError) -> Self {
        match error {
            NewVersionError::NoCheckout
            | NewVersionError::Locked { .. }
            | NewVersionError::Unpublished { .. } => Self::usage(error),
            NewVersionError::File(_)
            | NewVersionError::Image(_)
            | NewVersionError::Toolchain(_)
            | NewVersionError::Go { .. }
            | NewVersionError::Unsaid { .. }
            | NewVersionError::Kubeadm { .. } => Self::operation(error),
        }
    }
}

impl From<SiteError> for Failure {
    fn from(error: SiteError) -> Self {
        match error {
            SiteError::Provider(error) => error.into(),
            SiteError::Node(error) => error.into(),
            SiteError::NoHostKey(_) => {
                Self::operation(error).hint("run `regent up` to create the missing key")
            }
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        let hint = match error {
            BackupError::Sealed { .. } => {
                "nothing was changed; `--identity` must be the file that `age-keygen -o` wrote for `backup.recipient`"
            }
            BackupError::Damaged { .. } => {
                "nothing was changed; control-plane nodes keep other backups in the directory `backup.to`"
            }
            BackupError::Earlier { .. } => {
                "nothing was changed; to replace this cluster by the backup's, run `regent down`, and then `regent up` with this backup"
            }
            BackupError::Read { .. } | BackupError::Other { .. } => "nothing was changed",
        };
        Self::operation(error).hint(hint)
    }
}

impl From<ReconcileError> for Failure {
    fn from(error: ReconcileError) -> Self {
        match error {
            ReconcileError::Node(error) => error.into(),
            ReconcileError::Lab(error) => (*error).into(),
            ReconcileError::Archive { .. } => Self::operation(error)
                .hint("restore the archive or name another one in cluster.yaml, then run `regent up`"),
            ReconcileError::Boot { .. } => Self::operation(error)
                .hint("the full console output is in nodes/NODE/console.log in the lab's directory, or on a remote host in /var/lib/regent/volumes"),
            ReconcileError::Provider(error) => error.into(),
            ReconcileError::Image(error) => (*error).into(),
            ReconcileError::Changed(ref changes) if changes.iter().all(|change| change.kind == ChangeKind::Version) => {
                Self::usage(error).hint(
                    "upgrades go one minor version at a time, and downgrades are not supported; set the next minor version in cluster.yaml",
                )
            }
            ReconcileError::Changed(ref changes) if changes.iter().all(|change| change.kind == ChangeKind::Server) => {
                Self::usage(error).hint(
                    "if a node's server is permanently lost, run `regent up --lost NODE` to move the node to the new one",
                )
            }
            ReconcileError::Changed(_) => Self::usage(error).hint(
                "revert the change in cluster.yaml, or create a new cluster with `regent down` and `regent up`",
            ),
            ReconcileError::Several(errors) => Self::several(errors.into_iter().map(Self::from)),
            ReconcileError::Silent { ref source, .. } if source.is_of_other_keys() => {
                Self::operation(error).hint(OTHER_KEYS)
            }
            ReconcileError::Silent { ref node, .. } => {
                let hint = format!(
                    "to reboot it from its disk, run `regent node power-cut {node}` and `regent up`"
                );
                Self::operation(error).hint(hint)
            }
            ReconcileError::Kubeadm { ref node, .. } => {
                let hint = format!("`regent logs {node}` shows the node's journal");
                Self::operation(error).hint(hint)
            }
            ReconcileError::Behind { ref node, .. } => {
                let hint = format!("`regent status` shows etcd's members, `regent logs {node}` shows this member's log");
                Self::operation(error).hint(hint)
            }
            ReconcileError::Kept { .. } => Self::operation(error)
                .hint("nothing was removed; fix that, or start the control-plane nodes that are off (see `regent status`), then run `regent up` again"),
            ReconcileError::Unbalanced { endpoint, ref servers } => {
                let hint = format!(
                    "configure it to forward TCP port {} to {servers}, with health checks; then run `regent up` to resume",
                    endpoint.port()
                );
                Self::operation(error).hint(hint)
            }
            ReconcileError::Manifests { .. } => Self::operation(error)
                .hint("the cluster keeps running; correct the manifests, and run `regent up` to apply them again"),
            ReconcileError::Addon { .. } => Self::operation(error)
                .hint("the cluster keeps running; run `regent up` to try again"),
            ReconcileError::Unregistered { ref node, .. } => {
                let hint = format!("see the kubelet's log: `regent logs {node} --unit kubelet`");
                Self::operation(error).hint(hint)
            }
            ReconcileError::WouldLose { .. } => Self::usage(error).hint(
                "the node was not changed; delete them if they are not needed, then run the same command again. To keep a removed node, add it back to cluster.yaml",
            ),
            ReconcileError::DataAtRisk(_) => Self::usage(error),
            ReconcileError::Finalizers { .. } => Self::operation(error).hint(
                "a controller removes its finalizer when it is done; if the controller no longer exists, remove the finalizer with `regent kubectl edit node NODE`",
            ),
            ReconcileError::Drain { .. } => Self::operation(error).hint(
                "run the same command to resume, or `regent up` with the node in cluster.yaml to keep it; `drainTimeout` there sets the limit",
            ),
            ReconcileError::Caused(causes) => {
                Self::several(causes.into_iter().map(|it| Self::operation(it.summary()).hint(it.remedy)))
            }
            ReconcileError::Unhealthy { ref failed_members, .. } if let [node, ..] = failed_members.as_slice() => {
                let hint = format!(
                    "etcd keeps running without that member; see its log with `regent logs {node}`. If it does not recover, \
                     `regent replace {node}` recreates the node, which copies the data from the other members"
                );
                Self::operation(error).hint(hint)
            }
            ReconcileError::Connectivity(_) => Self::operation(error)
                .hint("check the nodes with `regent status`, and run `regent up` to try again"),
            ReconcileError::Unhealthy { .. } | ReconcileError::NotConverging { .. } => {
                Self::operation(error)
                    .hint("check the nodes with `regent status` and `regent logs NODE`, and run `regent up` to try again")
                    .hint("if nothing else helps, recreate an unhealthy node with `regent replace NODE`")
            }
            ReconcileError::Etcd(_)
            | ReconcileError::Refused(_)
            | ReconcileError::LockFile(_)
            | ReconcileError::Kubernetes(_)
            | ReconcileError::File { .. }
            | ReconcileError::Render(_)
            | ReconcileError::Randomness(_)
            | ReconcileError::Mismatch(_) => Self::operation(error),
        }
    }
}
