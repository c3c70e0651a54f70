//! The request of an `http` check: one HTTP/1.1 `GET` on a new connection.

use std::str::FromStr as _;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1;
use hyper::header::{HeaderName, HeaderValue, LOCATION};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use regent_model::config::{CheckSpec, HttpUrl};
use regent_model::event::chain;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::record::Failure;
use super::route::Stream;

/// The largest response body, in bytes.
const MAX_BODY: usize = 1 << 20;

/// Why a check has no TLS settings.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error(transparent)]
    Versions(#[from] rustls::Error),
    #[error("{0} is not a file")]
    NoFile(Utf8PathBuf),
    #[error("cannot read {0}")]
    Read(Utf8PathBuf, #[source] std::io::Error),
    #[error("{0} has no certificate in PEM format")]
    NoCertificate(Utf8PathBuf),
}

/// Returns the TLS settings of a check. The server's certificate is verified only if there is a `ca`.
pub(super) fn tls(ca: Option<&Utf8Path>) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let any = AnyCertificate(provider.signature_verification_algorithms);
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = match ca {
        Some(path) => builder.with_root_certificates(roots(path)?),
        None => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(any)),
    };
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

fn roots(path: &Utf8Path) -> Result<RootCertStore, TlsError> {
    if !path.is_file() {
        return Err(TlsError::NoFile(path.into()));
    }
    let pem = regent_model::file::read_document(path)
        .map_err(|error| TlsError::Read(path.into(), error))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
    match roots.is_empty() {
        true => Err(TlsError::NoCertificate(path.into())),
        false => Ok(roots),
    }
}

/// Accepts every certificate, as a kubelet's probe does.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Sends the check's request over `stream`, and compares the response with what the check expects.
pub(super) async fn get(
    stream: Stream,
    spec: &CheckSpec,
    url: &HttpUrl,
    tls: Option<Arc<ClientConfig>>,
) -> Result<(), Failure> {
    let stream = match tls {
        Some(config) => secure(stream, url, config).await?,
        None => stream,
    };
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(closed)?;
    let _driver = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = request(spec, url)?;
    let response = sender.send_request(request).await.map_err(closed)?;
    judge(spec, response).await
}

fn closed(error: hyper::Error) -> Failure {
    Failure::new("closed", format!("no HTTP response: {}", chain(&error)))
}

async fn secure(
    stream: Stream,
    url: &HttpUrl,
    config: Arc<ClientConfig>,
) -> Result<Stream, Failure> {
    let failed = |why: String| Failure::new("tls", format!("the TLS handshake failed: {why}"));
    let host = url.address.host.trim_end_matches('.').to_owned();
    let name = ServerName::try_from(host).map_err(|error| failed(error.to_string()))?;
    match TlsConnector::from(config).connect(name, stream).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(failed(error.to_string())),
    }
}

fn request(spec: &CheckSpec, url: &HttpUrl) -> Result<Request<Empty<Bytes>>, Failure> {
    let invalid = || Failure::new("request", "the URL or a header is not valid in HTTP");
    let request = Request::get(url.path.as_str()).body(Empty::new());
    let mut request = request.map_err(|_| invalid())?;
    let mut headers = vec![
        ("host", url.authority.as_str()),
        ("user-agent", "regent-check"),
        ("accept", "*/*"),
        ("connection", "close"),
    ];
    headers.extend(url.authorization.as_deref().map(|it| ("authorization", it)));
    let own = spec.headers.iter();
    headers.extend(own.map(|(name, value)| (name.as_str(), value.as_str())));
    for (name, value) in headers {
        let name = HeaderName::from_str(name).map_err(|_| invalid())?;
        let value = HeaderValue::from_str(value).map_err(|_| invalid())?;
        request.headers_mut().insert(name, value);
    }
    Ok(request)
}

async fn judge(spec: &CheckSpec, response: Response<Incoming>) -> Result<(), Failure> {
    let status = response.status();
    let is_expected = match spec.status.is_empty() {
        true => status.is_success(),
        false => spec.status.contains(&status.as_u16()),
    };
    let outcome = format!("http{}", status.as_u16());
    if !is_expected && status.is_redirection() {
        let location = response.headers().get(LOCATION);
        let location = location.and_then(|it| it.to_str().ok()).unwrap_or_default();
        // A query may repeat the request's credentials.
        let location = location.split('?').next().unwrap_or_default();
        let detail = format!(
            "HTTP {status} redirects to {location} (check that URL, or set `status: {}`)",
            status.as_u16()
        );
        return Err(Failure::new(outcome, detail));
    }
    let body = body(response.into_body()).await;
    if !is_expected {
        let excerpt = excerpt(spec, &body.unwrap_or_default());
        return Err(Failure::new(outcome, format!("HTTP {status}{excerpt}")));
    }
    let body = body?;
    match &spec.contains {
        Some(wanted) if !body.contains(wanted.as_str()) => {
            let detail = format!("the body lacks `{wanted}`{}", excerpt(spec, &body));
            Err(Failure::new("body", detail))
        }
        _ => Ok(()),
    }
}

/// A body for a message. It is left out if the request has credentials, which an error page may repeat.
fn excerpt(spec: &CheckSpec, body: &str) -> String {
    let has_login = |url: &HttpUrl| url.authorization.is_some() || url.path.contains('?');
    let mut headers = spec.headers.keys();
    let has_header = headers.any(|name| !name.eq_ignore_ascii_case("host"));
    match has_header || spec.http.as_ref().is_some_and(has_login) || body.trim().is_empty() {
        true => String::new(),
        false => format!(": {}", body.trim()),
    }
}

async fn body(mut body: Incoming) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(closed)?.into_data() {
            bytes.extend_from_slice(&data);
        }
        if bytes.len() > MAX_BODY {
            let detail = "the response was cut off after 1 MiB";
            return Err(Failure::new("output", detail));
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
