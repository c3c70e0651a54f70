//! The flags that select a cluster by its kubeconfig.

use camino::Utf8PathBuf;
use clap::Args;
use regent_clients::kubernetes::Access;

/// A cluster that regent need not manage.
#[derive(Debug, Args)]
pub(super) struct AnyCluster {
    /// Kubeconfig of the cluster [default: the same as kubectl's]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<Utf8PathBuf>,
    /// Kubeconfig context [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl AnyCluster {
    /// Whether the user passed either flag.
    pub(super) fn is_named(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some()
    }

    pub(super) fn access(&self) -> Access<'_> {
        Access {
            kubeconfig: self.kubeconfig.as_deref(),
            context: self.context.as_deref(),
        }
    }
}
