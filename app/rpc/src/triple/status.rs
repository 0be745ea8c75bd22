//! The gRPC status that a method returns, and the error in which a consumer receives it.

use std::any::Any;
use std::fmt::Display;

use diwan_wire_hessian::{Throwable, Value};
use diwan_wire_triple::{Code, Status};

use crate::RpcError;

/// The class of an exception of which only a gRPC status was transmitted.
const STATUS_EXCEPTION: &str = "io.grpc.StatusRuntimeException";

/// Returns the status that a method's error stands for, if it is a [`Status`] or was made from one.
pub(crate) fn status_of(error: &dyn Any) -> Option<Status> {
    let status = match error.downcast_ref::<Status>() {
        Some(status) => Some(status.clone()),
        None => error.downcast_ref::<RpcError>()?.status(),
    };
    status.filter(|status| status.code != Code::OK)
}

pub(super) fn exception_of(status: &Status) -> Throwable {
    let message = if status.code == Code::UNKNOWN {
        status.message.clone()
    } else {
        status.to_string()
    };
    Throwable {
        fields: vec![
            ("code".to_owned(), Value::int(status.code.0.into())),
            ("description".to_owned(), Value::str(status.message.clone())),
        ],
        ..Throwable::new(STATUS_EXCEPTION, message)
    }
}

impl<E> RpcError<E> {
    /// Returns the gRPC status with which the method has failed. Returns `None` for an exception
    /// object, and for a failure that has a [`kind`](Self::kind).
    pub fn status(&self) -> Option<Status> {
        let Self::Thrown(thrown) = self else {
            return None;
        };
        let ([(_, code), (_, message)], STATUS_EXCEPTION) = (&thrown.fields[..], &*thrown.class)
        else {
            return None;
        };
        Some(Status::new(
            Code(code.as_i64()?.try_into().ok()?),
            message.as_str()?,
        ))
    }
}

impl From<Status> for RpcError {
    fn from(status: Status) -> Self {
        Self::Thrown(Box::new(exception_of(&status)))
    }
}

impl RpcError {
    /// Converts the error that a streaming method has returned.
    #[doc(hidden)]
    pub fn of_stream_method<E: Display + 'static>(error: E) -> Self {
        status_of(&error).map_or_else(|| Self::in_stream(error), Self::from)
    }
}
