//! Errors of the API client. They show the API server's own message, never kube's `Debug` dump of it.

use std::error::Error;
use std::fmt;

use camino::Utf8PathBuf;
use hyper::StatusCode;
use jiff::Timestamp;
use kube::client::AuthError;
use kube::config::KubeconfigError;
use regent_load::EndpointError;

/// The most characters of a message that are shown. A proxy may answer with a whole web page.
const MAX_MESSAGE: usize = 2000;

/// Why a request to the API failed, or could not be sent.
// thiserror would return `Request::source` as the cause, and kube displays that with a `Debug` dump.
#[derive(Debug, derive_more::From)]
pub enum KubernetesError {
    /// The kubeconfig cannot be used.
    Kubeconfig {
        /// The file.
        path: Utf8PathBuf,
        /// Why.
        source: Box<KubeconfigError>,
    },
    /// The kubeconfig's user has no client certificate, which the probes need.
    Token,
    /// The kubeconfig names this proxy, which would be measured together with the cluster.
    Proxy(String),
    /// The API server's host name does not resolve.
    Unresolved {
        /// The name.
        host: String,
        /// Why.
        source: std::io::Error,
    },
    /// The kubeconfig gives no usable TLS endpoint.
    #[from]
    Endpoint(EndpointError),
    /// A request failed.
    Request {
        /// What the API server was asked to do.
        what: &'static str,
        /// Why it did not.
        source: Box<kube::Error>,
    },
    /// The kubeconfig's client certificate has expired.
    Expired {
        /// When.
        on: Timestamp,
        /// Whether it is a lab's admin kubeconfig, which `regent up` renews.
        admin: bool,
    },
}

impl fmt::Display for KubernetesError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kubeconfig { path, source } => match &**source {
                KubeconfigError::ReadConfig(_, file) => {
                    write!(f, "cannot read the kubeconfig {}", file.display())
                }
                _ => write!(f, "cannot use the kubeconfig {path}"),
            },
            Self::Token => f.write_str(
                "the kubeconfig's user has a token, and this needs one with a client certificate",
            ),
            Self::Proxy(host) => write!(
                f,
                "the kubeconfig leads through the proxy {host}, and the clients of a load connect directly"
            ),
            Self::Unresolved { host, .. } => write!(f, "cannot find {host}"),
            Self::Endpoint(error) => write!(f, "{error}"),
            Self::Request { what, source } => match (&**source, credential_failure(source)) {
                (_, Some(failure)) => f.write_str(&failure),
                (kube::Error::Api(status), _) => {
                    let message = server_message(status.code, &status.message);
                    write!(f, "the API server did not {what}: {message}")
                }
                _ => write!(f, "the API server did not {what}"),
            },
            Self::Expired { on, admin } => {
                let date = on.strftime("%F");
                match admin {
                    true => write!(f, "the admin kubeconfig expired on {date}; run `regent up`"),
                    false => write!(f, "the kubeconfig's client certificate expired on {date}"),
                }
            }
        }
    }
}

impl Error for KubernetesError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Kubeconfig { source, .. } => match &**source {
                KubeconfigError::ReadConfig(cause, _) => Some(cause),
                other => Some(other),
            },
            Self::Unresolved { source, .. } => Some(source),
            Self::Endpoint(error) => error.source(),
            Self::Request { source, .. } => match &**source {
                // `Display` has shown these.
                kube::Error::Api(_) => None,
                error if credential_failure(error).is_some() => None,
                // kube's own text only puts a type name before its cause.
                error => error.source().or(Some(error)),
            },
            Self::Token | Self::Proxy(_) | Self::Expired { .. } => None,
        }
    }
}

impl KubernetesError {
    /// Whether no API server answered. A load balancer closes connections until it has seen a healthy server.
    pub fn is_unanswered(&self) -> bool {
        matches!(
            self.of_request(),
            Some(kube::Error::Service(_) | kube::Error::HyperError(_))
        )
    }

    /// Whether the API server authenticated the user and refused the request (403).
    pub fn is_forbidden(&self) -> bool {
        self.has_status(403)
    }

    /// Whether the API server itself refused the user. It passes a kubelet's 403 on as plain text, without a reason.
    pub fn is_denied_to_user(&self) -> bool {
        matches!(self.of_request(), Some(kube::Error::Api(status)) if status.reason == "Forbidden")
    }

    /// Whether the API server answered with this HTTP status.
    pub(super) fn has_status(&self, code: u16) -> bool {
        matches!(self.of_request(), Some(kube::Error::Api(status)) if status.code == code)
    }

    pub(super) fn of_request(&self) -> Option<&kube::Error> {
        match self {
            Self::Request { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Returns the conversion of kube's error for a request that asked the API server to do `what`.
pub(super) fn failed(what: &'static str) -> impl Fn(kube::Error) -> KubernetesError + Copy {
    move |source| {
        if let kube::Error::Service(inner) = &source
            && let Some(&KubernetesError::Expired { on, admin }) = inner.downcast_ref()
        {
            return KubernetesError::Expired { on, admin };
        }
        let source = Box::new(source);
        KubernetesError::Request { what, source }
    }
}

/// Turns a 404 into none.
pub(super) fn if_found<T>(result: kube::Result<T>) -> kube::Result<Option<T>> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        result => result.map(Some),
    }
}

/// Formats the message of an error response as one bounded line, followed by its status code.
pub fn server_message(code: u16, message: &str) -> String {
    let mut message = one_line(message);
    if message.is_empty() {
        let status = StatusCode::from_u16(code).ok();
        let reason = status.and_then(|status| status.canonical_reason());
        message.push_str(reason.unwrap_or("no message"));
    }
    match code {
        0 => message,
        code => format!("{message} (HTTP {code})"),
    }
}

fn one_line(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(MAX_MESSAGE) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Describes credentials that cannot be used, where kube's text is a `Debug` dump: of a certificate error, or of a credential plugin's
/// standard output, which may hold a token.
fn credential_failure(error: &kube::Error) -> Option<String> {
    if let kube::Error::RustlsTls(error) = error {
        let text = error.to_string();
        // rustls keeps the type of this error private. `openssl x509 -req` before 3.2 issues version 1 unless it is given an extension.
        let why = match text.contains("UnsupportedCertVersion") {
            true => "its client certificate is not X.509 version 3",
            false => &text,
        };
        return Some(format!("cannot use the kubeconfig's certificates: {why}"));
    }
    let first: &(dyn Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |&error| error.source());
    causes.find_map(|cause| match cause.downcast_ref::<AuthError>()? {
        AuthError::AuthExecRun { out, .. } => {
            let failure = format!("the kubeconfig's credential plugin failed ({})", out.status);
            Some(match one_line(&String::from_utf8_lossy(&out.stderr)) {
                stderr if stderr.is_empty() => failure,
                stderr => format!("{failure}: {stderr}"),
            })
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests;
