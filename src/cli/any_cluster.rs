//! The flags of commands that take any cluster.

use camino::Utf8PathBuf;
use clap::Args;

use crate::clients::kubernetes::Access;

/// A cluster that need not be regent's.
#[derive(Debug, Args)]
pub(super) struct AnyCluster {
    /// A cluster's kubeconfig; without, those that kubectl takes
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<Utf8PathBuf>,
    /// Which of its contexts; without, the current one
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl AnyCluster {
    /// Whether it was said which.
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
