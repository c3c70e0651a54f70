//! The ways from the host into a private lab: a kubeconfig context, and host ports. Each listening port is a lab
//! service of its own, so a change to one leaves the connections of the others alone.

mod context;
mod document;
mod error;
mod kubeconfig_file;
pub mod port;
mod routes;
mod state;
mod status;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

pub(super) use self::context::{carry_over, removing_context};
pub use self::error::AccessError;
use self::state::State;
pub use self::status::{AccessStatus, ContextStatus, PortStatus};
use regent_model::event::Events;
use regent_model::plan::Plan;

use super::services::relay::{self, Relay};
use super::services::{Service, Services};
use super::{Lab, LabError, LabPaths};
use crate::host::network;

pub use self::context::refresh_context;

/// The prefix of the services that listen on the host. `PORT-ADDRESS` follows.
const PREFIX: &str = "port-";

/// Refuses a plan whose ports are in use, or whose context cannot be written. Changes nothing, and needs no lab.
pub fn check(paths: &LabPaths, plan: &Plan, events: &Events) -> Result<(), LabError> {
    if plan.access.is_empty() {
        return Ok(());
    }
    let services = Lab::find(paths)
        .ok()
        .flatten()
        .and_then(|lab| lab.services());
    let is_own = |port: u16| {
        let prefix = format!("{PREFIX}{port}-");
        services.as_ref().is_some_and(|services| {
            let mut names = services.names().into_iter();
            names.any(|name| name.starts_with(&prefix) && services.is_running(&name))
        })
    };
    let api_port = State::read(paths)?.api_port(paths, plan)?;
    for (address, key) in listeners(plan, api_port) {
        if !is_own(address.port()) {
            require_free(address, key)?;
        }
    }
    match api_port {
        Some(port) => context::check(paths, port, events),
        None => Ok(()),
    }
}

/// Brings the relays and the existing contexts to the plan. Returns whether anything changed.
pub fn ensure(lab: &Lab, plan: &Plan, events: &Events) -> Result<bool, LabError> {
    let Some(services) = lab.services() else {
        return Ok(false);
    };
    let paths = lab.paths();
    let api_port = State::read(paths)?.api_port(paths, plan)?;
    let api = api_port.map(|port| api_relay(&services, plan, port));
    let mappings = plan.access.ports.iter();
    let mappings = mappings.map(|mapping| port::service(&services, paths, mapping));
    let wanted: Vec<_> = api.into_iter().chain(mappings).collect();

    let mut changed = false;
    // Stop first: another entry may take over the port.
    for name in services.names() {
        if name.starts_with(PREFIX) && !wanted.iter().any(|service| service.name == name) {
            changed |= services.stop(&name)?;
        }
    }
    if !plan.access.ports.is_empty() {
        routes::ensure(lab, &services, plan)?;
    }
    for (service, (address, key)) in wanted.iter().zip(listeners(plan, api_port)) {
        if !services.is_running(&service.name) {
            require_free(address, key)?;
        }
        changed |= services.ensure(service)?;
    }
    Ok(context::ensure(paths, api_port, events)? || changed)
}

/// Ends an `up`: adds the context to the caller's kubeconfig. Returns whether that file changed, and the lab's status.
pub fn finish(paths: &LabPaths, plan: &Plan) -> Result<(bool, AccessStatus), LabError> {
    if plan.access.is_empty() {
        return Ok(Default::default());
    }
    let Some(lab) = Lab::find(paths)? else {
        return Ok(Default::default());
    };
    let added = plan.access.kubeconfig.context && context::add_context(paths)?;
    Ok((added, AccessStatus::of(&lab, plan)))
}

/// The host addresses that a plan listens on, the API's first, each with the key of `cluster.yaml` that sets it.
fn listeners(
    plan: &Plan,
    api_port: Option<u16>,
) -> impl Iterator<Item = (SocketAddr, &'static str)> {
    let api = api_port.map(|port| (api_address(port), error::API_PORT_KEY));
    let mappings = plan.access.ports.iter().map(|it| (it.listen(), "ports"));
    api.into_iter().chain(mappings)
}

fn api_address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn service_name(address: SocketAddr) -> String {
    format!("{PREFIX}{}-{}", address.port(), address.ip())
}

fn api_relay(services: &Services, plan: &Plan, port: u16) -> Service {
    let relay = Relay {
        listen: api_address(port),
        listen_in: None,
        targets: vec![plan.endpoint().into()],
        connect_in: Some(services.network()),
    };
    Service::regent(&service_name(relay.listen), relay::KIND, &relay)
}

fn try_listen(address: SocketAddr) -> io::Result<()> {
    network::outside(|| TcpListener::bind(address)).map(drop)
}

fn require_free(address: SocketAddr, key: &'static str) -> Result<(), AccessError> {
    try_listen(address).map_err(|source| AccessError::Listen {
        address,
        key,
        source,
    })
}

#[cfg(test)]
mod tests;
