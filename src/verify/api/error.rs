//! Errors of the verifier's own API requests, with the API server's message.

use k8s_openapi::api::core::v1::Event;
use regent_clients::kubernetes::server_message;
use regent_load::{Answer, Outcome};
use serde::Deserialize;

/// How the API server words a denial by a ValidatingAdmissionPolicy, a webhook, Pod Security and a quota.
const DENIALS: [&str; 5] = [
    "denied request",
    "denied the request",
    "violates PodSecurity",
    "failed quota",
    "exceeded quota",
];

/// A request to the API that failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot {what}: {why}")]
pub struct ApiError {
    what: String,
    why: String,
    /// The HTTP status, if there was a response.
    code: Option<u16>,
}

#[derive(Deserialize)]
struct Status {
    #[serde(default)]
    message: String,
}

impl ApiError {
    /// A request that got no usable response.
    pub(super) fn new(what: &str, outcome: Outcome) -> Self {
        let why = match outcome {
            Outcome::Connect => "no connection to the API server",
            Outcome::Tls => "the TLS handshake with the API server failed",
            Outcome::Closed => "the connection to the API server was closed",
            Outcome::Timeout => "the request timed out",
            Outcome::Body | Outcome::Good | Outcome::Status(_) => {
                "the API server's response is malformed"
            }
        };
        let (what, why) = (what.to_owned(), why.to_owned());
        Self {
            what,
            why,
            code: None,
        }
    }

    /// A response with an unexpected status. A proxy's body is not a `Status` object, and is shown as it is.
    pub(super) fn of_response(what: &str, answer: &Answer) -> Self {
        let code = answer.status.as_u16();
        let message = match serde_json::from_slice::<Status>(&answer.body) {
            Ok(status) => status.message,
            Err(_) => String::from_utf8_lossy(&answer.body).into_owned(),
        };
        Self {
            what: what.to_owned(),
            why: server_message(code, &message),
            code: Some(code),
        }
    }

    /// A controller's `FailedCreate` event. None for the failure that is normal in a new namespace: its ServiceAccount
    /// does not exist yet.
    pub(super) fn of_event(event: &Event) -> Option<Self> {
        let message = event.message.as_deref()?;
        if message.contains("error looking up service account") {
            return None;
        }
        let owner = &event.involved_object;
        let (kind, name) = (owner.kind.as_deref()?, owner.name.as_deref()?);
        let namespace = owner.namespace.as_deref()?;
        Some(Self {
            what: format!("create the pods of {kind} {namespace}/{name}"),
            why: server_message(0, message.trim_start_matches("Error creating: ")),
            code: None,
        })
    }

    /// Whether admission control denied an object. A retry would be denied too.
    pub fn is_denial(&self) -> bool {
        DENIALS.iter().any(|words| self.why.contains(words))
    }

    /// Whether an admission policy or webhook denied an object, which a label may fix.
    pub fn is_policy_denial(&self) -> bool {
        self.is_denial() && self.why.contains("denied ")
    }

    /// Whether a working API server rejected the request.
    pub(crate) fn is_rejection(&self) -> bool {
        self.is_denial() || matches!(self.code, Some(400..=403 | 422))
    }
}
