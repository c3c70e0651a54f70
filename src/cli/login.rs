//! SSH options for servers that are named on the command line.

use camino::Utf8PathBuf;
use clap::Args;
use regent_model::config::{Destination, Jump, SshSpec};

/// The SSH settings that `[USER@]HOST[:PORT]` cannot express.
#[derive(Debug, Args)]
pub(super) struct LoginFlags {
    /// SSH identity file for servers and jump hosts, instead of the agent's or default keys
    #[arg(long, value_name = "FILE", value_parser = existing)]
    key: Option<Utf8PathBuf>,
    /// SSH jump hosts, as for `ssh -J`
    #[arg(long, value_name = "[USER@]HOST[:PORT]")]
    jump: Option<Jump>,
}

impl LoginFlags {
    /// The hosts with these settings filled in.
    pub(super) fn apply_to(&self, hosts: &[Destination]) -> Vec<Destination> {
        hosts.iter().map(|host| host.or(&self.ssh())).collect()
    }

    /// These settings as the `ssh` key of `cluster.yaml`.
    pub(super) fn ssh(&self) -> SshSpec {
        SshSpec {
            key: self.key.clone(),
            jump: self.jump.clone(),
            ..SshSpec::default()
        }
    }
}

/// Checks that a file exists, and makes its path absolute so that it is valid in any `cluster.yaml`.
fn existing(path: &str) -> std::io::Result<Utf8PathBuf> {
    std::fs::metadata(path)?;
    camino::absolute_utf8(path)
}
