//! Encoding, sending and receiving of Raft messages.
//!
//! If nodes host one group, each message is sent alone, as in JRaft. If they host several, the
//! messages for one node from one turn, or from closely following turns, form one batch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use diwan_jraft::Message;
use diwan_raft::{Body, PeerId, StepError, Token};
use diwan_replica::batch::{self, Item};
use diwan_replica::identity;
use diwan_replica::wire::{self, RequestKind};

use crate::group;
use crate::simulation::{Event, Simulation};

/// Maximum time for which a batch accumulates messages.
const GATHER_MICROS: u64 = 4_000;

/// A packet in flight.
pub(crate) struct Packet {
    pub(crate) to: PeerId,
    from: PeerId,
    content: Content,
}

#[derive(Clone)]
enum Content {
    One {
        token: Token,
        class: &'static str,
        request: bool,
        message: Bytes,
    },
    Batch {
        bytes: Bytes,
        said: Tokens,
    },
}

/// Group and token of each message in a batch, in order. The decoded batch must match this list.
type Tokens = Vec<(usize, Token)>;

/// Batches being accumulated, by recipient and by whether they hold requests or responses.
pub(crate) type Outboxes = BTreeMap<(PeerId, bool), Outbox>;

#[derive(Default)]
pub(crate) struct Outbox {
    bytes: Vec<u8>,
    said: Tokens,
}

fn groups(said: &Tokens) -> BTreeSet<usize> {
    said.iter().map(|(group, _)| *group).collect()
}

impl Simulation {
    pub(crate) fn send(
        &mut self,
        node: usize,
        group: usize,
        to: &PeerId,
        token: Token,
        body: Body,
    ) {
        let word = match &body {
            Body::VoteRequest(vote) => !vote.pre_vote,
            Body::VoteResponse { granted, .. } => *granted,
            Body::AppendResponse(append) => append.success && self.random.permille(20),
            _ => false,
        };
        if word
            && !self.in_calm()
            && self
                .random
                .permille(self.faults.luck.crash_after_word_permille)
        {
            let (delay, life) = (self.random.below(4_000), self.nodes[node].life);
            self.after(delay, Event::Crash { node, life });
        }
        let request = RequestKind::of(&body).is_some();
        let mut message = if request {
            let own = &self.nodes[node].id;
            match wire::request(&group::name(group), own, to, body) {
                Some(message) => message,
                None => return self.violated("cannot encode the message as a Raft request".into()),
            }
        } else {
            let Some(member) = self.nodes[node].member_mut(group) else {
                return;
            };
            let Some(kind) = member.asked.remove(&(to.clone(), token)) else {
                // A duplicated request produces two responses. Drop the second, which has no
                // pending request.
                return;
            };
            wire::answer(body, kind)
        };
        let sender = self.nodes[node].member(group);
        identity::attach(
            &mut message,
            sender.and_then(|it| it.group.raft().identity()),
        );
        if self.groups.len() > 1 {
            return self.gather(node, group, (to.clone(), request), token, &message);
        }
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        let content = Content::One {
            token,
            class: message.class(),
            request,
            message: bytes.freeze(),
        };
        self.leave(node, to, &content);
    }

    fn gather(
        &mut self,
        node: usize,
        group: usize,
        to: (PeerId, bool),
        token: Token,
        message: &Message,
    ) {
        let it = &mut self.nodes[node];
        let life = it.life;
        let Some(alive) = &mut it.alive else { return };
        let first = alive.outboxes.is_empty();
        let outbox = alive.outboxes.entry(to).or_default();
        outbox.said.push((group, token));
        if !batch::push(&mut outbox.bytes, token, group::wal_id(group), message) {
            return self.violated(format!("cannot add {message:?} to a batch"));
        }
        if first {
            let delay = self.random.below(GATHER_MICROS);
            self.after(delay, Event::Departs { node, life });
        }
    }

    /// Sends the batches that a node has accumulated.
    pub(crate) fn departs(&mut self, node: usize, life: u64) {
        if self.nodes[node].life != life {
            return;
        }
        if let Some(until) = self.pause_of(node) {
            return self.at(until, Event::Departs { node, life });
        }
        let Some(alive) = &mut self.nodes[node].alive else {
            return;
        };
        for ((to, _), outbox) in std::mem::take(&mut alive.outboxes) {
            let several = groups(&outbox.said).len() > 1;
            let content = Content::Batch {
                bytes: outbox.bytes.into(),
                said: outbox.said,
            };
            let copies = self.leave(node, &to, &content);
            if several {
                self.counts.add(match copies {
                    0 => "batches of several groups lost",
                    1 => "batches of several groups",
                    _ => "batches of several groups duplicated",
                });
            }
        }
    }

    /// Sends a packet. Returns the number of copies that will arrive.
    fn leave(&mut self, node: usize, to: &PeerId, content: &Content) -> usize {
        let place = self.place_of(to);
        let arrivals = self.network.arrivals(node, place, &mut self.random);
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
            self.after(delay, Event::Arrives(packet));
        }
        copies
    }

    pub(crate) fn receive(&mut self, packet: Packet) {
        let Packet { to, from, content } = packet;
        let (node, sender) = (self.place_of(&to), self.place_of(&from));
        let ends = [node as u64, sender as u64];
        match &content {
            Content::One { token, message, .. } => {
                self.trace(&[1, ends[0], ends[1], token.0, message.len() as u64]);
            }
            Content::Batch { bytes, .. } => {
                self.trace(&[5, ends[0], ends[1], bytes.len() as u64]);
            }
        }
        if self.nodes[node].id != to {
            return self.counts.add("packets for members that are gone");
        }
        if self.nodes[node].alive.is_none() {
            return;
        }
        let heard = match content {
            Content::One {
                token,
                class,
                request,
                message,
            } => Message::decode(class.as_bytes(), message)
                .map_err(|error| error.to_string())
                .and_then(|message| {
                    let item = Item {
                        is_request: request,
                        token,
                        group: group::wal_id(0),
                        message,
                    };
                    self.receive_item(node, &from, item).map(|it| vec![it])
                }),
            Content::Batch { bytes, said } => self.receive_batch(node, &from, &bytes, &said),
        };
        match heard {
            Ok(heard) => groups(&heard)
                .into_iter()
                .for_each(|group| self.turn(node, group)),
            Err(error) => self.violated(format!(
                "node {node} cannot decode a packet from node {sender}: {error}"
            )),
        }
    }

    fn receive_batch(
        &mut self,
        node: usize,
        from: &PeerId,
        batch: &[u8],
        said: &Tokens,
    ) -> Result<Tokens, String> {
        let items = batch::read(batch).map(|item| item.map_err(|error| error.to_string()));
        let heard: Result<Tokens, String> = items
            .map(|item| self.receive_item(node, from, item?))
            .collect();
        let heard = heard?;
        if heard == *said {
            Ok(heard)
        } else {
            Err(format!("batch mismatch: sent {said:?}, received {heard:?}"))
        }
    }

    /// Delivers a received message to its group. Returns the group and the token.
    fn receive_item(
        &mut self,
        node: usize,
        sender: &PeerId,
        mut item: Item,
    ) -> Result<(usize, Token), String> {
        let (token, group) = (item.token, group::of_wal_id(item.group));
        let identity = identity::take(&mut item.message);
        let body = if item.is_request {
            let request = wire::read_request(item.message).map_err(|it| it.to_string())?;
            if request.group != group::name(group) {
                return Err(format!(
                    "the request for group {} is in a batch item of group {group}",
                    request.group
                ));
            }
            request.body
        } else {
            wire::read_answer(item.message).map_err(|error| error.to_string())?
        };
        let it = &mut self.nodes[node];
        let now = it.clock.local(self.now);
        let members = it.alive.as_mut().map(|alive| &mut alive.members);
        let Some(member) = members.and_then(|it| it.get_mut(group)) else {
            return Err(format!("unknown group {group}"));
        };
        if let Some(kind) = RequestKind::of(&body) {
            member.asked.insert((sender.clone(), token), kind);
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
            Err(error) => self.violated(format!(
                "node {node} unexpectedly rejected a message: {error}"
            )),
        }
        Ok((group, token))
    }
}
