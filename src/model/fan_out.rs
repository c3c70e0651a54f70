//! Runs one job per node, with a bound on how many run at the same time.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::{JoinAll, TryJoinAll, join_all, try_join_all};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;

/// The most nodes that regent works on at the same time. A server's SSH connection takes a process and four of the usual
/// 1,024 file descriptors.
pub const NODES_AT_ONCE: usize = 64;

/// Runs up to `limit` jobs at a time, and returns their results in order. A slow job holds up only its own place.
///
/// A job must start its timeouts when it is first polled, as `async` blocks and functions do.
pub fn at_most<F: Future>(limit: usize, jobs: impl IntoIterator<Item = F>) -> JoinAll<Queued<F>> {
    join_all(queue(limit, jobs))
}

/// Runs the jobs of [`NODES_AT_ONCE`] nodes at a time, and returns their results in order.
pub fn on_nodes<F: Future>(jobs: impl IntoIterator<Item = F>) -> JoinAll<Queued<F>> {
    at_most(NODES_AT_ONCE, jobs)
}

/// Like [`on_nodes`], but fails as soon as it reaches an error.
pub fn try_on_nodes<T, E, F: Future<Output = Result<T, E>>>(
    jobs: impl IntoIterator<Item = F>,
) -> TryJoinAll<Queued<F>> {
    try_join_all(queue(NODES_AT_ONCE, jobs))
}

fn queue<F>(limit: usize, jobs: impl IntoIterator<Item = F>) -> Vec<Queued<F>> {
    let places = PollSemaphore::new(Arc::new(Semaphore::new(limit.max(1))));
    let queued = jobs.into_iter().map(|job| Queued {
        places: places.clone(),
        place: None,
        job: Box::pin(job),
    });
    queued.collect()
}

/// A job that starts once it has a place. An `async fn` would tie the callers' futures to their iterators' closures, and
/// the compiler could then not prove them `Send`.
pub struct Queued<F> {
    places: PollSemaphore,
    place: Option<OwnedSemaphorePermit>,
    job: Pin<Box<F>>,
}

impl<F: Future> Future for Queued<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        if self.place.is_none() {
            self.place = ready!(self.places.poll_acquire(context));
        }
        let result = ready!(self.job.as_mut().poll(context));
        self.place = None;
        Poll::Ready(result)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_slow_job_holds_up_only_its_own_place() {
        let (running, peak, finished) = (&Cell::new(0), &Cell::new(0), &Cell::new(0));
        let jobs = (0..100).map(|number| async move {
            running.set(running.get() + 1);
            peak.set(peak.get().max(running.get()));
            tokio::task::yield_now().await;
            while number == 0 && finished.get() < 99 {
                tokio::task::yield_now().await;
            }
            running.set(running.get() - 1);
            finished.set(finished.get() + 1);
            number
        });
        assert_eq!(at_most(3, jobs).await, Vec::from_iter(0..100));
        assert_eq!(peak.get(), 3);
    }
}
