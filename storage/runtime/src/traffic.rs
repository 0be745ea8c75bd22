//! Message batching between Diwan nodes. All messages for one node in one round of the event loop
//! share a frame. Responses use the connection on which their requests arrived.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use diwan_core_net::bolt::{CallError, Peer};
use diwan_storage_raft::{PeerId, Time, Token};
use diwan_storage_replica::batch;
use diwan_storage_wal::GroupId;
use diwan_wire_bolt::{FrameWriter, Head};
use diwan_wire_jraft::Message;

use crate::peers::{CODEC, node_of};

/// Size at which a batch is sent without waiting for the end of the round.
const BATCH_BYTES: usize = 1 << 20;

/// Batches being accumulated in this round, by destination.
#[derive(Default)]
pub(crate) struct Outboxes {
    batches: HashMap<SocketAddr, (Peer, Vec<u8>)>,
    /// Number of batches sent, and number of messages in them.
    pub(crate) sent: (u64, u64),
}

impl Outboxes {
    pub(crate) fn push(&mut self, peer: &Peer, token: Token, group: GroupId, message: &Message) {
        let addr = peer.addr();
        let (_, content) = self
            .batches
            .entry(addr)
            .or_insert_with(|| (peer.clone(), Vec::new()));

        // This cannot fail, because every Raft message has a class number.
        batch::append_item(content, token, group, message);
        self.sent.1 += 1;

        if content.len() >= BATCH_BYTES
            && let Some((peer, content)) = self.batches.remove(&addr)
        {
            self.sent.0 += 1;
            send_batch(&peer, &content);
        }
    }

    pub(crate) fn flush(&mut self) {
        for (_, (peer, content)) in self.batches.drain() {
            self.sent.0 += 1;
            send_batch(&peer, &content);
        }
    }
}

/// Sends a batch. If that fails, the batch is dropped and its requests time out.
fn send_batch(peer: &Peer, content: &[u8]) {
    let sent = peer.oneway(|frame, id| {
        let mut writer =
            FrameWriter::begin(frame, Head::oneway(id, CODEC), batch::CLASS.as_bytes());
        writer.content().extend_from_slice(content);
        writer
            .finish()
            .map_err(|error| CallError::Unsendable(error.to_string()))
    });
    if let Err(error) = sent {
        tracing::debug!(%error, "failed to send a message batch");
    }
}

/// A batched request that has no response yet.
#[derive(Clone, Debug)]
pub(crate) struct OpenRequest {
    pub(crate) group_index: usize,
    pub(crate) token: Token,
    pub(crate) to: PeerId,
}

/// Batched requests that are waiting for responses.
#[derive(Default)]
pub(crate) struct OpenRequests {
    recipients: HashMap<(usize, Token), PeerId>,
    /// Deadline queues by timeout duration, each in send order.
    queues: BTreeMap<Duration, VecDeque<(Time, usize, Token)>>,
}

impl OpenRequests {
    pub(crate) fn add(&mut self, request: OpenRequest, timeout: Duration, now: Time) {
        let OpenRequest {
            group_index,
            token,
            to,
        } = request;
        self.recipients.insert((group_index, token), to);
        let queue = self.queues.entry(timeout).or_default();
        queue.push_back((now + timeout, group_index, token));
    }

    /// Removes a pending request when its response arrives. Returns the recipient if the request
    /// was pending.
    pub(crate) fn take(&mut self, group_index: usize, token: Token) -> Option<PeerId> {
        self.recipients.remove(&(group_index, token))
    }

    /// Removes and returns the requests that have timed out.
    pub(crate) fn expire(&mut self, now: Time) -> Vec<OpenRequest> {
        let mut expired = Vec::new();
        for queue in self.queues.values_mut() {
            while let Some(&(deadline, group_index, token)) = queue.front() {
                let is_open = self.recipients.contains_key(&(group_index, token));
                if is_open && deadline > now {
                    break;
                }
                queue.pop_front();
                let to = self.recipients.remove(&(group_index, token));
                expired.extend(to.map(|to| OpenRequest {
                    group_index,
                    token,
                    to,
                }));
            }
        }
        expired
    }

    /// Returns the latest time at which `expire` must be called next.
    pub(crate) fn next_deadline(&self) -> Time {
        let fronts = self.queues.values().filter_map(VecDeque::front);
        fronts
            .map(|(deadline, ..)| *deadline)
            .min()
            .unwrap_or(Time::NEVER)
    }

    /// Removes and returns the requests to a node whose connection broke.
    pub(crate) fn take_requests_to(&mut self, node: &PeerId) -> Vec<OpenRequest> {
        let lost = self.recipients.extract_if(|_, to| node_of(to) == *node);
        lost.map(|((group_index, token), to)| OpenRequest {
            group_index,
            token,
            to,
        })
        .collect()
    }
}

/// Iterates over the items of a batch, stopping after the first corrupt one.
pub(crate) fn decode_batch(
    content: &[u8],
) -> impl Iterator<Item = Result<batch::BatchItem, batch::BatchError>> {
    batch::read_items(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ends_on_response_timeout_or_connection_loss() {
        let mut open = OpenRequests::default();
        let a = PeerId::new("a", 1);
        let b = PeerId::new("b", 1);
        let request = |token, to: &PeerId| OpenRequest {
            group_index: 3,
            token: Token(token),
            to: to.clone(),
        };
        let second = Duration::from_secs(1);

        open.add(request(1, &a), second, Time(0));
        open.add(request(2, &a), second * 5, Time(0));
        open.add(request(3, &b), second, Time(10));
        assert_eq!(open.next_deadline(), Time(1_000_000));

        assert_eq!(open.take(3, Token(1)), Some(a.clone()));
        assert_eq!(open.take(3, Token(1)), None);

        assert!(open.expire(Time(1_000_000)).is_empty());
        let expired = open.expire(Time(1_000_010));
        assert_eq!((expired.len(), &expired[0].to), (1, &b));

        assert_eq!(open.take_requests_to(&a).len(), 1);
        open.expire(Time(2_000_000));
        assert_eq!(open.next_deadline(), Time::NEVER);
    }
}
