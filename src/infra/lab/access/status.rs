//! The context and the host ports of a lab, as `up` and `status` show them.

use std::fmt;
use std::net::SocketAddr;

use camino::Utf8PathBuf;
use regent_model::plan::Plan;
use serde::Serialize;

use super::state::State;
use super::{api_address, context, service_name};
use crate::lab::Lab;

/// The ways from the host into a lab.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct AccessStatus {
    /// The kubeconfig context, if the lab has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<ContextStatus>,
    /// The host ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortStatus>,
}

/// A lab's kubeconfig context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ContextStatus {
    /// `regent-NAME`.
    pub name: String,
    /// The server's URL.
    pub server: String,
    /// The kubeconfigs that regent has added it to.
    pub files: Vec<Utf8PathBuf>,
    /// Whether its relay runs.
    pub listening: bool,
}

/// A host port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PortStatus {
    /// The host's address and port.
    pub address: SocketAddr,
    /// The Service or node port, in words.
    pub target: String,
    /// Whether its relay runs.
    pub listening: bool,
}

impl AccessStatus {
    /// Whether the lab has neither a context nor ports.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Observes the relays of a lab that runs this plan.
    pub fn of(lab: &Lab, plan: &Plan) -> Self {
        let services = lab.services();
        let listens = |address| {
            services
                .as_ref()
                .is_some_and(|it| it.is_running(&service_name(address)))
        };
        let state = State::read(lab.paths()).unwrap_or_default();
        let port = state.port.filter(|_| plan.access.kubeconfig.context);
        let context = port.map(|port| ContextStatus {
            name: context::name(lab.paths()),
            server: context::server(port),
            files: state.kubeconfigs.into_iter().map(|it| it.path).collect(),
            listening: listens(api_address(port)),
        });
        let ports = plan.access.ports.iter().map(|mapping| PortStatus {
            address: mapping.listen(),
            target: mapping.target.to_string(),
            listening: listens(mapping.listen()),
        });
        Self {
            context,
            ports: ports.collect(),
        }
    }
}

/// One line for the context and for each port.
impl fmt::Display for AccessStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = |listening: bool| match listening {
            true => "",
            false => "; its relay is down, run `regent up`",
        };
        if let Some(context) = &self.context {
            let ContextStatus { name, server, .. } = context;
            let files: Vec<_> = context.files.iter().map(|file| file.as_str()).collect();
            let files = match files.is_empty() {
                true => "no kubeconfig".to_owned(),
                false => files.join(" and "),
            };
            let state = state(context.listening);
            writeln!(f, "context  {name} at {server}, in {files}{state}")?;
        }
        for port in &self.ports {
            let (address, target) = (port.address, &port.target);
            writeln!(f, "port     {address} to {target}{}", state(port.listening))?;
        }
        Ok(())
    }
}
