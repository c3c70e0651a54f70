//! `regent etcd`

use clap::{Args, Subcommand};
use regent_model::event::mebibytes;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::etcd;

/// Maintain the cluster's etcd
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent etcd defrag               after a NOSPACE alarm, or when the database has grown")]
pub struct Etcd {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Compact and defragment etcd, and clear its NOSPACE alarm
    ///
    /// Compacts the history, then defragments one member at a time, the leader last. A member serves no requests
    /// meanwhile, so it is defragmented only while the others have a quorum without it.
    #[command(after_help = "\
Examples:
  regent etcd defrag
  regent verify --during 'regent etcd defrag'    measure the effect on clients")]
    Defrag,
}

impl Etcd {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let Verb::Defrag = self.verb;
        let (members, alarms) = etcd::defragment(&context.session())?;
        let bytes: u64 = members
            .iter()
            .map(|member| member.before.saturating_sub(member.after))
            .sum();
        let cleared = match alarms {
            0 => String::new(),
            1 => ", 1 alarm cleared".to_owned(),
            alarms => format!(", {alarms} alarms cleared"),
        };
        context.done(
            &format!(
                "defragmented {} members, freed {}{cleared}\n",
                members.len(),
                mebibytes(bytes)
            ),
            &json!({ "members": members, "alarmsEnded": alarms }),
        )
    }
}
