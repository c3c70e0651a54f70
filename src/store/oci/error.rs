//! The errors of the registry client.

use crate::FileError;

/// The reason why a registry operation failed. No variant contains a password, a token or a signed URL.
#[derive(Debug, thiserror::Error)]
pub enum OciError {
    /// An image reference or digest is malformed.
    #[error("`{text}` is not an image reference: {reason}")]
    Reference {
        /// The text.
        text: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The registry did not answer, or answered 429 or 5xx to every attempt.
    #[error("cannot reach the registry {registry}: {reason}")]
    Unreachable {
        /// The host that was asked.
        registry: String,
        /// The last failure.
        reason: String,
    },
    /// The registry does not have the manifest or blob.
    #[error("the registry {registry} does not have {what}")]
    NotFound {
        /// The host that was asked.
        registry: String,
        /// The missing object.
        what: String,
    },
    /// The registry rejected the login, or needs one.
    #[error("the registry {registry} {reason}")]
    Denied {
        /// The host that was asked.
        registry: String,
        /// What it rejected, as a predicate.
        reason: String,
    },
    /// The content does not match its digest.
    #[error(
        "the registry {registry} sent wrong content for {what}: expected {expected}, found {found}"
    )]
    WrongDigest {
        /// The host that was asked.
        registry: String,
        /// The object.
        what: String,
        /// The expected digest or size.
        expected: String,
        /// The actual digest or size.
        found: String,
    },
    /// A manifest is malformed, too large, or has no image for the nodes.
    #[error("{what} {reason}")]
    Invalid {
        /// The object.
        what: String,
        /// What is wrong with it, as a predicate.
        reason: String,
    },
    /// The registry refused a request for another reason.
    #[error("the registry {registry} refused the request for {what}: {reason}")]
    Refused {
        /// The host that was asked.
        registry: String,
        /// The object.
        what: String,
        /// The registry's message.
        reason: String,
    },
    /// The CA file, the credentials or the proxy are unusable, or TLS does not work as configured.
    #[error("cannot use the registry {registry}: {reason}")]
    Settings {
        /// The host.
        registry: String,
        /// What is wrong, and what to change.
        reason: String,
    },
    /// A local file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

impl OciError {
    /// Whether no registry gave an answer.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// Whether the registry answered that it does not have the object.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }

    pub(super) fn settings(registry: &str, reason: impl Into<String>) -> Self {
        Self::Settings {
            registry: registry.to_owned(),
            reason: reason.into(),
        }
    }

    pub(super) fn invalid(what: impl ToString, reason: impl Into<String>) -> Self {
        Self::Invalid {
            what: what.to_string(),
            reason: reason.into(),
        }
    }
}
