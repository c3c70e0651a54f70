//! A CA for tests with fake servers, which issues certificates and kubeconfigs.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::Date;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
    SanType,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier};
use tokio_rustls::TlsAcceptor;

/// A cluster's CA.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate with its key.
pub struct Leaf {
    /// The certificate.
    pub certificate: Certificate,
    /// Its private key.
    pub key: KeyPair,
}

impl Authority {
    /// Generates a CA.
    #[expect(clippy::new_without_default, reason = "every CA is different")]
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Its certificate.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Its private key.
    pub fn key(&self) -> String {
        self.0.key().serialize_pem()
    }

    /// Issues an API server certificate for these names, with an optional expiry day.
    pub fn leaf(&self, names: Vec<SanType>, until: Option<Date>) -> Leaf {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.subject_alt_names = names;
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, "kube-apiserver");
        if let Some(day) = until {
            let [month, day_of_month] = [day.month(), day.day()].map(i8::unsigned_abs);
            params.not_after = rcgen::date_time_ymd(day.year().into(), month, day_of_month);
        }
        let certificate = params.signed_by(&key, &self.0).unwrap();
        Leaf { certificate, key }
    }

    /// A TLS acceptor for a server. With `clients`, it requires a client certificate from this CA.
    pub fn acceptor(&self, server: &Leaf, clients: bool) -> TlsAcceptor {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = builder(&provider);
        let config = if clients {
            let mut roots = RootCertStore::empty();
            roots.add(self.0.der().clone()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            config.with_client_cert_verifier(verifier.build().unwrap())
        } else {
            config.with_no_client_auth()
        };
        let key = PrivateKeyDer::try_from(server.key.serialize_der()).unwrap();
        let config = config.with_single_cert(vec![server.certificate.der().clone()], key);
        TlsAcceptor::from(Arc::new(config.unwrap()))
    }

    /// The kubeconfig of `client` for the server at `address`.
    pub fn kubeconfig(&self, address: &str, client: &Leaf) -> String {
        let [authority, certificate, key] = [
            self.pem(),
            client.certificate.pem(),
            client.key.serialize_pem(),
        ]
        .map(|pem| STANDARD.encode(pem));
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts:\n- name: c\n  context: {{cluster: c, user: u}}\n\
             clusters:\n- name: c\n  cluster:\n    server: https://{address}\n    \
             certificate-authority-data: {authority}\nusers:\n- name: u\n  user:\n    \
             client-certificate-data: {certificate}\n    client-key-data: {key}\n"
        )
    }
}

fn builder(provider: &Arc<CryptoProvider>) -> ConfigBuilder<ServerConfig, WantsVerifier> {
    ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
}

/// A TLS acceptor for a certificate chain and its key.
pub fn acceptor(certificates: &[u8], key: &[u8]) -> TlsAcceptor {
    let chain = CertificateDer::pem_slice_iter(certificates);
    let key = PrivateKeyDer::from_pem_slice(key).unwrap();
    let config = builder(&Arc::new(rustls::crypto::ring::default_provider()))
        .with_no_client_auth()
        .with_single_cert(chain.map(Result::unwrap).collect(), key);
    TlsAcceptor::from(Arc::new(config.unwrap()))
}
