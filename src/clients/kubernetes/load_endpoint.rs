//! Takes the endpoint for the probes out of regent's own kubeconfig.

use std::net::SocketAddr;

use regent_load::{Endpoint, EndpointError, Identity};

use super::kubeconfig::{authority_of, client_credentials, first_entries, parse};

/// Why a kubeconfig gives no endpoint.
#[derive(Debug, thiserror::Error)]
pub enum LoadEndpointError {
    #[error("cannot parse the kubeconfig")]
    Parse(#[from] kube::config::KubeconfigError),
    #[error("the kubeconfig lacks its cluster, its user, or their certificates or key")]
    Incomplete,
    #[error("the kubeconfig's server is {found}, but the control plane endpoint is {planned}")]
    Elsewhere { found: String, planned: SocketAddr },
    /// The certificates or the key are unusable.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

/// Returns a kubeconfig's endpoint with its user's identity. Refuses a server other than `planned`: the load must never
/// go anywhere else.
pub fn load_endpoint(text: &str, planned: SocketAddr) -> Result<Endpoint, LoadEndpointError> {
    let (cluster, user) = first_entries(parse(text)?);
    let (cluster, user) = cluster.zip(user).ok_or(LoadEndpointError::Incomplete)?;
    let found = cluster.server.clone().unwrap_or_default();
    if found.trim_end_matches('/') != format!("https://{planned}") {
        return Err(LoadEndpointError::Elsewhere { found, planned });
    }
    let credentials = authority_of(&cluster).ok().zip(client_credentials(&user));
    let (authority, (certificate, key)) = credentials.ok_or(LoadEndpointError::Incomplete)?;
    let identity = Identity {
        authority,
        certificate,
        key,
    };
    let endpoint = Endpoint::new(planned, &identity)?;
    Ok(match &cluster.tls_server_name {
        Some(name) => endpoint.with_server_name(name)?,
        None => endpoint,
    })
}
