//! `regent rollback`: reconciles the cluster to the plan that it had before an unfinished `up`.

use regent_infra::lab::Record;
use regent_infra::site::Overrides;
use regent_model::plan::Plan;
use regent_reconcile::{self as reconcile, UpOptions};

use super::{CommandError, LockMode, Opened, Session};

const INTERRUPTED: &str = "progress is kept; run `regent rollback` to resume, or `regent up` to apply the change after all";

#[derive(Debug, thiserror::Error)]
pub enum RollbackError {
    #[error("nothing to roll back to: the cluster's first `up` has not finished")]
    NeverApplied,
    #[error(
        "nothing to roll back: the last `up` finished, or was refused before it changed anything"
    )]
    Finished,
}

pub fn run(session: &Session, overrides: Overrides) -> Result<(), CommandError> {
    let opened = session.open(LockMode::Change)?;
    let plan = previous_plan(&opened.record)?.clone();
    session.on_opened(Opened { plan, ..opened }, async |mut site| {
        site.overrides = overrides;
        let record = site.lab.record();
        let image = record.image_for(&site.plan).ok_or(CommandError::NoImage)?;
        let options = UpOptions::default();
        let up = reconcile::up(&site, image, &options);
        session.or_interrupt(INTERRUPTED, up).await??;
        Ok(())
    })
}

fn previous_plan(record: &Record) -> Result<&Plan, RollbackError> {
    match record.plan {
        None => Err(RollbackError::NeverApplied),
        Some(_) => record.before().ok_or(RollbackError::Finished),
    }
}
