//! Builds the store's HTTP agent: its timeouts and the CAs that it trusts.

use std::{fs, io};

use camino::Utf8Path;
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};

use super::{DownloadError, Retries};

pub(crate) const USER_AGENT: &str = concat!("regent/", env!("CARGO_PKG_VERSION"));

pub(super) fn new(
    retries: Retries,
    ca_file: Option<&Utf8Path>,
) -> Result<ureq::Agent, DownloadError> {
    let tls = TlsConfig::builder().root_certs(root_certificates(ca_file)?);
    let timeout = Some(retries.timeout);
    let config = ureq::Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .timeout_resolve(Some(retries.connect_timeout))
        .timeout_connect(Some(retries.connect_timeout))
        .timeout_send_request(timeout)
        .timeout_recv_response(timeout)
        .timeout_per_read(timeout)
        // A range refers to the encoded bytes.
        .accept_encoding("identity")
        .user_agent(USER_AGENT)
        .tls_config(tls.build())
        .build();
    Ok(config.into())
}

/// Returns the host's trusted CAs and those in `ca_file`, or the built-in roots if there are none.
fn root_certificates(ca_file: Option<&Utf8Path>) -> Result<RootCerts, DownloadError> {
    let host = std::env::var("SSL_CERT_FILE");
    let host = host.unwrap_or_else(|_| "/etc/ssl/certs/ca-certificates.crt".into());
    let mut certificates = certificates_in(&fs::read(host).unwrap_or_default());
    if let Some(path) = ca_file {
        let unusable = |error: io::Error| DownloadError::Setting {
            name: format!("downloads.caFile ({path})"),
            reason: error.to_string(),
        };
        let own = certificates_in(&fs::read(path).map_err(unusable)?);
        if own.is_empty() {
            return Err(unusable(io::Error::other("it has no PEM certificate")));
        }
        certificates.extend(own);
    }
    Ok(match certificates.is_empty() {
        true => RootCerts::WebPki,
        false => RootCerts::new_with_certs(&certificates),
    })
}

/// Returns the certificates in a PEM file, up to its first malformed section.
pub(crate) fn certificates_in(pem: &[u8]) -> Vec<Certificate<'static>> {
    let certificate = |item| match item {
        PemItem::Certificate(certificate) => Some(certificate),
        _ => None,
    };
    let items = parse_pem(pem).map_while(Result::ok);
    items.filter_map(certificate).collect()
}
