//! The use case of `regent rehearse`: run a command or a fault under load on a twin of the cluster as it is now.

use camino::Utf8PathBuf;
use regent_infra::lab::Record;
use regent_model::config::{KubernetesVersion, Limit, Machine};
use regent_model::plan::{Plan, derive, difference};
use regent_reconcile as reconcile;
use regent_verify::Scenario;

use super::twin::{self, Twin};
use super::verify::{Refusal, Run, VerificationError, run, target};
use super::{BackupSource, Naming, OpsError, Session};

/// What is rehearsed.
#[derive(Debug, PartialEq, Eq)]
pub enum Subject {
    /// `regent up` with the current `cluster.yaml`.
    Up,
    /// `regent up`, as if `cluster.yaml` named this version.
    Upgrade(KubernetesVersion),
    /// A shell command.
    Command(String),
    Fault(Scenario),
}

/// What to rehearse, and how.
pub struct Request {
    pub subject: Subject,
    /// The longest outage that a command may cause.
    pub budget: Limit,
    /// How long a command may take.
    pub timeout: Limit,
    /// The directory in which the run gets its own.
    pub out: Utf8PathBuf,
    /// Whether the twin stays afterwards.
    pub keep: bool,
    /// The backup that the twin gets its data from.
    pub backup: Option<BackupSource>,
    /// Whether the backup's Secrets are deleted in the twin first.
    pub without_secrets: bool,
}

/// Rehearses, and returns what `show` makes of the run. `show` is called before the twin is removed, which can fail.
pub fn run<T: Send>(
    session: &Session<'_>,
    mut request: Request,
    show: impl FnOnce(&Run) -> T + Send,
) -> Result<T, VerificationError> {
    session.require_root()?;
    twin::refuse_nesting(session)?;
    let checks = session.checks()?;
    let (command, version) = match &request.subject {
        Subject::Command(command) => (command.as_str(), None),
        Subject::Upgrade(version) => ("regent up", Some(*version)),
        Subject::Up | Subject::Fault(_) => ("regent up", None),
    };
    // The twin must fit into this machine next to whatever runs here.
    let file = session.read_file_with(&Machine::observe(), Naming::default(), version)?;
    if !file.converted.is_empty() {
        session.events.warn(
            "a twin has no host nodes, so their conversion is left out; `regent rehearse 'regent replace m1'` takes the same steps",
        );
    }
    let wanted = derive::with_containers(&file.plan, &file.converted);
    let paths = session.paths_of_original(&wanted.cluster);
    let record = Record::read(&paths)?;
    let Some(current) = record.as_ref().and_then(Record::running) else {
        let not_running = OpsError::NotRunning(wanted.cluster);
        return Err(VerificationError::NothingToCopy(Box::new(
            not_running.into(),
        )));
    };
    if version.is_some() && current.kubernetes == wanted.kubernetes {
        return Err(Refusal::SameVersion(current.kubernetes).into());
    }
    if matches!(request.subject, Subject::Up | Subject::Upgrade(_)) {
        if difference(current, &wanted).is_empty() {
            return Err(Refusal::NoChange.into());
        }
        // The twin might accept a change that the real cluster refuses.
        super::check(&paths, &session.store, &wanted)?;
    }
    let mut plan = derive::twin(&with_available_archives(current, &wanted))?;
    plan.budgets = session.budgets(current)?;
    if let Some(unknown) = checks.unknown_origin(&plan) {
        return Err(Refusal::UnknownOrigin(unknown).into());
    }
    if let (Subject::Fault(scenario), None) = (&request.subject, &request.backup) {
        check_deployed(scenario, &plan)?;
    }
    for note in derive::twin_notes(current, &plan) {
        session.events.note(note);
    }
    let fault = match &request.subject {
        Subject::Fault(scenario) => Some(target::for_twin(scenario.clone(), &plan)?),
        _ => None,
    };
    if let Some(backup) = &mut request.backup {
        backup.fetch(session)?;
        // The backup must be of the real cluster, not of the twin.
        backup.known_by = Some(paths.kubeconfig());
    }
    let operation = twin::command(session, &current.connect, command, version, request.timeout)?;
    if fault.is_none() && current.kubernetes != wanted.kubernetes {
        // Build the new image now. Under load, the build would distort the measurement.
        session.image(&derive::twin(&wanted)?)?;
    }
    let (backup, keep, out) = (request.backup.as_ref(), request.keep, &request.out);
    Twin { plan, backup, keep }.run(session, |session, opened| {
        session.on_opened(opened, async |site| {
            if backup.is_some() {
                let separated = reconcile::separate_twin_secrets(&site, request.without_secrets);
                session.or_interrupt(twin::UNTOUCHED, separated).await??;
            }
            let run = match &fault {
                Some(fault) => run::fault(session, &site, fault, out).await?,
                None => run::command(session, &site, &operation, request.budget, out).await?,
            };
            Ok(show(&run))
        })
    })
}

/// Refuses a target among the user's objects if a twin without a backup would have none.
fn check_deployed(scenario: &Scenario, twin: &Plan) -> Result<(), Refusal> {
    match scenario.object() {
        Some(object) if twin.manifests.is_empty() && !object.is_system() => {
            Err(Refusal::NotInTwin(object.to_string()))
        }
        _ => Ok(()),
    }
}

/// The recorded plan with only those image archives that `cluster.yaml` still names. The others may have been deleted.
fn with_available_archives(current: &Plan, file: &Plan) -> Plan {
    let mut images = file.images.clone();
    images.retain(|archive| {
        let mut recorded = current.images.iter();
        recorded.any(|known| known.sha256 == archive.sha256)
    });
    Plan {
        images,
        ..current.clone()
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn a_target_that_no_twin_would_have_is_refused() {
        let is_refused = |target: &str, plan: &Plan| {
            check_deployed(&Scenario::power_cut(target.parse().unwrap()), plan).is_err()
        };
        let mut plan = planned(|_| {});
        assert!(is_refused("pod:default/app=redis", &plan));
        assert!(is_refused("lease:shop/operator", &plan));
        assert!(!is_refused("pod:kube-system/k8s-app=kube-dns", &plan));
        assert!(!is_refused("any-worker", &plan));
        plan.manifests
            .push(("redis.yaml".to_owned(), String::new()));
        assert!(!is_refused("pod:default/app=redis", &plan));
    }
}
