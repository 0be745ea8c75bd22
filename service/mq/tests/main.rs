//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod clock;
mod compaction;
mod groups;
mod log;
mod messages;
mod mixed;
mod worlds;
