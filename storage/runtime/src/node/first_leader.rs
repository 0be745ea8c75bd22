//! Confirmation of the first leader that contacts an empty member.
//!
//! An empty member may have lost its disk after it voted in a later term than the sender's. If it
//! followed that deposed leader, the two could commit entries next to the real leader, and the member
//! could vote a second time in the later term. The leader must therefore first prove that a majority
//! without this member still follows it.

use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_raft::{Body, ErrorCode, Identity, PeerId, Role, Token};
use diwan_storage_replica::wire::Request;

use super::{Node, strip_cluster_suffix};
use crate::peers::PeerError;
use crate::service::ServiceReply;

/// Class of the request. Its content is a group name. The response is the term that a majority has
/// just confirmed as a `u64`, or empty.
pub(crate) const CONFIRM_LEADER_CLASS: &str = "diwan.ConfirmLeader";
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Returns the term of the request's sender if it must be confirmed.
    pub(super) fn unconfirmed_term(&self, group_index: usize, request: &Request) -> Option<u64> {
        let term = match &request.body {
            Body::AppendRequest(append) => append.term,
            Body::InstallRequest(install) => install.term,
            _ => return None,
        };

        // A sender without a final ID is bootstrapping the group, or does not support the request.
        let is_established = matches!(request.sender, Some(Identity::Final(_)));
        let is_blank = self.hosted.borrow()[group_index].group.raft().is_blank();
        (is_established && is_blank).then_some(term)
    }

    /// Processes a leader's request once its term is confirmed, and rejects it otherwise.
    pub(super) fn step_if_confirmed(
        &self,
        group_index: usize,
        token: Token,
        request: Request,
        term: u64,
    ) {
        let group = strip_cluster_suffix(&request.group).as_bytes();
        let response = self.call(&request.from, CONFIRM_LEADER_CLASS, group, CONFIRM_TIMEOUT);
        let tasks = self.task_sender();

        tokio::task::spawn_local(async move {
            let may_follow = match response.await {
                Ok(confirmed_term) => *confirmed_term == term.to_be_bytes(),
                // Release 0.2 has no handler for the request.
                Err(error) => {
                    error == PeerError::Status(diwan_wire_bolt::Status::NoProcessor.code())
                }
            };

            // Sending fails only if the node has stopped.
            let _ = tasks.send(Box::new(move |node| {
                if may_follow {
                    node.step_group(group_index, token, request);
                } else {
                    node.reject_unconfirmed(token);
                }
            }));
        });
    }

    fn reject_unconfirmed(&self, token: Token) {
        let Some(reply) = self.responders.borrow_mut().remove(&token) else {
            return;
        };
        let rejection = Body::Error {
            code: ErrorCode::Busy,
            message: "this member is empty, and no majority has confirmed the leader".to_owned(),
        };
        self.send_reply(reply, rejection, None);
    }

    /// Handles [`CONFIRM_LEADER_CLASS`].
    pub(crate) fn confirm_leadership(self: &Rc<Self>, group: String, reply: ServiceReply) {
        let node = Rc::downgrade(self);
        self.read(&group.clone(), move |read| {
            tokio::task::spawn_local(async move {
                let term = confirmed_term(&node, &group, read.is_ok()).await;
                reply.send(term.map_or_else(Bytes::new, |term| {
                    Bytes::copy_from_slice(&term.to_be_bytes())
                }));
            });
        });
    }
}

async fn confirmed_term(node: &Weak<Node>, group: &str, has_read: bool) -> Option<u64> {
    let leader_status = || {
        node.upgrade()?
            .status(group)
            .filter(|status| status.role == Role::Leader)
    };
    if has_read {
        return Some(leader_status()?.term);
    }

    // A leader serves no reads before its first commit, for which it may need the empty member.
    // Responses to its later heartbeats then confirm it instead.
    let group_index = node.upgrade()?.group_index_of(group)?;
    let election_timeout = node.upgrade()?.hosted.borrow()[group_index].election_timeout;
    tokio::time::sleep(election_timeout).await;

    let status = leader_status()?;
    let has_responded = |voter: &PeerId| {
        let follower = status.peers.iter().find(|follower| follower.peer == *voter);
        status.leader.as_ref() == Some(voter)
            || follower.is_some_and(|follower| follower.silent < election_timeout / 2)
    };
    status
        .configuration
        .is_majority(has_responded)
        .then_some(status.term)
}
