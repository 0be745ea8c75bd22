//! Runs application code on a thread where it can safely block or panic.

use std::future::Future;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};

/// Runs `work` on a blocking thread. Resolves to `None` when the sender of `given_up` is dropped,
/// unless `work` is blocking the thread.
pub(crate) fn spawn<T: Send + 'static>(
    given_up: oneshot::Receiver<()>,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<Option<T>> {
    let runtime = Handle::current();
    spawn_blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = given_up => None,
                done = work => Some(done),
            }
        })
    })
}
