//! The metrics of a node's groups, disks and port.

pub(crate) mod archive;
pub(crate) mod engine;

use diwan_metrics::Readings;
use diwan_raft::Role;
use diwan_runtime::{DiskMetrics, GroupMetrics, NodeMetrics};

/// A family with one sample for each group: name, help, value.
type PerGroup = (&'static str, &'static str, fn(&GroupMetrics) -> u64);

const PER_GROUP: &[PerGroup] = &[
    ("diwan_raft_term", "Newest term seen", |g| g.status.term),
    (
        "diwan_raft_leading",
        "1 if it leads and has applied everything proposed before",
        |g| g.leading.into(),
    ),
    (
        "diwan_raft_commit_index",
        "Last committed index known",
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
        "Last index of the log that is durable",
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
        "Snapshots written here",
        |g| g.snapshots_taken,
    ),
    (
        "diwan_raft_snapshots_offered_total",
        "Snapshots offered to followers",
        |g| g.status.counters.snapshots_offered,
    ),
    (
        "diwan_raft_snapshots_installed_total",
        "Snapshots installed here",
        |g| g.status.counters.snapshots_installed,
    ),
    (
        "diwan_raft_silent",
        "1 while the group is idle and its members send each other nothing",
        |g| g.status.quiesced.into(),
    ),
    ("diwan_raft_version", "Version of the log's commands", |g| {
        g.versions.log.into()
    }),
    (
        "diwan_raft_program_version",
        "Newest version of them that this program carries out",
        |g| g.versions.program.into(),
    ),
    ("diwan_log_sessions", "Open sessions", |g| g.sessions),
    (
        "diwan_raft_proposals_open",
        "Proposals without an outcome yet",
        |g| g.proposals_open,
    ),
    (
        "diwan_raft_cache_bytes",
        "Bytes of entries in memory",
        |g| g.status.cache_bytes as u64,
    ),
    (
        "diwan_raft_elections_total",
        "Elections this member stood for",
        |g| g.status.counters.elections,
    ),
    (
        "diwan_raft_pre_votes_total",
        "Pre-votes this member asked for",
        |g| g.status.counters.pre_votes,
    ),
    (
        "diwan_raft_step_downs_total",
        "Leaderships given up for want of a majority",
        |g| g.status.counters.step_downs_without_majority,
    ),
    (
        "diwan_raft_changes_total",
        "Membership changes begun",
        |g| g.status.counters.changes,
    ),
    (
        "diwan_raft_transfers_total",
        "Transfers of leadership begun",
        |g| g.status.counters.transfers,
    ),
    (
        "diwan_raft_commit_messages_total",
        "Empty messages sent to tell of a commit",
        |g| g.status.counters.commit_messages,
    ),
    (
        "diwan_raft_appends_rejected_total",
        "Requests for entries that did not fit this log",
        |g| g.status.counters.rejected_appends,
    ),
    (
        "diwan_raft_stale_terms_total",
        "Messages of an older term",
        |g| g.status.counters.stale_terms,
    ),
    (
        "diwan_raft_answers_without_request_total",
        "Answers nobody waited for",
        |g| g.status.counters.answers_without_request,
    ),
    (
        "diwan_raft_strangers_total",
        "Requests of candidates and readers that are no members",
        |g| g.status.counters.not_members,
    ),
    (
        "diwan_raft_malformed_total",
        "Requests with gaps or absurd numbers",
        |g| g.status.counters.malformed,
    ),
    (
        "diwan_raft_two_leaders_total",
        "Requests of a second leader in one term",
        |g| g.status.counters.two_leaders,
    ),
    (
        "diwan_raft_committed_conflicts_total",
        "Entries that contradicted a committed one",
        |g| g.status.counters.committed_conflicts,
    ),
    (
        "diwan_raft_other_groups_total",
        "Requests of a leader of another group to a node with a log of its own",
        |g| g.status.counters.other_groups,
    ),
    (
        "diwan_raft_cluster_conflict",
        "1 while a member of the group belongs to another cluster, or until that conflict is resolved",
        |g| (g.status.displaced_by.is_some() || !g.status.foreign_members.is_empty()).into(),
    ),
    (
        "diwan_raft_abstentions_total",
        "Votes that a member without a log did not give to one with a log",
        |g| g.status.counters.abstentions,
    ),
    (
        "diwan_raft_followers_lost_log_total",
        "Followers that lost what they had acknowledged",
        |g| g.status.counters.followers_lost_log,
    ),
];

const ROLES: [(Role, &str); 4] = [
    (Role::Follower, "follower"),
    (Role::PreCandidate, "pre-candidate"),
    (Role::Candidate, "candidate"),
    (Role::Leader, "leader"),
];

/// A role in one word.
pub(crate) fn role_name(role: Role) -> &'static str {
    ROLES
        .iter()
        .find(|(known, _)| *known == role)
        .map_or("?", |(_, name)| name)
}

/// The connections of the node's port: open now, and the counters by name.
pub(crate) type Connections = (u64, Vec<(&'static str, u64)>);

pub(crate) fn read(node: &NodeMetrics, connections: Option<Connections>, readings: &Readings) {
    for one in &node.groups {
        group(one, readings);
    }
    disk("wal", &node.disk, readings);
    if let Some(entries) = &node.entries_disk {
        disk("entries", entries, readings);
    }
    let (batches, messages) = node.batches_sent;
    let figures = [
        (
            "batches_sent_total",
            "Frames with messages of many groups, to nodes of ours",
            batches,
        ),
        (
            "batched_messages_total",
            "Messages in those frames",
            messages,
        ),
        (
            "malformed_total",
            "Messages that could not be read",
            node.malformed,
        ),
        (
            "damaged_entries_total",
            "Requests refused because an entry in them does not have its checksum",
            node.damaged_entries,
        ),
        (
            "cache_bytes",
            "Bytes of memory that entries of all groups take",
            node.held.cache_bytes as u64,
        ),
        (
            "cache_trims_total",
            "How often entries left memory because all groups together held too many",
            node.cache_trims,
        ),
        (
            "uncommitted_bytes",
            "Bytes of entries proposed here and not committed, of all groups",
            node.held.uncommitted_bytes as u64,
        ),
        (
            "snapshots_damaged_total",
            "Snapshots that were fetched and do not have their checksum",
            node.snapshots_damaged,
        ),
        (
            "snapshot_pieces_delayed_total",
            "Pieces of snapshots for which another member was told to come again",
            node.pieces_delayed,
        ),
        (
            "unknown_groups_total",
            "Requests for groups or members that are not here",
            node.unknown_groups,
        ),
        (
            "refused_steps_total",
            "Requests of members that a group refused",
            node.refused_steps,
        ),
        (
            "untokened_total",
            "Requests refused because their connection had not proved that it knows the cluster token",
            node.untokened,
        ),
        (
            "address_rejected_total",
            "Requests rejected because of their source address, on a node with a login but no cluster token",
            node.address_rejected,
        ),
        (
            "hellos_refused_total",
            "Connections of others that tried to prove it and failed",
            node.hellos_refused,
        ),
        (
            "hellos_failed_total",
            "Connections to others that did not prove it, or refused this node's proof",
            node.hellos_failed,
        ),
    ];
    readings.add_all("diwan_node_", figures);
    if let Some((open, counters)) = connections {
        let help = "Connections open on the node's port";
        readings.add("diwan_net_connections", help, &[], open as f64);
        for (name, value) in counters {
            let help = format!("{} (diwan_net::Stats)", name.replace('_', " "));
            readings.add(&format!("diwan_net_{name}_total"), &help, &[], value as f64);
        }
    }
}

fn group(group: &GroupMetrics, readings: &Readings) {
    let (label, status) = (("group", &*group.name), &group.status);
    for (name, help, value) in PER_GROUP {
        readings.add(name, help, &[label], value(group) as f64);
    }
    for (role, name) in ROLES {
        let help = "1 for what the member is doing";
        let value = f64::from(status.role == role);
        readings.add("diwan_raft_role", help, &[label, ("role", name)], value);
    }
    let (not_leader, busy) = group.proposals_refused;
    for (reason, value) in [("not_leader", not_leader), ("busy", busy)] {
        readings.add(
            "diwan_raft_proposals_refused_total",
            "Proposals that were not taken",
            &[label, ("reason", reason)],
            value as f64,
        );
    }
    readings.add(
        "diwan_log_clock_ahead_seconds",
        "Of a leader: how far its wall clock is ahead of the log's time",
        &[label],
        group.clock_ahead_us as f64 / 1e6,
    );
    for peer in &status.peers {
        let labels = [label, ("peer", &peer.peer.to_string())];
        for (name, help, value) in [
            (
                "diwan_raft_peer_lag_entries",
                "Of a leader: entries a member is not known to hold",
                status.last.index.saturating_sub(peer.matched) as f64,
            ),
            (
                "diwan_raft_peer_silent_seconds",
                "Of a leader: time since a member's last answer",
                peer.silent.as_secs_f64(),
            ),
            (
                "diwan_raft_peer_inflight",
                "Of a leader: requests for entries on their way to a member",
                peer.inflight as f64,
            ),
        ] {
            readings.add(name, help, &labels, value);
        }
    }
}

/// A write-ahead log: that of the node, or that of the groups that keep their entries.
fn disk(log: &str, disk: &DiskMetrics, readings: &Readings) {
    let prefix = format!("diwan_{log}_");
    for (name, help, state) in [
        ("sync_seconds", "Time of an fdatasync", &disk.sync_seconds),
        (
            "batch_writes",
            "Writes of groups made durable by one fdatasync",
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
        ("live_bytes", "Records that count", wal.live_bytes),
        ("disk_bytes", "All files of the log", wal.disk_bytes),
        ("segments", "Segments in use", wal.segments),
        ("spares", "Files ready to be the next segment", wal.spares),
        (
            "full",
            "1 while the disk has no room for a further file",
            wal.full.into(),
        ),
        (
            "batches_total",
            "Batches written, rewriting ones included",
            wal.batches,
        ),
        (
            "written_bytes_total",
            "Bytes written, padding included",
            wal.written_bytes,
        ),
        ("syncs_total", "Completed syncs", wal.syncs),
        ("rewrites_total", "Records rewritten forward", wal.rewrites),
        (
            "rewritten_bytes_total",
            "Bytes rewritten forward",
            wal.rewritten_bytes,
        ),
        (
            "segments_freed_total",
            "Segments that left the log",
            wal.segments_freed,
        ),
        ("files_made_total", "Files made", wal.files_made),
        ("files_removed_total", "Files given back", wal.files_removed),
        (
            "stalls_total",
            "Writes that waited for the next segment",
            wal.stalls,
        ),
        (
            "refused_full_total",
            "Batches refused because the disk was full",
            wal.refused_full,
        ),
        (
            "torn_batches_total",
            "Unsynced batches cut at the start",
            wal.torn_batches,
        ),
        (
            "torn_bytes_total",
            "Bytes of unsynced batches cut at the start",
            wal.torn_bytes,
        ),
    ];
    readings.add_all(&prefix, figures);
}
