//! The Dubbo2 protocol, without I/O.
//!
//! Start at [`decode`], which splits a stream into frames. [`RequestBody`] reads the called service
//! and skips the arguments to reach the attachments. The `write_*` functions append error
//! responses, heartbeats and read-only events. [`Invocation`] and [`read_result`] decode
//! whole calls in Hessian, for a provider and a consumer.
//!
//! Layout and constants:
//! `apache/dubbo:dubbo-remoting/dubbo-remoting-api/src/main/java/org/apache/dubbo/remoting/exchange/codec/ExchangeCodec.java` and `dubbo-rpc/dubbo-rpc-dubbo/src/main/java/org/apache/dubbo/rpc/protocol/dubbo/DubboCodec.java`.

mod attachment_map;
mod call;
mod fastjson2;
mod frame;
#[doc(hidden)]
pub mod fuzz;
mod request;
mod write;

pub use attachment_map::AttachmentMap;
pub use call::{
    CallResult, Invocation, NO_VERSION, ResultKind, jvm_descriptor, read_result, write_invocation,
    write_result,
};
pub use frame::{
    DecodeError, Decoded, FRAME_BYTES_MAX_DEFAULT, Frame, HEAD_BYTES, Head, Kind, MAGIC,
    OversizedFrame, Status, decode, set_id, set_serialization,
};
pub use request::{BodyError, RequestBody, RequestHead};
pub use write::{write_error, write_event, write_heartbeat, write_readonly};

/// Serialization ID of Hessian 2, which every Dubbo peer supports.
pub const HESSIAN2: u8 = 2;
/// Serialization ID of fastjson2's binary format.
pub const FASTJSON2: u8 = 23;
