//! Metrics of a node.
//!
//! All counters are updated on the node's thread. The disk thread reports its statistics with each
//! durable batch, so the write path takes no lock.

use std::cell::Cell;

use diwan_core_metrics::{Histogram, HistogramState};
use diwan_storage_log::LogTime;
use diwan_storage_log::provider::Versions;
use diwan_storage_raft::{PeerId, Status};
use diwan_storage_replica::ResourceUsage;

use crate::disk::SyncStats;

/// Current state of a node and its counters since startup.
#[derive(Clone, Debug)]
pub struct NodeMetrics {
    /// ID of this node.
    pub id: PeerId,
    /// Metrics of each group, sorted by name.
    pub groups: Vec<GroupMetrics>,
    /// Metrics of the main write-ahead log.
    pub disk: DiskMetrics,
    /// Metrics of the write-ahead log for groups that retain their entries, if there is one.
    pub entries_disk: Option<DiskMetrics>,
    /// Number of message batches sent to Diwan nodes, and number of messages in them.
    pub batches_sent: (u64, u64),
    /// Number of messages that could not be decoded.
    pub malformed: u64,
    /// Number of requests rejected because an entry had a wrong checksum.
    pub damaged_entries: u64,
    /// Number of requests for groups or members that this node does not host.
    pub unknown_groups: u64,
    /// Number of requests that a group rejected, for example from non-members or because of gaps or
    /// conflicts.
    pub refused_steps: u64,
    /// Number of requests rejected because the connection had not authenticated with the cluster
    /// token.
    pub untokened: u64,
    /// Requests rejected because of their source address, see [`crate::NodeOptions::members_only`].
    pub address_rejected: u64,
    /// Number of inbound token handshakes that this node rejected.
    pub hellos_refused: u64,
    /// Number of outbound token handshakes that failed.
    pub hellos_failed: u64,
    /// Total resource usage of all groups.
    pub held: ResourceUsage,
    /// Number of times that entry caches were trimmed to fit the node's memory limit.
    pub cache_trims: u64,
    /// Number of fetched snapshots with a wrong checksum.
    pub snapshots_damaged: u64,
    /// Number of snapshot chunk requests that this node throttled.
    pub pieces_delayed: u64,
    /// Results of verification and repair.
    pub integrity: crate::IntegrityMetrics,
}

impl NodeMetrics {
    /// Adds the groups, the log and the counters of the node's second thread.
    pub(crate) fn with_companion(mut self, companion: Self) -> Self {
        self.groups.extend(companion.groups);
        self.groups.sort_by(|a, b| a.name.cmp(&b.name));
        self.entries_disk = Some(companion.disk);

        self.batches_sent.0 += companion.batches_sent.0;
        self.batches_sent.1 += companion.batches_sent.1;
        self.malformed += companion.malformed;
        self.damaged_entries += companion.damaged_entries;
        self.unknown_groups += companion.unknown_groups;
        self.refused_steps += companion.refused_steps;
        self.untokened += companion.untokened;
        self.hellos_failed += companion.hellos_failed;

        self.held.cache_bytes += companion.held.cache_bytes;
        self.held.uncommitted_bytes += companion.held.uncommitted_bytes;
        self.held.proposals += companion.held.proposals;
        self.held.log_entries += companion.held.log_entries;

        self.cache_trims += companion.cache_trims;
        self.snapshots_damaged += companion.snapshots_damaged;
        self.pieces_delayed += companion.pieces_delayed;
        self
    }
}

/// Metrics of one group on a node.
#[derive(Clone, Debug)]
pub struct GroupMetrics {
    /// Name of the group.
    pub name: String,
    /// Raft status of the local member.
    pub status: Status,
    /// Whether this node is the leader and has applied all entries of earlier terms.
    pub leading: bool,
    /// Log time of the applied state. Zero in a plain log.
    pub time: LogTime,
    /// Active and supported command versions.
    pub versions: Versions,
    /// Microseconds by which this node's wall clock is ahead of the log time. On a follower, the
    /// value from when it was last the leader.
    pub clock_ahead_us: i64,
    /// Number of open sessions.
    pub sessions: u64,
    /// Number of pending proposals.
    pub proposals_open: u64,
    /// Number of rejected proposals: because this node is not the leader, and for other reasons
    /// such as overload.
    pub proposals_refused: (u64, u64),
    /// Last index in the newest snapshot, or 0 if there is none.
    pub snapshot_index: u64,
    /// Whether a snapshot is being written.
    pub snapshot_busy: bool,
    /// Whether the state machine is loading a snapshot.
    pub snapshot_loading: bool,
    /// Number of snapshots taken on this node.
    pub snapshots_taken: u64,
    /// Bytes downloaded of the snapshot being fetched, or 0 if no fetch is in progress.
    pub snapshot_fetched_bytes: u64,
}

/// Metrics of a write-ahead log and its disk thread.
#[derive(Clone, Debug)]
pub struct DiskMetrics {
    /// Duration of each fdatasync, in seconds.
    pub sync_seconds: HistogramState,
    /// Number of group writes per fdatasync.
    pub batch_writes: HistogramState,
    /// Number of bytes per fdatasync.
    pub batch_bytes: HistogramState,
    /// WAL statistics, at most one second older than the newest batch.
    pub wal: diwan_storage_wal::Stats,
}

const SYNC_MICROS_BUCKETS: &[u64] = &[
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000,
];
const WRITES_BUCKETS: &[u64] = &[1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];
const BYTES_BUCKETS: &[u64] = &[
    4 << 10,
    16 << 10,
    64 << 10,
    256 << 10,
    1 << 20,
    4 << 20,
    16 << 20,
];

/// Statistics accumulated from the disk thread's reports.
#[derive(Debug)]
pub(crate) struct DiskHistograms {
    sync: Histogram,
    writes: Histogram,
    bytes: Histogram,
    wal: Cell<diwan_storage_wal::Stats>,
}

impl DiskHistograms {
    pub(crate) fn new(wal: diwan_storage_wal::Stats) -> Self {
        Self {
            sync: Histogram::unregistered(SYNC_MICROS_BUCKETS),
            writes: Histogram::unregistered(WRITES_BUCKETS),
            bytes: Histogram::unregistered(BYTES_BUCKETS),
            wal: Cell::new(wal),
        }
    }

    pub(crate) fn record(&self, synced: Option<&SyncStats>, wal: Option<diwan_storage_wal::Stats>) {
        if let Some(synced) = synced {
            self.sync.observe(synced.sync_micros);
            self.writes.observe(synced.writes);
            self.bytes.observe(synced.bytes);
        }
        if let Some(wal) = wal {
            self.wal.set(wal);
        }
    }

    pub(crate) fn to_metrics(&self) -> DiskMetrics {
        DiskMetrics {
            sync_seconds: self.sync.state(1e6),
            batch_writes: self.writes.state(1.0),
            batch_bytes: self.bytes.state(1.0),
            wal: self.wal.get(),
        }
    }
}
