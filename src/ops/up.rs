//! `regent up`: checks the host, the servers and the change, builds the image, and reconciles the cluster.

mod backup_record;
mod checks;
mod conversion;
mod driver;
mod history;
mod host;
mod lost_servers;
mod moved_servers;

use std::sync::Arc;

use camino::Utf8PathBuf;

use conversion::Conversions;
pub use host::HostSetup;
pub use lost_servers::LostServerError;
use moved_servers::Moved;

use regent_infra::lab::access::{self, AccessStatus};
use regent_infra::lab::egress::HostProxy;
use regent_infra::lab::{Lab, LabPaths, Record};
use regent_infra::provider::Capabilities;
use regent_infra::site::{Overrides, SkippableCheck};
use regent_model::config::{Connect, DriverChoice, DriverDecision, KubernetesVersion, Machine};
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_reconcile::{
    self as reconcile, OpenedBackup, Preview, ReconcileError, ReconcileProgress, UpOptions,
};

use super::limits::{self, Screened};
use super::{
    BackupSource, CommandError, LockMode, Naming, OpsError, Session, known_nodes, ownership,
    servers,
};
use crate::cluster_file::ClusterFile;

const INTERRUPTED: &str = "progress is kept; run `regent up` to resume";

/// With a backup, plain `up` cannot resume until the backup's data is in etcd.
const INTERRUPTED_WITH_BACKUP: &str =
    "progress is kept; run the same command to resume, or `regent up` once etcd has a quorum";

/// The options of `regent up`.
#[derive(Debug)]
pub struct Options {
    pub dry_run: bool,
    /// Nodes whose etcd data the user gives up.
    pub accept_data_loss: Vec<NodeName>,
    /// Nodes whose servers are permanently lost.
    pub lost_servers: Vec<NodeName>,
    pub accept_removed_apis: bool,
    /// Whether to recreate nodes that boot an outdated image.
    pub renew: bool,
    pub backup: Option<BackupSource>,
    pub overrides: Overrides,
}

/// The result of `regent up`.
#[derive(Debug)]
pub enum Outcome {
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
pub enum UpError {
    #[error("{0} is not a regular file, and can be read only once")]
    NotAFile(Utf8PathBuf),
    /// The file may be older than the last one, and has these `changes`.
    #[error(
        "{file} may be older than the cluster: {by} applied another on {}, which is not in this file's git history. `up` would change {}",
        at.strftime("%F at %T UTC"),
        changes.join(", ")
    )]
    OldFile {
        file: Utf8PathBuf,
        by: String,
        at: jiff::Timestamp,
        changes: Vec<String>,
    },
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
pub fn run(session: &Session, mut options: Options) -> Result<Outcome, CommandError> {
    if let Some(backup) = &mut options.backup {
        session.require_consent(session.head()?.changes)?;
        backup.fetch(session)?;
        backup_record::take(session, backup)?;
    }
    let moved = moved_servers::find(session)?;
    moved_servers::require_quorum(session, &moved)?;
    if options.dry_run && !moved.is_empty() {
        return Ok(Outcome::Preview(moved_servers::preview(&moved)));
    }
    let up = Up::prepare(session, options, moved)?;
    if let Some(outcome) = up.exit_early_if_unchanged()? {
        return Ok(outcome);
    }
    checks::run(&up)?;
    if up.dry_run {
        return up.preview().map(Outcome::Preview);
    }
    let outcome = up.converge().map_err(|error| up.explain(error))?;
    up.clean_up()?;
    up.grant_access(outcome == reconcile::Outcome::Changed)
}

/// What the phases of one `up` share.
struct Up<'a> {
    session: &'a Session<'a>,
    paths: LabPaths,
    /// The file's plan, without its `conversions`.
    plan: Plan,
    conversions: Conversions,
    /// Whether the lab does not exist yet.
    is_new: bool,
    choice: DriverChoice,
    driver: DriverDecision,
    dry_run: bool,
    accepted: UpOptions,
    overrides: Overrides,
    backup: Option<BackupSource>,
}

impl<'a> Up<'a> {
    /// Reads the file. If the cluster is this user's, records new SSH settings and lost servers.
    fn prepare(
        session: &'a Session<'a>,
        mut options: Options,
        moved: Vec<Moved>,
    ) -> Result<Self, CommandError> {
        options
            .lost_servers
            .extend(moved.iter().map(|it| it.node.clone()));
        let (file, is_new) = read_file(session, &options)?;
        let paths = session.paths(&file.plan.cluster);
        session.frontend.file_warnings(&file.warnings);
        session.require_own_lab(&file.plan.cluster)?;
        ownership::require_root_for(&file.plan)?;
        // A backup's record is older than any file.
        if options.backup.is_none() && !options.overrides.skip.contains(&SkippableCheck::History) {
            history::require_current_file(session, &paths, &file.plan)?;
        }
        if !options.dry_run {
            servers::record_ssh_settings(session, &paths, &file.plan)?;
        }
        let conversions = Conversions::new(&paths, file.plan, file.converted)?;
        let plan = conversions.before();
        let given_up = known_nodes(&plan, options.accept_data_loss)?;
        let forgotten = lost_servers::forget(session, &paths, &plan, options.lost_servers, &moved)?;
        moved_servers::uninstall(session, &paths, moved)?;
        lost_servers::require_replaced_to_answer(session, &paths, &plan)?;
        Ok(Self {
            session,
            paths,
            plan,
            conversions,
            is_new,
            choice: file.choice,
            driver: file.driver,
            dry_run: options.dry_run,
            accepted: UpOptions {
                lost: &given_up | &forgotten,
                removed_apis: options.accept_removed_apis,
                renewal: options.renew,
            },
            overrides: options.overrides,
            backup: options.backup,
        })
    }

    /// Returns the outcome at once if an adopted cluster needs no change, or rules this one out.
    fn exit_early_if_unchanged(&self) -> Result<Option<Outcome>, CommandError> {
        let consent = (self.progress(), &self.overrides);
        match limits::screen_up(self.session, &self.paths, &self.plan, consent, self.dry_run)? {
            Screened::Proceed => Ok(None),
            Screened::Unchanged => {
                self.session.note_applied_file(&self.paths)?;
                history::record(self.session, &self.paths)?;
                self.grant_access(false).map(Some)
            }
            Screened::Refused(refusals) if self.dry_run => Ok(Some(Outcome::Preview(Preview {
                rounds: Vec::new(),
                refusals,
                settings: Vec::new(),
            }))),
            Screened::Refused(refusals) => Err(ReconcileError::Refused(refusals).into()),
        }
    }

    /// The steps towards the plan, followed by those of the conversions.
    fn preview(&self) -> Result<Preview, CommandError> {
        open_backup(self.session, &self.paths, &self.plan, self.backup.as_ref())?;
        let conversions = self.conversions.preview(self)?;
        let mut steps = steps_towards(self, &self.plan, self.progress())?;
        for mut later in conversions {
            steps.rounds.extend(later.rounds);
            later.refusals.retain(|it| !steps.refusals.contains(it));
            steps.refusals.extend(later.refusals);
        }
        Ok(steps)
    }

    /// Applies the plan, and any conversions.
    fn converge(&self) -> Result<reconcile::Outcome, CommandError> {
        match self.conversions.is_empty() {
            true => self.apply_plan(),
            false => self.conversions.run(self),
        }
    }

    fn apply_plan(&self) -> Result<reconcile::Outcome, CommandError> {
        let (plan, backup) = (self.plan.clone(), self.backup.as_ref());
        let left = backup.map_or(INTERRUPTED, |_| INTERRUPTED_WITH_BACKUP);
        let consent = (&self.accepted, self.overrides.clone());
        apply(self.session, &self.paths, plan, consent, backup, left)
    }

    /// Marks a failure that another driver or a rollback could resolve.
    fn explain(&self, error: CommandError) -> CommandError {
        let is_first_choice =
            self.is_new && !self.on_servers() && self.choice == DriverChoice::Auto;
        match (error, rollback_version(&self.paths)) {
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
        }
    }

    fn clean_up(&self) -> Result<(), CommandError> {
        Lab::converts(&self.paths, None)?;
        crate::store::finish_building(self.session);
        Ok(())
    }

    /// Sets up the host's access to the cluster, and returns the result of `up`.
    fn grant_access(&self, changed: bool) -> Result<Outcome, CommandError> {
        let (added, access) = access::finish(&self.paths, &self.plan)?;
        Ok(Outcome::Applied {
            changed: added || changed,
            access,
            on_servers: self.on_servers(),
        })
    }

    fn progress(&self) -> ReconcileProgress {
        ReconcileProgress {
            lost: self.accepted.lost.clone(),
            backup: self.backup.is_some(),
            removed_apis: self.accepted.removed_apis,
            ..ReconcileProgress::default()
        }
    }

    fn on_servers(&self) -> bool {
        Capabilities::of(&self.plan).existing_servers
    }
}

/// Reads the file, and returns whether its lab is new. A new lab must also fit into this host's memory.
fn read_file(session: &Session, options: &Options) -> Result<(ClusterFile, bool), CommandError> {
    let naming = Naming {
        ask: true,
        lost: &options.lost_servers,
    };
    let file = session.read_file_naming(&Machine::default(), naming)?;
    session.require_consent(file.changes)?;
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

/// Builds the image, locks the lab at `paths` and reconciles its cluster to `plan`.
///
/// If no node has etcd data, etcd starts from `backup`. `left` is the hint after an interrupt. The calling thread
/// stays in the lab's network.
pub fn apply(
    session: &Session,
    paths: &LabPaths,
    mut plan: Plan,
    (accepted, overrides): (&UpOptions, Overrides),
    backup: Option<&BackupSource>,
    left: &str,
) -> Result<reconcile::Outcome, CommandError> {
    // The lab may have been removed or changed since the file was read.
    crate::load::add_loaded_images(paths, &mut plan);
    let backup = open_backup(session, paths, &plan, backup)?;
    let image = session.image_for_up(paths, &plan, accepted.renewal, backup.is_some())?;
    crate::addons::prepare(session, paths, &image, &mut plan)?;
    if plan.connect.remote().is_none() {
        session.warn_of_emulation(&plan, &image)?;
    }
    // Another file may have created a lab of this name during the build.
    session.require_described(paths)?;
    session.frontend.record_events(&paths.events());
    let lab = {
        let (plan, image, events) = (plan.clone(), image.clone(), session.events.clone());
        let (paths, store) = (paths.clone(), session.store.clone());
        session.blocking(left, move || {
            crate::enter(&paths, &store, &plan, &image, &events)
        })??
    };
    session.note_applied_file(paths)?;
    if plan.connect == Connect::Machines {
        history::record(session, paths)?;
    }
    HostProxy::record(paths, &plan, &session.events)?;
    let parts = image.parts.clone();
    session.on_lab(Arc::new(lab), plan, parts, async |mut site| {
        site.overrides = overrides;
        let up = async {
            if backup.is_none() {
                return reconcile::up(&site, &image, accepted).await;
            }
            let restored = reconcile::restore(&site, &image, &accepted.lost, backup).await?;
            Ok(restored.outcome)
        };
        Ok(session.or_interrupt(left, up).await??)
    })
}

/// Decrypts and checks the backup, if there is one.
fn open_backup(
    session: &Session,
    paths: &LabPaths,
    plan: &Plan,
    backup: Option<&BackupSource>,
) -> Result<Option<OpenedBackup>, CommandError> {
    let Some(backup) = backup else {
        return Ok(None);
    };
    if let Some(refusal) = OpenedBackup::refusal(plan) {
        return Err(ReconcileError::Refused(vec![refusal]).into());
    }
    backup
        .open(&session.age(plan)?, plan, &paths.kubeconfig())
        .map(Some)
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
fn steps_towards(
    up: &Up,
    wanted: &Plan,
    progress: ReconcileProgress,
) -> Result<Preview, CommandError> {
    let Up { session, paths, .. } = up;
    match crate::open(paths, LockMode::Look) {
        Ok(opened) => {
            let preview = async |site| reconcile::preview(&site, wanted, progress).await;
            Ok(session.on_known_nodes(opened, wanted, &up.overrides, preview)??)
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
