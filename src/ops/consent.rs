//! On servers, a command that deletes the cluster or injects a fault needs the cluster's name from the user.

use regent_infra::fault::ServerImpact;
use regent_model::name::ClusterName;
use regent_model::plan::Plan;

use super::{CommandError, Session};

impl Session<'_> {
    /// States the `impact` on a cluster on servers, and fails unless the user names that cluster: with
    /// `--i-know-this-is`, whose value is `confirmed`, or else at the terminal.
    pub(super) fn confirm(
        &self,
        cluster: &ClusterName,
        confirmed: Option<&ClusterName>,
        impact: &str,
    ) -> Result<(), CommandError> {
        let warning = format!("`{cluster}` runs on real servers: {impact}");
        if confirmed == Some(cluster) {
            self.events.warn(warning);
            return Ok(());
        }
        let answer = match confirmed {
            Some(other) => Some(other.to_string()),
            None => {
                let question = format!("{warning}.\nType the cluster's name to continue: ");
                self.frontend.ask(&question)?
            }
        };
        let cluster = cluster.clone();
        match answer {
            Some(answer) if answer == cluster.as_str() => Ok(()),
            Some(_) => Err(ConsentError::OtherName(cluster).into()),
            None => Err(ConsentError::Missing { cluster, warning }.into()),
        }
    }
}

/// The user has not named the cluster. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ConsentError {
    #[error("{warning}")]
    Missing {
        cluster: ClusterName,
        warning: String,
    },
    #[error("that is not the name of this cluster, which is `{0}`")]
    OtherName(ClusterName),
}

/// The clauses that say what faults do to the other workloads of their servers. Empty if they do nothing to them.
pub(super) fn side_effects(plan: &Plan, impacts: &[ServerImpact]) -> String {
    let mut text = String::new();
    if impacts.contains(&ServerImpact::Unreachable) {
        text += "; until then everything else on an affected server is unreachable too";
    }
    let has_hosts = plan.nodes.iter().any(|node| node.kind().is_host());
    if has_hosts && impacts.contains(&ServerImpact::WholeServer) {
        text += "; it also affects all other workloads on a host node's server";
    }
    text
}
