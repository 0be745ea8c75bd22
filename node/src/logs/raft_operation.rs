//! Operations on a Raft group, shared by the CLI and the admin API, and their conversion to and
//! from JRaft messages.

use std::collections::BTreeMap;

use diwan_core_cold::ColdCollect as _;
use diwan_storage_raft::PeerId;
use diwan_wire_admin::logs::RaftResult;
use diwan_wire_jraft as jraft;
use diwan_wire_jraft::Message;

/// Error from parsing the name and the parameters of an [`Operation`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseOperationError {
    #[error("unknown operation {0}; expected one of {names}", names = NAMES.join(", "))]
    UnknownOperation(String),
    #[error("unknown parameter `{parameter}` for {operation}; expected {allowed:?}")]
    UnknownParameter {
        parameter: String,
        operation: String,
        allowed: &'static [&'static str],
    },
    #[error("{0} needs ?peer=IP:PORT")]
    MissingPeer(String),
    #[error("{0} needs ?peers=IP:PORT,..")]
    MissingPeers(String),
    #[error(transparent)]
    InvalidPeer(diwan_storage_raft::PeerParseError),
    #[error("{RESET_WARNING} Add accept_loss=yes to confirm.")]
    UnconfirmedReset,
}

/// An operator's request to a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Peers { alive: bool },
    AddPeer(PeerId),
    RemovePeer(PeerId),
    ChangePeers(Vec<PeerId>),
    ResetPeers(Vec<PeerId>),
    TransferLeader(Option<PeerId>),
    Snapshot,
    AddLearners(Vec<PeerId>),
    RemoveLearners(Vec<PeerId>),
    ResetLearners(Vec<PeerId>),
}

/// Names of the modifying operations in the admin API.
pub const NAMES: [&str; 10] = [
    "add-peer",
    "remove-peer",
    "change-peers",
    "reset-peers",
    "transfer-leader",
    "snapshot",
    "add-learners",
    "remove-learners",
    "reset-learners",
    "promote",
];

impl Operation {
    /// Parses an operation from its name and query parameters.
    pub(crate) fn parse(
        name: &str,
        parameters: &BTreeMap<String, String>,
    ) -> Result<Self, ParseOperationError> {
        let allowed: &'static [&str] = match name {
            "add-peer" | "remove-peer" | "transfer-leader" | "promote" => &["peer"],
            "reset-peers" => &["peers", "accept_loss"],
            "snapshot" => &[],
            _ => &["peers"],
        };
        if let Some(unknown) = parameters
            .keys()
            .find(|key| !allowed.contains(&key.as_str()))
        {
            return Err(ParseOperationError::UnknownParameter {
                parameter: unknown.clone(),
                operation: name.to_owned(),
                allowed,
            });
        }

        let peer = || match parameters.get("peer") {
            Some(peer) => peer.parse().map_err(ParseOperationError::InvalidPeer),
            None => Err(ParseOperationError::MissingPeer(name.to_owned())),
        };
        let peers = || match parameters.get("peers") {
            Some(peers) => parse_peers(peers),
            None => Err(ParseOperationError::MissingPeers(name.to_owned())),
        };

        Ok(match name {
            // Adding a learner as a voter also removes it from the learners.
            "add-peer" | "promote" => Self::AddPeer(peer()?),
            "remove-peer" => Self::RemovePeer(peer()?),
            "change-peers" => Self::ChangePeers(peers()?),
            "reset-peers"
                if parameters
                    .get("accept_loss")
                    .is_some_and(|yes| yes == "yes") =>
            {
                Self::ResetPeers(peers()?)
            }
            "reset-peers" => {
                return Err(ParseOperationError::UnconfirmedReset);
            }
            "transfer-leader" if !parameters.contains_key("peer") => Self::TransferLeader(None),
            "transfer-leader" => Self::TransferLeader(Some(peer()?)),
            "snapshot" => Self::Snapshot,
            "add-learners" => Self::AddLearners(peers()?),
            "remove-learners" => Self::RemoveLearners(peers()?),
            "reset-learners" => Self::ResetLearners(peers()?),
            other => {
                return Err(ParseOperationError::UnknownOperation(other.to_owned()));
            }
        })
    }

    /// Returns the name and the parameters that [`Operation::parse`] accepts, or `None` for a
    /// read-only operation.
    pub fn to_parameters(&self) -> Option<(&'static str, BTreeMap<String, String>)> {
        let peer_parameter = |peer: &PeerId| vec![("peer", peer.to_string())];
        let peers_parameter = |peers: &[PeerId]| vec![("peers", peer_names(peers).join(","))];

        let (name, parameters) = match self {
            Self::Peers { .. } => return None,
            Self::AddPeer(peer) => ("add-peer", peer_parameter(peer)),
            Self::RemovePeer(peer) => ("remove-peer", peer_parameter(peer)),
            Self::ChangePeers(peers) => ("change-peers", peers_parameter(peers)),
            Self::ResetPeers(peers) => {
                let accept_loss = vec![("accept_loss", "yes".to_owned())];
                (
                    "reset-peers",
                    [peers_parameter(peers), accept_loss].concat(),
                )
            }
            Self::TransferLeader(peer) => (
                "transfer-leader",
                peer.iter().flat_map(peer_parameter).collect(),
            ),
            Self::Snapshot => ("snapshot", Vec::new()),
            Self::AddLearners(peers) => ("add-learners", peers_parameter(peers)),
            Self::RemoveLearners(peers) => ("remove-learners", peers_parameter(peers)),
            Self::ResetLearners(peers) => ("reset-learners", peers_parameter(peers)),
        };

        let parameters = parameters
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value));
        Some((name, parameters.cold_collect()))
    }

    /// Builds the JRaft request for this operation.
    ///
    /// `member` is the recipient. It must be the leader, except for a reset or a snapshot.
    pub fn message(&self, group: &str, member: &PeerId) -> Message {
        let group_id = group.to_owned();
        let leader_id = member.to_string();
        match self {
            Self::Peers { alive } => Message::GetPeersRequest(jraft::GetPeersRequest {
                group_id,
                leader_id: Some(leader_id),
                only_alive: Some(*alive),
            }),
            Self::AddPeer(peer) => Message::AddPeerRequest(jraft::AddPeerRequest {
                group_id,
                leader_id,
                peer_id: peer.to_string(),
            }),
            Self::RemovePeer(peer) => Message::RemovePeerRequest(jraft::RemovePeerRequest {
                group_id,
                leader_id,
                peer_id: peer.to_string(),
            }),
            Self::ChangePeers(peers) => Message::ChangePeersRequest(jraft::ChangePeersRequest {
                group_id,
                leader_id,
                new_peers: peer_names(peers),
            }),
            Self::ResetPeers(peers) => Message::ResetPeerRequest(jraft::ResetPeerRequest {
                group_id,
                peer_id: leader_id,
                old_peers: Vec::new(),
                new_peers: peer_names(peers),
            }),
            Self::TransferLeader(peer) => {
                Message::TransferLeaderRequest(jraft::TransferLeaderRequest {
                    group_id,
                    leader_id,
                    peer_id: peer.as_ref().map(PeerId::to_string),
                })
            }
            Self::Snapshot => Message::SnapshotRequest(jraft::SnapshotRequest {
                group_id,
                peer_id: Some(leader_id),
            }),
            Self::AddLearners(learners) => Message::AddLearnersRequest(jraft::LearnersRequest {
                group_id,
                leader_id,
                learners: peer_names(learners),
            }),
            Self::RemoveLearners(learners) => {
                Message::RemoveLearnersRequest(jraft::LearnersRequest {
                    group_id,
                    leader_id,
                    learners: peer_names(learners),
                })
            }
            Self::ResetLearners(learners) => {
                Message::ResetLearnersRequest(jraft::LearnersRequest {
                    group_id,
                    leader_id,
                    learners: peer_names(learners),
                })
            }
        }
    }
}

/// Warning about the risks of resetting a group's peers.
pub const RESET_WARNING: &str = "Reset peers only if a majority of the group is permanently lost. Data that only the lost \
     members had is discarded, and the group may split if they return.";

/// Parses a comma-separated list of peers.
fn parse_peers(text: &str) -> Result<Vec<PeerId>, ParseOperationError> {
    text.split(',')
        .filter(|peer| !peer.is_empty())
        .map(|peer| peer.parse().map_err(ParseOperationError::InvalidPeer))
        .collect()
}

pub(crate) fn peer_names(peers: &[PeerId]) -> Vec<String> {
    peers.iter().map(PeerId::to_string).collect()
}

/// A member's response to an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberResponse {
    Done,
    Members {
        peers: Vec<String>,
        learners: Vec<String>,
    },
    Changed {
        what: &'static str,
        before: Vec<String>,
        after: Vec<String>,
    },
}

impl MemberResponse {
    /// Converts a JRaft response, or returns `None` if it is not a response to an operation.
    ///
    /// The caller must handle errors first: any `ErrorResponse` is treated as success.
    pub fn of(message: Message) -> Option<Self> {
        Some(match message {
            Message::ErrorResponse(_) => Self::Done,
            Message::GetPeersResponse(response) => Self::Members {
                peers: response.peers,
                learners: response.learners,
            },
            Message::AddPeerResponse(response)
            | Message::RemovePeerResponse(response)
            | Message::ChangePeersResponse(response) => Self::Changed {
                what: "peers",
                before: response.old_peers,
                after: response.new_peers,
            },
            Message::LearnersOpResponse(response) => Self::Changed {
                what: "learners",
                before: response.old_learners,
                after: response.new_learners,
            },
            _ => return None,
        })
    }

    /// Converts the admin API's result of a modifying operation.
    pub fn of_change(result: RaftResult) -> Self {
        let (what, after) = match result.peers {
            Some(peers) => ("peers", Some(peers)),
            None => ("learners", result.learners),
        };
        match (result.before, after) {
            (Some(before), Some(after)) => Self::Changed {
                what,
                before,
                after,
            },
            _ => Self::Done,
        }
    }

    pub(crate) fn into_result(self) -> RaftResult {
        let mut result = RaftResult {
            done: Some(true),
            ..RaftResult::default()
        };
        match self {
            Self::Done => {}
            Self::Members { peers, learners } => {
                (result.done, result.peers, result.learners) = (None, Some(peers), Some(learners))
            }
            Self::Changed {
                what: "peers",
                before,
                after,
            } => (result.before, result.peers) = (Some(before), Some(after)),
            Self::Changed { before, after, .. } => {
                (result.before, result.learners) = (Some(before), Some(after))
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_parsed_from_query_parameters() {
        let parse = |name: &str, parameters: &[(&str, &str)]| {
            let parameters = parameters
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            Operation::parse(name, &parameters.collect())
        };

        let peer = PeerId::new("h", 1);
        assert_eq!(
            parse("add-peer", &[("peer", "h:1")]),
            Ok(Operation::AddPeer(peer.clone()))
        );
        assert_eq!(
            parse("transfer-leader", &[]),
            Ok(Operation::TransferLeader(None))
        );
        assert_eq!(
            parse("add-learners", &[("peers", "h:1,")]),
            Ok(Operation::AddLearners(vec![peer]))
        );

        for (name, parameters, expected) in [
            ("add-peer", &[][..], "needs ?peer="),
            ("add-peer", &[("per", "h:1")], "unknown parameter `per`"),
            ("add-peer", &[("peer", "h")], "invalid peer ID `h`"),
            ("reset-peers", &[("peers", "h:1")], "accept_loss=yes"),
            ("explode", &[], "unknown operation explode"),
        ] {
            let error = parse(name, parameters).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }

        for name in NAMES {
            let is_unknown = matches!(
                parse(name, &[]),
                Err(ParseOperationError::UnknownOperation(_))
            );
            assert!(!is_unknown, "{name}");
        }
    }
}
