//! Removes a whole lab from its servers, for `regent down`.

use std::collections::BTreeMap;

use regent_model::event::Events;
use regent_model::name::NodeName;
use regent_model::plan::NodeKind;

use super::machine::{ADOPTED, SetAside, owner};
use super::{Machine, ProviderError};
use crate::lab::LabLocation;

/// Removes a host node from its server, which the record need not name. Volumes and set-aside etcd data stay.
pub fn uninstall(
    lab: &crate::lab::Lab,
    node: &NodeName,
    server: &regent_model::config::MachineAddress,
    events: &Events,
) -> Result<(), ProviderError> {
    let machine = Machine::new(server, NodeKind::Host, owner(lab.id(), node));
    machine.uninstall(node, &lab.paths().kubeconfig(), SetAside::Keep, events)
}

/// Removes a lab's nodes from their servers. Adopted nodes stay.
///
/// # Errors
/// Names every server that may still have a node.
pub(in crate::provider) fn sweep(
    place: &LabLocation,
    events: &Events,
) -> Result<(), ProviderError> {
    let remove = |node: &NodeName, machine: &Machine| -> Result<(), ProviderError> {
        match machine.kind {
            NodeKind::Adopted => machine
                .call(ADOPTED, "removing regent's files", "forget")
                .map(drop),
            NodeKind::Host => {
                machine.uninstall(node, &place.paths.kubeconfig(), SetAside::Remove, events)
            }
            NodeKind::Lab | NodeKind::ServerContainer => {
                machine.remove_container(node, SetAside::Remove, events)
            }
        }
    };
    let left = std::thread::scope(|scope| {
        let removals = place.machines.iter().map(|(node, address)| {
            let machine = Machine::new(address, place.kind(node), owner(&place.id, node));
            let removal = scope.spawn(move || remove(node, &machine));
            (node, address, removal)
        });
        let removals: Vec<_> = removals.collect();
        let mut left = BTreeMap::new();
        for (node, address, removal) in removals {
            let Ok(Err(error)) = removal.join() else {
                continue;
            };
            if place.kind(node).is_installed_by_regent() {
                left.insert(node.clone(), format!("{address} ({error})"));
            } else {
                events.warn(format!("regent's files may remain on {address}: {error}"));
            }
        }
        left
    });
    match left.is_empty() {
        true => Ok(()),
        false => Err(ProviderError::Left(left)),
    }
}
