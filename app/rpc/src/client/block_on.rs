use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use diwan_core_net::Workers;
use tokio::sync::oneshot;

struct UnparkWaker(Thread);

impl Wake for UnparkWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Starts a call and passes its result to `callback`. Works with any client method and needs no
/// async runtime.
///
/// The callback runs on a network worker thread and must not block.
///
/// # Errors
///
/// Fails if the worker threads cannot be started.
pub fn callback<F>(call: F, callback: impl FnOnce(F::Output) + Send + 'static) -> io::Result<()>
where
    F: Future + Send + 'static,
{
    Workers::shared()?.spawn(0, move || async move { callback(call.await) });
    Ok(())
}

/// Runs a future that needs timers or sockets on a shared worker, because the caller may have no
/// runtime. Returns `None` if no worker is available.
pub(crate) async fn run_on_worker<T, F>(
    make_future: impl FnOnce() -> F + Send + 'static,
) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let work = move || async move { drop(sender.send(make_future().await)) };
    Workers::shared().ok()?.spawn(0, work);
    receiver.await.ok()
}

/// Blocks the current thread until a call completes. Works with any client method and needs no
/// async runtime.
///
/// Do not use it in async code, where it would block the executor's thread.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(UnparkWaker(thread::current())));
    let mut cx = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut cx) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
