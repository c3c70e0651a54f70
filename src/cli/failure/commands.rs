//! Exit codes and hints for the errors of the use cases.

use std::io::ErrorKind;

use regent_adopt::import::ImportError;
use regent_infra::server_checks::LOG_IN;
use regent_model::name::NodeName;
use regent_reconcile::offsite::{OffsiteError, VARIABLES};

use super::backup_version::{RestoreSteps, unbuildable_hint};
use super::{Failure, Kind};
use regent_ops::CommandError;
use regent_ops::adopt::AdoptRefusal;
use regent_ops::backup::BackupFailure;
use regent_ops::cluster_file::ClusterFileError;
use regent_ops::consent::ConsentError;
use regent_ops::identity::{Mismatch, OtherCluster};
use regent_ops::init::{InitError, NOTHING_WRITTEN};
use regent_ops::referenced_files::ReferencedFileError;
use regent_ops::restore::VersionMismatch;
use regent_ops::rollback::RollbackError;
use regent_ops::up::{HostSetup, LostServerError, UpError};

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Interrupted { left } => Self::interrupted(left),
            CommandError::Panicked | CommandError::NoImage => Self::operation(error),
            CommandError::NotRoot => Self::machine(error).hint("labs and twins need root; run it with sudo"),
            CommandError::Ownership(error) => (*error).into(),
            CommandError::ChangesRefused(_) => Self::usage(error)
                .hint("if an earlier `regent adopt` wrote that key, move the file away and run `regent adopt` again: it now rules out only single operations")
                .hint("`regent doctor --cluster` and `regent probe` need only a kubeconfig"),
            CommandError::ProxyModeNotBuilt(_) => Self::usage(error)
                .hint("regent's build of kube-proxy supports only nftables; remove the key, or set `source: upstream`"),
            CommandError::UnknownLab { error, others } => Self::from(*error).hint(others),
            CommandError::NoSuchNode { ref nodes, .. } => {
                let names: Vec<_> = nodes.iter().map(NodeName::as_str).collect();
                let hint = format!("its nodes are {}", names.join(", "));
                Self::usage(error).hint(hint)
            }
            CommandError::NoPulledImages => Self::operation(error)
                .hint("set `network.egress: true`, run `regent up` and start your pods; regent.lock was not changed"),
            CommandError::NoKubectl => Self::operation(error)
                .hint("install kubectl; the first `regent up` that creates a node also builds one, as part of the node image"),
            // These paths are the user's, so the hint of `operation` for a full state directory does not apply.
            CommandError::Write { .. } | CommandError::Remove { .. } => Self::new(Kind::Operation, error),
            CommandError::SshSettings(_) => Self::machine(error)
                .hint("nothing was changed; the previous SSH settings still work, so check the new ones in cluster.yaml"),
            CommandError::ServersNotReady { ref remedies, .. } => {
                let remedies = remedies.clone();
                Self::machine(error).with_hints(remedies)
            }
            CommandError::Journal(error) => Self::from(*error).hint("run `regent status` to see whether the node is running"),
            CommandError::AdminKubeconfig(error) => Self::operation(error).hint("run `regent up`, which fetches it once the API answers"),
            CommandError::Render(error) => Self::operation(*error),
            CommandError::BackupVersion(error) => (*error).into(),
            CommandError::Up(error) => error.into(),
            CommandError::Offsite(error) => error.into(),
            CommandError::LostServer(error) => error.into(),
            CommandError::ServerConflict(error) => {
                let hint = error.hint();
                Self::usage(error).hint(hint)
            }
            CommandError::Consent(error) => error.into(),
            CommandError::OtherCluster(error) => (*error).into(),
            CommandError::NoClusterToRemove(error) => Self::from(*error)
                .hint("`regent down --name CLUSTER` removes a cluster without its file"),
            CommandError::Power(error) => error.into(),
            CommandError::Init(error) => error.into(),
            CommandError::AdoptRefused(error) => error.into(),
            CommandError::Load(error) => error.into(),
            CommandError::Rollback(error) => error.into(),
            CommandError::BackupFailed(error) => error.into(),
            CommandError::Adopt(error) => (*error).into(),
            CommandError::Backup(error) => (*error).into(),
            CommandError::ClusterFile(error) => (*error).into(),
            CommandError::Describe(error) => (*error).into(),
            CommandError::Image(error) => (*error).into(),
            CommandError::Import(error) => (*error).into(),
            CommandError::Inventory(error) => (*error).into(),
            CommandError::Io(error) => error.into(),
            CommandError::Kubernetes(error) => (*error).into(),
            CommandError::Lab(error) => (*error).into(),
            CommandError::LockFile(error) => (*error).into(),
            CommandError::NewVersion(error) => (*error).into(),
            CommandError::Node(error) => (*error).into(),
            CommandError::NoTwin(error) => (*error).into(),
            CommandError::Ops(error) => (*error).into(),
            CommandError::Provider(error) => (*error).into(),
            CommandError::Read(error) => (*error).into(),
            CommandError::Reconcile(error) => (*error).into(),
            CommandError::Resolve(error) => (*error).into(),
            CommandError::ServerCheck(error) => (*error).into(),
            CommandError::Site(error) => (*error).into(),
            CommandError::Store(error) => (*error).into(),
        }
    }
}

impl From<ClusterFileError> for Failure {
    fn from(error: ClusterFileError) -> Self {
        match error {
            ClusterFileError::Wrong(diagnostics) => Self::wrong_file(diagnostics),
            ClusterFileError::Lab(error) => error.into(),
            ClusterFileError::Beside(ReferencedFileError::Own(_)) => Self::usage(error).hint(
                "move them into their own directory next to cluster.yaml, such as `manifests`",
            ),
            ClusterFileError::Beside(_) => Self::usage(error).hint("nothing was built or changed"),
            ClusterFileError::Read { ref source, .. } if source.kind() == ErrorKind::NotFound => {
                Self::usage(error)
                    .hint("run `regent init` to create it, or name another file with `-f`")
            }
            ClusterFileError::Read { .. } => Self::usage(error),
        }
    }
}

impl From<UpError> for Failure {
    fn from(error: UpError) -> Self {
        match error {
            UpError::NotAFile(_) => Self::usage(error).hint("`regent up` reads it twice for a new lab; save it to a file first"),
            UpError::OldFile { .. } => Self::usage(error)
                .hint("nothing was changed; run `git pull`, or in a shallow clone `git fetch --unshallow`")
                .hint("if that file was never committed and these changes are meant, add `--skip-check history`"),
            UpError::Host { what, remedy, setup } => Self::machine(what).hint(remedy).hint(match setup {
                HostSetup::Labs => "`regent doctor` lists everything that is missing; in regent's source directory, `sudo ./setup` installs it",
                HostSetup::VirtualMachines => "in regent's source directory, `sudo REGENT_QEMU=1 ./setup` installs everything that VMs need",
                HostSetup::StateDirectory => "run `regent doctor` to check this host",
            }),
            UpError::NoBoot(error) => Self::from(*error)
                .hint("if virtual machines do not boot on this host, use containers: run `regent down`, and set `hypervisor.driver` to `lxc`"),
            UpError::DuringUpgrade { error, previous } => Self::from(*error).hint(format!(
                "nodes at Kubernetes {previous} keep serving; run `regent rollback` to return to that version"
            )),
        }
    }
}

impl From<OffsiteError> for Failure {
    fn from(error: OffsiteError) -> Self {
        match &error {
            OffsiteError::NoBucket => {
                Self::usage(error).hint("for a file of that name, write `./s3`")
            }
            OffsiteError::NoKey(_) | OffsiteError::InvalidKey(_) => Self::usage(error).hint(
                format!("set {} to the bucket's key", VARIABLES.join(" and ")),
            ),
            OffsiteError::NoBackup { newest } => {
                let hints = Vec::from_iter(newest.iter().map(|name| format!("it has s3:{name}")));
                Self::operation(error).with_hints(hints)
            }
            OffsiteError::Request(_) => Self::operation(error).hint(
                "check `backup.s3`, `backup.s3Region` and the key; this needs curl 7.75 or later",
            ),
        }
    }
}

impl From<LostServerError> for Failure {
    fn from(error: LostServerError) -> Self {
        let hint = match &error {
            LostServerError::MovedWithoutQuorum(_) => {
                "nothing was changed; give the servers their old addresses back, then change one at a time and run `regent up` after each".to_owned()
            }
            LostServerError::NoCluster | LostServerError::UnknownNode(_) => {
                return Self::usage(error);
            }
            LostServerError::NotOnServers => {
                "to recreate a lab's node, run `regent up --accept-data-loss NODE`".to_owned()
            }
            LostServerError::StillListed { node, .. } => {
                format!("name another server for `{node}`, or remove its entry")
            }
            LostServerError::Silent { node, .. } => format!(
                "nothing was changed; start the server, or run `regent up --lost {node}` if it is permanently lost"
            ),
            LostServerError::Answers(_) => {
                "omit `--lost` to remove its node normally, or switch the server off permanently"
                    .to_owned()
            }
        };
        Self::usage(error).hint(hint)
    }
}

impl From<ConsentError> for Failure {
    fn from(error: ConsentError) -> Self {
        let (ConsentError::Missing { cluster, .. } | ConsentError::OtherName(cluster)) = &error;
        let hint = format!("nothing was changed; to confirm, add --i-know-this-is {cluster}");
        Self::usage(error).hint(hint)
    }
}

impl From<OtherCluster> for Failure {
    fn from(error: OtherCluster) -> Self {
        let rename = "nothing was changed; for a cluster of its own, give this file another `name`";
        let mut hints = vec![rename.to_owned()];
        let (cluster, its_file) = (&error.cluster, error.its_file.iter());
        hints.extend(its_file.map(|path| format!("`{cluster}` was last applied from {path}")));
        hints.push(match &error.its_id {
            Some(id) if error.mismatch != Mismatch::NoCommonServer => {
                format!("if this file is meant for that cluster, write `id: {id}` into it")
            }
            _ => format!(
                "if this file is to replace that cluster, first run `regent down --name {cluster}`"
            ),
        });
        Self::usage(error).with_hints(hints)
    }
}

impl From<InitError> for Failure {
    fn from(error: InitError) -> Self {
        match error {
            InitError::Exists(_) => {
                Self::usage(error).hint("`--force` overwrites it, and `-f` names another file")
            }
            InitError::Login(_) => Self::machine(error).hint(LOG_IN),
            InitError::Invalid(diagnostics) => Self::wrong_file(*diagnostics).hint(NOTHING_WRITTEN),
        }
    }
}

impl From<ImportError> for Failure {
    fn from(error: ImportError) -> Self {
        let hint = match error {
            ImportError::Invalid(diagnostics) => {
                return Self::wrong_file(*diagnostics).hint(NOTHING_WRITTEN);
            }
            ImportError::NoControlPlane(_) => {
                "call the groups `control_plane` and `workers`, or use Kubespray's `kube_control_plane` and `kube_node`"
            }
            ImportError::NoEndpoint => {
                "add `--endpoint` with a free address in the servers' network"
            }
            ImportError::Unknown { .. } | ImportError::Empty(_) => {
                "`--from` reads a kubeadm configuration, a kind configuration or an Ansible inventory"
            }
            ImportError::Read(..)
            | ImportError::TooLarge(_)
            | ImportError::Syntax { .. }
            | ImportError::Conflict(_)
            | ImportError::Yaml(_) => NOTHING_WRITTEN,
        };
        Self::usage(error).hint(hint)
    }
}

impl From<AdoptRefusal> for Failure {
    fn from(error: AdoptRefusal) -> Self {
        let hint = match error {
            AdoptRefusal::Twin => {
                "adopt the cluster without `--twin`; its twin is available afterwards"
            }
            AdoptRefusal::FileExists(_) => {
                "nothing was changed; move it away, or name another file with `-f`"
            }
            AdoptRefusal::NameTaken(_) => "choose another name with `--name`",
        };
        Self::usage(error).hint(hint)
    }
}

impl From<RollbackError> for Failure {
    fn from(error: RollbackError) -> Self {
        let hint = match error {
            RollbackError::NeverApplied => {
                "run `regent up` to resume, or `regent down` to remove the cluster"
            }
            RollbackError::Finished => "to undo a change, edit cluster.yaml and run `regent up`",
        };
        Self::usage(error).hint(hint)
    }
}

impl From<BackupFailure> for Failure {
    fn from(error: BackupFailure) -> Self {
        match error {
            BackupFailure::NoRecipient => Self::usage(error).hint(
                "`age-keygen -o key.txt` (Debian package `age`) creates a key and prints its recipient; \
                 add `backup: {recipient: age1…}` to cluster.yaml; unless the control plane is adopted, then run `regent up`",
            ),
            BackupFailure::NotUploaded { .. } => Self::operation(error).hint("check `backup.s3` and its key; `regent up` gives the nodes a new one"),
            BackupFailure::NoAge => Self::machine(error).hint("install it (Debian package `age`)"),
            BackupFailure::NoEtcdClient => Self::machine(error).hint("install curl on one of them"),
            BackupFailure::NotRestorable { reason, .. } => Self::operation(error).hint(unbuildable_hint(reason)),
        }
    }
}

impl From<VersionMismatch> for Failure {
    fn from(mismatch: VersionMismatch) -> Self {
        let steps = RestoreSteps {
            version: &mismatch.version,
            from: &mismatch.backup.from,
            identity: &mismatch.backup.identity,
            plan: &mismatch.plan,
            lab_exists: mismatch.lab_exists,
        };
        Self::operation(mismatch.error).with_hints(steps.hints())
    }
}
