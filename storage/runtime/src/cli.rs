//! Server side of JRaft's CLI service
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/rpc/impl/cli/).

use std::net::SocketAddr;
use std::rc::Rc;

use diwan_jraft as jraft;
use diwan_jraft::{ErrorResponse, Message};
use diwan_log::LogTime;
use diwan_log::provider::{Envelope, Kind};
use diwan_raft::{ChangeError, Configuration, ErrorCode, PeerId, PeerParseError, Role};

use crate::handle::NodeHandle;
use crate::members::{names, parse, with_learners, with_peers};
use crate::node::Node;

/// Audit callback that receives the caller's address, the requested change and whether it
/// succeeded. It must not block.
pub(crate) type Witness = Box<dyn Fn(SocketAddr, &str, bool) + Send>;

impl NodeHandle {
    /// Registers an audit callback for group changes requested on the node port. It runs on the
    /// node's thread and receives the caller's address, the change and whether it succeeded.
    pub fn on_change(&self, witness: impl Fn(SocketAddr, &str, bool) + Send + 'static) {
        self.run(move |node| drop(node.witness.replace(Some(Box::new(witness)))));
    }
}

/// Describes the change that a request makes as `diwan raft` arguments. Returns `None` for a
/// read-only request.
pub(crate) fn change_of(message: &Message) -> Option<String> {
    let (name, group, peers) = match message {
        Message::AddPeerRequest(it) => ("add-peer", &it.group_id, it.peer_id.clone()),
        Message::RemovePeerRequest(it) => ("remove-peer", &it.group_id, it.peer_id.clone()),
        Message::ChangePeersRequest(it) => ("change-peers", &it.group_id, it.new_peers.join(",")),
        Message::ResetPeerRequest(it) => ("reset-peers", &it.group_id, it.new_peers.join(",")),
        Message::AddLearnersRequest(it) => ("learners add", &it.group_id, it.learners.join(",")),
        Message::RemoveLearnersRequest(it) => {
            ("learners remove", &it.group_id, it.learners.join(","))
        }
        Message::ResetLearnersRequest(it) => {
            ("learners reset", &it.group_id, it.learners.join(","))
        }
        Message::TransferLeaderRequest(it) => (
            "transfer-leader",
            &it.group_id,
            it.peer_id.clone().unwrap_or_default(),
        ),
        Message::SnapshotRequest(it) => ("snapshot", &it.group_id, String::new()),
        _ => return None,
    };
    Some(
        format!("{name} --group {group} {peers}")
            .trim_end()
            .to_owned(),
    )
}

/// Error code and message for a rejected CLI request.
struct Rejection(ErrorCode, String);

impl From<PeerParseError> for Rejection {
    fn from(error: PeerParseError) -> Self {
        Self(ErrorCode::Invalid, error.to_string())
    }
}

impl From<ChangeError> for Rejection {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::NotLeader | ChangeError::SteppedDown => ErrorCode::NotPermitted,
            ChangeError::Busy => ErrorCode::Busy,
            ChangeError::Invalid(_) => ErrorCode::Invalid,
            ChangeError::CatchUp(_) | ChangeError::OwnLog(_) => ErrorCode::Other(10003),
        };
        Self(code, error.to_string())
    }
}

/// Action to take for a CLI request.
enum Outcome {
    Answer(Message),
    /// Change the membership, then respond with the old and new members.
    Change(usize, Configuration, MakeResponse),
    Snapshot(usize),
}

/// Builds the response to a membership change from the old and new configurations.
type MakeResponse = fn(&Configuration, &Configuration) -> Message;

impl Node {
    /// Executes a request of JRaft's CLI service. Calls `done` with the response when the change is
    /// complete, or with an `ErrorResponse` if it fails. The call may happen immediately or later.
    pub fn operate(self: &Rc<Self>, message: Message, done: impl FnOnce(Message) + 'static) {
        let finish = |result: Result<Message, Rejection>| match result {
            Ok(message) => done(message),
            Err(Rejection(code, why)) => done(Message::ErrorResponse(ErrorResponse {
                error_code: code.number(),
                error_message: Some(why),
            })),
        };
        match decide(self, message) {
            Ok(Outcome::Answer(message)) => finish(Ok(message)),
            Ok(Outcome::Change(place, target, answer)) => {
                let before = configuration(self, place);
                let after = target.clone();
                self.change(
                    place,
                    target,
                    Box::new(move |result| {
                        finish(
                            result
                                .map_err(Rejection::from)
                                .map(|()| answer(&before, &after)),
                        );
                    }),
                );
            }
            Ok(Outcome::Snapshot(place)) => self.with_group(place, |hosted| {
                hosted.snapshots.waiting.push(Box::new(move |result| {
                    let failed = |why| Rejection(ErrorCode::Other(1014), why);
                    finish(result.map_err(failed).map(|()| success()));
                }));
                self.take_snapshot(place, hosted);
            }),
            Err(refusal) => finish(Err(refusal)),
        }
    }
}

fn success() -> Message {
    Message::ErrorResponse(ErrorResponse {
        error_code: 0,
        error_message: Some("OK".into()),
    })
}

fn configuration(node: &Node, place: usize) -> Configuration {
    node.with_group(place, |hosted| hosted.group.raft().configuration().clone())
}

fn place(node: &Node, group: &str) -> Result<usize, Rejection> {
    node.place_of(group).ok_or_else(|| {
        Rejection(
            ErrorCode::Other(1012),
            format!("group {group} does not exist on this node"),
        )
    })
}

/// Returns the index and membership of a group, or an error if this node is not its leader.
fn led(node: &Node, group: &str) -> Result<(usize, Configuration), Rejection> {
    let place = place(node, group)?;
    let (role, leader) = node.with_group(place, |hosted| {
        (
            hosted.group.raft().role(),
            hosted.group.raft().leader().cloned(),
        )
    });
    if role != Role::Leader {
        let leader = leader.map_or_else(|| "unknown".to_owned(), |leader| leader.to_string());
        return Err(Rejection(
            ErrorCode::NotPermitted,
            format!("this node is not the leader of {group} (leader: {leader})"),
        ));
    }
    Ok((place, configuration(node, place)))
}

fn peers_answer(before: &Configuration, after: &Configuration) -> jraft::PeersResponse {
    jraft::PeersResponse {
        old_peers: names(&before.peers),
        new_peers: names(&after.peers),
        error_response: None,
    }
}

fn learners_answer(before: &Configuration, after: &Configuration) -> Message {
    Message::LearnersOpResponse(jraft::LearnersResponse {
        old_learners: names(&before.learners),
        new_learners: names(&after.learners),
        error_response: None,
    })
}

fn decide(node: &Rc<Node>, message: Message) -> Result<Outcome, Rejection> {
    Ok(match message {
        Message::AddPeerRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            let mut peers = current.peers.clone();
            let peer: PeerId = request.peer_id.parse()?;
            if !peers.contains(&peer) {
                peers.push(peer);
            }
            let answer: MakeResponse =
                |before, after| Message::AddPeerResponse(peers_answer(before, after));
            Outcome::Change(place, with_peers(&current, peers), answer)
        }
        Message::RemovePeerRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            let peer: PeerId = request.peer_id.parse()?;
            let peers = current
                .peers
                .iter()
                .filter(|known| **known != peer)
                .cloned()
                .collect();
            let answer: MakeResponse =
                |before, after| Message::RemovePeerResponse(peers_answer(before, after));
            Outcome::Change(place, with_peers(&current, peers), answer)
        }
        Message::ChangePeersRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            let peers = parse(&request.new_peers)?;
            let answer: MakeResponse =
                |before, after| Message::ChangePeersResponse(peers_answer(before, after));
            Outcome::Change(place, with_peers(&current, peers), answer)
        }
        Message::AddLearnersRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            Outcome::Change(
                place,
                with_learners(&current, &parse(&request.learners)?, &[]),
                learners_answer,
            )
        }
        Message::RemoveLearnersRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            Outcome::Change(
                place,
                with_learners(&current, &[], &parse(&request.learners)?),
                learners_answer,
            )
        }
        Message::ResetLearnersRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            let target = with_learners(&current, &parse(&request.learners)?, &current.learners);
            Outcome::Change(place, target, learners_answer)
        }
        Message::ResetPeerRequest(request) => {
            let place = place(node, &request.group_id)?;
            let peers = parse(&request.new_peers)?;
            tracing::warn!(
                group = request.group_id,
                ?peers,
                "membership was reset manually"
            );
            node.with_group(place, |hosted| {
                let marker = (hosted.after_reset)(&hosted.name).map(|command| {
                    // Without a time, the entry leaves the log's time unchanged.
                    Envelope::write(LogTime(0), Kind::Command, &command)
                });
                let raft = hosted.group.raft_mut();
                raft.reset_peers_with_marker(Configuration::of(peers), marker)
            })?;
            Outcome::Answer(success())
        }
        Message::TransferLeaderRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            let to = match request.peer_id.as_deref().filter(|peer| !peer.is_empty()) {
                Some(peer) => peer.parse()?,
                // No target was given, so choose the most up-to-date voter.
                None => most_complete(node, place)
                    .or_else(|| current.peers.first().cloned())
                    .ok_or_else(|| {
                        Rejection(
                            ErrorCode::Invalid,
                            "no voter is available to become the leader".into(),
                        )
                    })?,
            };
            node.with_group(place, |hosted| hosted.group.raft_mut().transfer_leader(&to))?;
            Outcome::Answer(success())
        }
        Message::SnapshotRequest(request) => Outcome::Snapshot(place(node, &request.group_id)?),
        Message::GetLeaderRequest(request) => {
            let place = place(node, &request.group_id)?;
            let leader = node.with_group(place, |hosted| hosted.group.raft().leader().cloned());
            let leader = leader.ok_or_else(|| {
                Rejection(
                    ErrorCode::Again,
                    format!("{} has no leader now", request.group_id),
                )
            })?;
            Outcome::Answer(Message::GetLeaderResponse(jraft::GetLeaderResponse {
                leader_id: leader.to_string(),
                error_response: None,
            }))
        }
        Message::GetPeersRequest(request) => {
            let (place, current) = led(node, &request.group_id)?;
            let living = |peers: &[PeerId]| {
                if request.only_alive.unwrap_or(false) {
                    names(
                        &peers
                            .iter()
                            .filter(|peer| is_alive(node, place, peer))
                            .cloned()
                            .collect::<Vec<_>>(),
                    )
                } else {
                    names(peers)
                }
            };
            Outcome::Answer(Message::GetPeersResponse(jraft::GetPeersResponse {
                peers: living(&current.peers),
                learners: living(&current.learners),
                error_response: None,
            }))
        }
        other => {
            return Err(Rejection(
                ErrorCode::Invalid,
                format!("{} is not a request", other.class()),
            ));
        }
    })
}

fn most_complete(node: &Node, place: usize) -> Option<PeerId> {
    let status = node.with_group(place, |hosted| hosted.group.raft().status());
    let voters = status
        .peers
        .into_iter()
        .filter(|peer| status.configuration.peers.contains(&peer.peer));
    voters.max_by_key(|peer| peer.matched).map(|peer| peer.peer)
}

/// Returns whether a member has responded within the election timeout.
fn is_alive(node: &Node, place: usize, peer: &PeerId) -> bool {
    node.with_group(place, |hosted| {
        let status = hosted.group.raft().status();
        *peer == node.id
            || status
                .peers
                .iter()
                .any(|known| known.peer == *peer && known.silent < hosted.election_timeout)
    })
}
