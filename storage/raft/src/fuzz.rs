//! Fuzz target of this crate. The test suite runs it on seeds, and cargo-fuzz runs it from `fuzz/`.
//!
//! The input encodes arbitrary messages to one member, interleaved with disk, clock and API events.
//! The member's assertions must hold for any input.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{
    AppendRequest, AppendResponse, Body, Config, Configuration, Entry, ErrorCode, Event, Fetch,
    InstallRequest, LogId, Outgoing, Payload, PeerId, Raft, SnapshotMeta, Start, Time, VoteRequest,
    Write,
};

/// Maximum number of steps per input.
const STEPS_MAX: usize = 300;

/// Checks that no message makes a member panic or undo a commit.
pub fn fuzz_member(data: &[u8]) {
    let mut member = SimulatedMember::new();
    let mut input = FuzzInput(data);
    for _ in 0..STEPS_MAX {
        if input.0.is_empty() {
            return;
        }

        let committed = member.raft.committed();
        member.run_step(&mut input);
        member.process_ready();
        assert!(
            member.raft.committed() >= committed,
            "the commit index decreased"
        );
    }
}

/// Returns the initial fuzz corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    // The member campaigns, member 2 grants the pre-vote and the vote, and member 3 accepts the
    // first entry. A proposal, a read and a leadership transfer follow.
    let elected = b"\x00\x3c\x06\x00\x01\x00\x00\x02\x06\x00\x01\x00\x00\x02\x06\x00\x01\x00\x00\x02\x08\x05\x06\x00\x01\x00\x00\x02\x09\x07\x06\x00\x01\x00\x00\x02\x0a\x01";
    // Member 2 is the leader and sends entries, a snapshot, further entries and a heartbeat. Member
    // 3 then requests a vote.
    let following = b"\x02\xa0\x00\x02\x01\x00\x10\x01\x00\x11\x02\x01\x00\x04\xe0\x01\x09\x07\x00\x00\x01\x01\x0d\x01\x02\x00\x00\x01\x01\x00\x05\x0a\x01\x00\x02\x00\x00\x00\x0a\x01\x01\x01\x01\xa0\x00\x00\x01\x02\x00";
    vec![elected.to_vec(), following.to_vec()]
}

struct FuzzInput<'a>(&'a [u8]);

impl FuzzInput<'_> {
    fn next_byte(&mut self) -> u8 {
        let Some((byte, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        *byte
    }

    /// Returns a number that is usually small and sometimes at the limit of a message field.
    fn next_number(&mut self) -> u64 {
        match self.next_byte() {
            0xff => i64::MAX as u64,
            0xfe => i64::MAX as u64 / 2,
            0xfd => u64::from(u32::MAX),
            byte => u64::from(byte),
        }
    }

    fn next_flag(&mut self) -> bool {
        self.next_byte() & 1 == 1
    }

    /// Returns a term, usually the member's own or an adjacent one.
    fn next_term(&mut self, raft: &Raft) -> u64 {
        match self.next_byte() {
            0..0xa0 => raft.term(),
            0xa0..0xd0 => raft.term() + 1,
            0xd0..0xe0 => raft.term().saturating_sub(1),
            _ => self.next_number(),
        }
    }

    /// Returns a log ID, usually one near the end of the member's own log.
    fn next_log_id(&mut self, raft: &Raft) -> LogId {
        let distance = match self.next_byte() {
            0..0x80 => 0,
            byte @ 0x80..0xe0 => u64::from(byte) % 8,
            _ => {
                let term = self.next_number();
                let index = self.next_number();
                return LogId { term, index };
            }
        };
        let index = raft.last_id().index.saturating_sub(distance);
        LogId {
            term: raft.term_at(index).unwrap_or(0),
            index,
        }
    }

    fn next_peer(&mut self) -> PeerId {
        peer_id(u16::from(self.next_byte() % 5) + 1)
    }

    fn next_configuration(&mut self) -> Configuration {
        let mask = self.next_byte();
        let old = self.next_byte();
        let chosen = |mask: u8| (0..4).filter(move |bit| mask >> bit & 1 == 1);
        let peers = |mask: u8| chosen(mask).map(|bit| peer_id(bit + 1)).collect();
        let learners = Vec::from_iter((mask & 0xf0 == 0x30).then(|| peer_id(5)));
        Configuration {
            learners,
            old_peers: peers(if old & 0x10 == 0 { 0 } else { old }),
            ..Configuration::of(peers(mask))
        }
    }

    fn next_payload(&mut self) -> Payload {
        match self.next_byte() {
            kind @ 0..0xc0 => Payload::Data(Bytes::from(vec![kind; usize::from(kind)])),
            0xc0..0xd0 => Payload::NoOp,
            _ => Payload::Configuration(Arc::new(self.next_configuration())),
        }
    }
}

fn peer_id(number: u16) -> PeerId {
    PeerId::new("m", number)
}

/// One member with its simulated disk, clock and state machine.
struct SimulatedMember {
    raft: Raft,
    now: Time,
    /// Messages that the member has sent, oldest first.
    sent: VecDeque<Outgoing>,
    entries: BTreeMap<u64, Entry>,
    delayed_writes: Vec<Write>,
    is_disk_stalled: bool,
    fetch: Option<Fetch>,
    committed: Vec<Entry>,
}

impl SimulatedMember {
    fn new() -> Self {
        let members = Configuration::of(vec![peer_id(1), peer_id(2), peer_id(3)]);

        let mut config = Config::new(peer_id(1), members);
        config.cache_bytes_max = 200;
        config.message_entries_max = 3;
        config.inflight_messages_max = 2;
        config.uncommitted_bytes_max = 2000;
        config.lease_reads = true;
        config.catch_up_margin = 2;

        Self {
            raft: Raft::new(config, Start::default(), Time(0)),
            now: Time(0),
            sent: VecDeque::new(),
            entries: BTreeMap::new(),
            delayed_writes: Vec::new(),
            is_disk_stalled: false,
            fetch: None,
            committed: Vec::new(),
        }
    }

    /// Performs the action that the next input byte selects. The API calls may fail, but must not
    /// panic.
    fn run_step(&mut self, input: &mut FuzzInput<'_>) {
        match input.next_byte() % 16 {
            0 => {
                self.now = self.now + Duration::from_millis(input.next_number().min(3000) * 50);
                self.raft.advance(self.now);
            }

            // Messages from other members.
            1 => {
                let request = VoteRequest {
                    term: input.next_term(&self.raft),
                    last: input.next_log_id(&self.raft),
                    pre_vote: input.next_flag(),
                    transfer: input.next_flag(),
                };
                self.deliver_request(input, Body::VoteRequest(request));
            }
            2 | 3 => self.deliver_append_request(input),
            4 => {
                let meta = SnapshotMeta {
                    last: input.next_log_id(&self.raft),
                    configuration: input.next_configuration(),
                };
                let term = input.next_term(&self.raft);
                let uri = "remote://m:2/1".to_owned();
                self.deliver_request(
                    input,
                    Body::InstallRequest(InstallRequest { term, meta, uri }),
                );
            }
            5 => {
                let body = if input.next_flag() {
                    Body::TimeoutNowRequest {
                        term: input.next_term(&self.raft),
                    }
                } else {
                    Body::ReadIndexRequest {
                        contexts: vec![Bytes::new(); usize::from(input.next_byte())],
                    }
                };
                self.deliver_request(input, body);
            }
            6 | 7 => self.deliver_response(input),

            // Calls of the application.
            8 => {
                let _ = self
                    .raft
                    .propose(vec![0; usize::from(input.next_byte()) * 4].into());
            }
            9 => self.raft.read_index(input.next_number()),
            10 => {
                let _ = self.raft.transfer_leader(&input.next_peer());
            }
            11 => {
                let _ = self.raft.change_members(input.next_configuration());
            }
            12 => {
                let index = self.raft.applied_index();
                let keep = input.next_number();
                self.raft.compact(index, keep);
            }

            // Events of the host and its disk.
            // The fetch succeeds for three of four byte values.
            13 => self.finish_fetch(input.next_byte() & 3 != 0),
            14 => match input.next_byte() {
                0 => self.raft.hand_over(),
                1..0x20 => self.raft.set_nodes_responding(true),
                0x20..0x30 => self.raft.set_nodes_responding(false),
                0x30..0x40 => self.raft.disk_full(true),
                0x40..0x50 => self.raft.disk_full(false),
                _ => self.is_disk_stalled = true,
            },
            _ => {
                self.is_disk_stalled = false;
                for write in std::mem::take(&mut self.delayed_writes) {
                    self.persist(write);
                }
            }
        }
    }

    fn deliver_request(&mut self, input: &mut FuzzInput<'_>, body: Body) {
        let from = input.next_peer();
        if from == peer_id(1) {
            return;
        }
        let token = crate::Token(input.next_number());
        let _ = self.raft.step(&from, token, body);
    }

    fn deliver_append_request(&mut self, input: &mut FuzzInput<'_>) {
        let term = input.next_term(&self.raft);
        let prev = input.next_log_id(&self.raft);
        let count = input.next_byte() % 8;

        let mut index = prev.index;
        let mut entries = Vec::new();
        for _ in 0..count {
            // Occasionally leave a gap in the indexes.
            index = index.saturating_add(1 + u64::from(input.next_byte() == 0xff));
            let id = LogId {
                term: match input.next_byte() {
                    0..0xc0 => term,
                    0xc0..0xf0 => prev.term,
                    _ => input.next_number(),
                },
                index,
            };

            let payload = input.next_payload();
            // The wire decoder rejects configurations without voters, so the core never sees them.
            if !matches!(&payload, Payload::Configuration(members) if members.is_empty()) {
                entries.push(Entry { id, payload });
            }
        }

        let request = AppendRequest {
            term,
            prev,
            committed: input.next_number(),
            heartbeat: entries.is_empty() && input.next_flag(),
            quiesce: entries.is_empty() && input.next_flag(),
            entries,
        };
        self.deliver_request(input, Body::AppendRequest(request));
    }

    /// Delivers a response, usually to a request that the member has sent.
    fn deliver_response(&mut self, input: &mut FuzzInput<'_>) {
        let age = usize::from(input.next_byte() % 8);
        let Some(position) = self.sent.len().checked_sub(1 + age) else {
            return;
        };

        let sent = self.sent[position].clone();
        // Seven in eight responses are positive, so that the member makes progress.
        let is_positive = input.next_byte() & 7 != 0;
        let term = input.next_term(&self.raft);
        let index = input.next_number();

        let body = match input.next_byte() % 16 {
            0 => Body::Error {
                code: ErrorCode::Busy,
                message: String::new(),
            },
            1 => return self.raft.unanswered(&sent.to, sent.token),
            _ => match sent.body {
                Body::VoteRequest(_) => Body::VoteResponse {
                    term,
                    granted: is_positive,
                },
                Body::AppendRequest(_) => Body::AppendResponse(AppendResponse {
                    term,
                    success: is_positive,
                    last_index: (index != 0).then_some(index),
                    quiesced: is_positive,
                }),
                Body::InstallRequest(_) => Body::InstallResponse {
                    term,
                    success: is_positive,
                },
                Body::TimeoutNowRequest { .. } => Body::TimeoutNowResponse {
                    term,
                    success: is_positive,
                },
                _ => Body::ReadIndexResponse {
                    index,
                    success: is_positive,
                },
            },
        };

        let _ = self.raft.step(&sent.to, sent.token, body);
    }

    fn finish_fetch(&mut self, is_success: bool) {
        let Some(fetch) = self.fetch.take() else {
            return;
        };

        if !is_success {
            return self
                .raft
                .snapshot_failed(fetch.token, "simulated fetch failure");
        }

        if self.raft.begin_install(fetch.token) {
            let meta = fetch.request.meta;
            self.committed.clear();
            self.raft.snapshot_installed(fetch.token, meta);
        }
    }

    /// Acts as the member's host: handles its output until there is none, and checks that committed
    /// entries never change.
    fn process_ready(&mut self) {
        // Each round must reduce the pending work. The bound detects a member that never becomes
        // idle.
        for _ in 0..1000 {
            let ready = self.raft.ready();
            if ready.is_empty() {
                return;
            }

            // Keep the latest requests, so that the input can respond to them.
            self.sent.extend(ready.messages);
            while self.sent.len() > 64 {
                self.sent.pop_front();
            }

            for event in &ready.events {
                if let Event::Leading { index, .. } = event {
                    assert!(*index <= self.raft.committed());
                }
            }

            if let Some(last) = ready.apply.last() {
                let index = last.id.index;
                self.committed.extend(ready.apply);
                self.raft.applied(index);
            }

            for entry in &self.committed {
                let term = self.raft.term_at(entry.id.index);
                assert!(
                    term.is_none_or(|term| term == entry.id.term),
                    "a committed entry was replaced"
                );
            }

            if let Some(write) = ready.write {
                if self.is_disk_stalled {
                    self.delayed_writes.push(write)
                } else {
                    self.persist(write)
                }
            }

            for read in ready.read_back {
                let entries = self
                    .entries
                    .range(read.low..=read.high)
                    .map(|(_, entry)| entry.clone())
                    .collect();
                self.raft.entries_read(&read.purpose, entries);
            }

            for peer in &ready.offers {
                let applied = self.raft.applied_index();
                match self.raft.snapshot_meta(applied) {
                    Some(meta) => self.raft.offer_snapshot(peer, meta, String::new()),
                    None => self.raft.snapshot_refused(peer),
                }
            }

            // A new fetch replaces the pending one.
            self.fetch = ready.fetch.or(self.fetch.take());
        }
        panic!("the member never became idle");
    }

    fn persist(&mut self, write: Write) {
        if write.reset.is_some() {
            self.entries.clear();
        }

        if let Some(first) = write.append.first() {
            self.entries.split_off(&first.id.index);
        }
        let append = write.append.into_iter();
        self.entries
            .extend(append.map(|entry| (entry.id.index, entry)));

        if let Some(compact) = write.compact {
            self.entries = self.entries.split_off(&(compact.index + 1));
        }

        self.raft.persisted(write.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Random;

    #[test]
    fn random_input_never_panics_a_member() {
        for seed in seeds() {
            fuzz_member(&seed);
        }

        for seed in 0..20_000 {
            let mut random = Random::new(seed);
            let length = random.next() % 400;
            // Small numbers are more likely to match each other.
            let mask = [0x0f, 0x1f, 0xff][(seed % 3) as usize];
            let data: Vec<u8> = (0..length)
                .map(|_| match random.next() {
                    large if large % 64 == 0 => (large >> 8) as u8,
                    other => (other >> 8) as u8 & mask,
                })
                .collect();
            let result = std::panic::catch_unwind(|| fuzz_member(&data));
            assert!(result.is_ok(), "input {seed}: {data:02x?}");
        }
    }
}
