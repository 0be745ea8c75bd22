//! The wire protocols of RocketMQ clients, without I/O.
//!
//! Remoting clients send [`Command`]s over TCP, with a JSON or binary header, and receive
//! [`Message`]s in a binary format. RocketMQ 5 clients use gRPC; see [`proto`].

pub mod batch_ack;
pub mod codes;
mod command;
mod compression;
pub mod fuzz;
pub mod json;
mod message;
pub mod name_server;
mod names;
mod properties;
pub mod proto;
mod route;
mod share;
mod signature;

pub use command::{
    COMMAND_BYTES_MAX, Command, Decoded, Fields, Form, FrameError, Language, decode,
};
pub use compression::{Compression, DecompressError};
pub use message::{BatchError, Message, MessageError, OffsetId, body_crc, split_batch, sys_flag};
pub use names::{GROUP_BYTES_MAX, NameError, TOPIC_BYTES_MAX, check_group, check_topic};
pub use properties::{Properties, key};
pub use route::{Broker, Route, queue_key};
pub use share::assigned_queues;
