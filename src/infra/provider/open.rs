//! Selects the provider for a lab.

use std::sync::Arc;

use regent_model::config::{Connect, Driver};
use regent_model::event::Events;
use regent_model::plan::Plan;

use super::machines::{self, Machines};
use super::{Provider, ProviderError, libvirt};
use crate::lab::{Lab, LabLocation};

/// Connects to the provider that runs a lab's nodes.
///
/// # Errors
/// When its libvirt does not answer.
pub async fn connect(
    lab: &Lab,
    plan: &Plan,
    events: &Events,
) -> Result<Arc<dyn Provider>, ProviderError> {
    match plan.connect {
        Connect::Machines => Ok(Arc::new(Machines::new(
            lab.place(),
            plan.layout.certificates_dir.clone(),
            events,
        ))),
        _ => libvirt::connect(lab, plan, events).await,
    }
}

/// Removes everything with a lab's identifier from an external libvirt or from servers.
pub(crate) fn sweep(
    place: &LabLocation,
    driver: Driver,
    events: &Events,
) -> Result<(), ProviderError> {
    match place.uri == Connect::Machines.to_string() {
        true => machines::sweep(place, events),
        false => libvirt::sweep(place, driver),
    }
}
