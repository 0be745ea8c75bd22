//! Generic invocation: calls an RPC method with JSON arguments and without a generated client.
//! `diwan call` and saga participants use it.

mod method;
mod signature;
mod types_file;
mod unwind_safety;

pub use method::{CallError, MethodCall, SignatureCache};
pub use signature::{UnclosedSignature, parse_method, parse_service};
pub use types_file::{TypesFileError, read_types};
