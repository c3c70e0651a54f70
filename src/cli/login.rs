//! How machines are logged in to that are named on the command line.

use camino::Utf8PathBuf;
use clap::Args;

use crate::config::{Destination, Jump, SshSpec};

/// What `[USER@]HOST[:PORT]` does not say.
#[derive(Debug, Args)]
pub(super) struct LoginFlags {
    /// The private key that machines and jump hosts are shown, instead of the agent's or the usual ones
    #[arg(long, value_name = "FILE", value_parser = existing)]
    key: Option<Utf8PathBuf>,
    /// Jump hosts before the machines, as `ssh -J` takes them
    #[arg(long, value_name = "[USER@]HOST[:PORT]")]
    jump: Option<Jump>,
}

impl LoginFlags {
    /// These hosts, each logged in to so.
    pub(super) fn to<'a>(
        &self,
        hosts: impl IntoIterator<Item = &'a Destination>,
    ) -> Vec<Destination> {
        hosts.into_iter().map(|host| host.or(&self.ssh())).collect()
    }

    /// The same as a file would say it.
    pub(super) fn ssh(&self) -> SshSpec {
        SshSpec {
            key: self.key.clone(),
            jump: self.jump.clone(),
            ..SshSpec::default()
        }
    }
}

/// A path that leads to the same file from wherever a cluster's file is.
fn existing(path: &str) -> std::io::Result<Utf8PathBuf> {
    std::fs::metadata(path)?;
    camino::absolute_utf8(path)
}
