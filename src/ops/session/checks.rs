//! Reads what a verification takes from `cluster.yaml`: the user's checks and the budgets.

use regent_model::config::{self, Budgets, Loaded};
use regent_model::plan::Plan;
use regent_verify::Checks;

use super::Session;
use crate::CommandError;
use crate::cluster_file::{self, ClusterFileError};
use crate::twin::TWIN_VARIABLE;

const HINT: &str = "paths are relative to this file; no fault was injected";

impl Session<'_> {
    /// The checks that `cluster.yaml` had at the first call, so that a command under load cannot change them by editing
    /// the file. Errors elsewhere in the file are ignored, unless they could hide a check or a budget.
    pub fn checks(&self) -> Result<Checks, CommandError> {
        let checks = match self.checks.get() {
            Some(checks) => checks,
            None => {
                let checks = self.read_checks()?;
                self.checks.get_or_init(|| checks)
            }
        };
        let variables = self.command_environment()?.into_iter();
        let twin = self.twin.then(|| (TWIN_VARIABLE, "true".to_owned()));
        let variables = variables.chain(twin);
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        Ok(checks.clone().for_cluster(variables.collect(), self.twin))
    }

    /// The budgets that `cluster.yaml` sets. The others have the defaults for the timers of the `running` cluster, which
    /// the file may be ahead of.
    pub(crate) fn budgets(&self, running: &Plan) -> Result<Budgets, CommandError> {
        let bytes = cluster_file::bytes(&self.file)?;
        let loaded = config::load_checks(
            &regent_model::text::decode_lossy(&bytes),
            self.file.as_str(),
        );
        let loaded = loaded.map_err(ClusterFileError::Wrong)?;
        let defaults = Budgets::of_timers(running.tuning, running.pod_failover);
        Ok(loaded.map_or(defaults, |loaded| loaded.budgets_over(defaults)))
    }

    fn read_checks(&self) -> Result<Checks, CommandError> {
        let (bytes, name) = (cluster_file::bytes(&self.file)?, self.file.as_str());
        let loaded = config::load_checks(&regent_model::text::decode_lossy(&bytes), name);
        // A stray byte in a comment does no harm to a file without checks.
        let has_no_checks = |it: &Option<Loaded>| it.iter().all(|it| it.spec.checks.is_empty());
        if !loaded.as_ref().is_ok_and(has_no_checks) {
            config::text(&bytes, name).map_err(ClusterFileError::Wrong)?;
        }
        let Some(loaded) = loaded.map_err(ClusterFileError::Wrong)? else {
            return Ok(Checks::default());
        };
        let directory = camino::absolute_utf8(&self.file)?.with_file_name("");
        Checks::new(loaded.spec.checks.clone(), &directory).map_err(|unusable| {
            ClusterFileError::Wrong(loaded.wrong(&unusable.key, unusable.message, HINT)).into()
        })
    }
}
