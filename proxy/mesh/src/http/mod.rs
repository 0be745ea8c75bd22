//! HTTP/1, HTTP/2 and gRPC, whose bytes hyper moves. Bodies stream through; only what may have to be sent twice is kept.

mod body;
mod exchange;
mod pool;
mod request;
mod response;
mod serve;

pub(crate) use pool::Pool;
pub(crate) use serve::serve;

/// Runs what hyper wants to run beside a connection on the connection's own worker.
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
