//! Turns a failed request into an error that names the registry and the cause.

use oci_client::errors::{DigestError, OciDistributionError as LibraryError, OciErrorCode};
use oci_client::secrets::RegistryAuth;
use regent_model::event::{chain, plain};

use super::{Failed, Repository};
use crate::download::root_cause;
use crate::oci::OciError;

impl Repository {
    pub(super) fn explain(&self, failed: Failed, what: &str) -> OciError {
        let (registry, what) = (self.host.clone(), what.to_owned());
        let (status, reason) = match failed {
            Failed::Final(error) => return error,
            Failed::Silent(time) => (None, format!("no answer in {} s", time.as_secs())),
            Failed::Broken { reason, .. } => (None, reason),
            Failed::Library(LibraryError::DigestError(DigestError::VerificationError {
                expected,
                actual: found,
            })) => {
                return OciError::WrongDigest {
                    registry,
                    what,
                    expected,
                    found: excerpt(&found),
                };
            }
            Failed::Library(error) => (status(&error), reason(error)),
        };
        match status {
            None if reason.contains("invalid peer certificate") => {
                let hint = "name its CA with `ca` in `registries`";
                OciError::settings(&registry, format!("{reason}; {hint}"))
            }
            None if reason.contains("received corrupt message") => {
                let reason =
                    "it does not speak TLS; for plain HTTP, set `tls: none` in `registries`";
                OciError::settings(&registry, reason)
            }
            None => OciError::Unreachable { registry, reason },
            Some(status @ (408 | 429 | 500..)) => {
                let reason = format!("HTTP status {status} {reason}").trim().to_owned();
                OciError::Unreachable { registry, reason }
            }
            Some(404) => OciError::NotFound { registry, what },
            Some(401 | 403) => {
                let reason = match &self.auth {
                    RegistryAuth::Basic(user, _) => format!(
                        "rejected the login of `{user}` for {what}; check the password and the user's rights"
                    ),
                    _ => format!(
                        "denies anonymous access to {what}; check the name, or add a login to `registries`"
                    ),
                };
                OciError::Denied { registry, reason }
            }
            Some(_) => OciError::Refused {
                registry,
                what,
                reason,
            },
        }
    }
}

/// Returns the HTTP status behind an error, or `None` if there was no answer. The library keeps only the body of some
/// answers.
fn status(error: &LibraryError) -> Option<u16> {
    Some(match error {
        LibraryError::RequestError(error) => error.status()?.as_u16(),
        LibraryError::ServerError { code, .. } => *code,
        LibraryError::AuthenticationFailure(body) if body.contains("TOOMANYREQUESTS") => 429,
        LibraryError::AuthenticationFailure(_) | LibraryError::UnauthorizedError { .. } => 401,
        LibraryError::RegistryError { envelope, .. } => {
            match envelope.errors.first().map(|error| &error.code) {
                Some(OciErrorCode::Toomanyrequests) => 429,
                Some(OciErrorCode::Denied | OciErrorCode::Unauthorized) => 403,
                Some(
                    OciErrorCode::BlobUnknown
                    | OciErrorCode::ManifestUnknown
                    | OciErrorCode::NameUnknown
                    | OciErrorCode::NotFound,
                ) => 404,
                _ => 400,
            }
        }
        _ => 400,
    })
}

/// Describes an error without its URL, which may carry a signature after a redirect.
pub(super) fn reason(error: LibraryError) -> String {
    excerpt(&match error {
        LibraryError::RequestError(error) => root_cause(&error.without_url()),
        LibraryError::ServerError { message, .. } => message,
        LibraryError::RegistryError { envelope, .. } => {
            Vec::from_iter(envelope.errors.into_iter().map(|error| error.message)).join("; ")
        }
        error => chain(&error),
    })
}

/// Shortens a server's text to one line.
pub(super) fn excerpt(text: &str) -> String {
    let text = plain(&String::from_iter(text.chars().take(300)));
    Vec::from_iter(text.split_whitespace()).join(" ")
}
