//! The error of every use case. `cli::failure` gives each variant its exit code and hints.

use std::error::Error;
use std::io;

use camino::{Utf8Path, Utf8PathBuf};
use regent_adopt::import::ImportError;
use regent_adopt::{AdoptError, InventoryError};
use regent_clients::kubernetes::KubernetesError;
use regent_infra::lab::LabError;
use regent_infra::node::NodeError;
use regent_infra::provider::ProviderError;
use regent_infra::server_checks::{DescribeError, InspectionError};
use regent_infra::site::SiteError;
use regent_model::file::ReadError;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_model::plan::derive::{NoTwin, ServerConflict};
use regent_model::plan::render::FilesError;
use regent_reconcile::{BackupError, ReconcileError};
use regent_store::StoreError;
use regent_store::image::{ImageError, LockError, NewVersionError, ResolveError};

use super::OpsError;
use super::adopt::AdoptRefusal;
use super::backup::BackupFailure;
use super::cluster_file::ClusterFileError;
use super::consent::ConsentError;
use super::identity::OtherCluster;
use super::init::InitError;
use super::kubeconfig::AdminKubeconfigError;
use super::restore::VersionMismatch;
use super::rollback::RollbackError;
use super::up::{LostServerError, UpError};
use crate::ownership::OwnershipError;

/// The state after an interrupt that came before the first change.
pub const NOTHING_CHANGED: &str = "nothing was changed";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The user interrupted the command. `left` describes the state that remains, and how to resume.
    #[error("interrupted")]
    Interrupted { left: String },
    #[error("the command's worker thread panicked")]
    Panicked,
    #[error("this command needs root")]
    NotRoot,
    #[error(transparent)]
    Ownership(Box<OwnershipError>),
    #[error(
        "{0} has `changes: refused`, so regent may not change this cluster; nothing was changed"
    )]
    ChangesRefused(Utf8PathBuf),
    #[error(transparent)]
    Consent(#[from] ConsentError),
    #[error(transparent)]
    OtherCluster(Box<OtherCluster>),
    /// `down` cannot tell its cluster from the file.
    #[error(transparent)]
    NoClusterToRemove(Box<Self>),
    /// The lab does not exist, but others do. `others` is a sentence that names them.
    #[error("{error}")]
    UnknownLab {
        error: Box<OpsError>,
        others: String,
    },
    #[error("the cluster has no node `{name}`")]
    NoSuchNode {
        name: NodeName,
        nodes: Vec<NodeName>,
    },
    #[error(
        "`kubeadm.kubeProxy: {0}` needs upstream's image, but this cluster's source is a build"
    )]
    ProxyModeNotBuilt(regent_model::config::KubeProxyMode),
    #[error("the cluster's record names no node image")]
    NoImage,
    #[error("the lab has pulled no image through the image cache")]
    NoPulledImages,
    #[error("kubectl is not installed on this host")]
    NoKubectl,
    #[error("cannot write {path}: {source}")]
    Write {
        path: Utf8PathBuf,
        source: io::Error,
    },
    #[error("cannot remove {path}: {source}")]
    Remove {
        path: Utf8PathBuf,
        source: io::Error,
    },
    /// New SSH settings fail for servers that the recorded settings still reach. One line per server.
    #[error("{}", .0.join("\n"))]
    SshSettings(Vec<String>),
    /// Servers are not ready to become nodes. One line per problem and per remedy.
    #[error("{}", .problems.join("\n"))]
    ServersNotReady {
        problems: Vec<String>,
        remedies: Vec<String>,
    },
    /// A node's journal cannot be read.
    #[error(transparent)]
    Journal(Box<NodeError>),

    // Errors of single use cases.
    #[error(transparent)]
    Offsite(#[from] regent_reconcile::offsite::OffsiteError),
    #[error(transparent)]
    Up(#[from] UpError),
    #[error(transparent)]
    LostServer(#[from] LostServerError),
    #[error(transparent)]
    ServerConflict(#[from] ServerConflict),
    #[error(transparent)]
    Power(#[from] super::power::PowerError),
    #[error(transparent)]
    Init(#[from] InitError),
    #[error(transparent)]
    AdoptRefused(#[from] AdoptRefusal),
    #[error(transparent)]
    Load(#[from] super::load::LoadError),
    #[error(transparent)]
    Rollback(#[from] RollbackError),
    #[error(transparent)]
    BackupFailed(#[from] BackupFailure),
    #[error(transparent)]
    BackupVersion(#[from] Box<VersionMismatch>),
    #[error(transparent)]
    AdminKubeconfig(#[from] AdminKubeconfigError),

    // Errors of the lower layers, boxed to keep every `Result` small.
    #[error(transparent)]
    Adopt(Box<AdoptError>),
    #[error(transparent)]
    Backup(Box<BackupError>),
    #[error(transparent)]
    ClusterFile(Box<ClusterFileError>),
    #[error(transparent)]
    Describe(Box<DescribeError>),
    #[error(transparent)]
    Image(Box<ImageError>),
    #[error(transparent)]
    Import(Box<ImportError>),
    #[error(transparent)]
    Inventory(Box<InventoryError>),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Kubernetes(Box<KubernetesError>),
    #[error(transparent)]
    Lab(Box<LabError>),
    #[error(transparent)]
    LockFile(Box<LockError>),
    #[error(transparent)]
    NewVersion(Box<NewVersionError>),
    #[error(transparent)]
    Node(Box<NodeError>),
    #[error(transparent)]
    NoTwin(Box<NoTwin>),
    #[error(transparent)]
    Ops(Box<OpsError>),
    #[error(transparent)]
    Provider(Box<ProviderError>),
    #[error(transparent)]
    Read(Box<ReadError>),
    #[error(transparent)]
    Reconcile(Box<ReconcileError>),
    #[error(transparent)]
    Render(Box<FilesError>),
    #[error(transparent)]
    Resolve(Box<ResolveError>),
    #[error(transparent)]
    ServerCheck(Box<InspectionError>),
    #[error(transparent)]
    Site(Box<SiteError>),
    #[error(transparent)]
    Store(Box<StoreError>),
}

/// Implements `From` for variants that box their error.
macro_rules! from_boxed {
    ($outer:ty: $($variant:ident($error:ty)),+ $(,)?) => {$(
        impl From<$error> for $outer {
            fn from(error: $error) -> Self {
                Self::$variant(Box::new(error))
            }
        }
    )+};
}
pub(super) use from_boxed;

from_boxed!(CommandError:
    Adopt(AdoptError),
    Backup(BackupError),
    ClusterFile(ClusterFileError),
    Describe(DescribeError),
    Image(ImageError),
    Import(ImportError),
    Inventory(InventoryError),
    Kubernetes(KubernetesError),
    Lab(LabError),
    LockFile(LockError),
    NewVersion(NewVersionError),
    Node(NodeError),
    NoTwin(NoTwin),
    Ops(OpsError),
    Ownership(OwnershipError),
    Provider(ProviderError),
    Read(ReadError),
    Reconcile(ReconcileError),
    Render(FilesError),
    Resolve(ResolveError),
    ServerCheck(InspectionError),
    Site(SiteError),
    Store(StoreError)
);

impl CommandError {
    pub fn interrupted(left: impl Into<String>) -> Self {
        Self::Interrupted { left: left.into() }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        matches!(self, Self::Interrupted { .. })
    }

    pub(crate) fn no_such_node(plan: &Plan, name: &NodeName) -> Self {
        Self::NoSuchNode {
            name: name.clone(),
            nodes: plan.nodes.iter().map(|node| node.name.clone()).collect(),
        }
    }

    /// For `map_err` on a write to `path`.
    pub(super) fn cannot_write(path: &Utf8Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        |source| Self::Write { path, source }
    }

    /// The error and its causes on one line, for a warning. Omits a cause that the text before it already ends with.
    pub(super) fn summary(&self) -> String {
        let causes = std::iter::successors(self.source(), |&error| error.source());
        causes.fold(self.to_string(), |line, cause| {
            let cause = cause.to_string();
            match line.ends_with(&cause) {
                true => line,
                false => format!("{line}: {cause}"),
            }
        })
    }
}
