//! Forwarders to [`Session`](crate::ops::Session), for the commands that have not moved to `ops` yet.

#![allow(dead_code, reason = "callers are moving away from it")]

use super::context::Context;
use super::failure::Failure;
use crate::config::{DriverDecision, KubernetesVersion, Limit, Machine};
use crate::infra::lab::{LabError, LabPaths};
use crate::infra::node::Node;
use crate::infra::site::Site;
use crate::name::{ClusterName, NodeName};
use crate::ops::cluster_file::ClusterFile;
use crate::ops::{self, CommandError, LockMode, Opened};
use crate::plan::Plan;
use crate::store::image::NodeImage;
use crate::verify::Operation;

impl Context {
    pub(super) fn file_with(
        &self,
        machine: &Machine,
        version: Option<KubernetesVersion>,
    ) -> Result<ClusterFile, Failure> {
        Ok(self.session().read_file_with(machine, version)?)
    }

    pub(super) fn file_alone(&self) -> Result<ClusterFile, Failure> {
        Ok(self.session().read_file_alone()?)
    }

    pub(super) fn operation(
        &self,
        command: &str,
        more: &[(&str, String)],
        limit: Limit,
    ) -> Result<Operation, Failure> {
        Ok(self.session().user_command(command, more, limit)?)
    }

    pub(super) fn paths(&self, cluster: &ClusterName) -> LabPaths {
        self.session().paths(cluster)
    }

    pub(super) fn opened(&self, hold: LockMode) -> Result<Opened, Failure> {
        Ok(self.session().open(hold)?)
    }

    pub(super) fn with_image(&self, opened: &mut Opened) -> Result<(), Failure> {
        Ok(self.session().ensure_image(opened)?)
    }

    pub(super) fn auto(&self, cluster: &ClusterName) -> Result<DriverDecision, LabError> {
        self.session().auto_driver(cluster)
    }

    pub(super) fn image(&self, plan: &Plan) -> Result<NodeImage, Failure> {
        Ok(self.session().image(plan)?)
    }

    pub(super) fn on_site<T>(
        &self,
        left: &str,
        hold: LockMode,
        work: impl AsyncFnOnce(Site) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.session().on_site(left, hold, work)
    }

    pub(super) fn on_opened<T>(
        &self,
        opened: Opened,
        work: impl AsyncFnOnce(Site) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.session().on_opened(opened, work)
    }
}

pub(super) fn apart<T: Send>(
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    ops::on_own_thread(work)
}

pub(super) fn boots(site: &Site) -> Result<NodeImage, Failure> {
    Ok(ops::boot_image(site)?)
}

pub(super) fn node<'a>(site: &'a Site, name: &NodeName) -> Result<&'a Node, Failure> {
    Ok(ops::site_node(site, name)?)
}

pub(super) fn no_such_node(plan: &Plan, name: &NodeName) -> Failure {
    CommandError::no_such_node(plan, name).into()
}
