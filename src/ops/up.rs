//! `regent up`: checks the host, the servers and the change, builds the image, and reconciles the cluster.

mod conversion;
mod driver;
mod host;
mod lost_servers;

use std::sync::Arc;

use camino::Utf8PathBuf;

use conversion::Conversions;
pub(crate) use host::HostSetup;
pub(crate) use lost_servers::LostServerError;

use regent_infra::lab::access::{self, AccessStatus};
use regent_infra::lab::egress::HostProxy;
use regent_infra::lab::{Lab, LabPaths, Record};
use regent_infra::provider::Capabilities;
use regent_infra::site::{Overrides, SkippableCheck};
use regent_model::config::{Connect, DriverChoice, KubernetesVersion, Machine};
use regent_model::name::NodeName;
use regent_model::plan::{Plan, difference};
use regent_reconcile::{self as reconcile, Preview, ReconcileError, ReconcileProgress, UpOptions};

use super::limits::{self, Screened};
use super::{
    BackupSource, CommandError, LockMode, NOTHING_CHANGED, Naming, OpsError, Session, known_nodes,
    on_own_thread, ownership, servers,
};
use crate::ops;
use crate::ops::cluster_file::ClusterFile;

const INTERRUPTED: &str = "progress is kept; run `regent up` to resume";

/// With a backup, plain `up` cannot resume until the backup's data is in etcd.
const INTERRUPTED_WITH_BACKUP: &str =
    "progress is kept; run the same command to resume, or `regent up` once etcd has a quorum";

/// The options of `regent up`.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) dry_run: bool,
    /// Nodes whose etcd data the user gives up.
    pub(crate) accept_data_loss: Vec<NodeName>,
    /// Nodes whose servers are permanently lost.
    pub(crate) lost_servers: Vec<NodeName>,
    pub(crate) accept_removed_apis: bool,
    /// Whether to recreate nodes that boot an outdated image.
    pub(crate) renew: bool,
    pub(crate) backup: Option<BackupSource>,
    pub(crate) overrides: Overrides,
}

/// The result of `regent up`.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The steps that a dry run found.
    Preview(Preview),
    /// The cluster matches the file and is healthy.
    Applied {
        changed: bool,
        /// Whether the nodes are on existing servers, not in a lab.
        on_servers: bool,
        access: AccessStatus,
    },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UpError {
    #[error("{0} is not a regular file, and can be read only once")]
    NotAFile(Utf8PathBuf),
    /// This host lacks something that the lab needs.
    #[error("{what}")]
    Host {
        what: String,
        remedy: String,
        setup: HostSetup,
    },
    /// `driver: auto` chose virtual machines for a new lab, and one did not boot.
    #[error("{0}")]
    NoBoot(Box<ReconcileError>),
    /// An upgrade failed, and `regent rollback` can return to `previous`.
    #[error("{error}")]
    DuringUpgrade {
        error: Box<CommandError>,
        previous: KubernetesVersion,
    },
}

/// Makes the cluster match `cluster.yaml`, or previews that. The calling thread ends up in the lab's network.
pub(crate) fn run(session: &Session, options: Options) -> Result<Outcome, CommandError> {
    let (file, is_new) = read_file(session, &options)?;
    let (plan, driver) = (file.plan, file.driver);
    let paths = session.paths(&plan.cluster);
    session.frontend.file_warnings(&file.warnings);
    session.require_own_lab(&plan.cluster)?;
    ownership::require_root_for(&plan)?;
    if !options.dry_run {
        servers::record_ssh_settings(session, &paths, &plan)?;
    }
    let conversions = Conversions::new(&paths, plan, file.converted)?;
    let plan = conversions.before();
    let mut lost = known_nodes(&plan, options.accept_data_loss)?;
    lost.extend(lost_servers::forget(
        session,
        &paths,
        &plan,
        options.lost_servers,
    )?);
    lost_servers::require_replaced_to_answer(session, &paths, &plan)?;
    let progress = ReconcileProgress {
        lost: lost.clone(),
        backup: options.backup.is_some(),
        removed_apis: options.accept_removed_apis,
        ..ReconcileProgress::default()
    };
    let on_servers = Capabilities::of(&plan).existing_servers;
    let applied = |wanted: &Plan, changed: bool| -> Result<Outcome, CommandError> {
        let (added, access) = access::finish(&paths, wanted)?;
        Ok(Outcome::Applied {
            changed: added || changed,
            access,
            on_servers,
        })
    };
    let asked = (progress.clone(), &options.overrides);
    match limits::screen_up(session, &paths, &plan, asked, options.dry_run)? {
        Screened::Proceed => {}
        Screened::Unchanged => return applied(&plan, false),
        Screened::Refused(refusals) if options.dry_run => {
            return Ok(Outcome::Preview(Preview {
                rounds: Vec::new(),
                refusals,
                settings: Vec::new(),
            }));
        }
        Screened::Refused(refusals) => return Err(ReconcileError::Refused(refusals).into()),
    }
    servers::check_new(session, &paths, &plan)?;
    conversions.check_servers(session)?;
    host::check(session, &plan, is_new)?;
    ops::check(&paths, &session.store, &plan)?;
    access::check(&paths, &plan, &session.events)?;
    if !Capabilities::of(&plan).existing_servers {
        let (driver, reason) = (driver.driver, &driver.reason);
        session
            .events
            .note(format!("using the {driver} driver: {reason}"));
    }

    if options.dry_run {
        let later = conversions.preview(session, &paths, &options.overrides)?;
        let mut steps = preview(session, &paths, &plan, progress, options.overrides)?;
        for Preview {
            rounds,
            mut refusals,
            ..
        } in later
        {
            steps.rounds.extend(rounds);
            refusals.retain(|refusal| !steps.refusals.contains(refusal));
            steps.refusals.extend(refusals);
        }
        return Ok(Outcome::Preview(steps));
    }
    host::require_services(&plan)?;
    let accepted = UpOptions {
        lost,
        removed_apis: options.accept_removed_apis,
        renewal: options.renew,
    };
    let backup = options.backup.as_ref();
    let left = match backup {
        Some(_) => INTERRUPTED_WITH_BACKUP,
        None => {
            preflight_before_build(session, &paths, &plan, &accepted, &options.overrides)?;
            INTERRUPTED
        }
    };
    let wanted = plan.clone();
    let consent = (&accepted, options.overrides);
    let outcome = match conversions.is_empty() {
        true => apply(session, &paths, plan, consent, backup, left),
        false => conversions.run(session, &paths, consent, backup, left),
    };
    let is_first_choice = is_new && !on_servers && file.choice == DriverChoice::Auto;
    let outcome = outcome.map_err(|error| match (error, rollback_version(&paths)) {
        (CommandError::Reconcile(error), _)
            if is_first_choice && matches!(*error, ReconcileError::Boot { .. }) =>
        {
            UpError::NoBoot(error).into()
        }
        (error, Some(previous)) => {
            let error = Box::new(error);
            UpError::DuringUpgrade { error, previous }.into()
        }
        (error, None) => error,
    })?;
    Lab::converts(&paths, None)?;
    ops::store::finish_building(session);
    applied(&wanted, outcome == reconcile::Outcome::Changed)
}

/// Reads the file, and returns whether its lab is new. A new lab must also fit into this host's memory.
fn read_file(session: &Session, options: &Options) -> Result<(ClusterFile, bool), CommandError> {
    let naming = Naming {
        ask: true,
        lost: &options.lost_servers,
    };
    let file = session.read_file_naming(&Machine::default(), naming)?;
    session.require_consent(file.changes)?;
    if let Some(backup) = &options.backup {
        backup.check()?;
    }
    if session.paths(&file.plan.cluster).root().exists() {
        // A running lab already has its memory.
        return Ok((file, false));
    }
    if !session.file.is_file() {
        return Err(UpError::NotAFile(session.file.clone()).into());
    }
    if file.plan.connect == Connect::Machines {
        return Ok((file, true));
    }
    let driver_is_open = file.choice == DriverChoice::Auto && file.plan.connect == Connect::Private;
    if driver_is_open && !options.dry_run {
        session.require_root()?;
        session.probe_virtualisation()?;
    }
    let file = match driver_is_open {
        true => driver::read_file(session, &Machine::observe())?,
        false => session.read_file(&Machine::observe())?,
    };
    Ok((file, true))
}

/// Runs the preflight of a changed plan before its image is built, which can take minutes.
fn preflight_before_build(
    session: &Session,
    paths: &LabPaths,
    wanted: &Plan,
    accepted: &UpOptions,
    overrides: &Overrides,
) -> Result<(), CommandError> {
    let Some(record) = Record::read(paths)? else {
        let mut refusals = reconcile::preflight::check_new_cluster(wanted);
        refusals.retain(|_| !overrides.skip.contains(&SkippableCheck::Flags));
        return match refusals.is_empty() {
            true => Ok(()),
            false => Err(ReconcileError::Refused(refusals).into()),
        };
    };
    if record
        .plan
        .is_none_or(|now| difference(&now, wanted).is_empty())
    {
        return Ok(());
    }
    on_own_thread(|| {
        // `apply` starts a stopped lab, and reports a busy one.
        let Ok(opened) = ops::open(paths, LockMode::Change) else {
            return Ok(());
        };
        let (known, parts) = (opened.known(wanted), opened.parts());
        let screened = session.on_lab(opened.lab, known, parts, async |mut site| {
            site.overrides = overrides.clone();
            let screened = reconcile::screen(&site, wanted, accepted);
            session.or_interrupt(NOTHING_CHANGED, screened).await
        });
        match screened {
            Ok(Err(error @ (ReconcileError::Refused(_) | ReconcileError::DataAtRisk(_)))) => {
                Err(error.into())
            }
            Err(error) if error.is_interrupted() => Err(error),
            // The lab's libvirt may be dead. `apply` restarts it, and then runs the preflight itself.
            _ => Ok(()),
        }
    })
}

/// Builds the image, locks the lab at `paths` and reconciles its cluster to `plan`.
///
/// If no node has etcd data, etcd starts from `backup`. `left` is the hint after an interrupt. The calling thread
/// stays in the lab's network.
pub(crate) fn apply(
    session: &Session,
    paths: &LabPaths,
    mut plan: Plan,
    (accepted, overrides): (&UpOptions, Overrides),
    backup: Option<&BackupSource>,
    left: &str,
) -> Result<reconcile::Outcome, CommandError> {
    // The lab may have been removed or changed since the file was read.
    ops::load::carry_over(paths, &mut plan);
    let image = session.image_for_up(paths, &plan, accepted.renewal, backup.is_some())?;
    ops::addons::prepare(session, paths, &image, &mut plan)?;
    let backup = backup.map(|backup| backup.open(&image, &plan, &paths.kubeconfig()));
    let backup = backup.transpose()?;
    if plan.connect.remote().is_none() {
        session.warn_of_emulation(&plan, &image)?;
    }
    session.frontend.record_events(&paths.events());
    let lab = {
        let (plan, image, events) = (plan.clone(), image.clone(), session.events.clone());
        let (paths, store) = (paths.clone(), session.store.clone());
        session.blocking(left, move || {
            ops::enter(&paths, &store, &plan, &image, &events)
        })??
    };
    HostProxy::record(paths, &plan, &session.events)?;
    session.on_lab(
        Arc::new(lab),
        plan,
        image.parts.clone(),
        async |mut site| {
            site.overrides = overrides;
            let up = async {
                match backup {
                    None => reconcile::up(&site, &image, accepted).await,
                    backup => {
                        let restored =
                            reconcile::restore(&site, &image, &accepted.lost, backup).await;
                        restored.map(|restored| restored.outcome)
                    }
                }
            };
            Ok(session.or_interrupt(left, up).await??)
        },
    )
}

/// The Kubernetes version that an unfinished upgrade can still be rolled back to.
fn rollback_version(paths: &LabPaths) -> Option<KubernetesVersion> {
    let record = Record::read(paths).ok()??;
    let before = record.before()?;
    let possible =
        record.is_upgraded_by(before) && reconcile::check_reachable(paths, before).is_ok();
    possible.then_some(before.kubernetes)
}

/// The steps that `up` would take towards `wanted`.
fn preview(
    session: &Session,
    paths: &LabPaths,
    wanted: &Plan,
    progress: ReconcileProgress,
    overrides: Overrides,
) -> Result<Preview, CommandError> {
    match ops::open(paths, LockMode::Look) {
        Ok(opened) => {
            let (known, parts) = (opened.known(wanted), opened.parts());
            session.on_lab(opened.lab, known, parts, async |mut site| {
                site.overrides = overrides;
                let preview = reconcile::preview(&site, wanted, progress);
                Ok(session.or_interrupt(NOTHING_CHANGED, preview).await??)
            })
        }
        Err(OpsError::NotRunning(_) | OpsError::Stopped(_)) => {
            let record = Record::read(paths)?;
            if record.as_ref().and_then(Record::running).is_none() {
                return Ok(Preview::of_first(wanted, progress));
            }
            session
                .events
                .note("the nodes are stopped; further steps can be planned only once they run");
            Ok(Preview::of_stopped(wanted))
        }
        Err(error) => Err(error.into()),
    }
}
