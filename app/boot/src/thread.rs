//! Runs application code on a thread where it can safely block or panic.

use std::future::Future;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};

/// Runs `work` on a blocking thread. Resolves to `None` when the sender of `cancelled` is dropped,
/// unless `work` is blocking the thread.
pub(crate) fn spawn_cancellable<T: Send + 'static>(
    cancelled: oneshot::Receiver<()>,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<Option<T>> {
    let runtime = Handle::current();
    spawn_blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = cancelled => None,
                done = work => Some(done),
            }
        })
    })
}
