//! What a command on servers does first: fetches the cluster's record, and for a change takes its lock (ADR 69).

use regent_clients::kubernetes::check_admin_kubeconfig;
use regent_infra::lab::shared::{self, Held, Shared};
use regent_infra::lab::{LabPaths, Record};
use regent_model::config::{Connect, MachineAddress};
use regent_model::name::ClusterName;
use regent_model::plan::Plan;

use super::cluster_file::ANY_DRIVER;
use super::{CommandError, NOTHING_CHANGED, Session};

/// What a command needs of the cluster's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Only a kubeconfig. The servers are not asked while this machine has a valid one.
    Kubeconfig,
    Read,
    /// The lock too.
    Change,
    /// The lock too, and a cluster without a record gets one.
    Apply,
}

/// A command's connection to the cluster's record. The lock, if it has that, ends when this is dropped.
#[derive(Debug, Default)]
pub struct Attachment {
    _held: Option<Held>,
    /// Who held the lock when the command began.
    pub holder: Option<String>,
}

/// Meets a command's need, if its cluster is on servers: the one that is `named`, or else the file's. A file or a lab that
/// the command cannot use is left for the command to report.
pub fn attach(
    session: &Session,
    need: Need,
    named: Option<&ClusterName>,
) -> Result<Attachment, CommandError> {
    let Some(target) = Target::of(session, need, named) else {
        return Ok(Attachment::default());
    };
    let (interrupt, events) = (session.interrupt.clone(), session.events.clone());
    let (locks, shared) = (target.locks, target.fetch(session, Vec::new())?);
    if let Some(why) = shared.silence().filter(|_| need != Need::Apply) {
        session.advise(format!(
            "cannot ask the servers for the cluster's record: {why}"
        ));
    }
    let holder = shared.holder();
    if !locks {
        return Ok(Attachment {
            _held: None,
            holder,
        });
    }
    let on_loss = move |why: &str| {
        events.warn(format!("{why}; stopping"));
        interrupt.cancel();
    };
    let held = session.blocking(NOTHING_CHANGED, move || {
        shared.hold(need == Need::Apply, on_loss)
    })??;
    Ok(Attachment {
        _held: Some(held),
        holder,
    })
}

/// Fetches the record that a server has, whatever `cluster.yaml` says.
pub(crate) fn fetch_from(
    session: &Session,
    server: MachineAddress,
) -> Result<Option<Record>, CommandError> {
    let asked = server.clone();
    let Some(name) = session.blocking(NOTHING_CHANGED, move || shared::cluster_on(&asked))? else {
        return Ok(None);
    };
    session.require_own_lab(&name)?;
    let paths = session.paths(&name);
    let target = Target {
        file: plan_on_servers(session).filter(|plan| plan.cluster == name),
        paths: paths.clone(),
        locks: false,
    };
    let exists = target.fetch(session, vec![server])?.exists();
    Ok(Record::read(&paths)?.filter(|_| exists))
}

/// The file's plan, if it is valid and on servers. Its nodes do not have their final names.
pub(crate) fn plan_on_servers(session: &Session) -> Option<Plan> {
    let plan = session.parse_alone(|_| Ok(ANY_DRIVER)).ok()?.plan;
    (plan.connect == Connect::Machines).then_some(plan)
}

/// A cluster on servers.
struct Target {
    paths: LabPaths,
    file: Option<Plan>,
    locks: bool,
}

impl Target {
    fn of(session: &Session, need: Need, named: Option<&ClusterName>) -> Option<Self> {
        let head = named.is_none().then(|| session.head().ok()).flatten();
        let name = named.or(head.as_ref().map(|head| &head.name))?;
        let paths = session.paths(name);
        let has_kubeconfig =
            || paths.kubeconfig().exists() && check_admin_kubeconfig(&paths.kubeconfig()).is_ok();
        if session.twin || (need == Need::Kubeconfig && has_kubeconfig()) || shared::is_lent(&paths)
        {
            return None;
        }
        let record = session.readable_record(name);
        let recorded = record.as_ref().and_then(Record::running);
        if recorded.is_some_and(|plan| plan.connect != Connect::Machines) {
            return None;
        }
        let file = head.as_ref().and_then(|_| plan_on_servers(session));
        file.as_ref().or(recorded)?;
        session.require_own_lab(name).ok()?;
        let may_change = match &head {
            Some(head) => session
                .require_own_cluster(name)
                .ok()
                .map(|()| head.changes.is_allowed())?,
            None => session.named_cluster(name.clone()).is_ok(),
        };
        let locks = need >= Need::Change && may_change;
        Some(Self { paths, file, locks })
    }

    fn fetch(self, session: &Session, others: Vec<MachineAddress>) -> Result<Shared, CommandError> {
        let (store, events) = (session.store.clone(), session.events.clone());
        let fetch = move || Shared::fetch(&self.paths, self.file, &others, &store, &events);
        Ok(session.blocking(NOTHING_CHANGED, fetch)??)
    }
}
