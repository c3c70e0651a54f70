//! Gets a cluster's node image from the source that applies to it.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;

use super::Session;
use crate::config::KubeProxyMode;
use crate::infra::lab::Record;
use crate::ops::CommandError;
use crate::plan::Plan;
use crate::store::image::{NodeImage, Request, Resolved};

pub(super) const BUILD_INTERRUPTED: &str =
    "finished builds and partial downloads are kept; run the same command to get the rest";

impl Session<'_> {
    /// The node image for a plan. Downloads or builds the parts that the store lacks.
    pub(crate) fn image(&self, plan: &Plan) -> Result<NodeImage, CommandError> {
        let resolved = self.resolve_source(plan)?;
        Ok(self.blocking(BUILD_INTERRUPTED, move || resolved.realise())??)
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
        // The commands that need a record report a damaged one.
        let image = |cluster: &_| Record::read(&self.paths(cluster)).ok()??.image;
        let original = || {
            let name = self.head().ok()?.name;
            image(&name).filter(|_| name.twin() == plan.cluster)
        };
        image(&plan.cluster).or_else(original)
    }
}
