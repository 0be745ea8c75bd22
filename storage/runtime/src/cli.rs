//! Server side of JRaft's CLI service
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/rpc/impl/cli/).

use std::net::SocketAddr;
use std::rc::Rc;

use diwan_storage_log::LogTime;
use diwan_storage_log::provider::{Envelope, Kind};
use diwan_storage_raft::{ChangeError, Configuration, ErrorCode, PeerId, PeerParseError, Role};
use diwan_wire_jraft as jraft;
use diwan_wire_jraft::{ErrorResponse, Message};

use crate::handle::NodeHandle;
use crate::members::{parse_peer_ids, peer_names, with_learners, with_peers};
use crate::node::Node;
use crate::peers::node_of;

/// Audit callback that receives the caller's address, the requested change and whether it
/// succeeded. It must not block.
pub(crate) type AuditCallback = Box<dyn Fn(SocketAddr, &str, bool) + Send>;

impl NodeHandle {
    /// Registers an audit callback for group changes requested on the node port. It runs on the
    /// node's thread and receives the caller's address, the change and whether it succeeded.
    pub fn on_change(&self, callback: impl Fn(SocketAddr, &str, bool) + Send + 'static) {
        self.run(move |node| drop(node.audit_callback.replace(Some(Box::new(callback)))));
    }
}

/// Describes the change that a request makes as `diwan raft` arguments. Returns `None` for a
/// read-only request.
pub(crate) fn describe_change(message: &Message) -> Option<String> {
    let (name, group, peers) = match message {
        Message::AddPeerRequest(request) => {
            ("add-peer", &request.group_id, request.peer_id.clone())
        }
        Message::RemovePeerRequest(request) => {
            ("remove-peer", &request.group_id, request.peer_id.clone())
        }
        Message::ChangePeersRequest(request) => (
            "change-peers",
            &request.group_id,
            request.new_peers.join(","),
        ),
        Message::ResetPeerRequest(request) => (
            "reset-peers",
            &request.group_id,
            request.new_peers.join(","),
        ),
        Message::AddLearnersRequest(request) => (
            "learners add",
            &request.group_id,
            request.learners.join(","),
        ),
        Message::RemoveLearnersRequest(request) => (
            "learners remove",
            &request.group_id,
            request.learners.join(","),
        ),
        Message::ResetLearnersRequest(request) => (
            "learners reset",
            &request.group_id,
            request.learners.join(","),
        ),
        Message::TransferLeaderRequest(request) => (
            "transfer-leader",
            &request.group_id,
            request.peer_id.clone().unwrap_or_default(),
        ),
        Message::SnapshotRequest(request) => ("snapshot", &request.group_id, String::new()),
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
enum CliAction {
    Respond(Message),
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
            Err(Rejection(code, reason)) => done(Message::ErrorResponse(ErrorResponse {
                error_code: code.number(),
                error_message: Some(reason),
            })),
        };

        match plan_cli_request(self, message) {
            Ok(CliAction::Respond(message)) => finish(Ok(message)),
            Ok(CliAction::Change(group_index, target, make_response)) => {
                let old = group_configuration(self, group_index);
                let new = target.clone();
                self.start_membership_change(
                    group_index,
                    target,
                    Box::new(move |result| {
                        finish(
                            result
                                .map_err(Rejection::from)
                                .map(|()| make_response(&old, &new)),
                        );
                    }),
                );
            }
            Ok(CliAction::Snapshot(group_index)) => self.with_group(group_index, |hosted| {
                hosted.snapshots.callbacks.push(Box::new(move |result| {
                    let to_rejection = |reason| Rejection(ErrorCode::Other(1014), reason);
                    finish(result.map_err(to_rejection).map(|()| success_response()));
                }));
                self.take_snapshot(group_index, hosted);
            }),
            Err(rejection) => finish(Err(rejection)),
        }
    }

    /// Replaces the voters and learners of a group that this node leads. Unlike JRaft's requests,
    /// it can turn a voter into a learner in one step.
    pub fn change_members(
        &self,
        group: &str,
        target: Configuration,
        done: impl FnOnce(Result<(), ChangeError>) + 'static,
    ) {
        match self.group_index_of(group) {
            Some(group_index) => self.start_membership_change(group_index, target, Box::new(done)),
            None => done(Err(ChangeError::NotLeader)),
        }
    }

    /// Replaces the voters and learners of a group on this node only, without consensus.
    ///
    /// # Errors
    ///
    /// Fails if this node does not host the group, or if `target` has no voter.
    pub fn reset_members(&self, group: &str, target: Configuration) -> Result<(), ChangeError> {
        let unknown_group = ChangeError::Invalid("the group does not exist on this node");
        let group_index = self.group_index_of(group).ok_or(unknown_group)?;
        tracing::warn!(group, members = %target, "membership was reset manually");

        self.with_group(group_index, |hosted| {
            let marker = (hosted.after_reset)(&hosted.name).map(|command| {
                // Without a time, the entry leaves the log's time unchanged.
                Envelope::write(LogTime(0), Kind::Command, &command)
            });
            let raft = hosted.group.raft_mut();
            raft.reset_peers_with_marker(target, marker)
        })
    }
}

fn success_response() -> Message {
    Message::ErrorResponse(ErrorResponse {
        error_code: 0,
        error_message: Some("OK".into()),
    })
}

fn group_configuration(node: &Node, group_index: usize) -> Configuration {
    node.with_group(group_index, |hosted| {
        hosted.group.raft().configuration().clone()
    })
}

fn require_group_index(node: &Node, group: &str) -> Result<usize, Rejection> {
    node.group_index_of(group).ok_or_else(|| {
        Rejection(
            ErrorCode::Other(1012),
            format!("group {group} does not exist on this node"),
        )
    })
}

/// Returns the index and membership of a group, or an error if this node is not its leader.
fn require_leadership(node: &Node, group: &str) -> Result<(usize, Configuration), Rejection> {
    let group_index = require_group_index(node, group)?;
    let (role, leader) = node.with_group(group_index, |hosted| {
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

    Ok((group_index, group_configuration(node, group_index)))
}

fn peers_response(old: &Configuration, new: &Configuration) -> jraft::PeersResponse {
    jraft::PeersResponse {
        old_peers: peer_names(&old.peers),
        new_peers: peer_names(&new.peers),
        error_response: None,
    }
}

fn learners_response(old: &Configuration, new: &Configuration) -> Message {
    Message::LearnersOpResponse(jraft::LearnersResponse {
        old_learners: peer_names(&old.learners),
        new_learners: peer_names(&new.learners),
        error_response: None,
    })
}

/// Validates one of JRaft's administrative requests. Executes it if that is possible immediately,
/// and otherwise returns the membership change or snapshot to start.
fn plan_cli_request(node: &Rc<Node>, message: Message) -> Result<CliAction, Rejection> {
    Ok(match message {
        Message::AddPeerRequest(request) => {
            let (group_index, current) = require_leadership(node, &request.group_id)?;
            let mut peers = current.peers.clone();
            let peer: PeerId = request.peer_id.parse()?;
            if !peers.contains(&peer) {
                peers.push(peer);
            }

            let make_response: MakeResponse =
                |old, new| Message::AddPeerResponse(peers_response(old, new));
            CliAction::Change(group_index, with_peers(&current, peers), make_response)
        }

        Message::RemovePeerRequest(request) => {
            let (group_index, current) = require_leadership(node, &request.group_id)?;
            let peer: PeerId = request.peer_id.parse()?;
            let peers = current
                .peers
                .iter()
                .filter(|member| **member != peer)
                .cloned()
                .collect();

            let make_response: MakeResponse =
                |old, new| Message::RemovePeerResponse(peers_response(old, new));
            CliAction::Change(group_index, with_peers(&current, peers), make_response)
        }

        Message::ChangePeersRequest(request) => {
            let (group_index, current) = require_leadership(node, &request.group_id)?;
            let peers = parse_peer_ids(&request.new_peers)?;
            let make_response: MakeResponse =
                |old, new| Message::ChangePeersResponse(peers_response(old, new));
            CliAction::Change(group_index, with_peers(&current, peers), make_response)
        }

        Message::AddLearnersRequest(request) => {
            let (group_index, current) = require_leadership(node, &request.group_id)?;
            CliAction::Change(
                group_index,
                with_learners(&current, &parse_peer_ids(&request.learners)?, &[]),
                learners_response,
            )
        }

        Message::RemoveLearnersRequest(request) => {
            let (group_index, current) = require_leadership(node, &request.group_id)?;
            CliAction::Change(
                group_index,
                with_learners(&current, &[], &parse_peer_ids(&request.learners)?),
                learners_response,
            )
        }

        Message::ResetLearnersRequest(request) => {
            let (group_index, current) = require_leadership(node, &request.group_id)?;
            let target = with_learners(
                &current,
                &parse_peer_ids(&request.learners)?,
                &current.learners,
            );
            CliAction::Change(group_index, target, learners_response)
        }

        Message::ResetPeerRequest(request) => {
            require_group_index(node, &request.group_id)?;
            let peers = parse_peer_ids(&request.new_peers)?;
            node.reset_members(&request.group_id, Configuration::of(peers))?;
            CliAction::Respond(success_response())
        }

        Message::TransferLeaderRequest(request) => {
            transfer_leadership(node, &request)?;
            CliAction::Respond(success_response())
        }

        Message::SnapshotRequest(request) => {
            CliAction::Snapshot(require_group_index(node, &request.group_id)?)
        }
        Message::GetLeaderRequest(request) => CliAction::Respond(leader_response(node, &request)?),
        Message::GetPeersRequest(request) => CliAction::Respond(members_response(node, &request)?),

        other => {
            return Err(Rejection(
                ErrorCode::Invalid,
                format!("{} is not a request", other.class()),
            ));
        }
    })
}

/// Starts transferring the group's leadership, without waiting for the result.
fn transfer_leadership(
    node: &Rc<Node>,
    request: &jraft::TransferLeaderRequest,
) -> Result<(), Rejection> {
    let (group_index, current) = require_leadership(node, &request.group_id)?;
    let target = match request.peer_id.as_deref().filter(|peer| !peer.is_empty()) {
        Some(peer) => peer.parse()?,
        // No target was given, so choose the most up-to-date voter.
        None => most_up_to_date_voter(node, group_index)
            .or_else(|| current.peers.first().cloned())
            .ok_or_else(|| {
                Rejection(
                    ErrorCode::Invalid,
                    "no voter is available to become the leader".into(),
                )
            })?,
    };

    node.with_group(group_index, |hosted| {
        hosted.group.raft_mut().transfer_leader(&target)?;

        // A transfer to another member starts the next term.
        let term = hosted.group.raft().status().term;
        hosted.chosen_term = Some(term + u64::from(node_of(&target) != node_of(&node.id)));
        Ok(())
    })
}

/// Returns the response that names the group's leader.
fn leader_response(
    node: &Rc<Node>,
    request: &jraft::GetLeaderRequest,
) -> Result<Message, Rejection> {
    let group_index = require_group_index(node, &request.group_id)?;
    let leader = node
        .with_group(group_index, |hosted| hosted.group.raft().leader().cloned())
        .ok_or_else(|| {
            Rejection(
                ErrorCode::Again,
                format!("{} has no leader now", request.group_id),
            )
        })?;

    Ok(Message::GetLeaderResponse(jraft::GetLeaderResponse {
        leader_id: leader.to_string(),
        error_response: None,
    }))
}

/// Returns the response that lists the group's voters and learners, or only the live ones.
fn members_response(
    node: &Rc<Node>,
    request: &jraft::GetPeersRequest,
) -> Result<Message, Rejection> {
    let (group_index, current) = require_leadership(node, &request.group_id)?;
    let listed_names = |peers: &[PeerId]| {
        if request.only_alive.unwrap_or(false) {
            peer_names(
                &peers
                    .iter()
                    .filter(|peer| is_alive(node, group_index, peer))
                    .cloned()
                    .collect::<Vec<_>>(),
            )
        } else {
            peer_names(peers)
        }
    };

    Ok(Message::GetPeersResponse(jraft::GetPeersResponse {
        peers: listed_names(&current.peers),
        learners: listed_names(&current.learners),
        error_response: None,
    }))
}

fn most_up_to_date_voter(node: &Node, group_index: usize) -> Option<PeerId> {
    let status = node.with_group(group_index, |hosted| hosted.group.raft().status());
    let voters = status
        .peers
        .into_iter()
        .filter(|peer| status.configuration.peers.contains(&peer.peer));
    voters.max_by_key(|peer| peer.matched).map(|peer| peer.peer)
}

/// Returns whether a member has responded within the election timeout.
fn is_alive(node: &Node, group_index: usize, peer: &PeerId) -> bool {
    node.with_group(group_index, |hosted| {
        let status = hosted.group.raft().status();
        *peer == node.id
            || status
                .peers
                .iter()
                .any(|member| member.peer == *peer && member.silent < hosted.election_timeout)
    })
}
