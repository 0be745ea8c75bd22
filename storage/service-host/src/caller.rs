//! Requests from a service to the same service on another node.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

/// The response of another node, once it has arrived.
pub type PendingCall = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send>>;

/// The reason why another node did not respond.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not sent.
    #[error("{0}")]
    NotSent(String),
    /// The request may have been received and executed.
    #[error("{0}")]
    NoResponse(String),
}

/// Sends requests to the instances of one service on other nodes.
pub trait Caller: Send + Sync {
    /// Sends `request` to the node named `node`. The implementation applies its own timeout and
    /// does not retry.
    fn request(&self, node: &str, request: Bytes) -> PendingCall;
}

/// Returns a [`Caller`] that calls `request`.
pub fn caller_fn<F>(request: impl Fn(&str, Bytes) -> F + Send + Sync + 'static) -> Arc<dyn Caller>
where
    F: Future<Output = Result<Bytes, CallError>> + Send + 'static,
{
    struct CallerFn<R>(R);

    impl<R, F> Caller for CallerFn<R>
    where
        R: Fn(&str, Bytes) -> F + Send + Sync,
        F: Future<Output = Result<Bytes, CallError>> + Send + 'static,
    {
        fn request(&self, node: &str, request: Bytes) -> PendingCall {
            Box::pin(self.0(node, request))
        }
    }

    Arc::new(CallerFn(request))
}
