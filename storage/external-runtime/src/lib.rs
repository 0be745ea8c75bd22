//! Runtime for logs in an external log store: clients for etcd and PostgreSQL, and the host that
//! runs the log protocol over them.
//!
//! Start reading at `Logs`, which attaches external logs to a node.
//!
//! # Design
//!
//! - Services cannot tell whether a log is a Raft group or is kept in an external store. The node's
//!   thread runs each log as an `ExternalLog`, and proposals and reads are routed to it as they are
//!   to a group.
//! - A log keeps its indexes when it is copied. Raft entries other than commands become empty
//!   commands in the store, so sessions, archives and responses remain valid.
//! - A copy cannot be used until it is marked as complete. The marker is the owner's nonce in a
//!   store, and a line in the `node` file on disk.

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
pub use diwan_storage_external_protocol::Failure;
pub use host::{Counts, Host, LogOptions, LogStatus, Options};
pub use logs::Logs;
