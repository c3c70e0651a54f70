//! The library's errors: which kind each is, and what its user can do about it.

use std::io::ErrorKind;

use rustix::process::geteuid;

use super::{Failure, Kind};
use crate::clients::kubernetes::KubernetesError;
use crate::infra::fault::FaultError;
use crate::infra::lab::RemoteError;
use crate::infra::node::NodeError;
use crate::infra::provider::ProviderError;
use crate::infra::site::SiteError;
use crate::ops::OpsError;
use crate::plan::KUBERNETES;
use crate::plan::derive::NoTwin;
use crate::reconcile::{BackupError, ReconcileError};
use crate::store::image::{ImageError, LockError, NewVersionError, ResolveError};
use crate::store::{FetchError, FileError, StoreError};
use crate::verify::{EvidenceError, MatrixError, VerifyError};

/// What helps where a node has other keys than the lab: to start it again does not.
const OTHER_KEYS: &str = "the lab's secrets.json is not the one that the node was made with: put that back, else `regent replace NODE` makes the node anew";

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
        Self::usage(format!("the cluster can have no twin: {error}"))
    }
}

impl From<ProviderError> for Failure {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::DaemonDead | ProviderError::DaemonDied { .. } => {
                Self::operation(error).hint("regent up")
            }
            ProviderError::File(error) => error.into(),
            ProviderError::Remote(error) => error.into(),
            ProviderError::NoQemu { ref host, .. } => {
                let hint = format!("on {host}: apt-get install qemu-system-x86 qemu-utils");
                Self::machine(error).hint(hint)
            }
            ProviderError::QemuOwner { ref host, .. } => {
                let hint = format!(
                    "on {host}, in /etc/libvirt/qemu.conf: user = \"root\", group = \"root\", security_driver = \"none\"; then systemctl restart libvirtd"
                );
                Self::machine(error).hint(hint)
            }
            ProviderError::ForeignPool { ref host, ref pool } => {
                let hint = format!("on {host}: `virsh pool-dumpxml {pool}` shows it; rename it");
                Self::operation(error).hint(hint)
            }
            ProviderError::Connect { ref uri, .. } if uri.contains("+ssh:") => {
                Self::operation(error).hint(
                    "libvirt must run there: apt-get install libvirt-daemon-system qemu-system-x86 qemu-utils",
                )
            }
            ProviderError::Connect { .. } => Self::operation(error).hint(
                "start it, such as with `systemctl start libvirtd`, or have a libvirt of the lab's own: `connect: private`",
            ),
            ProviderError::Lost { .. } => Self::operation(error)
                .hint("the nodes live on as long as their host does: `regent up` goes on"),
            ProviderError::Foreign { .. } | ProviderError::ForeignNetwork(_) => Self::operation(error)
                .hint("give the cluster another `name` in its file; or that one, if it is yours"),
            ProviderError::Silent { .. } => Self::operation(error)
                .hint("`regent up` starts a libvirt of the lab's own again that hangs; the nodes live on"),
            ProviderError::Taken { .. } => Self::operation(error).hint(
                "if nobody needs that one, nor what was set aside of it: on the machine, as root, `sh /var/lib/regent-node/node/node.sh sweep`, or \
                 `rm -r /var/lib/regent-node` where that file is missing",
            ),
            ProviderError::State { .. } => {
                Self::operation(error).hint("`regent status` shows every node's state")
            }
            _ => Self::operation(error),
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
                Self::machine(error).hint("apt-get install openssh-client util-linux")
            }
            RemoteError::Login { ref attempt, .. } => {
                let hint = format!("as root, this must work without a question: {attempt}");
                Self::operation(error).hint(hint)
            }
            RemoteError::NotRoot { ref host } => {
                let hint = format!("write `qemu+ssh://root@{host}/system`");
                Self::operation(error).hint(hint)
            }
            _ => Self::operation(error),
        }
    }
}

impl From<OpsError> for Failure {
    fn from(error: OpsError) -> Self {
        match error {
            OpsError::Lab(error) => error.into(),
            OpsError::Recipe(error) => error.into(),
            OpsError::Image(error) => error.into(),
            OpsError::Fault(error) => (*error).into(),
            OpsError::Faulty { .. } | OpsError::Elsewhere(_) => Self::operation(error),
            OpsError::NotRunning(_) => Self::operation(error).hint("regent up"),
            OpsError::Flags { .. } => Self::usage(error).hint(
                "nothing was changed; mend it in the file, then `regent up`; what only the next version takes can be added once the cluster has that",
            ),
            OpsError::OtherStore {
                ref recorded,
                ref current,
            } => {
                let hint = format!(
                    "the nodes' disks name it by that path; if the store was moved: `mkdir -p {recorded} && mount --bind {current} {recorded}`, and a line in /etc/fstab; else `--store {recorded}` makes it again"
                );
                Self::usage(error).hint(hint)
            }
            OpsError::OtherImage { .. } => Self::usage(error).hint(
                "use the regent and the lock file that made the lab (a `regent.lock` in the current directory counts before the built-in one), or `regent down` and `regent up` for a new cluster",
            ),
        }
    }
}

impl From<KubernetesError> for Failure {
    fn from(error: KubernetesError) -> Self {
        match error {
            KubernetesError::Kubeconfig { .. } => Self::usage(error),
            _ => Self::operation(error),
        }
    }
}

impl From<VerifyError> for Failure {
    fn from(error: VerifyError) -> Self {
        match error {
            VerifyError::Kubeconfig { .. } | VerifyError::Endpoint(_) => {
                Self::operation(error).hint("`regent up` fetches another kubeconfig")
            }
            VerifyError::Api(ref denied) if denied.is_policy_denial() => Self::operation(error)
                .hint("if the policy requires labels, pass them with `--label KEY=VALUE`"),
            VerifyError::Api(ref denied) if denied.is_denial() => Self::operation(error),
            VerifyError::Api(_) => Self::operation(error).hint(
                "the kubeconfig's user has to be allowed to make namespaces, and to reach the API server from here",
            ),
            _ => Self::operation(error),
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
            EvidenceError::Read { .. } => Self::usage(error)
                .hint("name the directory of one run: `regent verify` makes them below `evidence`"),
            EvidenceError::Schema { .. } => {
                Self::usage(error).hint("the regent that recorded it judges it")
            }
            _ => Self::usage(error),
        }
    }
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        match error {
            ImageError::Store(error) => error.into(),
            ImageError::LockFile(error) => error.into(),
            ImageError::Version { .. } | ImageError::Lock { .. } => Self::usage(error),
            _ => Self::operation(error),
        }
    }
}

/// Whether a store's owner keeps this process out. Where root may not do something there is another reason, such as a container that may do little.
fn is_kept_out(file: &FileError) -> bool {
    file.source.kind() == ErrorKind::PermissionDenied && !geteuid().is_root()
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let full = error.is_full();
        match error {
            StoreError::Tool { mend, .. } => Self::machine(error).hint(mend),
            StoreError::Foreign { .. } => Self::usage(error)
                .hint("nothing in it was touched; have REGENT_STORE or `--store` name a directory that is the store's alone"),
            StoreError::Fetch(error) => error.into(),
            StoreError::Record(error) => error.into(),
            StoreError::File(ref file) if is_kept_out(file) => {
                Self::machine(error).hint("a store lets only its owner in: run it with sudo")
            }
            _ if full => Self::new(Kind::Operation, error)
                .hint("make room, or put the store elsewhere: REGENT_STORE; what is whole is kept"),
            _ => Self::operation(error),
        }
    }
}

impl From<FetchError> for Failure {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::NoMirror => Self::machine(error),
            _ => Self::operation(error),
        }
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        match error {
            LockError::File(_) => Self::usage(error),
            LockError::Parse { .. } => Self::usage(error).hint(
                "put the file back, or remove it: the lock file that is built in counts then",
            ),
        }
    }
}

impl From<ResolveError> for Failure {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::Fetch(error) => error.into(),
            _ => Self::operation(error),
        }
    }
}

impl From<NewVersionError> for Failure {
    fn from(error: NewVersionError) -> Self {
        match error {
            NewVersionError::NoCheckout => Self::usage(error),
            _ => Self::operation(error),
        }
    }
}

impl From<SiteError> for Failure {
    fn from(error: SiteError) -> Self {
        match error {
            SiteError::Provider(error) => error.into(),
            SiteError::Node(error) => error.into(),
            SiteError::NoHostKey(_) => {
                Self::operation(error).hint("`regent up` makes what the lab lacks")
            }
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        let hint = match error {
            BackupError::Read { .. } => "nothing was done",
            BackupError::Sealed { .. } => {
                "nothing was done; `--identity` is the file that `age-keygen -o` wrote for the recipient in the cluster's file"
            }
            BackupError::Damaged { .. } => {
                "nothing was done; control-plane nodes keep more of them, in the file's `backup.to`"
            }
            BackupError::Other { .. } => "nothing was done",
            BackupError::Earlier { .. } => {
                "nothing was done; `regent down`, then `regent up` with this backup makes that cluster in the place of this one"
            }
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
                .hint("put it back, or name another one in the file; then `regent up`"),
            ReconcileError::Boot { .. } => Self::operation(error)
                .hint("all that it said is in nodes/NODE/console.log of the lab's directory, or on another host in /var/lib/regent/volumes"),
            ReconcileError::Provider(error) => error.into(),
            ReconcileError::Image(error) => (*error).into(),
            ReconcileError::Changed(ref changes) if changes.iter().all(|change| change.key == KUBERNETES) => {
                Self::usage(error).hint(
                    "a cluster comes from one minor version to the next, without a step left out, and never back: put the next one in the file",
                )
            }
            ReconcileError::Changed(ref changes) if changes.iter().all(|change| change.key.ends_with("machines")) => {
                Self::usage(error).hint(
                    "where the server of a node is gone for good, `regent up --lost NODE` has another one in its place",
                )
            }
            ReconcileError::Changed(_) => Self::usage(error).hint(
                "put it back in the file, or make a new cluster of the changed one: `regent down`, `regent up`",
            ),
            ReconcileError::Several(errors) => Self::several(errors.into_iter().map(Self::from)),
            ReconcileError::Silent { ref source, .. } if source.is_of_other_keys() => {
                Self::operation(error).hint(OTHER_KEYS)
            }
            ReconcileError::Silent { ref node, .. } => {
                let hint = format!(
                    "`regent node cut {node}` and `regent up` boot it anew, from its disk"
                );
                Self::operation(error).hint(hint)
            }
            ReconcileError::Kubeadm { ref node, .. } => {
                let hint = format!("`regent logs {node}` shows the node's journal");
                Self::operation(error).hint(hint)
            }
            ReconcileError::Behind { ref node, .. } => {
                let hint = format!("`regent status` shows etcd's members, `regent logs {node}` what its own says");
                Self::operation(error).hint(hint)
            }
            ReconcileError::Kept { .. } => Self::operation(error)
                .hint("nothing was removed; mend that, or start the control-plane nodes that are off (`regent status` shows them), then `regent up` again"),
            ReconcileError::Unbalanced { endpoint, ref servers } => {
                let hint = format!(
                    "have it lead port {}, on layer 4, to port 6443 of {servers}, as far as they answer; then `regent up` goes on",
                    endpoint.port()
                );
                Self::operation(error).hint(hint)
            }
            ReconcileError::Manifests { .. } => Self::operation(error)
                .hint("the cluster goes on as it is; mend the files, and `regent up` applies them again"),
            ReconcileError::Unregistered { ref node, .. } => {
                let hint = format!("its kubelet says why: `regent logs {node} --unit kubelet`");
                Self::operation(error).hint(hint)
            }
            ReconcileError::WouldLose { .. } => Self::usage(error).hint(
                "the node is as it was; delete them if they are not needed, then run the same again; a node that the file has no more can also be put back into it",
            ),
            ReconcileError::DataAtRisk(_) | ReconcileError::Volumes { .. } => Self::usage(error),
            ReconcileError::Finalizers { .. } => Self::operation(error).hint(
                "its controller takes its finalizer away when it has done its work; if that is gone for good: `regent kubectl edit node NODE`",
            ),
            ReconcileError::Drain { .. } => Self::operation(error).hint(
                "run the same command to resume, or `regent up` with the node in cluster.yaml to keep it; `drainTimeout` there sets the limit",
            ),
            _ if error.has_unhealthy_etcd_member() => {
                Self::operation(error).hint(
                    "etcd goes on without that member, and `regent logs NODE` says what its own says; if it never comes back, \
                     `regent replace NODE` makes the node anew, with the others' data",
                )
            }
            ReconcileError::Connectivity(_) => Self::operation(error)
                .hint("`regent status` shows each node, `regent up` tries again"),
            ReconcileError::Unhealthy { .. } | ReconcileError::NotConverging { .. } => {
                Self::operation(error)
                    .hint("`regent status` shows each node, `regent logs NODE` says why, `regent up` tries again")
                    .hint("where nothing else helps, `regent replace NODE` makes a sick node anew")
            }
            _ => Self::operation(error),
        }
    }
}
