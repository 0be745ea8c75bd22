//! A proxy that serves one or more MySQL or MariaDB servers at one address, using ShardingSphere's
//! configuration format.
//!
//! # Design
//!
//! - With one database, each client has a dedicated server connection, opened with the client's
//!   capabilities. Session variables, prepared statements and locks stay on that connection, and
//!   rows are relayed unchanged. The handshake carries the server's connection ID, so `KILL` and
//!   `CONNECTION_ID()` work as usual.
//! - With several databases, the proxy manages the session (`session/`) and commits transactions
//!   (`xa/`). `diwan-proxy-sharding` routes the statements, and `live/` changes the rules.
//!   `moves/` copies the rows to other shards while clients use them.
//!
//! Start reading at `serve.rs`, which accepts clients and selects one of the two modes.

pub mod admin;
mod backend;
mod cluster;
mod config;
mod live;
mod login;
mod moves;
mod packets;
mod relay;
mod relay_idle;
mod serve;
mod session;
#[cfg(test)]
mod sim;
mod single;
mod statistics;
mod status;
mod table_reader;
mod xa;

pub use backend::PoolCounts;
pub use cluster::{Finding, RowReport, StartError, StartOptions, check_rows, survey_servers};
pub use config::{
    DataSource, Diagnostic, FederationBudget, Group, InTransaction, LoadBalancer, LogicalDatabase,
    ServerKey, Settings, Severity, TransactionKind, User, load_settings,
};
pub use diwan_service_db_decisions::{NODE_CLASS, read_reply, write_request};
/// Request and response types of the store that holds the shared decision logs.
pub use diwan_storage_external_protocol::{Reply as LogReply, Request as LogRequest};
pub use live::ChangeError;
pub use serve::{ClientTotals, Proxy};
pub use status::{DatabaseStatus, OpenTransaction, ResolveError, TransactionTotals};
pub use table_reader::{NamedRow, ReadError, TableReader};
pub use xa::{LogFuture, LogStore, OpenError, SharedLogs, TransactionId};
