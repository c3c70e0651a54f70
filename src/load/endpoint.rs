//! The address that requests go to, and the client's TLS identity.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::sync::Mutex;

use crate::connection::Connection;

/// An address with its TLS client configuration. Cheap to clone. `Debug` shows only the address.
#[derive(Clone, derive_more::Debug)]
#[debug("Endpoint({address})")]
pub struct Endpoint {
    pub(crate) address: SocketAddr,
    /// The name that the server's certificate must be valid for.
    name: ServerName<'static>,
    pub(crate) tls: Arc<ClientConfig>,
    /// The last connection that got a successful response. Set only by [`with_connection_reuse`](Self::with_connection_reuse).
    pub(crate) kept: Option<Arc<Mutex<Option<Connection>>>>,
    /// Labels for every object that is written through this endpoint.
    labels: Arc<BTreeMap<String, String>>,
}

/// Why an endpoint could not be created.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// A certificate or key is not valid PEM.
    #[error("{what} is no PEM")]
    Pem {
        /// Which certificate or key is invalid.
        what: &'static str,
        /// The parser's error.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// The string is not a valid TLS server name.
    #[error("`{0}` is no name of a server")]
    Name(String),
    /// The certificates and the key do not form a valid TLS client configuration.
    #[error("certificates and key make no TLS client")]
    Tls(#[source] rustls::Error),
}

/// A CA to trust, and a client certificate with its key, all in PEM.
pub struct Identity {
    /// The CA that must have signed the server's certificate.
    pub authority: Vec<u8>,
    /// The client's certificate.
    pub certificate: Vec<u8>,
    /// The client's private key.
    pub key: Vec<u8>,
}

impl Endpoint {
    /// Creates an endpoint. Every connection does a full handshake, because session resumption would make new
    /// connections look faster than they are.
    pub fn new(address: SocketAddr, identity: &Identity) -> Result<Self, EndpointError> {
        let pem = |what| move |source| EndpointError::Pem { what, source };
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(&identity.authority) {
            let certificate = certificate.map_err(pem("the certificate authority"))?;
            roots.add(certificate).map_err(EndpointError::Tls)?;
        }
        let chain = CertificateDer::pem_slice_iter(&identity.certificate)
            .collect::<Result<Vec<_>, _>>()
            .map_err(pem("the client certificate"))?;
        let key = PrivateKeyDer::from_pem_slice(&identity.key).map_err(pem("the client key"))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(EndpointError::Tls)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(EndpointError::Tls)?;
        Ok(Self::of(address, by_address(address), tls))
    }

    /// Creates an endpoint from an existing TLS configuration. The server's certificate must be valid for `name`, a DNS
    /// name or an IP address.
    pub fn named(
        address: SocketAddr,
        name: &str,
        tls: ClientConfig,
    ) -> Result<Self, EndpointError> {
        Self::of(address, by_address(address), tls).with_server_name(name)
    }

    /// Returns this endpoint with the server's certificate checked against `name` instead of the address.
    pub fn with_server_name(self, name: &str) -> Result<Self, EndpointError> {
        let wrong = |_| EndpointError::Name(name.to_owned());
        let name = ServerName::try_from(name.to_owned()).map_err(wrong)?;
        Ok(Self { name, ..self })
    }

    fn of(address: SocketAddr, name: ServerName<'static>, mut tls: ClientConfig) -> Self {
        tls.resumption = Resumption::disabled();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self {
            address,
            name,
            tls: Arc::new(tls),
            kept: None,
            labels: Arc::default(),
        }
    }

    /// Returns the address that requests go to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the same client for another address.
    pub fn at(&self, address: SocketAddr) -> Self {
        // Keep the server name, which may differ from the address.
        if address == self.address {
            return self.clone();
        }
        Self {
            address,
            name: by_address(address),
            kept: None,
            ..self.clone()
        }
    }

    /// Returns this endpoint with connection reuse, for callers that poll and change nothing. [`get`](crate::get) and
    /// [`send`](crate::send) keep a connection while its responses are successful. If it has closed, they retry once on
    /// a new connection.
    #[must_use]
    pub fn with_connection_reuse(&self) -> Self {
        Self {
            kept: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Returns the same endpoint with labels for every object that is written through it.
    #[must_use]
    pub fn with_labels(self, labels: BTreeMap<String, String>) -> Self {
        let labels = Arc::new(labels);
        Self { labels, ..self }
    }

    /// Adds the endpoint's labels to a Kubernetes object and its pod template. Existing labels are kept, because
    /// selectors depend on them.
    pub fn labelled(&self, mut object: Value) -> Value {
        for path in ["/metadata", "/spec/template/metadata"] {
            let Some(metadata) = object.pointer_mut(path) else {
                continue;
            };
            for (key, value) in self.labels.iter() {
                let label = &mut metadata["labels"][key];
                if label.is_null() {
                    *label = value.as_str().into();
                }
            }
        }
        object
    }

    pub(crate) fn server_name(&self) -> ServerName<'static> {
        self.name.clone()
    }
}

fn by_address(address: SocketAddr) -> ServerName<'static> {
    ServerName::IpAddress(address.ip().into())
}
