//! Pure writers of every generated file. Each takes a plan (and where needed secrets) and returns text.

pub mod addons;
pub mod backup;
pub mod balancer;
pub mod cni;
pub mod etcd_weight;
mod files;
pub mod haproxy;
pub mod keepalived;
pub mod kubeadm;
pub mod kubelet;
pub mod libvirt;
pub mod network;
pub mod node_clock;
pub mod node_proxy;
pub mod renewal;
pub mod step_aside;

pub use files::{FilesError, files};

/// The script that removes regent's services from an adopted node. A node that regent installed has a record for that.
pub const REMOVAL: &str = "/etc/regent/remove-services";

pub(crate) fn removal() -> super::PlannedFile {
    super::PlannedFile::new(REMOVAL, include_str!("remove-services.sh").to_owned())
}

/// Replaces each `@name@` in a template.
fn fill(template: &str, values: &[(&str, &dyn std::fmt::Display)]) -> String {
    let mut text = template.to_owned();
    for (name, value) in values {
        text = text.replace(&format!("@{name}@"), &value.to_string());
    }
    text
}
