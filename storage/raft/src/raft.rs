//! The `Raft` state machine of one group member: its state, inputs and outputs.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::config::Config;
use crate::configuration::Configuration;
use crate::durable::DiskState;
use crate::entry::{Entry, LogId, Payload};
use crate::follower::OWN_LOG;
use crate::identity::{ClusterId, Identity};
use crate::leader::LeaderState;
use crate::log::{LogState, RaftLog};
use crate::message::{Body, ErrorCode, Outgoing, SnapshotMeta, Token};
use crate::peer::PeerId;
use crate::quiesce::Quiescence;
use crate::read::PendingReads;
use crate::ready::{
    Event, Fetch, HardState, Purpose, ReadBack, ReadReady, Ready, StepError, Write,
};
use crate::status::Counters;
use crate::time::{Random, Time};
use crate::{bug, invariant};

/// Size of the newest entries that stay cached although no follower is known to need them. A new
/// leader sends them to followers that are slightly behind. More would cost memory, and also time:
/// the allocator would reuse memory that has left the processor's cache.
const RECENT_CACHE_BYTES: usize = 256 << 10;

/// Raft role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader or waits for one. Learners also have this role.
    Follower,
    /// Collects pre-votes to check whether it could win an election.
    PreCandidate,
    /// Collects votes in an election.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
}

/// Persistent state recovered from disk at startup.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// Term and vote.
    pub hard_state: HardState,
    /// Recovered state of the log.
    pub log: LogState,
    /// Metadata of the snapshot that the state machine has loaded.
    pub snapshot: Option<SnapshotMeta>,
}

impl Start {
    /// Returns the latest configuration in the log or snapshot, or `None` if the log has never had
    /// a leader.
    pub fn members(&self) -> Option<&Configuration> {
        let last = self.log.configurations.last().map(|(_, members)| members);
        last.or(self
            .snapshot
            .as_ref()
            .map(|snapshot| &snapshot.configuration))
    }
}

/// The Raft state machine of one member of one group.
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) now: Time,
    pub(crate) random: Random,
    pub(crate) hard_state: HardState,
    pub(crate) log: RaftLog,
    pub(crate) role: Role,
    pub(crate) leader_id: Option<PeerId>,
    pub(crate) leader: Option<Box<LeaderState>>,
    /// Members that granted their vote or pre-vote in the current election.
    pub(crate) votes: Vec<PeerId>,
    /// Pending vote requests of the current election.
    pub(crate) vote_tokens: Vec<(Token, PeerId)>,
    pub(crate) leader_contact: Option<Time>,
    /// Time until which this member grants no votes, because a lease from before its restart may
    /// still be valid.
    pub(crate) abstain_until: Time,
    pub(crate) election_deadline: Time,
    /// Number of consecutive terms before the current one in which this member saw no commit.
    pub(crate) failed_terms: usize,
    pub(crate) target_priority: u32,
    pub(crate) priority_rounds: u32,
    pub(crate) reads: PendingReads,
    pub(crate) commit: u64,
    /// Highest index that the current leader has committed and that is known to match this log.
    pub(crate) commit_allowed: u64,
    pub(crate) fetch: Option<(Token, PeerId, LogId)>,
    /// Index of the first committed entry that a leader has contradicted. If set, this member's
    /// state cannot be trusted.
    pub(crate) contradicted_at: Option<u64>,
    /// Highest term and index that leaders have reported as committed, tracked from startup until
    /// this member has caught up. A member that lost its disk may have acknowledged all of it, so a
    /// candidate must have it to get this member's vote.
    pub(crate) catching_up: Option<LogId>,
    /// Members whose last message carried the final ID of another cluster.
    pub(crate) foreign_members: BTreeMap<PeerId, ClusterId>,
    /// The command to append first if this member is elected after a manual reset.
    pub(crate) reset_marker: Option<Bytes>,
    /// See [`Raft::set_electable`].
    pub(crate) is_electable: bool,
    pub(crate) counters: Counters,
    pub(crate) out: Outbox,
    pub(crate) disk: DiskState,
    pub(crate) quiescence: Quiescence,
    apply: ApplyState,
}

#[derive(Default)]
struct ApplyState {
    applied: u64,
    delivered: u64,
    is_reading_back: bool,
    /// Whether delivery of committed entries is paused while a snapshot is loaded.
    paused: bool,
    entries: Vec<Entry>,
}

/// Output accumulated for the next `Ready`.
#[derive(Default)]
pub(crate) struct Outbox {
    next_token: u64,
    pub(crate) messages: Vec<Outgoing>,
    pub(crate) reads: Vec<ReadReady>,
    pub(crate) read_back: Vec<ReadBack>,
    pub(crate) offers: Vec<PeerId>,
    pub(crate) fetch: Option<Fetch>,
    pub(crate) events: Vec<Event>,
}

impl Outbox {
    /// Returns the token that the next request will have.
    pub(crate) fn next_token(&self) -> Token {
        Token(self.next_token)
    }

    pub(crate) fn send_request(&mut self, to: &PeerId, body: Body) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.messages.push(Outgoing {
            to: to.clone(),
            token,
            body,
        });
        token
    }

    pub(crate) fn respond(&mut self, to: &PeerId, token: Token, body: Body) {
        self.messages.push(Outgoing {
            to: to.clone(),
            token,
            body,
        });
    }

    pub(crate) fn respond_with_error(
        &mut self,
        to: &PeerId,
        token: Token,
        code: ErrorCode,
        message: impl Into<String>,
    ) {
        self.respond(
            to,
            token,
            Body::Error {
                code,
                message: message.into(),
            },
        );
    }
}

impl Raft {
    /// Creates a member at time `now` from its recovered state.
    pub fn new(config: Config, start: Start, now: Time) -> Self {
        let mut random = Random::new(config.seed);
        // Start tokens at a random value, so that a response to a request from before a restart
        // matches nothing. The shift prevents overflow.
        let next_token = random.next() >> 2;
        let log = RaftLog::new(start.log, config.initial.clone());

        // Before the restart, this member may have extended a leader's lease. It has forgotten
        // when, so it waits a full election timeout before voting.
        let abstain_until = if config.lease_reads && !log.configuration().is_empty() {
            now + config.election_timeout
        } else {
            now
        };

        let compacted = log.compacted().index;
        let last = log.last_index();
        // The commit index is not stored. Compacted entries are known to be committed, and the
        // leader reports the rest.
        let commit = compacted;

        let disk = DiskState {
            stable: last,
            next_sequence: 1,
            first_unwritten: last + 1,
            ..DiskState::default()
        };
        let apply = ApplyState {
            applied: commit,
            delivered: commit,
            ..ApplyState::default()
        };
        let catching_up = config.blank_abstains.then(LogId::default);

        let mut raft = Self {
            now,
            random,
            hard_state: start.hard_state,
            log,
            role: Role::Follower,
            leader_id: None,
            leader: None,
            votes: Vec::new(),
            vote_tokens: Vec::new(),
            leader_contact: None,
            abstain_until,
            election_deadline: now,
            failed_terms: 0,
            target_priority: 0,
            priority_rounds: 0,
            reads: PendingReads::default(),
            commit,
            commit_allowed: 0,
            fetch: None,
            contradicted_at: None,
            catching_up,
            foreign_members: BTreeMap::new(),
            reset_marker: None,
            is_electable: true,
            counters: Counters::default(),
            out: Outbox {
                next_token,
                ..Outbox::default()
            },
            disk,
            quiescence: Quiescence::default(),
            apply,
            config,
        };

        if let Some(snapshot) = start.snapshot {
            raft.start_from_snapshot(snapshot);
        }

        raft.target_priority = raft.log.configuration().priority_max();
        // The only voter of a group can campaign immediately. Other members send their first
        // pre-vote early. If a leader exists, its followers reject it, so nothing is disrupted.
        if raft.log.configuration().peers != [raft.config.id.clone()] {
            raft.election_deadline = now + raft.random.jittered(raft.config.start_timeout);
        }
        raft
    }

    fn start_from_snapshot(&mut self, snapshot: SnapshotMeta) {
        let SnapshotMeta {
            last,
            configuration,
        } = snapshot;

        invariant!(
            last.index >= self.log.compacted().index,
            "the log is compacted beyond the snapshot"
        );

        // The member crashed after storing a fetched snapshot but before resetting its log.
        if !self.log.contains_id(last) {
            self.reset_log(last, configuration);
        }
        self.advance_to_snapshot(last.index);
    }

    /// Advances the clock to `now` and handles expired timers.
    pub fn advance(&mut self, now: Time) {
        self.now = self.now.max(now);
        if self.is_quiesced() {
            return;
        }
        if self.leader.is_some() {
            self.advance_leader();
        } else if self.now >= self.election_deadline {
            self.on_election_timeout();
        }
        self.advance_reads();
    }

    /// Returns the latest time at which `advance` must be called next.
    pub fn next_deadline(&self) -> Time {
        if self.is_quiesced() {
            return Time::NEVER;
        }
        let role_deadline = match &self.leader {
            Some(leader) => leader.next_deadline(self.now, self.commit, &self.config),
            None => self.election_deadline,
        };
        role_deadline.min(self.reads.next_deadline(&self.config))
    }

    /// Processes a message from `from`, at the time of the last `advance`.
    ///
    /// # Errors
    ///
    /// Fails if the message was rejected. The rejection is counted, and the sender of a request
    /// gets a response where that is useful.
    pub fn step(&mut self, from: &PeerId, token: Token, body: Body) -> Result<(), StepError> {
        self.step_identified(from, None, token, body)
    }

    /// Passes a message to its handler, and counts it if it is rejected.
    pub(crate) fn dispatch(
        &mut self,
        from: &PeerId,
        sender: Identity,
        token: Token,
        body: Body,
    ) -> Result<(), StepError> {
        // Do not wake up for a request to quiesce, or for a late heartbeat response.
        let keeps_quiescence = match &body {
            Body::AppendRequest(request) => request.quiesce,
            Body::AppendResponse(_) => true,
            _ => false,
        };
        if !keeps_quiescence {
            self.wake();
        }

        let result = match body {
            Body::VoteRequest(request) => self.on_vote_request(from, token, &request),
            Body::VoteResponse { term, granted } => {
                self.on_vote_response(from, token, term, granted)
            }
            Body::AppendRequest(request) => self.on_append_request(from, sender, token, request),
            Body::AppendResponse(response) => self.on_append_response(from, token, &response),
            Body::InstallRequest(request) => self.on_install_request(from, sender, token, request),
            Body::InstallResponse { term, success } => {
                self.on_install_response(from, token, term, success)
            }
            Body::TimeoutNowRequest { term } => self.on_timeout_now(from, token, term),
            Body::TimeoutNowResponse { term, .. } => {
                self.observe_term(term);
                Ok(())
            }
            Body::ReadIndexRequest { contexts } => {
                self.on_read_index_request(from, token, contexts.len())
            }
            Body::ReadIndexResponse { index, success } => {
                self.on_read_index_response(from, token, success.then_some(index))
            }
            Body::Error { code, .. } => self.on_error(from, token, code),
        };

        match &result {
            Ok(()) => {}
            Err(StepError::NoRequest(_)) => self.counters.answers_without_request += 1,
            Err(StepError::NotMember(_)) => self.counters.not_members += 1,
            Err(StepError::Malformed { .. }) => self.counters.malformed += 1,
            Err(StepError::TwoLeaders { .. }) => self.counters.two_leaders += 1,
            Err(StepError::CommittedConflict { .. }) => self.counters.committed_conflicts += 1,
            Err(StepError::OwnLog { .. }) => self.counters.other_groups += 1,
            Err(StepError::Blank(_)) => self.counters.abstentions += 1,
        }
        result
    }

    /// Reports that a request will get no response because its connection broke or it timed out.
    pub fn unanswered(&mut self, to: &PeerId, token: Token) {
        let _ = self.on_error(to, token, ErrorCode::TimedOut);
    }

    pub(crate) fn on_error(
        &mut self,
        from: &PeerId,
        token: Token,
        code: ErrorCode,
    ) -> Result<(), StepError> {
        if code == OWN_LOG {
            self.handle_join_rejection(from);
        }

        if let Some(leader) = &mut self.leader
            && leader.handle_request_failure(from, token, self.now + self.config.heartbeat_interval)
        {
            return Ok(());
        }

        if let Some(position) = self
            .vote_tokens
            .iter()
            .position(|(pending, to)| *pending == token && to == from)
        {
            self.vote_tokens.swap_remove(position);
            return Ok(());
        }

        self.on_read_index_response(from, token, None)
    }

    /// Reports that the state machine has applied all entries up to `index`.
    pub fn applied(&mut self, index: u64) {
        invariant!(
            index <= self.apply.delivered,
            "entry {index} was reported as applied before it was delivered"
        );
        self.apply.applied = self.apply.applied.max(index);
    }

    /// Delivers entries that were read from disk for a `ReadBack` request.
    pub fn entries_read(&mut self, purpose: &Purpose, entries: Vec<Entry>) {
        match purpose {
            Purpose::Send(peer) => self.send_read_back(peer, entries),
            Purpose::Apply => {
                self.apply.is_reading_back = false;
                let starts_at_next = entries
                    .first()
                    .is_some_and(|entry| entry.id.index == self.apply.delivered + 1);
                // The log may have changed while the entries were being read.
                let matches_log = entries
                    .iter()
                    .all(|entry| self.log.contains_id(entry.id) && entry.id.index <= self.commit);
                if starts_at_next && matches_log {
                    self.apply.entries = entries;
                }
            }
        }
    }

    /// Reports that a snapshot at `index` is durable, and compacts the log up to `index - keep`.
    pub fn compact(&mut self, index: u64, keep: u64) {
        let index = index
            .saturating_sub(keep)
            .min(self.apply.applied)
            .min(self.disk.stable);
        self.compact_log(index);
    }

    /// Returns the metadata for a snapshot at `index`: the entry's ID and the membership at that
    /// point.
    pub fn snapshot_meta(&self, index: u64) -> Option<SnapshotMeta> {
        let term = self.log.term_at(index)?;
        let configuration = Configuration::clone(self.log.configuration_at(index));
        Some(SnapshotMeta {
            last: LogId { term, index },
            configuration,
        })
    }

    /// Takes the pending writes, messages, committed entries and events. Calling this is the only
    /// way to find out whether there are any.
    pub fn ready(&mut self) -> Ready {
        self.replicate_to_followers();
        let write = self.take_write();
        let messages = self.take_sendable_messages(write.as_ref());

        // A snapshot must not reach the disk before the identity and the recovery mark do.
        let is_durable = self.disk.hard_state_durable >= self.disk.hard_state_sequence;
        let fetch = self.out.fetch.take_if(|_| is_durable);

        let apply = self.take_committed_entries();
        self.evict_old_entries();

        Ready {
            write,
            messages,
            apply,
            reads: std::mem::take(&mut self.out.reads),
            read_back: std::mem::take(&mut self.out.read_back),
            offers: std::mem::take(&mut self.out.offers),
            fetch,
            events: std::mem::take(&mut self.out.events),
        }
    }

    /// Takes the messages that may be sent now. The others are held until the hard state or `write`
    /// is durable.
    fn take_sendable_messages(&mut self, write: Option<&Write>) -> Vec<Outgoing> {
        let mut messages = std::mem::take(&mut self.out.messages);

        // Hold back messages until the term and vote are durable. Otherwise a restart could make
        // this member vote twice in one term. Pre-vote requests promise nothing and may leave
        // early.
        if self.disk.promise_sequence > self.disk.hard_state_durable
            && !bug!(self, AcknowledgeUnsynced)
        {
            let required_sequence = self.disk.promise_sequence;
            let may_send_early = |body: &Body| match body {
                Body::VoteRequest(request) => {
                    request.pre_vote || bug!(self, VoteRequestBeforePersist)
                }
                Body::VoteResponse { .. } => bug!(self, VoteAnswerBeforePersist),
                _ => false,
            };
            let (immediate, withheld): (Vec<_>, Vec<_>) = messages
                .into_iter()
                .partition(|message| may_send_early(&message.body));
            messages = immediate;
            self.disk.awaiting_hard_state.extend(
                withheld
                    .into_iter()
                    .map(|message| (required_sequence, message)),
            );
        }

        let after_write = std::mem::take(&mut self.disk.after_write);
        match write {
            Some(write) => self.disk.awaiting_write.extend(
                after_write
                    .into_iter()
                    .map(|message| (write.sequence, message)),
            ),
            None => messages.extend(after_write),
        }
        messages
    }

    /// Returns the next batch of committed entries to apply. Entries that are no longer in memory
    /// are requested from disk first.
    fn take_committed_entries(&mut self) -> Vec<Entry> {
        if self.apply.paused {
            return Vec::new();
        }

        let low = self.apply.delivered + 1;
        let high = self.commit.min(self.log.last_index());
        // Entries that were read from disk come first. A new batch starts only after the previous
        // one has been applied.
        let mut entries = std::mem::take(&mut self.apply.entries);
        let is_idle = self.apply.applied == self.apply.delivered && !self.apply.is_reading_back;
        if entries.is_empty() && low <= high && is_idle {
            match self
                .log
                .cached_entries(low, high, usize::MAX, self.config.apply_bytes_max)
            {
                Some(cached) => entries = cached,
                None => {
                    self.apply.is_reading_back = true;
                    let bytes_max = self.config.apply_bytes_max;
                    // Only durable entries can be read from disk.
                    let high = high.min(self.disk.stable);
                    self.out.read_back.push(ReadBack {
                        purpose: Purpose::Apply,
                        low,
                        high,
                        bytes_max,
                    });
                }
            }
        }

        for entry in &entries {
            invariant!(
                entry.id.index == self.apply.delivered + 1,
                "entries must be applied in order"
            );
            self.apply.delivered = entry.id.index;
            match &entry.payload {
                Payload::Configuration(configuration) => {
                    self.out.events.push(Event::Configuration {
                        index: entry.id.index,
                        configuration: configuration.clone(),
                    });
                }
                Payload::ClusterId(id) => self.set_identity(Identity::Final(*id)),
                Payload::NoOp | Payload::Data(_) => {}
            }
        }

        entries
    }

    /// Returns the number of entries in the log, whether cached or only on disk.
    pub fn log_entries(&self) -> usize {
        let entries = self.log.last_id().index - self.log.compacted().index;
        usize::try_from(entries).unwrap_or(usize::MAX)
    }

    /// Returns the memory used by cached entries, in bytes.
    pub fn cache_memory(&self) -> usize {
        self.log.cache_memory()
    }

    /// Returns the total size of this leader's uncommitted proposals.
    pub fn uncommitted_bytes(&self) -> usize {
        self.leader
            .as_ref()
            .map_or(0, |leader| leader.uncommitted_bytes())
    }

    /// Evicts durable, applied entries. Only those that a follower still lacks may fill the cache.
    fn evict_old_entries(&mut self) {
        let evictable = self.disk.stable.min(self.apply.applied);
        let followers = self.leader.iter().flat_map(|leader| &leader.peers);
        let replicated = followers.fold(evictable, |index, peer| index.min(peer.matched));

        self.log.evict(replicated, RECENT_CACHE_BYTES);
        self.log.evict(evictable, self.config.cache_bytes_max);
    }

    /// Evicts durable, applied entries until the cache uses at most `bytes_max` bytes. They are
    /// read from disk if needed again.
    pub fn trim_cache(&mut self, bytes_max: usize) {
        let through = self.disk.stable.min(self.apply.applied);
        self.log.trim_cache(through, bytes_max);
    }

    /// Returns this member's ID.
    pub fn id(&self) -> &PeerId {
        &self.config.id
    }

    /// Returns this member's current role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.hard_state.term
    }

    /// Returns the current leader, if known.
    pub fn leader(&self) -> Option<&PeerId> {
        self.leader_id.as_ref()
    }

    /// Returns the commit index known to this member.
    pub fn committed(&self) -> u64 {
        self.commit
    }

    /// Returns the highest index reported as applied.
    pub fn applied_index(&self) -> u64 {
        self.apply.applied
    }

    /// Returns the active membership, which may not be committed yet.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Returns the term of the entry at `index`, or `None` outside the log.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.log.term_at(index)
    }

    /// Returns whether the disk is full, as last reported with [`Raft::disk_full`].
    pub fn is_disk_full(&self) -> bool {
        self.disk.full
    }

    pub(crate) fn last_id(&self) -> LogId {
        self.log.last_id()
    }

    pub(crate) fn set_hard_state(&mut self, term: u64, vote: Option<PeerId>) {
        invariant!(term >= self.hard_state.term, "the term must not decrease");
        self.hard_state.term = term;
        self.hard_state.vote = vote;
        self.disk.hard_state_dirty = true;
    }

    /// Moves to a new term and discards state that was valid only in the old one.
    pub(crate) fn enter_term(&mut self, term: u64, vote: Option<PeerId>) {
        self.record_end_of_term();
        self.set_hard_state(term, vote);
        // The matching prefix must be established again with the new leader.
        self.commit_allowed = 0;
        self.reject_pending_acknowledgements();
    }

    /// Becomes a follower in `term`, with `leader` as the known leader.
    pub(crate) fn become_follower(&mut self, term: u64, leader: Option<PeerId>) {
        let has_changed =
            self.role != Role::Follower || self.hard_state.term != term || self.leader_id != leader;
        if term > self.hard_state.term {
            self.enter_term(term, None);
        }

        self.wake();
        self.end_leadership();
        self.votes.clear();
        self.vote_tokens.clear();
        self.role = Role::Follower;
        self.leader_id = leader;
        self.reset_election_deadline();
        if has_changed {
            self.emit_role_change();
        }
    }

    pub(crate) fn emit_role_change(&mut self) {
        let role = self.role;
        let term = self.hard_state.term;
        let leader = self.leader_id.clone();
        self.out.events.push(Event::Role { role, term, leader });
    }

    /// Steps down to follower if `term` is higher than the current term.
    pub(crate) fn observe_term(&mut self, term: u64) {
        if term > self.hard_state.term {
            self.become_follower(term, None);
        }
    }

    pub(crate) fn append(&mut self, payload: Payload) -> LogId {
        let id = LogId {
            term: self.hard_state.term,
            index: self.log.last_index() + 1,
        };
        let changes_configuration = matches!(payload, Payload::Configuration(_));
        self.log.append(Entry { id, payload });
        if changes_configuration {
            self.on_configuration_change();
        }
        id
    }

    /// Moves the commit and applied indexes to a loaded snapshot.
    pub(crate) fn advance_to_snapshot(&mut self, index: u64) {
        self.commit = self.commit.max(index);
        self.apply = ApplyState {
            applied: index,
            delivered: index,
            ..ApplyState::default()
        };
    }

    pub(crate) fn delivered_index(&self) -> u64 {
        self.apply.delivered
    }

    pub(crate) fn pause_apply(&mut self, paused: bool) {
        self.apply.paused = paused;
    }

    /// Advances a follower's commit index to the leader's, limited to the locally durable entries.
    pub(crate) fn advance_follower_commit(&mut self) {
        let commit = if bug!(self, CommitBeyondMatch) {
            self.commit_allowed.min(self.log.last_index())
        } else {
            self.commit_allowed.min(self.disk.stable)
        };
        self.commit = self.commit.max(commit);
    }

    pub(crate) fn on_configuration_change(&mut self) {
        self.target_priority = self.log.configuration().priority_max();
        self.priority_rounds = 0;
        self.sync_progress();
    }
}
