//! Sending and receiving Raft messages: one frame per message with JRaft nodes, and batches with
//! Diwan nodes.

use std::rc::Rc;
use std::time::Duration;

use diwan_jraft::Message;
use diwan_net::bolt::{Peer, Responder};
use diwan_raft::{ErrorCode, Identity, Outgoing, PeerId, StepError, Token};
use diwan_replica::batch::{self, BatchError};
use diwan_replica::identity;
use diwan_replica::wire::{self, RequestKind, WireError};
use diwan_wal::GroupId;
use tokio::sync::mpsc;

use super::{Node, Task, count};
use crate::admission::{Caller, UNPROVED, UNPROVED_TEXT};
use crate::clock;
use crate::group::Hosted;
use crate::peers::{self, Peers};
use crate::traffic::Open;

/// Sends the response to a request in its own frame.
pub(crate) type Respond = Box<dyn FnOnce(Message)>;

/// Destination for the response to a request.
pub(crate) enum Reply {
    /// The response is sent in its own frame.
    Frame(Respond, RequestKind),
    /// The response is sent in a batch.
    Batch {
        back: Peer,
        group: GroupId,
        token: Token,
        kind: RequestKind,
    },
}

impl Reply {
    fn kind(&self) -> RequestKind {
        match self {
            Self::Frame(_, kind) | Self::Batch { kind, .. } => *kind,
        }
    }
}

impl Node {
    pub(super) fn send(self: &Rc<Self>, place: usize, hosted: &Hosted, message: Outgoing) {
        let Outgoing { to, token, body } = message;
        let own = hosted.group.raft().identity();
        let Some(kind) = RequestKind::of(&body) else {
            if let Some(reply) = self.responders.borrow_mut().remove(&token) {
                self.reply(reply, body, own);
            }
            return;
        };
        let heartbeat =
            matches!(&body, diwan_raft::Body::AppendRequest(append) if append.heartbeat);
        let timeout = match kind {
            RequestKind::Append if !heartbeat => Duration::from_secs(5),
            RequestKind::Install => Duration::from_secs(300),
            RequestKind::Vote => hosted.election_timeout * diwan_raft::VOTE_TIMEOUTS_MAX,
            RequestKind::Append | RequestKind::TimeoutNow | RequestKind::ReadIndex => {
                hosted.election_timeout / 2
            }
        };
        let Some(mut request) =
            wire::request(&self.name_for_members(&hosted.name), &self.id, &to, body)
        else {
            return;
        };
        identity::attach(&mut request, own);
        if hosted.entry_checksums {
            wire::add_checksums(&mut request);
        }
        let Some(peers) = self.peers.get() else {
            return;
        };
        if let Some(peer) = peers.borrow().for_batches(&to) {
            let mut outboxes = self.outboxes.borrow_mut();
            outboxes.push(peer, token, hosted.wal_id, &request);
            let open = Open { place, token, to };
            self.open.borrow_mut().add(open, timeout, clock::now());
            return;
        }
        let call = peers.borrow_mut().call(&to, &request, timeout);
        let node = self.clone();
        tokio::task::spawn_local(async move {
            let answer = match call {
                Ok(call) => peers::answer(call).await,
                Err(error) => Err(error),
            };
            node.answered(place, &to, token, answer.map_err(|error| error.to_string()));
        });
    }

    pub(super) fn reply(&self, reply: Reply, body: diwan_raft::Body, own: Option<Identity>) {
        let mut message = wire::answer(body, reply.kind());
        identity::attach(&mut message, own);
        match reply {
            Reply::Frame(respond, _) => respond(message),
            Reply::Batch {
                back, group, token, ..
            } => {
                self.outboxes
                    .borrow_mut()
                    .push(&back, token, group, &message);
                self.wake.notify_one();
            }
        }
    }

    /// Filters a batch down to its requests, or to its responses. All other items are counted as
    /// malformed.
    fn sort_out(
        &self,
        items: impl IntoIterator<Item = Result<batch::Item, BatchError>>,
        requests: bool,
    ) -> impl Iterator<Item = batch::Item> {
        items.into_iter().filter_map(move |item| match item {
            Ok(item) if item.is_request == requests => Some(item),
            Ok(_) => {
                self.malformed("a batch mixes requests and responses");
                None
            }
            Err(error) => {
                self.malformed(&error.to_string());
                None
            }
        })
    }

    /// Handles a batch of requests.
    pub(crate) fn on_requests(
        &self,
        back: &Peer,
        caller: Caller,
        items: impl Iterator<Item = Result<batch::Item, BatchError>>,
    ) {
        let mut passed_on = Vec::new();
        for item in self.sort_out(items, true) {
            if self
                .companion
                .as_ref()
                .is_some_and(|it| it.hosts_id(item.group))
            {
                passed_on.push(Ok(item));
                continue;
            }
            let Some(kind) = RequestKind::of_message(&item.message) else {
                continue;
            };
            let reply = Reply::Batch {
                back: back.clone(),
                group: item.group,
                token: item.token,
                kind,
            };
            match wire::read_request(item.message) {
                Ok(request) => {
                    let place = self.place_for_members(&request.group);
                    if self.admission.admits(caller, place) {
                        self.receive(request, reply);
                    } else {
                        self.admission.untokened(back.addr(), false);
                        let (code, message) = (UNPROVED, UNPROVED_TEXT.to_owned());
                        self.reply(reply, diwan_raft::Body::Error { code, message }, None);
                    }
                }
                Err(error) => {
                    self.unreadable(&error);
                    let (code, message) = (ErrorCode::Invalid, error.to_string());
                    self.reply(reply, diwan_raft::Body::Error { code, message }, None);
                }
            }
        }
        if let Some(companion) = self.companion.as_ref().filter(|_| !passed_on.is_empty()) {
            let back = back.clone();
            companion.run(move |node| node.on_requests(&back, caller, passed_on.into_iter()));
        }
    }

    /// Handles the responses to requests that were sent in batches.
    pub(crate) fn on_replies(&self, items: Vec<Result<batch::Item, BatchError>>) {
        for item in self.sort_out(items, false) {
            let Some(&place) = self.wal_ids.get(&item.group) else {
                count(&self.counts.unknown_groups);
                continue;
            };
            let Some(to) = self.open.borrow_mut().take(place, item.token) else {
                // The request has already timed out.
                continue;
            };
            self.answered(place, &to, item.token, Ok(item.message));
        }
    }

    pub(super) fn unanswered(&self, requests: Vec<Open>) {
        for Open { place, token, to } in requests {
            self.with_group(place, |hosted| {
                hosted.group.raft_mut().unanswered(&to, token)
            });
        }
    }

    /// Fails the requests in flight to a node and stops batching, because a JRaft node may take its
    /// place.
    pub(crate) fn connection_lost(&self, node: &PeerId) {
        self.peer_is_ours(node, false);
        let lost = self.open.borrow_mut().lost(node);
        self.unanswered(lost);
    }

    pub(crate) fn peer_is_ours(&self, node: &PeerId, ours: bool) {
        if let Some(peers) = self.peers.get() {
            peers.borrow_mut().set_ours(node, ours);
        }
    }

    /// Handles a new DNS result for a node's host name.
    pub(crate) fn peer_found(&self, node: &PeerId, addrs: &[std::net::SocketAddr]) {
        let peers = self.peers.get();
        if peers.is_some_and(|peers| peers.borrow_mut().found(node, addrs)) {
            self.connection_lost(node);
        }
    }

    fn answered(&self, place: usize, to: &PeerId, token: Token, response: Result<Message, String>) {
        let body = response.and_then(|mut message| {
            let sender = identity::take(&mut message);
            let body = wire::read_answer(message).map_err(|error| error.to_string())?;
            Ok((sender, body))
        });
        let now = clock::now();
        self.with_group(place, |hosted| match body {
            Ok((sender, body)) => {
                hosted.group.advance(now);
                let stepped =
                    hosted.watching_identity(|raft| raft.step_identified(to, sender, token, body));
                if let Err(error) = stepped {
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
    pub(crate) fn receive(&self, request: wire::Request, reply: Reply) {
        let place = if request.to == self.id {
            self.place_for_members(&request.group)
        } else {
            None
        };
        let Some(place) = place else {
            count(&self.counts.unknown_groups);
            if request.to == self.id {
                self.observe_other_cluster(&request.group, &request.from, request.sender);
            }
            let why = format!(
                "group {} of member {} does not exist on this node",
                request.group, request.to
            );
            let code = diwan_raft::ErrorCode::Other(1012);
            return self.reply(reply, diwan_raft::Body::Error { code, message: why }, None);
        };
        let token = Token(self.next_token.get());
        self.next_token.set(token.0 + 1);
        self.responders.borrow_mut().insert(token, reply);

        match self.unconfirmed_term(place, &request) {
            Some(term) => self.step_if_confirmed(place, token, request, term),
            None => self.step(place, token, request),
        }
    }

    /// Passes a request to its group. The response is sent to the responder of `token`.
    pub(super) fn step(&self, place: usize, token: Token, request: wire::Request) {
        let now = clock::now();
        self.with_group(place, |hosted| {
            hosted.group.advance(now);
            let stepped = hosted.watching_identity(|raft| {
                raft.step_identified(&request.from, request.sender, token, request.body)
            });
            if let Err(error) = stepped {
                count(&self.counts.refused_steps);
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
    pub(crate) fn park(&self, mut responder: Responder) -> u64 {
        responder.defer();
        let slot = self.next_token.get();
        self.next_token.set(slot + 1);
        self.parked.borrow_mut().insert(slot, responder);
        slot
    }

    /// Removes and returns a parked responder.
    pub(crate) fn unpark(&self, slot: u64) -> Option<Responder> {
        self.parked.borrow_mut().remove(&slot)
    }

    /// Sends a member a request outside the Raft core, such as a ping or a file request.
    pub(crate) async fn ask_member(
        &self,
        to: &PeerId,
        message: &Message,
        timeout: Duration,
    ) -> Result<Message, peers::PeerError> {
        let call = self.with_peers(|peers| peers.call(to, message, timeout))?;
        peers::answer(call).await
    }

    /// Calls `act` with the peer connections. Fails while the node is still starting.
    pub(crate) fn with_peers<T>(
        &self,
        act: impl FnOnce(&mut Peers) -> Result<T, peers::PeerError>,
    ) -> Result<T, peers::PeerError> {
        let Some(peers) = self.peers.get() else {
            return Err(peers::PeerError::Answer("the node is starting".into()));
        };
        act(&mut peers.borrow_mut())
    }

    /// Returns a sender for running tasks on this node's thread.
    pub(crate) fn tasks(&self) -> mpsc::UnboundedSender<Task> {
        self.tasks.clone()
    }

    /// Counts a request that is malformed or has corrupt entries. None of it was accepted, and the
    /// sender will retry.
    pub(crate) fn unreadable(&self, error: &WireError) {
        if let WireError::Checksum { .. } = error {
            count(&self.counts.damaged_entries);
            tracing::warn!(node = %self.id, %error, "rejected corrupt entries");
        } else {
            self.malformed(&error.to_string());
        }
    }

    /// Counts a message that could not be decoded.
    pub(crate) fn malformed(&self, what: &str) {
        count(&self.counts.malformed);
        tracing::debug!(node = %self.id, what, "rejected a malformed message");
    }
}

/// Sends `message` as the response to a request.
pub(crate) fn respond(responder: &mut Responder, message: &Message) {
    let sent = responder.send(
        diwan_bolt::Status::Success,
        message.class().as_bytes(),
        |writer| {
            message.encode(writer.content());
        },
    );
    if let Err(error) = sent {
        tracing::warn!(%error, "a response does not fit in a frame");
    }
}
