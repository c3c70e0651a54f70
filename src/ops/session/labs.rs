//! Opens the session's lab, chooses its driver and builds its node image.

use camino::Utf8PathBuf;
use regent_infra::host_checks::{self, Guests};
use regent_infra::lab::{Lab, LabError, LabPaths, Record};
use regent_model::config::{Driver, DriverDecision, Tuning};
use regent_model::name::ClusterName;
use regent_model::plan::Plan;
use regent_model::plan::render::libvirt::Accelerator;
use regent_store::image::{self, MachineImage, NodeImage};

use super::sources::BUILD_INTERRUPTED;
use super::{Naming, Session};
use crate::cluster_file::ClusterFile;
use crate::{CommandError, LockMode, Opened, ownership};

impl Session<'_> {
    /// The paths of a cluster's lab.
    pub fn paths(&self, cluster: &ClusterName) -> LabPaths {
        LabPaths::new(&self.state, cluster)
    }

    /// The paths of the lab that the file names. [`LockMode::Change`] also requires consent.
    pub(crate) fn own_paths(&self, mode: LockMode) -> Result<LabPaths, CommandError> {
        Ok(self.paths(&self.cluster_name(mode)?))
    }

    /// A cluster's record, if it can be read. The commands that need the record report a damaged one.
    pub(crate) fn readable_record(&self, cluster: &ClusterName) -> Option<Record> {
        Record::read(&self.paths(cluster)).ok().flatten()
    }

    /// Opens the running lab that the file names, and warns if the file differs from it.
    pub fn open(&self, mode: LockMode) -> Result<Opened, CommandError> {
        let (opened, differs) = self.open_quietly(mode)?;
        if let Some(differs) = differs {
            self.advise(differs);
        }
        Ok(opened)
    }

    /// Like [`open`](Self::open), but returns the warning.
    pub(crate) fn open_quietly(
        &self,
        mode: LockMode,
    ) -> Result<(Opened, Option<String>), CommandError> {
        let paths = self.own_paths(mode)?;
        if !paths.root().exists() && self.file.is_file() {
            // `changes: refused` may be the reason why there is no lab.
            self.cluster_name(LockMode::Change)?;
        }
        let mut opened = crate::open(&paths, mode).map_err(|error| match other_labs(&paths) {
            Some(others) => CommandError::UnknownLab {
                error: Box::new(error),
                others,
            },
            None => error.into(),
        })?;
        let auto = |_: &ClusterName| Ok(existing_driver(opened.plan.driver));
        let differs = match self.parse_alone(auto) {
            Ok(file) => match self.select(file, Naming::default()) {
                Ok(ClusterFile { plan: wanted, .. }) => {
                    opened.plan.take_command_options(&wanted);
                    opened.differs(&wanted)
                }
                Err(CommandError::ServerConflict(conflict)) => Some(format!(
                    "cluster.yaml does not fit the running cluster: {conflict}"
                )),
                Err(error) => return Err(error),
            },
            Err(error) => Some(format!(
                "{error}; using the running cluster's recorded settings"
            )),
        };
        // A verification has already refused a file whose budgets cannot be read. Other commands need none.
        if let Ok(budgets) = self.budgets(&opened.plan) {
            opened.plan.budgets = budgets;
        }
        Ok((opened, differs))
    }

    /// Resolves `driver: auto`: the driver of the existing lab, or else the best one for this host.
    pub(crate) fn auto_driver(&self, cluster: &ClusterName) -> Result<DriverDecision, LabError> {
        Ok(match Lab::driver(&self.paths(cluster))? {
            Some(driver) => existing_driver(driver),
            None => host_checks::guests(&self.state)?.decision(),
        })
    }

    /// Boots a test VM to see whether KVM works, unless the answer is already known.
    pub(crate) fn probe_virtualisation(&self) -> Result<(), CommandError> {
        if host_checks::guests(&self.state)? != Guests::Untried {
            return Ok(());
        }
        let (state, store, events) = (self.state.clone(), self.store.clone(), self.events.clone());
        self.blocking(BUILD_INTERRUPTED, move || {
            let (kernel, initrd) = image::realise_kernel(&store, &events)?;
            events.note("booting a small VM to test hardware virtualisation");
            host_checks::try_guest(&state, &kernel, &initrd)?;
            Ok(())
        })?
    }

    /// The image's containerd directory with these archives imported too, if the store can build one.
    pub(crate) fn preloaded_images(
        &self,
        image: &NodeImage,
        archives: Vec<Utf8PathBuf>,
    ) -> Result<Option<Utf8PathBuf>, CommandError> {
        let (store, image, events) = (self.store.clone(), image.clone(), self.events.clone());
        let build = move || image::realise_preloaded(&store, &image, archives, &events);
        Ok(self.blocking(BUILD_INTERRUPTED, build)??)
    }

    /// Warns if VMs will be emulated, which turns seconds into minutes.
    pub(crate) fn warn_of_emulation(
        &self,
        plan: &Plan,
        image: &NodeImage,
    ) -> Result<(), CommandError> {
        if plan.is_slowed() {
            let slowdown = plan.slowdown;
            self.events.note(format!(
                "VMs are emulated, and their time is slowed {slowdown} times"
            ));
            if let Some(doubt) = host_checks::emulation_doubt() {
                self.events.warn(doubt);
            }
            return Ok(());
        }
        let Some(MachineImage { kernel, initrd, .. }) = image.machine.clone() else {
            return Ok(());
        };
        let state = self.state.clone();
        let accelerator = self.blocking(BUILD_INTERRUPTED, move || {
            host_checks::accelerator(&state, &kernel, &initrd)
        })??;
        if accelerator == Accelerator::Emulated {
            let guests = host_checks::guests(&self.state)?.decision();
            let doubt = host_checks::emulation_doubt().map(|doubt| format!("; {doubt}"));
            self.events.warn(format!(
                "VMs are emulated, and at least ten times slower: {}{}",
                guests.reason,
                doubt.unwrap_or_default()
            ));
            if plan.control_plane().count() > 1 {
                self.events.warn(
                    "a second emulated control-plane node is too slow to join on a small host; create the lab with `slowdown: 20` under `hypervisor`",
                );
                if plan.tuning == Tuning::Fastest {
                    self.events.warn(
                        "without `slowdown`, emulated nodes are too slow for the etcd timers of `tuning: fastest`; use `tuning: fast`",
                    );
                }
            }
        }
        Ok(())
    }
}

fn existing_driver(driver: Driver) -> DriverDecision {
    DriverDecision {
        driver,
        reason: "the existing lab uses it".to_owned(),
    }
}

/// If the lab at `paths` does not exist, a sentence that names the labs that do. The name may be misspelt or changed.
pub(crate) fn other_labs(paths: &LabPaths) -> Option<String> {
    let of_root = || ownership::root_has_labs().filter(|_| !paths.root().exists());
    own_other_labs(paths).or_else(of_root)
}

fn own_other_labs(paths: &LabPaths) -> Option<String> {
    let all = paths.root().parent().filter(|_| !paths.root().exists())?;
    let labs = all.read_dir_utf8().ok()?.flatten();
    let labs = labs.filter(|lab| lab.path().is_dir());
    let names = labs.filter_map(|lab| lab.file_name().parse::<ClusterName>().ok());
    let mut names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
    names.sort();
    let (cluster, names) = (paths.cluster(), names.join(", "));
    (!names.is_empty()).then(|| format!("{all} has no lab or cluster `{cluster}`; it has {names}"))
}
