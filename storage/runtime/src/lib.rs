//! The real world of Raft groups. A [`Node`] keeps its groups, its connections and its timers on one worker thread, writes
//! its log on a disk thread of its own that syncs once for everything that gathered meanwhile, and keeps snapshots in files.
//! Members speak JRaft's protocol, so that a group may have JRaft's own nodes among them; JRaft's command-line service works
//! against it, and [`CliClient`] is that service's client. Handlers of other requests on the same port get the node and propose, or read behind a barrier.
//! With a cluster token, and with TLS, only those who know or hold it are members.
//!
//! # Why it is so
//! - Services of nodes speak over the members' connections (`NodeHandle::serve`, `call`; classes that begin with `diwan.`): one port,
//!   one token and one TLS for all of them. A proposal finds its leader from any node (`NodeHandle::propose`).
//! - Syncs have a thread of their own. A node that synced by itself would save two changes of threads for a lone write, and be
//!   silent, heartbeats included, while a disk hangs.
//! - Files are written through the page cache: O_DIRECT is no faster than append and fdatasync.

#![warn(missing_docs)]

mod address_filter;
mod admission;
mod cli;
mod cli_client;
pub mod clock;
mod clock_exchange;
mod copy;
mod dial;
mod directory;
mod disk;
mod entries;
mod error;
mod external_log;
mod fetch;
mod group;
mod handler;
mod members;
mod metrics;
mod node;
mod peers;
mod rename;
mod retention;
mod service;
mod snapshot;
mod start;
mod stopped;
mod traffic;
mod version;
mod watch;

pub use address_filter::NAME_CLASS;
pub use admission::{JraftAddress, JraftAddressError};
pub use cli_client::{CliClient, CliError};
pub use clock::NodeClock;
pub use clock_exchange::LogClock;
pub use copy::{CopyError, LogCopy};
pub use dial::NodeTls;
pub use directory::{DirectoryError, OF_FILE_SYSTEM, is_half_copied, node_of};
pub use diwan_metrics::HistogramState;
pub use diwan_net::TlsError;
pub use diwan_replica::hello::{ClusterToken, TokenError};
pub use entries::EntryReader;
pub use error::StartError;
pub use group::GroupOptions;
pub use handler::AppHandler;
pub use metrics::{DiskMetrics, GroupMetrics, NodeMetrics};
pub use node::Node;
pub use rename::rename;
pub use service::{ProposeError, ServiceError, ServiceHandler, ServiceReply};
pub use start::{NodeHandle, NodeOptions, random, start};
pub use stopped::{NewSnapshot, Stopped, StoppedLog};
