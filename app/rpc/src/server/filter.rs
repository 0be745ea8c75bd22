use std::net::SocketAddr;
use std::time::Duration;

use crate::Context;

/// Information about a request that is passed to server filters.
#[derive(Clone, Copy, Debug)]
pub struct RequestInfo<'a> {
    /// Unique name of the service.
    pub service: &'a str,
    /// Method name.
    pub method: &'a str,
    /// Address of the caller.
    pub remote: SocketAddr,
    /// The request's header entries, baggage and deadline.
    pub context: &'a Context,
}

/// Outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The method returned a value.
    Value,
    /// The method threw an exception.
    Exception,
    /// The method was not executed, or its response could not be sent.
    Failed,
}

/// A hook that runs before and after every request, for access control, logging or metrics.
pub trait ServerFilter: Send + Sync + 'static {
    /// Runs before the method and can reject the request.
    ///
    /// # Errors
    ///
    /// An error rejects the request, and its message is sent to the caller.
    fn before(&self, _request: &RequestInfo<'_>) -> Result<(), String> {
        Ok(())
    }

    /// Runs after the request, with its outcome and duration.
    fn after(&self, _request: &RequestInfo<'_>, _outcome: Outcome, _elapsed: Duration) {}
}
