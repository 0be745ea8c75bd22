//! An application's own code, on a thread where it may block or panic.

use std::future::Future;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};

/// Comes to None once the sender of `given_up` is dropped, unless `work` blocks.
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
