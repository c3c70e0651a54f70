//! Questions to an API whose servers may just be starting.

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use hyper::{Request, Response};
use kube::client::Body;
use kube::client::retry::RetryPolicy;
use rustls::CertificateError::{Expired, ExpiredContext};
use tokio::time::Sleep;
use tower::BoxError;
use tower::retry::Policy;

use super::KubernetesError;

/// Between two tries.
const PAUSE: Duration = Duration::from_millis(200);

/// The first and the longest wait of [`again`], and how many there are: half a minute in all.
const BACKOFF: (Duration, Duration, u32) = (Duration::from_millis(50), Duration::from_secs(5), 11);

/// How often another connection is tried, and after how long, where the certificate of the API server has ended. A load balancer goes on leading to
/// that one as to any other.
const EXPIRED_RETRIES: (u32, Duration) = (20, Duration::from_millis(10));

/// Which requests are made again.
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
                Some(tokio::time::sleep(EXPIRED_RETRIES.1))
            }
            _ => self.unready.retry(request, answer),
        }
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        Policy::<_, Response<T>, BoxError>::clone_request(&mut self.unready, request)
    }
}

/// Whether there is no connection because the server's certificate has ended.
pub(super) fn has_expired(error: &(dyn Error + 'static)) -> bool {
    if let Some(error) = error.downcast_ref() {
        return matches!(
            error,
            rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })
        );
    }
    // It does not name what it wraps as its source.
    let wrapped = error.downcast_ref().and_then(io::Error::get_ref);
    match wrapped {
        Some(wrapped) => has_expired(wrapped),
        None => error.source().is_some_and(has_expired),
    }
}

/// How a request is made again that an API server has no time for, or is not ready for (429, 503, 504), or that meets one whose certificate has ended.
/// kube's own way takes five minutes, and longer where the answer says so: that may be the word of a proxy that has lost the cluster.
#[expect(
    clippy::expect_used,
    reason = "the first wait is shorter than the longest"
)]
pub(super) fn again() -> Retry {
    let (first, longest, times) = BACKOFF;
    Retry {
        unready: RetryPolicy::new(first, longest, times, false).expect("waits in order"),
        others: EXPIRED_RETRIES.0,
    }
}

/// How long an API server that has just started may know nobody's rights.
const RBAC_WARM_UP: Duration = Duration::from_secs(5);

/// Asks again, for so long, where nobody is there, and for some seconds where it is forbidden. Any other refusal is an answer.
///
/// # Errors
/// What the last try met.
pub async fn patiently<T>(
    limit: Duration,
    ask: impl AsyncFn() -> Result<T, KubernetesError>,
) -> Result<T, KubernetesError> {
    let started = Instant::now();
    let mut learns_since = started;
    loop {
        match ask().await {
            told if started.elapsed() >= limit => return told,
            Err(error) if error.is_nobody_there() => learns_since = Instant::now(),
            Err(error) if error.is_forbidden() && learns_since.elapsed() < RBAC_WARM_UP => {}
            told => return told,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// How often was asked, and whether it succeeded, of an API that fails so at first.
    async fn asked(fails: u32, why: impl Fn() -> kube::Error) -> (u32, bool) {
        let times = Cell::new(0);
        let ask = || {
            times.set(times.get() + 1);
            let failed = (times.get() <= fails).then(|| KubernetesError::Request {
                what: "answer",
                source: Box::new(why()),
            });
            std::future::ready(failed.map_or(Ok(()), Err))
        };
        let told = patiently(Duration::from_secs(60), ask).await;
        (times.get(), told.is_ok())
    }

    /// Seen after the API servers had been started anew: the second of two requests met a server that was not there.
    #[tokio::test]
    async fn connection_errors_are_retried_but_refusals_are_not() {
        let unreachable = || kube::Error::Service("tls handshake eof".into());
        assert_eq!(asked(0, unreachable).await, (1, true));
        assert_eq!(asked(2, unreachable).await, (3, true));
        let refusal = || kube::Error::LinesCodecMaxLineLengthExceeded;
        assert_eq!(asked(2, refusal).await, (1, false));
    }

    /// One of two API servers was of no use, and `doctor --cluster` met it with one question or another.
    #[tokio::test]
    async fn expired_server_certificate_is_retried() {
        let asked = |why: rustls::Error| {
            let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, why));
            let mut answer = Err::<Response<()>, BoxError>(wrapped.into());
            let again = again().retry(&mut Request::new(Body::empty()), &mut answer);
            again.is_some()
        };
        assert!(asked(rustls::Error::InvalidCertificate(Expired)));
        assert!(!asked(rustls::Error::InvalidCertificate(
            rustls::CertificateError::UnknownIssuer
        )));
    }

    /// `doctor --cluster` said nothing for minutes where a proxy before the API servers had lost them, or for as long as its answer wanted it.
    #[tokio::test]
    async fn retries_end_after_half_a_minute() {
        let mut request = Request::new(Body::empty());
        let answer = Response::builder().status(503);
        let answer = answer.header("Retry-After", "3600").body(()).unwrap();
        let mut answer = Ok::<_, BoxError>(answer);
        let (mut policy, mut waited) = (again(), Duration::ZERO);
        while let Some(pause) = policy.retry(&mut request, &mut answer) {
            waited += pause.deadline() - tokio::time::Instant::now();
        }
        assert!((25..36).contains(&waited.as_secs()), "{waited:?}");
    }

    /// A node was back so soon that the load balancer had not missed it, and `up` ended at the first question that went there.
    #[tokio::test]
    async fn forbidden_is_retried_briefly() {
        let status = kube::core::Status::failure("", "Forbidden").with_code(403);
        let forbidden = || kube::Error::Api(Box::new(status.clone()));
        assert_eq!(asked(2, forbidden).await, (3, true));
        assert!(!asked(50, forbidden).await.1);
    }

    #[tokio::test]
    async fn rbac_warm_up_starts_when_the_server_answers() {
        let status = kube::core::Status::failure("", "Forbidden").with_code(403);
        let times = Cell::new(0);
        let why = || match times.replace(times.get() + 1) {
            ..26 => kube::Error::Service("tls handshake eof".into()),
            _ => kube::Error::Api(Box::new(status.clone())),
        };
        assert_eq!(asked(27, why).await, (28, true));
    }
}
