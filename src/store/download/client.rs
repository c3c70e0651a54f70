//! Builds the store's HTTP client: its timeouts, redirects, proxies, and the CAs that it trusts.

use std::env;

use camino::Utf8Path;
use reqwest::blocking::Client;
use reqwest::redirect::{Attempt, Policy};
use reqwest::{Certificate, NoProxy, Proxy};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::{DownloadError, Retries, root_cause};

pub(crate) const USER_AGENT: &str = concat!("regent/", env!("CARGO_PKG_VERSION"));

const MAX_REDIRECTS: usize = 10;

pub(super) fn new(retries: Retries, ca_file: Option<&Utf8Path>) -> Result<Client, DownloadError> {
    // An error means that a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let unusable = |name: &str, error: reqwest::Error| DownloadError::Setting {
        name: name.to_owned(),
        // The outer errors may quote a proxy's URL, with its login.
        reason: root_cause(&error),
    };
    let mut client = Client::builder()
        .connect_timeout(retries.connect_timeout)
        .timeout(retries.timeout)
        .redirect(Policy::custom(redirect))
        .referer(false)
        .user_agent(USER_AGENT)
        .tls_certs_only(root_certificates(ca_file)?)
        .no_proxy();
    let proxies = Proxies::of_environment();
    let http = proxies.http.map(Proxy::http);
    for proxy in http.into_iter().chain(proxies.https.map(Proxy::https)) {
        let proxy = proxy.map_err(|error| unusable("the proxy variables", error))?;
        client = client.proxy(proxy.no_proxy(NoProxy::from_string(&proxies.exempt)));
    }
    client.build().map_err(|error| unusable("the CAs", error))
}

fn redirect(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    let was_https = attempt.previous().iter().any(|url| url.scheme() == "https");
    if attempt.previous().len() > MAX_REDIRECTS {
        attempt.error("it redirects too often")
    } else if was_https && attempt.url().scheme() != "https" {
        attempt.error("it redirects from HTTPS to plain HTTP")
    } else {
        attempt.follow()
    }
}

/// The proxies that the environment names.
pub(crate) struct Proxies {
    pub(crate) http: Option<String>,
    pub(crate) https: Option<String>,
    /// The hosts that are reached directly, in the syntax of `no_proxy`. Loopback is always among them.
    pub(crate) exempt: String,
}

impl Proxies {
    /// Reads the variables, in lower or upper case.
    pub(crate) fn of_environment() -> Self {
        let set = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
        let variable = |name: &str| set(name).or_else(|| set(&name.to_ascii_uppercase()));
        let proxy = |name| variable(name).or_else(|| variable("all_proxy"));
        let exempt = variable("no_proxy").unwrap_or_default();
        Self {
            http: proxy("http_proxy"),
            https: proxy("https_proxy"),
            exempt: format!("localhost,127.0.0.0/8,::1,{exempt}"),
        }
    }
}

/// Returns the host's trusted CAs and those in `ca_file`.
fn root_certificates(ca_file: Option<&Utf8Path>) -> Result<Vec<Certificate>, DownloadError> {
    let mut certificates = rustls_native_certs::load_native_certs().certs;
    if let Some(path) = ca_file {
        let unusable = |reason: String| DownloadError::Setting {
            name: format!("downloads.caFile ({path})"),
            reason,
        };
        let pem = regent_model::file::read_document(path);
        let own = certificates_in(&pem.map_err(|error| unusable(error.to_string()))?);
        if own.is_empty() {
            return Err(unusable("it has no PEM certificate".to_owned()));
        }
        certificates.extend(own);
    }
    // One that rustls cannot use must not rule out the others.
    let is_usable =
        |der: &CertificateDer<'_>| rustls::RootCertStore::empty().add(der.clone()).is_ok();
    let usable = certificates.into_iter().filter(is_usable);
    Ok(usable.flat_map(|der| Certificate::from_der(&der)).collect())
}

/// Returns the certificates in a PEM file, up to its first malformed section.
pub(crate) fn certificates_in(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    let certificates = CertificateDer::pem_slice_iter(pem);
    certificates.map_while(Result::ok).collect()
}
