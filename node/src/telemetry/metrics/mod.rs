//! Metrics of a node's Raft groups, write-ahead logs and node port.

pub(crate) mod archive;
pub(crate) mod external_logs;
mod integrity;
pub(crate) mod logins;

use diwan_core_metrics::Readings;
use diwan_storage_raft::Role;
use diwan_storage_runtime::{DiskMetrics, GroupMetrics, NodeMetrics};

/// A metric family with one sample per group: name, help text and value function.
type GroupMetricFamily = (&'static str, &'static str, fn(&GroupMetrics) -> u64);

const GROUP_METRICS: &[GroupMetricFamily] = &[
    ("diwan_raft_term", "Highest term seen", |g| g.status.term),
    (
        "diwan_raft_leading",
        "1 if this node is the leader and has applied all entries from earlier terms",
        |g| g.leading.into(),
    ),
    (
        "diwan_raft_commit_index",
        "Highest log index known to be committed",
        |g| g.status.committed,
    ),
    ("diwan_raft_applied_index", "Last applied index", |g| {
        g.status.applied
    }),
    ("diwan_raft_last_index", "Last index of the log", |g| {
        g.status.last.index
    }),
    (
        "diwan_raft_durable_index",
        "Last log index that is synced to disk",
        |g| g.status.stable,
    ),
    (
        "diwan_raft_snapshot_index",
        "Last index in the newest snapshot",
        |g| g.snapshot_index,
    ),
    (
        "diwan_raft_snapshot_writing",
        "1 while a snapshot is being written",
        |g| g.snapshot_busy.into(),
    ),
    (
        "diwan_raft_snapshot_loading",
        "1 while a fetched snapshot is being loaded",
        |g| g.snapshot_loading.into(),
    ),
    (
        "diwan_raft_snapshot_fetched_bytes",
        "Bytes of the snapshot that is being fetched",
        |g| g.snapshot_fetched_bytes,
    ),
    (
        "diwan_raft_snapshots_taken_total",
        "Snapshots written by this node",
        |g| g.snapshots_taken,
    ),
    (
        "diwan_raft_snapshots_offered_total",
        "Snapshots offered to followers",
        |g| g.status.counters.snapshots_offered,
    ),
    (
        "diwan_raft_snapshots_installed_total",
        "Snapshots installed on this node",
        |g| g.status.counters.snapshots_installed,
    ),
    (
        "diwan_raft_silent",
        "1 while the group is quiescent: idle, with heartbeats suspended",
        |g| g.status.quiesced.into(),
    ),
    (
        "diwan_raft_version",
        "Command format version that the log uses",
        |g| g.versions.log.into(),
    ),
    (
        "diwan_raft_program_version",
        "Highest command format version that this binary supports",
        |g| g.versions.program.into(),
    ),
    ("diwan_log_sessions", "Open sessions", |g| g.sessions),
    ("diwan_raft_proposals_open", "Proposals in flight", |g| {
        g.proposals_open
    }),
    (
        "diwan_raft_cache_bytes",
        "Bytes of log entries cached in memory",
        |g| g.status.cache_bytes as u64,
    ),
    (
        "diwan_raft_elections_total",
        "Elections started by this member",
        |g| g.status.counters.elections,
    ),
    (
        "diwan_raft_pre_votes_total",
        "Pre-vote rounds started by this member",
        |g| g.status.counters.pre_votes,
    ),
    (
        "diwan_raft_step_downs_total",
        "Times this member stepped down as leader because it lost contact with the majority",
        |g| g.status.counters.step_downs_without_majority,
    ),
    (
        "diwan_raft_changes_total",
        "Membership changes started",
        |g| g.status.counters.changes,
    ),
    (
        "diwan_raft_transfers_total",
        "Leadership transfers started",
        |g| g.status.counters.transfers,
    ),
    (
        "diwan_raft_commit_messages_total",
        "Empty AppendEntries requests sent only to advance a follower's commit index",
        |g| g.status.counters.commit_messages,
    ),
    (
        "diwan_raft_appends_rejected_total",
        "AppendEntries requests rejected because they did not match this member's log",
        |g| g.status.counters.rejected_appends,
    ),
    (
        "diwan_raft_stale_terms_total",
        "Messages received with a stale term",
        |g| g.status.counters.stale_terms,
    ),
    (
        "diwan_raft_answers_without_request_total",
        "Responses that matched no pending request",
        |g| g.status.counters.answers_without_request,
    ),
    (
        "diwan_raft_strangers_total",
        "Vote and read requests from nodes that are not members",
        |g| g.status.counters.not_members,
    ),
    (
        "diwan_raft_malformed_total",
        "Requests with gaps between entries or out-of-range numbers",
        |g| g.status.counters.malformed,
    ),
    (
        "diwan_raft_two_leaders_total",
        "Requests received from a second leader in the same term",
        |g| g.status.counters.two_leaders,
    ),
    (
        "diwan_raft_committed_conflicts_total",
        "Received entries that conflicted with a committed entry",
        |g| g.status.counters.committed_conflicts,
    ),
    (
        "diwan_raft_other_groups_total",
        "Requests from the leader of a different group, received while this node has its own log",
        |g| g.status.counters.other_groups,
    ),
    (
        "diwan_raft_cluster_conflict",
        "1 while a conflict with another cluster is unresolved",
        |g| (g.status.displaced_by.is_some() || !g.status.foreign_members.is_empty()).into(),
    ),
    (
        "diwan_raft_abstentions_total",
        "Votes withheld because this member has an empty log and the candidate does not",
        |g| g.status.counters.abstentions,
    ),
    (
        "diwan_raft_followers_lost_log_total",
        "Times a follower was found to have lost entries that it had acknowledged",
        |g| g.status.counters.followers_lost_log,
    ),
];

const ROLE_NAMES: [(Role, &str); 4] = [
    (Role::Follower, "follower"),
    (Role::PreCandidate, "pre-candidate"),
    (Role::Candidate, "candidate"),
    (Role::Leader, "leader"),
];

/// Returns the name of a Raft role.
pub(crate) fn role_name(role: Role) -> &'static str {
    ROLE_NAMES
        .iter()
        .find(|(candidate, _)| *candidate == role)
        .map_or("?", |(_, name)| name)
}

/// Statistics of the node port: the number of open connections, and counters by name.
pub(crate) type ConnectionStats = (u64, Vec<(&'static str, u64)>);

/// Adds the metrics of the node's Raft groups, disks, replication and node port.
pub(crate) fn read_node_metrics(
    node: &NodeMetrics,
    connections: Option<ConnectionStats>,
    readings: &Readings,
) {
    for group_metrics in &node.groups {
        read_group_metrics(group_metrics, readings);
    }

    integrity::read_integrity_metrics(node.integrity, readings);
    read_disk_metrics("wal", &node.disk, readings);
    if let Some(entries) = &node.entries_disk {
        read_disk_metrics("entries", entries, readings);
    }

    read_replication_metrics(node, readings);

    if let Some((open, counters)) = connections {
        let help = "Open connections on the node port";
        readings.add("diwan_net_connections", help, &[], open as f64);
        for (name, value) in counters {
            let help = format!("{} (diwan_core_net::Stats)", name.replace('_', " "));
            readings.add(&format!("diwan_net_{name}_total"), &help, &[], value as f64);
        }
    }
}

fn read_replication_metrics(node: &NodeMetrics, readings: &Readings) {
    let (batches, messages) = node.batches_sent;
    let figures = [
        (
            "batches_sent_total",
            "Frames sent to other Diwan nodes that batch messages of several groups",
            batches,
        ),
        (
            "batched_messages_total",
            "Messages sent in batch frames",
            messages,
        ),
        (
            "malformed_total",
            "Messages that could not be decoded",
            node.malformed,
        ),
        (
            "damaged_entries_total",
            "Requests rejected because an entry had a checksum mismatch",
            node.damaged_entries,
        ),
        (
            "cache_bytes",
            "Bytes of log entries cached in memory, across all groups",
            node.held.cache_bytes as u64,
        ),
        (
            "cache_trims_total",
            "Times cached entries were evicted because the node's cache limit was exceeded",
            node.cache_trims,
        ),
        (
            "uncommitted_bytes",
            "Bytes of uncommitted entries proposed on this node, across all groups",
            node.held.uncommitted_bytes as u64,
        ),
        (
            "snapshots_damaged_total",
            "Fetched snapshots with a checksum mismatch",
            node.snapshots_damaged,
        ),
        (
            "snapshot_pieces_delayed_total",
            "Snapshot chunk requests that were throttled and had to be retried",
            node.pieces_delayed,
        ),
        (
            "unknown_groups_total",
            "Requests for a group or member that does not exist on this node",
            node.unknown_groups,
        ),
        (
            "refused_steps_total",
            "Requests from members that a Raft group rejected",
            node.refused_steps,
        ),
        (
            "untokened_total",
            "Requests rejected because the connection was not authenticated with the cluster token",
            node.untokened,
        ),
        (
            "address_rejected_total",
            "Requests rejected because of their source address, on a node with a login but no cluster token",
            node.address_rejected,
        ),
        (
            "hellos_refused_total",
            "Inbound connections that failed the cluster token handshake",
            node.hellos_refused,
        ),
        (
            "hellos_failed_total",
            "Outbound connections that failed the cluster token handshake",
            node.hellos_failed,
        ),
    ];
    readings.add_all("diwan_node_", figures);
}

/// Adds the metrics of one Raft group. Those of the other members exist only on the leader.
fn read_group_metrics(group: &GroupMetrics, readings: &Readings) {
    let label = ("group", &*group.name);
    let status = &group.status;
    for (name, help, value) in GROUP_METRICS {
        readings.add(name, help, &[label], value(group) as f64);
    }

    for (role, name) in ROLE_NAMES {
        let help = "1 for the member's current Raft role, otherwise 0";
        let value = f64::from(status.role == role);
        readings.add("diwan_raft_role", help, &[label, ("role", name)], value);
    }

    let (not_leader, busy) = group.proposals_refused;
    for (reason, value) in [("not_leader", not_leader), ("busy", busy)] {
        readings.add(
            "diwan_raft_proposals_refused_total",
            "Rejected proposals, by reason",
            &[label, ("reason", reason)],
            value as f64,
        );
    }

    readings.add(
        "diwan_log_clock_ahead_seconds",
        "How far the leader's wall clock is ahead of the log's time; leader only",
        &[label],
        group.clock_ahead_us as f64 / 1e6,
    );

    for peer in &status.peers {
        let labels = [label, ("peer", &peer.peer.to_string())];
        for (name, help, value) in [
            (
                "diwan_raft_peer_lag_entries",
                "Entries that a member has not acknowledged yet; leader only",
                status.last.index.saturating_sub(peer.matched) as f64,
            ),
            (
                "diwan_raft_peer_silent_seconds",
                "Time since a member's last response; leader only",
                peer.silent.as_secs_f64(),
            ),
            (
                "diwan_raft_peer_inflight",
                "AppendEntries requests in flight to a member; leader only",
                peer.inflight as f64,
            ),
        ] {
            readings.add(name, help, &labels, value);
        }
    }
}

/// Adds the metrics of a write-ahead log: the node's main one, or the one for groups that retain
/// their entries.
fn read_disk_metrics(log: &str, disk: &DiskMetrics, readings: &Readings) {
    let prefix = format!("diwan_{log}_");
    for (name, help, state) in [
        (
            "sync_seconds",
            "Duration of an fdatasync",
            &disk.sync_seconds,
        ),
        (
            "batch_writes",
            "Writes made durable by one fdatasync",
            &disk.batch_writes,
        ),
        (
            "batch_bytes",
            "Bytes made durable by one fdatasync",
            &disk.batch_bytes,
        ),
    ] {
        let name = format!("{prefix}{name}");
        readings.add_histogram(&name, help, &state.buckets, state.count, state.sum);
    }

    let wal = &disk.wal;
    let figures = [
        (
            "live_bytes",
            "Bytes of records that are still needed",
            wal.live_bytes,
        ),
        (
            "disk_bytes",
            "Total size of the log's files",
            wal.disk_bytes,
        ),
        ("segments", "Segments in use", wal.segments),
        ("spares", "Preallocated spare segment files", wal.spares),
        (
            "full",
            "1 while the disk has no space for another segment",
            wal.full.into(),
        ),
        (
            "batches_total",
            "Batches written, including compaction batches",
            wal.batches,
        ),
        (
            "written_bytes_total",
            "Bytes written, including padding",
            wal.written_bytes,
        ),
        ("syncs_total", "Completed syncs", wal.syncs),
        (
            "rewrites_total",
            "Live records rewritten by compaction",
            wal.rewrites,
        ),
        (
            "rewritten_bytes_total",
            "Bytes rewritten by compaction",
            wal.rewritten_bytes,
        ),
        ("segments_freed_total", "Segments freed", wal.segments_freed),
        ("files_made_total", "Segment files created", wal.files_made),
        (
            "files_removed_total",
            "Segment files deleted",
            wal.files_removed,
        ),
        (
            "stalls_total",
            "Writes that waited for the next segment",
            wal.stalls,
        ),
        (
            "refused_full_total",
            "Batches rejected because the disk was full",
            wal.refused_full,
        ),
        (
            "torn_batches_total",
            "Incomplete batches discarded at startup",
            wal.torn_batches,
        ),
        (
            "torn_bytes_total",
            "Bytes of incomplete batches discarded at startup",
            wal.torn_bytes,
        ),
    ];
    readings.add_all(&prefix, figures);
}
