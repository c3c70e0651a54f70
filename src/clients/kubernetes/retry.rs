//! Retries requests while API servers start or are unhealthy.

use std::error::Error;
use std::io;
use std::time::Duration;

use hyper::{Request, Response};
use kube::client::Body;
use kube::client::retry::RetryPolicy;
use regent_model::wait::Wait;
use rustls::CertificateError::{Expired, ExpiredContext};
use tokio::time::Sleep;
use tower::BoxError;
use tower::retry::Policy;

use super::KubernetesError;

/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(200);

/// The first and the longest pause of [`retry_policy`], and the number of retries: half a minute in all.
const BACKOFF: (Duration, Duration, u32) = (Duration::from_millis(50), Duration::from_secs(5), 11);

/// The number of retries, and their pause, after an expired API server certificate. A load balancer keeps using such a
/// server, but the next connection may reach another.
const EXPIRED_RETRIES: (u32, Duration) = (20, Duration::from_millis(10));

/// The retry policy of a client.
#[derive(Clone)]
pub(super) struct Retry {
    unready: RetryPolicy,
    others: u32,
}

impl<T> Policy<Request<Body>, Response<T>, BoxError> for Retry {
    type Future = Sleep;

    fn retry(
        &mut self,
        request: &mut Request<Body>,
        answer: &mut Result<Response<T>, BoxError>,
    ) -> Option<Sleep> {
        match answer {
            Err(error) if self.others > 0 && has_expired(&**error) => {
                self.others -= 1;
                Some(node_time::sleep(EXPIRED_RETRIES.1))
            }
            _ => self.unready.retry(request, answer),
        }
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        Policy::<_, Response<T>, BoxError>::clone_request(&mut self.unready, request)
    }
}

/// True if a connection failed because the server's certificate has expired.
pub(super) fn has_expired(error: &(dyn Error + 'static)) -> bool {
    if let Some(error) = error.downcast_ref() {
        return matches!(
            error,
            rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })
        );
    }
    // `io::Error` does not return the error that it wraps as its source.
    let wrapped = error.downcast_ref().and_then(io::Error::get_ref);
    match wrapped {
        Some(wrapped) => has_expired(wrapped),
        None => error.source().is_some_and(has_expired),
    }
}

/// The policy that retries after 429, 503, 504 and an expired server certificate. kube's default takes five minutes, or
/// longer with `Retry-After`, which may come from a proxy that has lost the cluster.
#[expect(
    clippy::expect_used,
    reason = "the first wait is shorter than the longest"
)]
pub(super) fn retry_policy() -> Retry {
    let (first, longest, times) = BACKOFF;
    Retry {
        unready: RetryPolicy::new(first, longest, times, false).expect("waits in order"),
        others: EXPIRED_RETRIES.0,
    }
}

/// How long a starting API server may answer 403, until it has loaded the RBAC rules.
const RBAC_WARM_UP: Duration = Duration::from_secs(5);

/// How long a request is retried while the load balancer catches up. haproxy sees a server come up within 2 s.
pub const API_RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// [`retry_within`] for [`API_RETRY_TIMEOUT`].
pub fn retry<T>(
    request: impl AsyncFn() -> Result<T, KubernetesError>,
) -> impl Future<Output = Result<T, KubernetesError>> {
    retry_within(API_RETRY_TIMEOUT, request)
}

/// Retries a request for up to `limit` while no API server answers, and for a few seconds after a 403. Any other error
/// is returned at once.
///
/// # Errors
/// The error of the last try.
pub async fn retry_within<T>(
    limit: Duration,
    request: impl AsyncFn() -> Result<T, KubernetesError>,
) -> Result<T, KubernetesError> {
    let wait = Wait::new(limit, PAUSE);
    let mut answers_since = node_time::now();
    loop {
        let error = match request().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        if error.is_unanswered() {
            answers_since = node_time::now();
        }
        let is_warming_up = error.is_forbidden() && node_time::since(answers_since) < RBAC_WARM_UP;
        if !(error.is_unanswered() || is_warming_up) || !wait.pause_for_retry().await {
            return Err(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// The number of tries, and whether the last succeeded, for a request that fails `fails` times.
    async fn tries(fails: u32, why: impl Fn() -> kube::Error) -> (u32, bool) {
        let times = Cell::new(0);
        let request = || {
            times.set(times.get() + 1);
            let failed = (times.get() <= fails).then(|| KubernetesError::Request {
                what: "answer",
                source: Box::new(why()),
            });
            std::future::ready(failed.map_or(Ok(()), Err))
        };
        let result = retry_within(Duration::from_secs(60), request).await;
        (times.get(), result.is_ok())
    }

    /// After a restart of the API servers, one request may succeed and the next reach a server that is still down.
    #[tokio::test(start_paused = true)]
    async fn connection_errors_are_retried_but_refusals_are_not() {
        let unreachable = || kube::Error::Service("tls handshake eof".into());
        assert_eq!(tries(0, unreachable).await, (1, true));
        assert_eq!(tries(2, unreachable).await, (3, true));
        let refusal = || kube::Error::LinesCodecMaxLineLengthExceeded;
        assert_eq!(tries(2, refusal).await, (1, false));
    }

    /// With two API servers, any request may reach the one whose certificate has expired.
    #[tokio::test]
    async fn expired_server_certificate_is_retried() {
        let is_retried = |why: rustls::Error| {
            let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, why));
            let mut answer = Err::<Response<()>, BoxError>(wrapped.into());
            let again = retry_policy().retry(&mut Request::new(Body::empty()), &mut answer);
            again.is_some()
        };
        assert!(is_retried(rustls::Error::InvalidCertificate(Expired)));
        assert!(!is_retried(rustls::Error::InvalidCertificate(
            rustls::CertificateError::UnknownIssuer
        )));
    }

    /// A proxy that has lost its API servers must not block `doctor --cluster` for minutes, whatever its `Retry-After`
    /// says.
    #[tokio::test(start_paused = true)]
    async fn retries_end_after_half_a_minute() {
        let mut request = Request::new(Body::empty());
        let answer = Response::builder().status(503);
        let answer = answer.header("Retry-After", "3600").body(()).unwrap();
        let mut answer = Ok::<_, BoxError>(answer);
        let (mut policy, mut waited) = (retry_policy(), Duration::ZERO);
        while let Some(pause) = policy.retry(&mut request, &mut answer) {
            waited += pause.deadline() - tokio::time::Instant::now();
        }
        assert!((25..36).contains(&waited.as_secs()), "{waited:?}");
    }

    /// A node can restart before the load balancer notices, and then gets requests before it has loaded the RBAC rules.
    #[tokio::test(start_paused = true)]
    async fn forbidden_is_retried_briefly() {
        let status = kube::core::Status::failure("", "Forbidden").with_code(403);
        let forbidden = || kube::Error::Api(Box::new(status.clone()));
        assert_eq!(tries(2, forbidden).await, (3, true));
        assert!(!tries(50, forbidden).await.1);
    }

    #[tokio::test(start_paused = true)]
    async fn rbac_warm_up_starts_when_the_server_answers() {
        let status = kube::core::Status::failure("", "Forbidden").with_code(403);
        let times = Cell::new(0);
        let why = || match times.replace(times.get() + 1) {
            ..26 => kube::Error::Service("tls handshake eof".into()),
            _ => kube::Error::Api(Box::new(status.clone())),
        };
        assert_eq!(tries(27, why).await, (28, true));
    }
}
