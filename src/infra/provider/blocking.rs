//! Runs a provider's blocking calls on tokio's threads for such work.

use super::ProviderError;

/// Runs `work`, which goes on even if the returned future is dropped.
pub(super) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ProviderError> + Send + 'static,
) -> Result<T, ProviderError> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Boxed, so that tokio's task is compiled once and not for every call.
    let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(sender.send(work())));
    tokio::task::spawn_blocking(work);
    receiver.await.unwrap_or(Err(ProviderError::Dropped))
}
