//! The messages and header values of Triple, which is gRPC with a wrapper for Java objects.
//!
//! [`Deframer`] splits the data of an HTTP/2 stream into messages. [`RequestWrapper`] and
//! [`ResponseWrapper`] are the messages of a method that has no protobuf types. The crate performs
//! no I/O.
//!
//! Sources: `grpc/grpc:doc/PROTOCOL-HTTP2.md`,
//! `apache/dubbo:dubbo-rpc/dubbo-rpc-triple/src/main/java/org/apache/dubbo/rpc/protocol/tri` and
//! `sofastack/sofa-rpc:remoting/remoting-triple`.

#![warn(missing_docs)]

mod framing;
#[doc(hidden)]
pub mod fuzz;
pub mod names;
mod status;
mod trailers;
mod wrapper;

pub use framing::{Deframer, FramingError, compress_message, frame_message};
pub use status::{Code, Status, format_timeout, parse_timeout};
pub use trailers::{
    code_for_http_error, http_status_for_code, insert_encoded_status, insert_status, read_status,
    success_trailers,
};
pub use wrapper::{RequestWrapper, ResponseWrapper, WrapperError};
