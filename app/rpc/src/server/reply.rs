//! The interface through which the server responds, which each binding implements.

use std::fmt::Display;
use std::rc::Rc;

use diwan_core_net::{Connection, Stats};
use diwan_wire_hessian::Encode;

use crate::ErrorKind;

/// A method's return value.
#[derive(Clone, Copy)]
pub(crate) enum Payload<'a> {
    Hessian(&'a dyn Encode),
    /// The value in the codec that [`Respond::codec`] named.
    Content(&'a [u8]),
}

/// The reason why a request has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The service or the method does not exist.
    NotFound,
    /// The request or its arguments cannot be decoded.
    BadRequest,
    /// A filter rejected the request.
    Filter,
    /// A rate limit or a circuit breaker rejected the request.
    Limit,
    /// The server is overloaded or stopping.
    Busy,
    /// The method was executed, but its result cannot be encoded.
    Unencodable,
    /// The method panicked.
    Panic,
}

impl Rejection {
    /// Returns the error that a Diwan consumer reports.
    pub(crate) fn kind(self) -> ErrorKind {
        match self {
            Self::NotFound => ErrorKind::NotFound,
            Self::BadRequest => ErrorKind::BadRequest,
            Self::Filter | Self::Limit => ErrorKind::Rejected,
            Self::Busy => ErrorKind::Busy,
            Self::Unencodable | Self::Panic => ErrorKind::Server,
        }
    }

    /// Updates the server's counters.
    pub(crate) fn record_in_stats(self, connection: &Connection, message: &str) {
        let stats = connection.stats();
        match self {
            Self::NotFound | Self::BadRequest => Stats::add(&stats.requests_unserved, 1),
            Self::Busy => Stats::add(&stats.requests_busy, 1),
            _ => {}
        }
        tracing::debug!(remote = %connection.remote(), message, "rejected a request");
    }
}

/// The size of a response in bytes, or the reason why it was not sent.
pub(crate) type SendResult = Result<usize, String>;

/// Sends the response to one request. An implementation sends an error if it is dropped without a
/// response.
pub(crate) trait Respond {
    fn connection(&self) -> &Rc<Connection>;

    /// Declares that the response will be sent later. The request counts as in flight until then.
    fn defer(&mut self) {}

    /// Returns the number of the codec in which the caller expects the result.
    fn codec(&self) -> u8;

    /// Sends a return value. `entries` is the response's baggage.
    fn send_value(&mut self, value: Payload<'_>, entries: &[(String, String)]) -> SendResult;

    /// Sends an exception. It has a Hessian form if [`codec`](Self::codec) is Hessian.
    fn send_exception(
        &mut self,
        hessian: Option<&dyn Encode>,
        message: &dyn Display,
        entries: &[(String, String)],
    ) -> SendResult;

    /// Sends an error, and returns its size in bytes if that is known.
    fn reject(&mut self, rejection: Rejection, message: &str) -> Option<usize>;

    /// Sets the gRPC status with which the next exception is sent.
    #[cfg(feature = "triple")]
    fn set_status(&mut self, _: diwan_wire_triple::Status) {}

    /// Takes over both directions of a streaming call. Only Triple has them.
    #[cfg(feature = "triple")]
    fn take_streams(&mut self) -> Option<crate::triple::ServerStreams> {
        None
    }
}

/// Counts a request as in flight until it is dropped, which keeps its connection open.
pub(crate) struct InFlight(Rc<Connection>);

impl InFlight {
    pub(crate) fn begin(connection: &Rc<Connection>) -> Self {
        connection.request_begins();
        Self(connection.clone())
    }

    pub(crate) fn connection(&self) -> &Rc<Connection> {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.request_ends();
    }
}
