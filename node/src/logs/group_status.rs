//! The state of a Raft group, in the form that the admin API and other nodes receive.

use diwan_storage_raft::PeerId;
use diwan_storage_runtime::GroupMetrics;
use diwan_wire_admin::logs::{RaftFollower, RaftGroup, RaftSnapshot};

use crate::telemetry::metrics::role_name;

/// Converts the state of a Raft group on `node` to its form in the admin API.
pub(crate) fn describe_group(node: &PeerId, group: &GroupMetrics) -> RaftGroup {
    let status = &group.status;
    let names = |peers: &[PeerId]| peers.iter().map(PeerId::to_string).collect::<Vec<_>>();
    let followers: Vec<RaftFollower> = status
        .peers
        .iter()
        .map(|peer| RaftFollower {
            peer: peer.peer.to_string(),
            state: peer.state.to_owned(),
            matched: peer.matched,
            lag: status.last.index.saturating_sub(peer.matched),
            inflight: peer.inflight,
            silent_ms: u64::try_from(peer.silent.as_millis()).unwrap_or(u64::MAX),
        })
        .collect();

    RaftGroup {
        node: node.to_string(),
        group: group.name.clone(),
        cluster_id: status.cluster_id.map(|id| id.to_string()),
        role: role_name(status.role).to_owned(),
        leading: group.leading,
        term: status.term,
        leader: status.leader.as_ref().map(PeerId::to_string),
        committed: status.committed,
        applied: status.applied,
        last: status.last.index,
        durable: status.stable,
        compacted: status.compacted.index,
        peers: names(&status.configuration.peers),
        learners: names(&status.configuration.learners),
        old_peers: names(&status.configuration.old_peers),
        followers,
        snapshot: RaftSnapshot {
            index: group.snapshot_index,
            taken: group.snapshots_taken,
            installed: status.counters.snapshots_installed,
            writing: group.snapshot_busy,
            loading: group.snapshot_loading,
            fetched_bytes: group.snapshot_fetched_bytes,
        },
        proposals_open: group.proposals_open,
        silent: status.quiesced,
        version: group.versions.log.into(),
        program_version: group.versions.program.into(),
        time_ms: group.time.0 / 1000,
        clock_ahead_s: group.clock_ahead_us / 1_000_000,
        sessions: group.sessions,
    }
}
