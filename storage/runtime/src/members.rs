//! Parsing and editing of member lists in the format of JRaft's CLI service.

use diwan_storage_raft::{Configuration, PeerId, PeerParseError};

/// Parses a list of peer IDs, ignoring JRaft's `/learner` suffix.
pub(crate) fn parse_peer_ids(names: &[String]) -> Result<Vec<PeerId>, PeerParseError> {
    names
        .iter()
        .map(|name| name.trim_end_matches("/learner").parse())
        .collect()
}

pub(crate) fn peer_names(peers: &[PeerId]) -> Vec<String> {
    peers.iter().map(PeerId::to_string).collect()
}

/// Returns `current` with the learners in `removed` taken out and those in `added` put in.
pub(crate) fn with_learners(
    current: &Configuration,
    added: &[PeerId],
    removed: &[PeerId],
) -> Configuration {
    let mut target = current.stable();
    target.learners.retain(|learner| !removed.contains(learner));
    for learner in added {
        if !target.learners.contains(learner) {
            target.learners.push(learner.clone());
        }
    }
    target
}

/// Returns `current` with `peers` as the voters. A learner that becomes a voter is removed from the
/// learners.
pub(crate) fn with_peers(current: &Configuration, peers: Vec<PeerId>) -> Configuration {
    let mut target = current.stable();
    target.learners.retain(|learner| !peers.contains(learner));
    target.peers = peers;
    target
}
