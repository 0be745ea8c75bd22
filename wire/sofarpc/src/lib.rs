//! SOFARPC requests and responses inside Bolt frames, for every codec and without I/O.
//!
//! Start at [`Request::read`], which returns the service and method names and leaves a decoder at
//! the arguments. [`write_request`] and the other `write_*` functions encode frames.
//! [`read_response`] distinguishes return values, exceptions and framework errors, as SOFARPC does.

mod classes;
mod error;
#[doc(hidden)]
pub mod fuzz;
pub mod names;
mod request;
mod response;
mod unique_name;
mod write;

pub use error::{Error, Result};
pub use request::Request;
pub use response::{CallResult, read_response};
pub use unique_name::unique_name;
pub use write::{
    RequestHead, write_entries, write_error, write_exception, write_failure, write_message,
    write_request, write_value,
};
