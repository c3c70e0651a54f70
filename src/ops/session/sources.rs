//! Gets a cluster's node image from the source that applies to it.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;
use regent_infra::lab::{LabPaths, Record};
use regent_model::config::{Architecture, KubeProxyMode};
use regent_model::plan::Plan;
use regent_model::program;
use regent_store::image::{HostPart, Needs, NodeImage, Request, Resolved, is_host_part};

use super::Session;
use crate::{CommandError, Opened, limits, ownership};

pub(super) const BUILD_INTERRUPTED: &str =
    "finished builds and partial downloads are kept; run the same command to get the rest";

impl Session<'_> {
    /// The node image for a plan. Downloads or builds the parts that the store lacks.
    pub fn image(&self, plan: &Plan) -> Result<NodeImage, CommandError> {
        let needs = Needs::of(plan, self.running_plan(plan).as_ref());
        self.complete_image(plan, None, needs)
    }

    /// Like [`image`](Self::image), with the parts that only some commands need.
    pub(crate) fn whole_image(&self, plan: &Plan) -> Result<NodeImage, CommandError> {
        let needs = Needs::offline(plan, self.running_plan(plan).as_ref());
        self.complete_image(plan, None, needs)
    }

    /// The image with which `up` reconciles. Unless it `renews`, nodes keep the parts that they have.
    pub(crate) fn image_for_up(
        &self,
        paths: &LabPaths,
        plan: &Plan,
        renews: bool,
        has_backup: bool,
    ) -> Result<NodeImage, CommandError> {
        let record = Record::read(paths)?;
        let mut needs = Needs::of(plan, record.as_ref().and_then(Record::running));
        if has_backup {
            let parts = Needs::for_command(plan, None, &[HostPart::Backup]).parts;
            needs.parts.extend(parts);
        }
        let record = record.filter(|record| !renews && !record.is_upgraded_by(plan));
        let kept = match record.and_then(|record| record.image) {
            Some(image) if image.has_root() => {
                let kept = crate::image_in_use(paths, &self.store, plan, &self.events)?;
                // Realising the same root again would repair it, but lose the host parts of an unfinished upgrade.
                let has_hosts = image.parts.iter().any(|(name, _)| is_host_part(name));
                kept.or_else(|| (has_hosts && image.is_in_store()).then_some(image))
            }
            recorded => recorded,
        };
        self.complete_image(plan, kept, needs)
    }

    /// This machine's age, or else the store's. No node image is built for it.
    pub fn age(&self, plan: &Plan) -> Result<Utf8PathBuf, CommandError> {
        if let Some(age) = program::find("age") {
            return Ok(age);
        }
        let needs = Needs {
            root: false,
            parts: [(HostPart::Backup, Architecture::Amd64)].into(),
        };
        let image = self.complete_image(plan, None, needs)?;
        Ok(image.program("age", Architecture::Amd64)?)
    }

    /// Adds host parts to the recorded image of an opened lab, for all its host nodes and adopted nodes. The lab
    /// must be locked. Call it before the thread enters the lab's network.
    pub(crate) fn ensure_parts(
        &self,
        opened: &mut Opened,
        parts: &[HostPart],
    ) -> Result<(), CommandError> {
        let recorded = opened.record.image.clone();
        let needs = Needs::for_command(&opened.plan, recorded.as_ref(), parts);
        let is_complete = |image| needs.clone().without(image).is_empty();
        if !recorded.as_ref().is_some_and(is_complete) {
            let image = self.complete_image(&opened.plan, recorded, needs)?;
            crate::retain(&opened.lab, &self.store, &image)?;
            opened.record = opened.lab.record();
        }
        Ok(())
    }

    /// An image with one part for this machine, from the source of the cluster's image.
    pub(crate) fn part_for_this_machine(
        &self,
        opened: &Opened,
        part: HostPart,
    ) -> Result<NodeImage, CommandError> {
        let needs = Needs {
            root: false,
            parts: [(part, Architecture::Amd64)].into(),
        };
        self.complete_image(&opened.plan, opened.record.image.clone(), needs)
    }

    /// Adds to `image` what it lacks of `needs`.
    fn complete_image(
        &self,
        plan: &Plan,
        image: Option<NodeImage>,
        needs: Needs,
    ) -> Result<NodeImage, CommandError> {
        limits::require_supported(plan)?;
        if needs.root && !image.as_ref().is_some_and(NodeImage::has_root) {
            ownership::require_root_for(plan)?;
        }
        let request = Request::new(&self.store, plan, self.running_image(plan), &self.events)?;
        let request = request.with_needs(needs);
        Ok(self.blocking(BUILD_INTERRUPTED, move || request.complete(image))??)
    }

    /// The plan of the running cluster.
    fn running_plan(&self, plan: &Plan) -> Option<Plan> {
        self.readable_record(&plan.cluster)?.plan
    }

    /// The archive of each image of a plan's add-ons, from the source of the node `image`.
    pub(crate) fn addon_images(
        &self,
        plan: &Plan,
        image: &NodeImage,
    ) -> Result<BTreeMap<String, Utf8PathBuf>, CommandError> {
        let source = Request::new(&self.store, plan, None, &self.events)?.following(image)?;
        let plan = plan.clone();
        Ok(self.blocking(BUILD_INTERRUPTED, move || source.realise_addons(&plan))??)
    }

    /// Chooses the source of a plan's binaries and images, and pins what the lock file lacks.
    pub(crate) fn resolve_source(&self, plan: &Plan) -> Result<Resolved, CommandError> {
        limits::require_supported(plan)?;
        let request = Request::new(&self.store, plan, self.running_image(plan), &self.events)?;
        let resolved = self.blocking(BUILD_INTERRUPTED, move || request.resolve())??;
        match plan.custom.kube_proxy {
            Some(mode @ (KubeProxyMode::Iptables | KubeProxyMode::Ipvs))
                if resolved.is_build() && plan.adopted().next().is_none() =>
            {
                Err(CommandError::ProxyModeNotBuilt(mode))
            }
            _ => Ok(resolved),
        }
    }

    /// The image of the plan's cluster, if that exists. A new twin follows the cluster that it stands for.
    fn running_image(&self, plan: &Plan) -> Option<NodeImage> {
        let image = |cluster: &_| self.readable_record(cluster)?.image;
        let original = || {
            let name = self.head().ok()?.name;
            image(&name).filter(|_| name.twin() == plan.cluster)
        };
        image(&plan.cluster).or_else(original)
    }
}
