//! What every use case needs: the cluster's file, the directories, the event sink and the interrupt token.
//!
//! This file reads `cluster.yaml`. [`labs`] opens labs and builds their images, and [`runtime`] runs interruptible work.

mod checks;
mod labs;
mod runtime;
mod servers;
mod sources;

use std::sync::{Arc, OnceLock};

use camino::{Utf8Path, Utf8PathBuf};
use tokio_util::sync::CancellationToken;

pub(super) use labs::other_labs;
pub(crate) use runtime::on_own_thread;
pub use servers::Naming;

use regent_infra::lab::{LabError, LabPaths, Record};
use regent_model::config::{
    Consent, Diagnostics, DriverDecision, Existing, KubernetesVersion, Limit, Machine, Overrides,
};
use regent_model::event::Events;
use regent_model::name::ClusterName;
use regent_model::plan::{KUBERNETES, Plan, derive};
use regent_store::{Caches, OnMiss};
use regent_verify::{Checks, Operation};

use super::cluster_file::{self, ClusterFile, ClusterFileError, Head};
use super::{CommandError, LockMode, identity, load};

/// The variable that passes `--file` to the commands that regent runs for its user.
pub const FILE_VARIABLE: &str = "REGENT_FILE";

/// The variable that makes `up` print every step instead of phases. A matrix's `after:` waits for a step's line.
pub const STEPS_VARIABLE: &str = "REGENT_SHOW_STEPS";

/// The output that a use case needs in addition to events. The command line implements it.
pub trait Frontend: Sync {
    /// Shows the warnings about `cluster.yaml`.
    fn file_warnings(&self, warnings: &Diagnostics);
    /// Appends all events, earlier ones included, to the file at `path`.
    fn record_events(&self, path: &Utf8Path);
    /// Returns once every event so far is shown.
    fn flush(&self);
    /// An event sink that adds `--twin` to the commands in notes and warnings.
    fn twin_events(&self) -> Events;
    /// Asks the user for one line. `None` if there is no terminal, or nobody answers.
    fn ask(&self, question: &str) -> Result<Option<String>, CommandError>;
}

/// The environment of one command.
#[derive(Clone)]
pub struct Session<'a> {
    /// The path of `cluster.yaml`.
    pub file: Utf8PathBuf,
    /// The state directory; absolute.
    pub state: Utf8PathBuf,
    /// The store; absolute.
    pub store: Utf8PathBuf,
    /// Whether the command works on the cluster's twin.
    pub twin: bool,
    /// Overrides the file's Kubernetes version for the twin.
    pub twin_kubernetes: Option<KubernetesVersion>,
    /// Whether events go to standard output as JSON. Advisory warnings are then omitted, to keep the result parsable.
    pub json: bool,
    pub events: Events,
    /// Cancelled when the user interrupts the command.
    pub interrupt: CancellationToken,
    pub frontend: &'a dyn Frontend,
    /// The user's checks, once [`checks`](Self::checks) has read them.
    pub checks: Arc<OnceLock<Checks>>,
}

impl Session<'_> {
    /// The session for the twin of this session's cluster.
    pub(crate) fn for_twin(&self) -> Self {
        Self {
            twin: true,
            events: self.frontend.twin_events(),
            ..self.clone()
        }
    }

    /// Reads `cluster.yaml` and the files that it names. The cluster must fit into `machine`.
    pub fn read_file(&self, machine: &Machine) -> Result<ClusterFile, CommandError> {
        self.read_file_naming(machine, Naming::default())
    }

    /// Like [`read_file`](Self::read_file), for a command that knows more about the servers.
    pub(crate) fn read_file_naming(
        &self,
        machine: &Machine,
        naming: Naming<'_>,
    ) -> Result<ClusterFile, CommandError> {
        let version = self.twin_kubernetes.filter(|_| self.twin);
        self.read_file_with(machine, naming, version)
    }

    /// Like [`read_file_naming`](Self::read_file_naming), with `version` overriding the file's Kubernetes version.
    pub(crate) fn read_file_with(
        &self,
        machine: &Machine,
        naming: Naming<'_>,
        version: Option<KubernetesVersion>,
    ) -> Result<ClusterFile, CommandError> {
        let version = version.map(|version| (KUBERNETES.to_owned(), version.to_string()));
        let (overrides, existing) = (Overrides::from_iter(version), self.existing());
        let auto = |cluster: &_| self.auto_driver(cluster);
        let file = ClusterFile::overridden(&self.file, machine, auto, &overrides, &existing)?;
        self.select(file, naming)
    }

    /// Reads `cluster.yaml` without the manifests, patches and archives that it names.
    pub(crate) fn read_file_alone(&self) -> Result<ClusterFile, CommandError> {
        let auto = |cluster: &_| self.auto_driver(cluster);
        let file = self.parse_alone(auto)?;
        self.select(file, Naming::default())
    }

    /// Parses `cluster.yaml` alone, with the values that its cluster keeps. `auto` selects the driver.
    pub(super) fn parse_alone(
        &self,
        auto: impl FnOnce(&ClusterName) -> Result<DriverDecision, LabError>,
    ) -> Result<ClusterFile, ClusterFileError> {
        let (overrides, existing) = (Overrides::new(), self.existing());
        ClusterFile::read_with(
            &self.file,
            &Machine::default(),
            auto,
            &overrides,
            &existing,
            false,
        )
    }

    /// What the file's cluster keeps where the file omits a key. An existing twin keeps its own timers and load balancers.
    fn existing(&self) -> Existing {
        let Ok(Head { name, .. }) = self.head() else {
            return Existing::default();
        };
        let mut existing = self.existing_cluster(&name);
        let twin = self.twin.then(|| self.readable_record(&name.twin()));
        if let Some(plan) = twin.flatten().as_ref().and_then(Record::running) {
            (existing.tuning, existing.pod_failover) = (Some(plan.tuning), Some(plan.pod_failover));
            existing.load_balancers = plan.dedicated_balancers();
        }
        existing
    }

    /// What the cluster itself keeps, whether or not the command works on its twin.
    pub(super) fn existing_cluster(&self, name: &ClusterName) -> Existing {
        let record = Record::read(&self.paths_of_original(name)).ok().flatten();
        record.as_ref().map(Record::existing).unwrap_or_default()
    }

    /// The directory of a cluster that may get a twin. Under `sudo`, it may be the caller's.
    pub(super) fn paths_of_original(&self, name: &ClusterName) -> LabPaths {
        self.lab_of_caller(name).unwrap_or_else(|| self.paths(name))
    }

    /// Chooses the file's patch release and its nodes' names, puts its binary caches to use, adds the images from `regent load`, and
    /// replaces its plan by its twin's if the command works on the twin.
    fn select(
        &self,
        mut file: ClusterFile,
        naming: Naming<'_>,
    ) -> Result<ClusterFile, CommandError> {
        self.require_own_cluster(&file.plan.cluster)?;
        self.choose_patch(&mut file)?;
        self.name_servers(&mut file, naming)?;
        let plan = &file.plan;
        Caches::set(&self.store, &plan.caches, &plan.registries, OnMiss::Build);
        load::add_loaded_images(&self.paths(&file.plan.cluster), &mut file.plan);
        if self.twin {
            // A twin's nodes are containers in any case, so it has nothing to convert.
            let converted = std::mem::take(&mut file.converted);
            file.plan = derive::twin(&derive::with_containers(&file.plan, &converted))?;
            let record = self.readable_record(&file.plan.cluster);
            let created = record.as_ref().and_then(Record::running);
            if created.is_some_and(|twin| twin.network.bypasses_proxies) {
                derive::bypass_proxies(&mut file.plan);
            }
            load::add_loaded_images(&self.paths(&file.plan.cluster), &mut file.plan);
        }
        Ok(file)
    }

    /// Returns `name`, or its twin's name if the command works on the twin.
    pub(crate) fn selected_name(&self, name: ClusterName) -> ClusterName {
        match self.twin {
            true => name.twin(),
            false => name,
        }
    }

    /// The cluster's name, even if the rest of the file is invalid. [`LockMode::Change`] also requires consent.
    pub fn cluster_name(&self, mode: LockMode) -> Result<ClusterName, CommandError> {
        let head = self.head()?;
        if mode == LockMode::Change {
            self.require_consent(head.changes)?;
        }
        let name = self.selected_name(head.name.clone());
        self.require_own_lab(&name)?;
        self.require_own_cluster(&head.name)?;
        Ok(name)
    }

    /// The cluster that the command line names, for a change. Fails if a file of that name has `changes: refused`: this
    /// command's, or one that was applied to the cluster.
    pub(crate) fn named_cluster(&self, name: ClusterName) -> Result<ClusterName, CommandError> {
        let paths = self.paths(&name);
        let files = identity::applied_paths(&paths).chain([self.file.clone()]);
        // Reading a pipe or a terminal could block.
        for file in files.filter(|file| file.is_file() && !self.twin) {
            let head = cluster_file::head(&file);
            if head.is_ok_and(|head| head.name == name && !head.changes.is_allowed()) {
                return Err(CommandError::ChangesRefused(file));
            }
        }
        Ok(self.selected_name(name))
    }

    /// The keys that can be read even from an invalid file.
    pub(crate) fn head(&self) -> Result<Head, CommandError> {
        Ok(cluster_file::head(&self.file)?)
    }

    /// The file's plan, without checking that it fits this host.
    pub fn plan(&self) -> Result<Plan, CommandError> {
        Ok(self.read_file(&Machine::default())?.plan)
    }

    /// Fails if the file has `changes: refused`. A twin may always be changed.
    pub(crate) fn require_consent(&self, changes: Consent) -> Result<(), CommandError> {
        match self.twin || changes.is_allowed() {
            true => Ok(()),
            false => Err(CommandError::ChangesRefused(self.file.clone())),
        }
    }

    /// Fails unless the process runs as root. Call it before a long build.
    pub fn require_root(&self) -> Result<(), CommandError> {
        match rustix::process::geteuid().is_root() {
            true => Ok(()),
            false => Err(CommandError::NotRoot),
        }
    }

    /// Prepares a user's shell command, in which `regent` is this binary and works on the same cluster.
    ///
    /// Call it before the thread enters a lab's network.
    pub(crate) fn user_command(
        &self,
        command: &str,
        variables: &[(&str, String)],
        limit: Limit,
    ) -> Result<Operation, CommandError> {
        let mut environment = self.command_environment()?;
        environment.push((STEPS_VARIABLE, "1".to_owned()));
        let environment = [&environment[..], variables].concat();
        Ok(Operation::prepare(command, &environment, limit.0)?)
    }

    /// The variables with which `regent` in a user's command is this binary and works on the same cluster.
    fn command_environment(&self) -> Result<Vec<(&'static str, String)>, CommandError> {
        let binary = std::env::current_exe()?;
        let directory = binary.parent().unwrap_or(&binary).to_string_lossy();
        let path = std::env::var("PATH").unwrap_or_default();
        let file = camino::absolute_utf8(&self.file)?;
        Ok(vec![
            (FILE_VARIABLE, file.into_string()),
            ("REGENT_STATE", self.state.to_string()),
            ("REGENT_STORE", self.store.to_string()),
            ("PATH", format!("{directory}:{path}")),
        ])
    }

    /// Emits a warning, unless the output is JSON.
    pub(super) fn advise(&self, warning: impl Into<String>) {
        if !self.json {
            self.events.warn(warning);
        }
    }
}
