//! Errors that end a run without a verdict.

use camino::Utf8PathBuf;
use regent_infra::provider::ProviderError;
use regent_load::ProbesError;
use regent_reconcile::ReconcileError;

use super::api::ApiError;
use super::etcd::EtcdError;
use super::evidence::EvidenceError;

/// Why a run produced no verdict.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The evidence could not be saved.
    #[error("cannot save the evidence")]
    Evidence(#[from] EvidenceError),
    /// The kubeconfig could not be read.
    #[error("cannot read {path}")]
    Kubeconfig {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The kubeconfig gives no usable control plane endpoint.
    #[error("cannot connect to the control plane endpoint")]
    Endpoint(#[from] regent_clients::kubernetes::LoadEndpointError),
    /// No control-plane node is a member of the cluster.
    #[error("cannot find a control-plane node to query")]
    Reconcile(#[from] ReconcileError),
    /// The nodes' lifecycle events cannot be watched.
    #[error("cannot watch the nodes' lifecycle events")]
    Provider(#[from] ProviderError),
    /// etcd cannot be observed.
    #[error("cannot observe etcd")]
    Etcd(#[from] EtcdError),
    /// The report could not be written.
    #[error("cannot write the report")]
    Page(#[from] minijinja::Error),
    /// The JUnit file could not be written.
    #[error("cannot write junit.xml")]
    Junit(#[from] regent_model::xml::XmlError),
    /// An API request that the load needs failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// A command could not be run.
    #[error("cannot run the command")]
    Command(#[source] std::io::Error),
    /// The load could not be started, or died.
    #[error("cannot put load on the cluster")]
    Probes(#[from] ProbesError),
}
