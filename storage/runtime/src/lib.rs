//! Runtime for Raft groups: networking, timers, the write-ahead log and snapshot files.
//!
//! Start reading at `start`, which creates a [`Node`]. A node runs its groups, connections and
//! timers on one worker thread. A separate disk thread writes the log with group commit. Snapshots
//! are stored in files. With [`NodeOptions::entries_thread`], the groups that keep their entries run
//! on a second worker thread (see `companion`).
//!
//! Members use JRaft's protocol, so a group may include JRaft nodes. The node also implements
//! JRaft's CLI service, for which [`CliClient`] is the client. Application handlers on the same
//! port can propose commands and wait for read barriers. A cluster token or TLS restricts who may
//! act as a member.
//!
//! # Design
//!
//! - Services communicate over the members' connections (`NodeHandle::serve` and `call`, with
//!   classes that start with `diwan.`), so they share one port, token and TLS setup. Any node
//!   forwards a proposal to the leader (`NodeHandle::propose`).
//! - Syncs run on their own thread. Syncing on the node's thread would save two thread switches per
//!   isolated write, but a hanging disk would then also stop heartbeats.
//! - The logs are written through the page cache, because `O_DIRECT` is no faster than append and
//!   fdatasync.

#![warn(missing_docs)]

mod address_filter;
mod admission;
mod attachments;
mod cli;
mod cli_client;
pub mod clock;
mod clock_exchange;
mod companion;
mod copy;
mod dial;
mod directory;
mod disk;
mod disk_priority;
mod entries;
mod error;
mod external_log;
mod fetch;
mod group;
mod handle;
mod handler;
mod integrity;
mod members;
mod metrics;
mod node;
mod peers;
mod relocate;
mod rename;
mod retention;
mod service;
mod snapshot;
mod start;
mod stopped;
mod traffic;
mod unwind_safety;
mod version;
mod watch;

pub use address_filter::NAME_CLASS;
pub use admission::{JraftAddress, JraftAddressError};
pub use cli_client::{CliClient, CliError};
pub use clock::NodeClock;
pub use clock_exchange::LogClock;
pub use copy::{CopyError, LogCopy, LogReader, attachment_directory};
pub use dial::NodeTls;
pub use directory::{DirectoryError, OF_FILE_SYSTEM, is_half_copied, node_of};
pub use diwan_core_metrics::HistogramState;
pub use diwan_core_net::TlsError;
pub use diwan_storage_replica::hello::{ClusterToken, TokenError};
pub use entries::EntryReader;
pub use error::StartError;
pub use group::GroupOptions;
pub use handle::NodeHandle;
pub use handler::AppHandler;
pub use integrity::{
    AttachmentChecksum, Damage, DamageKind, DamageList, IntegrityMetrics, ScrubOptions,
};
pub use metrics::{DiskMetrics, GroupMetrics, NodeMetrics};
pub use node::Node;
pub use relocate::relocate_entries;
pub use rename::rename;
pub use service::{ProposeError, ServiceError, ServiceHandler, ServiceReply};
pub use start::{NodeOptions, random, start};
pub use stopped::{NewSnapshot, Stopped, StoppedLog};
