//! Logs on etcd and PostgreSQL in the real world: clients that carry the protocol's requests out on an engine, and what drives
//! the protocol over them.
//!
//! # Why it is so
//! - A log is a Raft group of ours, or stands in an engine: services see no difference. The node's thread drives each log as a
//!   `ExternalLog`, so that proposals and reads find it as they find a group.
//! - A log keeps its indexes when it moves: what a group's log holds beside commands is an empty command in an engine, so that
//!   sessions, archives and answers mean the same there. What is copied counts when the copy says so (the owner's nonce, a line in
//!   the `node` file), not before.

#![warn(missing_docs)]

mod address;
mod client;
mod copy;
mod etcd;
mod host;
mod logs;
mod postgres;
mod spread;

pub use address::{Address, AddressError, EtcdAddress, PostgresAddress, SslCheck, TlsFiles, User};
pub use client::Client;
pub use copy::{Copied, CopyError, copy, copy_to_engine, copy_to_node};
pub use diwan_external_protocol::Failure;
pub use host::{Counts, Host, LogOptions, LogStatus, Options};
pub use logs::Logs;
