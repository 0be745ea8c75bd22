//! The database proxy: one address in front of one or several MySQL or MariaDB servers, by ShardingSphere's configuration.
//!
//! # Why it is so
//! - Behind one database a client has a connection of its own there, which is made with what that client can do: whatever a session sets,
//!   prepares or locks is there, and rows pass as they are. The greeting has the number that the database gave: `KILL` and `CONNECTION_ID()`
//!   mean what they say.
//! - Behind several databases the session is the proxy's (`session/`), and so is the end of a transaction (`xa/`). Where a statement goes is
//!   decided by `diwan-sharding`.

pub mod admin;
mod backend;
mod cluster;
mod config;
mod login;
mod node;
mod packets;
mod quiet;
mod relay;
pub mod role;
mod serve;
mod session;
#[cfg(test)]
mod sim;
mod single;
mod status;
mod xa;

pub use backend::PoolCounts;
pub use cluster::{StartError, StartOptions};
pub use config::{
    DataSource, Diagnostic, Group, InTransaction, LoadBalancer, ServerKey, Settings,
    TransactionKind, User, load,
};
/// What whoever keeps shared logs is asked, and answers.
pub use diwan_external_protocol::{Reply as LogReply, Request as LogRequest};
pub use node::{NODE_CLASS, NodeLogStatus, NodeLogs, read_reply, write_request};
pub use serve::{Proxy, Totals};
pub use status::{DatabaseStatus, OpenTransaction, ResolveError, TransactionTotals};
pub use xa::{LogFuture, LogStore, OpenError, SharedLogs, TransactionId};
