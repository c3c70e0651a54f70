//! The lab of the command's file: found, its site opened, work done on its runtime.

use std::io::ErrorKind;
use std::sync::Arc;

use camino::Utf8PathBuf;

use super::args::Global;
use super::context::Context;
use super::failure::Failure;
use crate::clients::kubernetes;
use crate::config::{Consent, DriverDecision, Machine};
use crate::file::ReadError;
use crate::infra::host_checks::{self, Guests};
use crate::infra::lab::{Lab, LabError, LabPaths};
use crate::infra::node::Node;
use crate::infra::site::Site;
use crate::name::{ClusterName, NodeName};
use crate::ops::cluster_file::ClusterFile;
use crate::ops::{self, LockMode, Opened};
use crate::plan::Plan;
use crate::plan::render::libvirt::Accelerator;
use crate::store::image::{self, MachineImage, NodeImage};

/// What an interrupted build leaves.
const BUILT: &str = "what was built is kept, the rest is built the next time";

impl Context {
    /// The paths of a cluster's lab.
    pub(super) fn paths(&self, cluster: &ClusterName) -> LabPaths {
        LabPaths::new(&self.global.state, cluster)
    }

    /// Opens the running lab of the command's file, of which it needs nothing but the name, and says where the file
    /// differs from what runs.
    pub(super) fn opened(&self, hold: LockMode) -> Result<Opened, Failure> {
        let (opened, differs) = self.opened_quietly(hold)?;
        // With --json standard output has its one form.
        if let Some(differs) = differs
            && !self.global.json
        {
            self.events().warn(differs);
        }
        Ok(opened)
    }

    /// Warns of an expired admin kubeconfig before another program uses it: kubectl would only say "Unauthorized".
    pub(super) fn warn_of_expiry(&self, paths: &LabPaths) {
        if let Err(expired) = kubernetes::check_admin_kubeconfig(&paths.kubeconfig())
            && !self.global.json
        {
            self.events().warn(expired.to_string());
            self.show.flush();
        }
    }

    /// The same for a command that says by itself where the file differs.
    pub(super) fn opened_quietly(
        &self,
        hold: LockMode,
    ) -> Result<(Opened, Option<String>), Failure> {
        let path = &self.global.file;
        let paths = self.paths(&self.name(hold)?);
        if !paths.root().exists() && path.is_file() {
            // That the file refuses changes may be why there is none.
            self.name(LockMode::Change)?;
        }
        let mut opened = ops::open(&paths, hold).map_err(|error| match others(&paths) {
            Some(others) => Failure::from(error).hint(others),
            None => error.into(),
        })?;
        let auto = |_: &ClusterName| {
            Ok(DriverDecision {
                driver: opened.plan.driver,
                reason: "its lab has them".to_owned(),
            })
        };
        let differs = match ClusterFile::read_alone(path, &Machine::default(), auto) {
            Ok(file) => {
                let wanted = self.meant(file)?.plan;
                opened.plan.take_command_options(&wanted);
                opened.differs(&wanted)
            }
            Err(error) => Some(format!(
                "{error}, so only its name counts: this is about what runs"
            )),
        };
        Ok((opened, differs))
    }

    /// Ends a command where the file only describes its cluster. A twin is nobody's.
    pub(super) fn may_change(&self, changes: Consent) -> Result<(), Failure> {
        let path = &self.global.file;
        if self.global.twin || changes.is_allowed() {
            return Ok(());
        }
        let refused =
            format!("{path} only describes its cluster: `changes: refused`; nothing was changed");
        Err(Failure::usage(refused)
            .hint("its first lines say what regent would get wrong there, if `regent adopt` has written it")
            .hint("`regent doctor --cluster` and `regent probe` need only a kubeconfig"))
    }

    /// Has a lab that is held have an image. A load has clients on every node, which come from that, and a cluster that was only adopted has none yet.
    pub(super) fn with_image(&self, opened: &mut Opened) -> Result<(), Failure> {
        if opened.record.image.is_none() {
            ops::retain(&opened.lab, &self.global.store, &self.image(&opened.plan)?)?;
            opened.record = opened.lab.record();
        }
        Ok(())
    }

    /// What `driver: auto` means for a cluster: the kind of nodes that its lab has, else the best for this machine.
    pub(super) fn auto(&self, cluster: &ClusterName) -> Result<DriverDecision, LabError> {
        let paths = LabPaths::new(&self.global.state, cluster);
        Ok(match Lab::driver(&paths)? {
            Some(driver) => DriverDecision {
                driver,
                reason: "its lab has them".to_owned(),
            },
            None => host_checks::guests(&self.global.state)?.decision(),
        })
    }

    /// Finds out whether this machine runs guests, unless that is known or out of the question.
    pub(super) fn try_guest(&self) -> Result<(), Failure> {
        let Global { state, store, .. } = self.global.clone();
        if host_checks::guests(&state)? != Guests::Untried {
            return Ok(());
        }
        let events = self.events();
        self.blocking(BUILT, move || {
            let (kernel, initrd) = image::realise_kernel(&store, &events)?;
            events.note("booting a small guest, once, to see whether the processor runs it");
            host_checks::try_guest(&state, &kernel, &initrd)?;
            Ok::<_, Failure>(())
        })
    }

    /// What the nodes of a plan boot, built where the store lacks it.
    pub(super) fn image(&self, plan: &Plan) -> Result<NodeImage, Failure> {
        let (store, version, events) = (self.global.store.clone(), plan.kubernetes, self.events());
        let driver = plan.driver;
        self.blocking(BUILT, move || {
            image::realise(&store, version, driver, &events)
        })
    }

    /// Warns of virtual machines whose processors are emulated, which is a matter of minutes instead of seconds.
    pub(super) fn warn_of_emulation(&self, image: &NodeImage) -> Result<(), Failure> {
        let Some(MachineImage { kernel, initrd, .. }) = image.machine.clone() else {
            return Ok(());
        };
        let state = self.global.state.clone();
        let accelerator = self.blocking(BUILT, move || {
            host_checks::accelerator(&state, &kernel, &initrd)
        })?;
        if accelerator == Accelerator::Emulated {
            let guests = host_checks::guests(&self.global.state)?.decision();
            let doubt = host_checks::emulation_doubt().map(|doubt| format!("; {doubt}"));
            self.events().warn(format!(
                "processors are emulated, at a tenth of the speed or less: {}{}",
                guests.reason,
                doubt.unwrap_or_default()
            ));
        }
        Ok(())
    }

    /// Runs `work` on the running lab of the command's file, as [`on_lab`](Self::on_lab) does; an interrupt drops
    /// it, and the failure's hint is then `left`.
    pub(super) fn on_site<T>(
        &self,
        left: &str,
        hold: LockMode,
        work: impl AsyncFnOnce(Site) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let opened = self.opened(hold)?;
        self.on_opened(opened, async |site| {
            self.or_interrupt(left, work(site)).await
        })
    }

    /// Runs `work` on an opened lab, as [`on_lab`](Self::on_lab) does.
    pub(super) fn on_opened<T>(
        &self,
        opened: Opened,
        work: impl AsyncFnOnce(Site) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let parts = opened.parts();
        self.on_lab(opened.lab, opened.plan, parts, work)
    }

    /// Runs `work`, which sees to interrupts itself, on a lab's runtime, this thread in the lab's network from now
    /// on.
    pub(super) fn on_lab<T>(
        &self,
        lab: Arc<Lab>,
        plan: Plan,
        parts: Vec<(String, Utf8PathBuf)>,
        work: impl AsyncFnOnce(Site) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let runtime = lab.runtime()?;
        lab.enter_network()?;
        let result = runtime.block_on(async {
            let site = Site::open(plan, lab, parts, self.events());
            let mut site = self.or_interrupt("nothing was done yet", site).await?;
            site.interrupt = self.interrupt.clone();
            work(site).await
        });
        // A libvirt call that hangs must not keep the command from ending.
        runtime.shutdown_background();
        result
    }
}

/// Does `work` on a thread of its own, which may enter a lab's network: this one stays where it is, and can have the lab made anew.
pub(super) fn apart<T: Send>(
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(Lab::STACK);
        let ended = thread.spawn_scoped(scope, work)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Which labs there are where there is none of this name: it may be misspelt, or another one than the file had.
pub(super) fn others(paths: &LabPaths) -> Option<String> {
    let all = paths.root().parent().filter(|_| !paths.root().exists())?;
    let labs = all.read_dir_utf8().ok()?.flatten();
    let labs = labs.filter(|lab| lab.path().is_dir());
    let names = labs.filter_map(|lab| lab.file_name().parse::<ClusterName>().ok());
    let mut names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
    names.sort();
    let (cluster, names) = (paths.cluster(), names.join(", "));
    (!names.is_empty()).then(|| format!("{all} has no lab `{cluster}`, but {names}"))
}

/// The text of the administrator's kubeconfig, which is whole: kubectl looks for a cluster on this machine where it finds none in it.
pub(super) fn kubeconfig(paths: &LabPaths) -> Result<String, Failure> {
    let path = paths.kubeconfig();
    let error = match std::fs::metadata(&path) {
        Ok(_) => match kubernetes::whole(&path) {
            Ok(text) => return Ok(text),
            Err(why) => format!("{path} is damaged: {why}"),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            "there is no kubeconfig of this cluster yet".to_owned()
        }
        Err(source) => return Err(ReadError::Io { path, source }.into()),
    };
    Err(Failure::operation(error).hint("`regent up` fetches it as soon as the API answers"))
}

/// What the nodes of a running lab boot.
pub(super) fn boots(site: &Site) -> Result<NodeImage, Failure> {
    site.lab.record().image.ok_or_else(no_image)
}

/// The failure of a record without one.
pub(super) fn no_image() -> Failure {
    Failure::operation("the lab does not say what its nodes boot")
}

/// The node of that name, also one that an `up` which has not ended well was adding.
pub(super) fn node<'a>(site: &'a Site, name: &NodeName) -> Result<&'a Node, Failure> {
    site.node(name)
        .ok_or_else(|| no_such_node(&site.plan, name))
}

/// The failure of naming a node that the cluster does not have.
pub(super) fn no_such_node(plan: &Plan, name: &NodeName) -> Failure {
    let names: Vec<_> = plan.nodes.iter().map(|node| node.name.as_str()).collect();
    Failure::usage(format!("the cluster has no node `{name}`"))
        .hint(format!("its nodes are {}", names.join(", ")))
}
