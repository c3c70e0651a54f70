//! The extra volumes of the control plane's static pods.

use std::collections::BTreeMap;

use super::document::Volume;
use crate::config::HostPathType;
use crate::plan::{Plan, Read};

/// Returns a component's planned volumes, and mounts for the other files that its flags name. A node that joins an
/// adopted cluster gets that cluster's volumes; those mounts are for static pods that are written without an API, as
/// after a restore.
pub(super) fn volumes(
    plan: &Plan,
    component: &str,
    flags: &BTreeMap<String, String>,
) -> Vec<Volume> {
    let planned = plan.custom.volumes_of(component).iter().map(|it| Volume {
        name: it.name.clone(),
        host_path: it.host_path.to_string(),
        mount_path: it.mount_path.to_string(),
        read_only: it.read_only,
        path_type: it.path_type,
    });
    let mut flags = flags.clone();
    flags.retain(|_, value| {
        plan.custom
            .host_path(component, value.as_str().into())
            .is_none()
    });
    let read = plan.layout.read_by(&flags).into_iter();
    let read = read.filter(|_| plan.may_be_adopted()).enumerate();
    let read = read.map(|(number, Read { path, is_directory })| Volume {
        name: format!("read-by-flag-{number}"),
        host_path: path.to_string(),
        mount_path: path.into(),
        read_only: true,
        path_type: match is_directory {
            true => HostPathType::Directory,
            false => HostPathType::File,
        },
    });
    read.chain(planned).collect()
}
