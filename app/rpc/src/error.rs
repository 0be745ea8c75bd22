use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use diwan_wire_hessian::{Decode, Decoder, Encode, Encoder, Throwable};
use thiserror::Error;

/// Error of an RPC call. `E` is the exception type that the method declares.
#[derive(Debug, Error)]
pub enum RpcError<E = NoException> {
    /// The method threw its declared exception.
    #[error("{0}")]
    Exception(E),
    /// The method threw an undeclared exception.
    #[error("{}: {}", .0.class, .0.message.as_deref().unwrap_or("no message"))]
    Thrown(Box<Throwable>),
    /// The call failed outside the method, for example in transport or serialization.
    #[error("{service}.{method}: {message}")]
    Failed {
        /// Category of the failure.
        kind: ErrorKind,
        /// Unique name of the service.
        service: String,
        /// Method name.
        method: String,
        /// Address of the last provider that was tried, if any.
        addr: Option<SocketAddr>,
        /// Description of the failure.
        message: String,
    },
}

impl<E> RpcError<E> {
    /// Returns the kind of failure, or `None` if the method threw an exception.
    pub fn kind(&self) -> Option<ErrorKind> {
        match self {
            Self::Failed { kind, .. } => Some(*kind),
            _ => None,
        }
    }

    /// Returns the suggested retry delay if a rate limit or circuit breaker blocked the call, on
    /// either the client or the server. Zero means that the delay is unknown.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Failed {
                kind: ErrorKind::Rejected,
                message,
                ..
            } => crate::guard::retry_after(message),
            _ => None,
        }
    }
}

/// Lets a method pass on the error of its own call with `?`. A failure outside the called method
/// becomes a `RuntimeException`.
impl From<RpcError<Throwable>> for Throwable {
    fn from(error: RpcError<Throwable>) -> Self {
        match error {
            RpcError::Exception(exception) => exception,
            RpcError::Thrown(thrown) => *thrown,
            failure => Throwable::new("java.lang.RuntimeException", failure.to_string()),
        }
    }
}

/// Categories of call failure, modelled on SOFARPC's `RpcErrorType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// No provider is known or reachable. Nothing was sent.
    NoProvider,
    /// The first provider list did not arrive in time. Nothing was sent.
    NoList,
    /// The server is overloaded or stopping. The request was not executed.
    Busy,
    /// No response arrived in time. The request may or may not have been executed.
    Timeout,
    /// The connection closed before the response arrived. The request may or may not have been
    /// executed.
    ConnectionClosed,
    /// The server does not have this service or method.
    NotFound,
    /// The server failed outside of the method.
    Server,
    /// The server could not decode the arguments.
    BadRequest,
    /// The request could not be encoded, or the response could not be decoded.
    Codec,
    /// A filter, rate limit or circuit breaker rejected the call. See [`RpcError::retry_after`].
    Rejected,
    /// Too many calls are already pending. Nothing was sent.
    TooManyCalls,
}

impl ErrorKind {
    /// Returns true if the method was certainly not executed.
    pub fn was_not_executed(self) -> bool {
        !matches!(
            self,
            Self::Timeout | Self::ConnectionClosed | Self::Server | Self::Codec
        )
    }
}

/// Uninhabited exception type for methods that declare no exception.
#[derive(Clone, Copy, Debug)]
pub enum NoException {}

impl fmt::Display for NoException {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

impl std::error::Error for NoException {}

impl Encode for NoException {
    fn encode(&self, _: &mut Encoder<'_>) {
        match *self {}
    }
}

impl<'de> Decode<'de> for NoException {
    fn decode(decoder: &mut Decoder<'de>) -> diwan_wire_hessian::Result<Self> {
        // Every exception is undeclared here. The caller decodes it again as a `Throwable`.
        let offset = decoder.position();
        let found = decoder.peek_class()?.unwrap_or_default().into();
        Err(diwan_wire_hessian::Error::Class {
            offset,
            expected: "no declared exception",
            found,
        })
    }
}

/// Error returned when a server or consumer cannot be created.
#[derive(Debug, Error)]
pub enum SetupError {
    /// An address is malformed.
    #[error("{url:?}: {problem}")]
    Address {
        /// The invalid address.
        url: String,
        /// Description of the problem.
        problem: String,
    },
    /// Two services with the same unique name were published on one server.
    #[error("{0} is published twice")]
    Duplicate(String),
    /// A port could not be bound or a thread could not be started.
    #[error("{addr}: {error}")]
    Io {
        /// The address involved.
        addr: String,
        /// The underlying I/O error.
        error: std::io::Error,
    },
}
