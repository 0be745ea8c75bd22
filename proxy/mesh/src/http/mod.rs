//! Proxying of HTTP/1, HTTP/2 and gRPC, based on hyper. Bodies are streamed, and buffered only when
//! filters, retries or mirroring need them.

mod body;
mod exchange;
mod pool;
mod request;
mod response;
mod serve;

pub(crate) use pool::Pool;
pub(crate) use serve::serve;

/// Executor that runs hyper's background tasks on the connection's worker thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnWorker;

impl<F: Future + 'static> hyper::rt::Executor<F> for OnWorker
where
    F::Output: 'static,
{
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}
