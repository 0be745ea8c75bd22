//! Encoding, sending and receiving of Raft messages.
//!
//! If nodes host one group, each message is sent alone, as in JRaft. If they host several, the
//! messages for one node from one turn, or from closely following turns, form one batch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use diwan_storage_raft::{Body, PeerId, StepError, Token};
use diwan_storage_replica::batch::{self, BatchItem};
use diwan_storage_replica::identity;
use diwan_storage_replica::wire::{self, RequestKind};
use diwan_wire_jraft::Message;

use crate::BoxError;
use crate::group;
use crate::simulation::{Event, Simulation};

/// Maximum time for which a batch accumulates messages.
const BATCH_DELAY_MICROS_MAX: u64 = 4_000;

/// A packet in flight.
pub(crate) struct Packet {
    pub(crate) to: PeerId,
    from: PeerId,
    content: PacketContent,
}

#[derive(Clone)]
enum PacketContent {
    One {
        token: Token,
        class: &'static str,
        request: bool,
        message: Bytes,
    },
    Batch {
        bytes: Bytes,
        sent_tokens: Tokens,
    },
}

/// Group and token of each message in a batch, in order. The decoded batch must match this list.
type Tokens = Vec<(usize, Token)>;

/// Batches being accumulated, by recipient and by whether they hold requests or responses.
pub(crate) type Outboxes = BTreeMap<(PeerId, bool), Outbox>;

#[derive(Default)]
pub(crate) struct Outbox {
    bytes: Vec<u8>,
    sent_tokens: Tokens,
}

fn distinct_groups(sent_tokens: &Tokens) -> BTreeSet<usize> {
    sent_tokens.iter().map(|(group, _)| *group).collect()
}

impl Simulation {
    /// Encodes a Raft message as a real node would, and sends it, in a batch if the node has
    /// several groups.
    pub(crate) fn send_message(
        &mut self,
        node: usize,
        group: usize,
        to: &PeerId,
        token: Token,
        body: Body,
    ) {
        // Acknowledgements are frequent, so only 2 % of them are candidates for a crash.
        let is_relied_on = match &body {
            Body::VoteRequest(vote) => !vote.pre_vote,
            Body::VoteResponse { granted, .. } => *granted,
            Body::AppendResponse(append) => append.success && self.random.permille(20),
            _ => false,
        };

        // A power failure right after a vote or an acknowledgement checks that it was durable.
        if is_relied_on
            && !self.is_fault_free_phase()
            && self
                .random
                .permille(self.faults.rates.crash_after_message_permille)
        {
            let delay = self.random.below(4_000);
            let incarnation = self.nodes[node].incarnation;
            self.schedule_after(delay, Event::Crash { node, incarnation });
        }

        let is_request = RequestKind::from_body(&body).is_some();
        let mut message = if is_request {
            let own_id = &self.nodes[node].id;
            match wire::encode_request(&group::group_name(group), own_id, to, body) {
                Some(message) => message,
                None => {
                    return self
                        .record_violation("cannot encode the message as a Raft request".into());
                }
            }
        } else {
            let Some(member) = self.nodes[node].member_mut(group) else {
                return;
            };
            let Some(kind) = member.pending_requests.remove(&(to.clone(), token)) else {
                // A duplicated request produces two responses. Drop the second, which has no
                // pending request.
                return;
            };
            wire::encode_response(body, kind)
        };

        let sender = self.nodes[node].member(group);
        identity::attach(
            &mut message,
            sender.and_then(|member| member.group.raft().identity()),
        );

        if self.groups.len() > 1 {
            return self.add_to_batch(node, group, (to.clone(), is_request), token, &message);
        }

        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        let content = PacketContent::One {
            token,
            class: message.class(),
            request: is_request,
            message: bytes.freeze(),
        };
        self.send_packet(node, to, &content);
    }

    fn add_to_batch(
        &mut self,
        node: usize,
        group: usize,
        to: (PeerId, bool),
        token: Token,
        message: &Message,
    ) {
        let host = &mut self.nodes[node];
        let incarnation = host.incarnation;
        let Some(process) = &mut host.process else {
            return;
        };

        let is_first = process.outboxes.is_empty();
        let outbox = process.outboxes.entry(to).or_default();
        outbox.sent_tokens.push((group, token));
        if !batch::append_item(&mut outbox.bytes, token, group::wal_id(group), message) {
            return self.record_violation(format!("cannot add {message:?} to a batch"));
        }

        if is_first {
            let delay = self.random.below(BATCH_DELAY_MICROS_MAX);
            self.schedule_after(delay, Event::SendBatches { node, incarnation });
        }
    }

    /// Sends the batches that a node has accumulated.
    pub(crate) fn send_batches(&mut self, node: usize, incarnation: u64) {
        if self.nodes[node].incarnation != incarnation {
            return;
        }
        if let Some(until) = self.pause_end(node) {
            return self.schedule_at(until, Event::SendBatches { node, incarnation });
        }

        let Some(process) = &mut self.nodes[node].process else {
            return;
        };
        for ((to, _), outbox) in std::mem::take(&mut process.outboxes) {
            let has_several_groups = distinct_groups(&outbox.sent_tokens).len() > 1;
            let content = PacketContent::Batch {
                bytes: outbox.bytes.into(),
                sent_tokens: outbox.sent_tokens,
            };
            let copies = self.send_packet(node, &to, &content);
            if has_several_groups {
                self.counts.add(match copies {
                    0 => "batches of several groups lost",
                    1 => "batches of several groups",
                    _ => "batches of several groups duplicated",
                });
            }
        }
    }

    /// Sends a packet. Returns the number of copies that will arrive.
    fn send_packet(&mut self, node: usize, to: &PeerId, content: &PacketContent) -> usize {
        let recipient = self.node_index(to);
        let arrivals = self
            .network
            .delivery_delays(node, recipient, &mut self.random);
        let copies = arrivals.len();

        self.counts.add(match copies {
            0 => "packets lost",
            1 => "packets",
            _ => "packets duplicated",
        });

        for delay in arrivals {
            let packet = Packet {
                to: to.clone(),
                from: self.nodes[node].id.clone(),
                content: content.clone(),
            };
            self.schedule_after(delay, Event::PacketArrival(packet));
        }
        copies
    }

    /// Decodes a packet, passes its messages to their groups, and runs those groups.
    pub(crate) fn receive_packet(&mut self, packet: Packet) {
        let Packet { to, from, content } = packet;
        let node = self.node_index(&to);
        let sender = self.node_index(&from);
        let endpoints = [node as u64, sender as u64];
        // The digest shows whether two runs with the same seed were identical.
        match &content {
            PacketContent::One { token, message, .. } => {
                self.mix_into_digest(&[
                    1,
                    endpoints[0],
                    endpoints[1],
                    token.0,
                    message.len() as u64,
                ]);
            }
            PacketContent::Batch { bytes, .. } => {
                self.mix_into_digest(&[5, endpoints[0], endpoints[1], bytes.len() as u64]);
            }
        }

        if self.nodes[node].id != to {
            return self.counts.add("packets for members that are gone");
        }
        if self.nodes[node].process.is_none() {
            return;
        }

        let received_tokens = match content {
            PacketContent::One {
                token,
                class,
                request,
                message,
            } => Message::decode(class.as_bytes(), message)
                .map_err(BoxError::from)
                .and_then(|message| {
                    let item = BatchItem {
                        is_request: request,
                        token,
                        group: group::wal_id(0),
                        message,
                    };
                    self.receive_item(node, &from, item)
                        .map(|received| vec![received])
                }),
            PacketContent::Batch { bytes, sent_tokens } => {
                self.receive_batch(node, &from, &bytes, &sent_tokens)
            }
        };

        match received_tokens {
            Ok(received_tokens) => distinct_groups(&received_tokens)
                .into_iter()
                .for_each(|group| self.process_ready(node, group)),
            Err(error) => self.record_violation(format!(
                "node {node} cannot decode a packet from node {sender}: {error}"
            )),
        }
    }

    fn receive_batch(
        &mut self,
        node: usize,
        from: &PeerId,
        batch: &[u8],
        sent_tokens: &Tokens,
    ) -> Result<Tokens, BoxError> {
        let items = batch::read_items(batch);
        let received_tokens: Result<Tokens, BoxError> = items
            .map(|item| self.receive_item(node, from, item?))
            .collect();
        let received_tokens = received_tokens?;

        if received_tokens == *sent_tokens {
            Ok(received_tokens)
        } else {
            Err(
                format!("batch mismatch: sent {sent_tokens:?}, received {received_tokens:?}")
                    .into(),
            )
        }
    }

    /// Delivers a received message to its group. Returns the group and the token.
    fn receive_item(
        &mut self,
        node: usize,
        sender: &PeerId,
        mut item: BatchItem,
    ) -> Result<(usize, Token), BoxError> {
        let token = item.token;
        let group = group::index_of_wal_id(item.group);
        let identity = identity::take(&mut item.message);
        let body = if item.is_request {
            let request = wire::decode_request(item.message)?;
            if request.group != group::group_name(group) {
                return Err(format!(
                    "the request for group {} is in a batch item of group {group}",
                    request.group
                )
                .into());
            }
            request.body
        } else {
            wire::decode_response(item.message)?
        };

        let host = &mut self.nodes[node];
        let now = host.clock.local_time(self.now);
        let members = host.process.as_mut().map(|process| &mut process.members);
        let Some(member) = members.and_then(|members| members.get_mut(group)) else {
            return Err(format!("unknown group {group}").into());
        };
        // Remember the kind of a request, because the encoding of its response depends on it.
        if let Some(kind) = RequestKind::from_body(&body) {
            member
                .pending_requests
                .insert((sender.clone(), token), kind);
        }

        member.group.advance(now);
        match member
            .group
            .raft_mut()
            .step_identified(sender, identity, token, body)
        {
            Ok(()) => {}
            Err(StepError::NoRequest(_)) => self.counts.add("responses without a pending request"),
            Err(StepError::NotMember(_)) => self.counts.add("requests of non-members"),
            Err(StepError::Blank(_)) => self.counts.add("votes rejected by blank members"),
            // The sender was the leader before the group was reduced to this member, or it belongs
            // to another cluster.
            Err(StepError::OwnLog { .. }) => self.counts.add("requests of former leaders"),
            Err(error) => self.record_violation(format!(
                "node {node} unexpectedly rejected a message: {error}"
            )),
        }
        Ok((group, token))
    }
}
