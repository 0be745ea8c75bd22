//! Sending and receiving Raft messages: one frame per message with JRaft nodes, and batches with
//! Diwan nodes.

use std::rc::Rc;
use std::time::Duration;

use diwan_core_net::bolt::{Peer, Responder};
use diwan_storage_raft::{ErrorCode, Identity, Outgoing, PeerId, StepError, Token};
use diwan_storage_replica::batch::{self, BatchError};
use diwan_storage_replica::identity;
use diwan_storage_replica::wire::{self, RequestKind, WireError};
use diwan_storage_wal::GroupId;
use diwan_wire_jraft::Message;
use tokio::sync::mpsc;

use super::{Node, Task, increment};
use crate::admission::{Caller, UNAUTHENTICATED_CODE, UNPROVED_TEXT};
use crate::clock;
use crate::group::HostedGroup;
use crate::peers::{self, PeerConnections};
use crate::traffic::OpenRequest;

/// Sends the response to a request in its own frame.
pub(crate) type ResponseCallback = Box<dyn FnOnce(Message)>;

/// Destination for the response to a request.
pub(crate) enum ReplyTarget {
    /// The response is sent in its own frame.
    Frame(ResponseCallback, RequestKind),
    /// The response is sent in a batch.
    Batch {
        back: Peer,
        group: GroupId,
        token: Token,
        kind: RequestKind,
    },
}

impl ReplyTarget {
    fn kind(&self) -> RequestKind {
        match self {
            Self::Frame(_, kind) | Self::Batch { kind, .. } => *kind,
        }
    }
}

impl Node {
    /// Sends a Raft request or response. A request joins the batch for its node if that node
    /// supports batches, and is otherwise sent as a single JRaft call.
    pub(super) fn send_raft_message(
        self: &Rc<Self>,
        group_index: usize,
        hosted: &HostedGroup,
        message: Outgoing,
    ) {
        let Outgoing { to, token, body } = message;
        let own_identity = hosted.group.raft().identity();
        // A response goes to whatever is waiting under its token.
        let Some(kind) = RequestKind::from_body(&body) else {
            if let Some(reply) = self.responders.borrow_mut().remove(&token) {
                self.send_reply(reply, body, own_identity);
            }
            return;
        };

        let is_heartbeat =
            matches!(&body, diwan_storage_raft::Body::AppendRequest(append) if append.heartbeat);
        // Entries wait for the peer's disk, and a snapshot for its whole download. The other
        // requests need a quick response.
        let timeout = match kind {
            RequestKind::Append if !is_heartbeat => Duration::from_secs(5),
            RequestKind::Install => Duration::from_secs(300),
            RequestKind::Vote => hosted.election_timeout * diwan_storage_raft::VOTE_TIMEOUTS_MAX,
            RequestKind::Append | RequestKind::TimeoutNow | RequestKind::ReadIndex => {
                hosted.election_timeout / 2
            }
        };

        let Some(mut request) =
            wire::encode_request(&self.wire_group_name(&hosted.name), &self.id, &to, body)
        else {
            return;
        };
        identity::attach(&mut request, own_identity);
        if hosted.entry_checksums {
            wire::add_checksums(&mut request);
        }

        let Some(peers) = self.peers.get() else {
            return;
        };
        if let Some(peer) = peers.borrow().batch_connection(&to) {
            let mut outboxes = self.outboxes.borrow_mut();
            outboxes.push(peer, token, hosted.wal_id, &request);
            let open = OpenRequest {
                group_index,
                token,
                to,
            };
            self.open_requests
                .borrow_mut()
                .add(open, timeout, clock::now());
            return;
        }

        let call = peers.borrow_mut().call(&to, &request, timeout);
        let node = self.clone();
        tokio::task::spawn_local(async move {
            let response = match call {
                Ok(call) => peers::await_response(call).await,
                Err(error) => Err(error),
            };
            node.handle_response(
                group_index,
                &to,
                token,
                response.map_err(|error| error.to_string()),
            );
        });
    }

    pub(super) fn send_reply(
        &self,
        reply: ReplyTarget,
        body: diwan_storage_raft::Body,
        own_identity: Option<Identity>,
    ) {
        let mut message = wire::encode_response(body, reply.kind());
        identity::attach(&mut message, own_identity);

        match reply {
            ReplyTarget::Frame(respond, _) => respond(message),
            ReplyTarget::Batch {
                back: requester,
                group,
                token,
                ..
            } => {
                self.outboxes
                    .borrow_mut()
                    .push(&requester, token, group, &message);
                self.wake.notify_one();
            }
        }
    }

    /// Filters a batch down to its requests, or to its responses. All other items are counted as
    /// malformed.
    fn filter_batch_items(
        &self,
        items: impl IntoIterator<Item = Result<batch::BatchItem, BatchError>>,
        wants_requests: bool,
    ) -> impl Iterator<Item = batch::BatchItem> {
        items.into_iter().filter_map(move |item| match item {
            Ok(item) if item.is_request == wants_requests => Some(item),
            Ok(_) => {
                self.count_malformed_message("a batch mixes requests and responses");
                None
            }
            Err(error) => {
                self.count_malformed_message(&error.to_string());
                None
            }
        })
    }

    /// Handles a batch of requests.
    pub(crate) fn handle_request_batch(
        &self,
        requester: &Peer,
        caller: Caller,
        items: impl Iterator<Item = Result<batch::BatchItem, BatchError>>,
    ) {
        // Requests for the groups on the second thread are collected, and passed on as one batch.
        let mut for_companion = Vec::new();
        for item in self.filter_batch_items(items, true) {
            if self
                .companion
                .as_ref()
                .is_some_and(|companion| companion.hosts_id(item.group))
            {
                for_companion.push(Ok(item));
                continue;
            }

            let Some(kind) = RequestKind::from_message(&item.message) else {
                continue;
            };
            let reply = ReplyTarget::Batch {
                back: requester.clone(),
                group: item.group,
                token: item.token,
                kind,
            };

            match wire::decode_request(item.message) {
                Ok(request) => {
                    let group_index = self.group_index_of_wire_name(&request.group);
                    if self.admission.admits(caller, group_index) {
                        self.handle_raft_request(request, reply);
                    } else {
                        self.admission
                            .record_unauthenticated_request(requester.addr(), false);
                        let code = UNAUTHENTICATED_CODE;
                        let message = UNPROVED_TEXT.to_owned();
                        self.send_reply(
                            reply,
                            diwan_storage_raft::Body::Error { code, message },
                            None,
                        );
                    }
                }
                Err(error) => {
                    self.count_unreadable_request(&error);
                    let code = ErrorCode::Invalid;
                    let message = error.to_string();
                    self.send_reply(
                        reply,
                        diwan_storage_raft::Body::Error { code, message },
                        None,
                    );
                }
            }
        }

        if let Some(companion) = self
            .companion
            .as_ref()
            .filter(|_| !for_companion.is_empty())
        {
            let requester = requester.clone();
            companion.run(move |node| {
                node.handle_request_batch(&requester, caller, for_companion.into_iter())
            });
        }
    }

    /// Handles the responses to requests that were sent in batches.
    pub(crate) fn handle_response_batch(&self, items: Vec<Result<batch::BatchItem, BatchError>>) {
        for item in self.filter_batch_items(items, false) {
            let Some(&group_index) = self.wal_ids.get(&item.group) else {
                increment(&self.counts.unknown_groups);
                continue;
            };
            let Some(to) = self
                .open_requests
                .borrow_mut()
                .take(group_index, item.token)
            else {
                // The request has already timed out.
                continue;
            };
            self.handle_response(group_index, &to, item.token, Ok(item.message));
        }
    }

    pub(super) fn fail_unanswered_requests(&self, requests: Vec<OpenRequest>) {
        for OpenRequest {
            group_index,
            token,
            to,
        } in requests
        {
            self.with_group(group_index, |hosted| {
                hosted.group.raft_mut().unanswered(&to, token)
            });
        }
    }

    /// Fails the requests in flight to a node and stops batching, because a JRaft node may take its
    /// place.
    pub(crate) fn handle_connection_loss(&self, node: &PeerId) {
        self.set_peer_supports_batches(node, false);
        let lost = self.open_requests.borrow_mut().take_requests_to(node);
        self.fail_unanswered_requests(lost);
    }

    pub(crate) fn set_peer_supports_batches(&self, node: &PeerId, supports_batches: bool) {
        if let Some(peers) = self.peers.get() {
            peers.borrow_mut().set_is_diwan(node, supports_batches);
        }
    }

    /// Handles a new DNS result for a node's host name.
    pub(crate) fn handle_resolved_addresses(&self, node: &PeerId, addrs: &[std::net::SocketAddr]) {
        let peers = self.peers.get();
        if peers.is_some_and(|peers| peers.borrow_mut().update_addresses(node, addrs)) {
            self.handle_connection_loss(node);
        }
    }

    fn handle_response(
        &self,
        group_index: usize,
        to: &PeerId,
        token: Token,
        response: Result<Message, String>,
    ) {
        let body = response.and_then(|mut message| {
            let sender = identity::take(&mut message);
            let body = wire::decode_response(message).map_err(|error| error.to_string())?;
            Ok((sender, body))
        });

        let now = clock::now();
        self.with_group(group_index, |hosted| match body {
            Ok((sender, body)) => {
                hosted.group.advance(now);
                let result = hosted
                    .with_displacement_check(|raft| raft.step_identified(to, sender, token, body));
                if let Err(error) = result {
                    tracing::debug!(group = hosted.name, %error, "rejected a Raft response");
                }
            }
            Err(error) => {
                tracing::debug!(group = hosted.name, %to, error, "Raft request failed");
                hosted.group.raft_mut().unanswered(to, token);
            }
        });
    }

    /// Handles a Raft request from another member.
    pub(crate) fn handle_raft_request(&self, request: wire::Request, reply: ReplyTarget) {
        let group_index = if request.to == self.id {
            self.group_index_of_wire_name(&request.group)
        } else {
            None
        };

        let Some(group_index) = group_index else {
            increment(&self.counts.unknown_groups);
            if request.to == self.id {
                self.observe_other_cluster(&request.group, &request.from, request.sender);
            }
            let message = format!(
                "group {} of member {} does not exist on this node",
                request.group, request.to
            );
            let code = diwan_storage_raft::ErrorCode::Other(1012);
            return self.send_reply(
                reply,
                diwan_storage_raft::Body::Error { code, message },
                None,
            );
        };

        let token = Token(self.next_token.get());
        self.next_token.set(token.0 + 1);
        self.responders.borrow_mut().insert(token, reply);

        match self.unconfirmed_term(group_index, &request) {
            Some(term) => self.step_if_confirmed(group_index, token, request, term),
            None => self.step_group(group_index, token, request),
        }
    }

    /// Passes a request to its group. The response is sent to the responder of `token`.
    pub(super) fn step_group(&self, group_index: usize, token: Token, request: wire::Request) {
        let now = clock::now();
        self.with_group(group_index, |hosted| {
            hosted.group.advance(now);
            let result = hosted.with_displacement_check(|raft| {
                raft.step_identified(&request.from, request.sender, token, request.body)
            });

            if let Err(error) = result {
                increment(&self.counts.refused_steps);
                let counters = hosted.group.raft().status().counters;
                match error {
                    StepError::CommittedConflict { .. } if counters.committed_conflicts == 1 => {
                        tracing::error!(group = hosted.name, %error, "this node has the log of another group and no longer serves reads; \
                             remove it, then rejoin it with an empty data directory and --join");
                    }
                    StepError::OwnLog { .. } if counters.other_groups == 1 => {
                        tracing::warn!(group = hosted.name, %error, "rejected a request from another cluster");
                    }
                    StepError::Blank(_) if counters.abstentions == 1 => {
                        tracing::warn!(group = hosted.name, %error, "this node may have lost acknowledged writes, so the other members \
                             must form a majority without it");
                    }
                    _ => {
                        tracing::debug!(group = hosted.name, from = %request.from, %error, "refused");
                    }
                }
            }
        });
    }

    /// Stores a responder while another thread prepares its response. Returns the slot number.
    pub(crate) fn park_responder(&self, mut responder: Responder) -> u64 {
        responder.defer();
        let slot = self.next_token.get();
        self.next_token.set(slot + 1);
        self.parked_responders.borrow_mut().insert(slot, responder);
        slot
    }

    /// Removes and returns a parked responder.
    pub(crate) fn unpark_responder(&self, slot: u64) -> Option<Responder> {
        self.parked_responders.borrow_mut().remove(&slot)
    }

    /// Sends a member a request outside the Raft core, such as a ping or a file request.
    pub(crate) async fn call_member(
        &self,
        to: &PeerId,
        message: &Message,
        timeout: Duration,
    ) -> Result<Message, peers::PeerError> {
        let call = self.with_peers(|peers| peers.call(to, message, timeout))?;
        peers::await_response(call).await
    }

    /// Calls `action` with the peer connections. Fails while the node is still starting.
    pub(crate) fn with_peers<T>(
        &self,
        action: impl FnOnce(&mut PeerConnections) -> Result<T, peers::PeerError>,
    ) -> Result<T, peers::PeerError> {
        let Some(peers) = self.peers.get() else {
            return Err(peers::PeerError::Response("the node is starting".into()));
        };
        action(&mut peers.borrow_mut())
    }

    /// Returns a sender for running tasks on this node's thread.
    pub(crate) fn task_sender(&self) -> mpsc::UnboundedSender<Task> {
        self.tasks.clone()
    }

    /// Counts a request that is malformed or has corrupt entries. None of it was accepted, and the
    /// sender will retry.
    pub(crate) fn count_unreadable_request(&self, error: &WireError) {
        if let WireError::Checksum { .. } = error {
            increment(&self.counts.damaged_entries);
            tracing::warn!(node = %self.id, %error, "rejected corrupt entries");
        } else {
            self.count_malformed_message(&error.to_string());
        }
    }

    /// Counts a message that could not be decoded.
    pub(crate) fn count_malformed_message(&self, what: &str) {
        increment(&self.counts.malformed);
        tracing::debug!(node = %self.id, what, "rejected a malformed message");
    }
}

/// Sends `message` as the response to a request.
pub(crate) fn send_response(responder: &mut Responder, message: &Message) {
    let sent = responder.send(
        diwan_wire_bolt::Status::Success,
        message.class().as_bytes(),
        |writer| {
            message.encode(writer.content());
        },
    );
    if let Err(error) = sent {
        tracing::warn!(%error, "a response does not fit in a frame");
    }
}
