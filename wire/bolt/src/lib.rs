//! Encoding and decoding of SOFABolt frames, versions 1 and 2, without I/O.
//!
//! Start at [`decode`], which returns a [`Frame`] that borrows from the start of a receive buffer,
//! or reports how many bytes are needed. [`FrameWriter`] appends a frame to a buffer. [`HeaderMap`]
//! reads the key-value header that SOFARPC puts into a frame. Connections, heartbeats and timeouts
//! are in `diwan-core-net`.

mod decode;
mod frame;
#[doc(hidden)]
pub mod fuzz;
mod header;
mod status;
mod write;

pub use decode::{DecodeError, Decoded, FRAME_BYTES_MAX_DEFAULT, OversizedFrame, decode};
pub use frame::{Command, Frame, Head, Kind, Version};
pub use header::{HeaderError, HeaderMap, write_entry};
pub use status::Status;
pub use write::{FrameTooLarge, FrameWriter};
