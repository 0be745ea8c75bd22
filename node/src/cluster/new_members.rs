//! Changes that set the voters and the standbys of a group together.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_storage_raft::{ChangeError, Configuration, ErrorCode, PeerId, PeerParseError};
use diwan_storage_runtime::{GroupMetrics, NodeHandle};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::{
    GroupReport, LeaderRequest, LeaderResponse, REQUEST_TIMEOUT, RETRY_INTERVAL, RequestError,
    send_to_leader_with_retries,
};
use crate::logs::raft_operation::peer_names;

/// Maximum wait for a new leader. It covers the longest election timeout.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(150);
/// Maximum time for which a change is repeated while the group has no leader or is busy.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);

/// The members that a group is to have.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NewMembers {
    pub(super) voters: Vec<String>,
    pub(super) standbys: Vec<String>,
    /// Whether the receiver changes its own list of members, without consensus.
    pub(super) is_forced: bool,
}

/// The end of a node's copy of a log, with the voters at that point.
#[derive(Serialize, Deserialize)]
pub(super) struct LogPosition {
    pub(super) term: u64,
    pub(super) index: u64,
    voters: Vec<String>,
    /// The former voters, while a change is in progress.
    old_voters: Vec<String>,
}

impl LogPosition {
    /// Returns the positions of all groups by name.
    pub(super) fn from_groups(groups: &[GroupMetrics]) -> BTreeMap<String, Self> {
        let positions = groups.iter().map(|group| {
            let status = &group.status;
            let position = Self {
                term: status.last.term,
                index: status.last.index,
                voters: peer_names(&status.configuration.peers),
                old_voters: peer_names(&status.configuration.old_peers),
            };
            (group.name.clone(), position)
        });
        positions.collect()
    }

    /// Returns whether `nodes` can elect a leader without any other node.
    pub(super) fn has_majority_among(&self, nodes: &[String]) -> bool {
        let has_majority = |voters: &[String]| {
            2 * voters.iter().filter(|voter| nodes.contains(voter)).count() > voters.len()
        };
        has_majority(&self.voters) && (self.old_voters.is_empty() || has_majority(&self.old_voters))
    }
}

impl NewMembers {
    pub(super) fn into_request(self, group: &str) -> LeaderRequest {
        LeaderRequest {
            new_members: Some(self),
            ..LeaderRequest::status(group)
        }
    }

    /// Lets the group's leader commit these members, and waits until they have a leader.
    pub(super) async fn commit(self, node: &NodeHandle, group: &str) -> Result<(), RequestError> {
        send_to_leader_with_retries(node, &self.into_request(group), BUSY_TIMEOUT).await?;
        wait_for_confirmed_leader(node, group).await
    }

    /// Executes the change on this node.
    pub(super) fn apply(
        self,
        node: &NodeHandle,
        group: String,
        respond: impl FnOnce(LeaderResponse) + Send + 'static,
    ) {
        let target = match self.to_configuration() {
            Ok(target) => target,
            Err(error) => return respond(LeaderResponse::rejected(ErrorCode::Invalid, error)),
        };

        node.of(&group).run(move |node| {
            let respond = |result| respond(to_response(result));
            if self.is_forced {
                respond(node.reset_members(&group, target));
            } else {
                node.change_members(&group, target, respond);
            }
        });
    }

    fn to_configuration(&self) -> Result<Configuration, PeerParseError> {
        let parse = |names: &[String]| -> Result<Vec<PeerId>, PeerParseError> {
            names.iter().map(|name| name.parse()).collect()
        };
        Ok(Configuration {
            learners: parse(&self.standbys)?,
            ..Configuration::of(parse(&self.voters)?)
        })
    }
}

fn to_response(result: Result<(), ChangeError>) -> LeaderResponse {
    match result {
        Ok(()) => LeaderResponse {
            code: 0,
            answer: json!(GroupReport::default()),
        },
        Err(error @ (ChangeError::Invalid(_) | ChangeError::OwnLog(_))) => {
            LeaderResponse::rejected(ErrorCode::Invalid, error)
        }
        Err(error) => LeaderResponse::rejected(ErrorCode::Again, error),
    }
}

/// Returns whether this node has applied every write to `group` that was acknowledged before the
/// call. That needs a leader with a majority.
pub(super) async fn catch_up(node: &NodeHandle, group: &str, wait_max: Duration) -> bool {
    let (sender, confirmation) = oneshot::channel();
    let name = group.to_owned();
    node.of(group)
        .run(move |node| node.read(&name, move |result| _ = sender.send(result.is_ok())));
    matches!(timeout(wait_max, confirmation).await, Ok(Ok(true)))
}

pub(super) async fn wait_for_confirmed_leader(
    node: &NodeHandle,
    group: &str,
) -> Result<(), RequestError> {
    let started = Instant::now();
    while !catch_up(node, group, REQUEST_TIMEOUT).await {
        if started.elapsed() >= ELECTION_TIMEOUT {
            return Err(RequestError::NoLeader);
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_change_needs_a_majority_of_the_old_and_of_the_new_voters() {
        let names = |letters: &str| Vec::from_iter(letters.chars().map(String::from));

        for (voters, old_voters, nodes, expected) in [
            ("abc", "", "ab", true),
            ("abc", "", "axyz", false),
            ("xyz", "abc", "xyz", false),
            ("xyz", "abc", "abxy", true),
            ("", "", "a", false),
        ] {
            let position = LogPosition {
                term: 1,
                index: 1,
                voters: names(voters),
                old_voters: names(old_voters),
            };
            let has_majority = position.has_majority_among(&names(nodes));
            assert_eq!(has_majority, expected, "{voters} {old_voters} {nodes}");
        }
    }
}
