//! One node's replica of an external log. It follows the owner, takes over when the lease expires,
//! appends and serves reads.

mod follow;
mod lead;
mod read;
mod snapshot;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_random::SplitMix64;

use crate::block::{Block, BlockError, EMPTY_BLOCK_BYTES};
use crate::record::{Owner, Position, RecordError, Snapshot};
use crate::{Failure, Head, Reply, Request};
use follow::FollowerState;
use lead::LeaderState;
use read::PendingReads;
use snapshot::UploadStage;

/// Settings of one node for one log.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the log.
    pub log: String,
    /// Name of the node. It must not contain line breaks.
    pub node: String,
    /// Lease duration. Other nodes do not take over while the owner writes at least once per lease.
    pub lease: Duration,
    /// Interval at which the log is polled in the absence of change notifications.
    pub poll: Duration,
    /// Extra time that this node waits before taking over, so that nodes do not all try
    /// simultaneously.
    pub wait_max: Duration,
    /// Whether the owner serves reads without contacting the store while its lease is valid.
    pub lease_reads: bool,
    /// Maximum size of a block.
    pub block_bytes_max: usize,
    /// Maximum total size of queued commands.
    pub queue_bytes_max: usize,
    /// Maximum number of pending reads.
    pub reads_max: usize,
    /// Number of appended bytes that triggers a snapshot. The size of the last snapshot applies
    /// instead if it is larger.
    pub snapshot_log_bytes: u64,
    /// Maximum size of a snapshot that this node restores.
    pub snapshot_bytes_max: u64,
    /// Number of blocks retained for slow followers although a snapshot covers them.
    pub keep_blocks: u64,
    /// Random seed. It must differ between nodes and between restarts.
    pub seed: u64,
}

impl Config {
    /// Returns the default settings.
    pub fn new(log: &str, node: &str, seed: u64) -> Self {
        Self {
            log: log.to_owned(),
            node: node.to_owned(),
            lease: Duration::from_secs(3),
            poll: Duration::from_millis(250),
            wait_max: Duration::ZERO,
            lease_reads: false,
            block_bytes_max: crate::VALUE_BYTES_MAX,
            queue_bytes_max: 64 << 20,
            reads_max: 100_000,
            snapshot_log_bytes: 64 << 20,
            snapshot_bytes_max: 1 << 30,
            keep_blocks: 64,
            seed,
        }
    }
}

/// An action that the host must perform. Steps must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Apply a block to the state machine.
    Apply {
        /// Block to apply.
        block: Block,
        /// Ticket of each command if this node proposed the block. Empty otherwise.
        tickets: Vec<u64>,
    },
    /// Replace the state with a snapshot.
    Restore {
        /// Metadata of the snapshot.
        snapshot: Snapshot,
        /// Chunks of the snapshot, in order.
        pieces: Vec<Bytes>,
    },
    /// Fail a proposal, because no `Apply` step will carry its ticket.
    Ended {
        /// Ticket of the proposal.
        ticket: u64,
        /// Whether the command may still be applied.
        outcome: Outcome,
    },
    /// Serve a read from the current state, or fail it.
    Read {
        /// Ticket of the read.
        ticket: u64,
        /// Whether the state is recent enough to serve the read.
        confirmed: bool,
    },
    /// The leader has changed.
    Leadership(Leadership),
    /// Take a snapshot of the state, which is at this position, and pass it to
    /// [`Log::snapshot_written`].
    Snapshot(Position),
    /// Stop this replica because of an unrecoverable error.
    Failed(LogError),
}

/// Outcome of a proposal that did not complete normally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command was not applied and never will be.
    NotCarriedOut,
    /// The command was not applied and never will be, because the store is full.
    NoSpace,
    /// The command may have been applied or may be applied later.
    Unknown,
}

/// A change of a log's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This node became the leader and has applied all blocks of earlier terms.
    Start {
        /// Term of the new leadership.
        epoch: u64,
    },
    /// This node is no longer the leader.
    Stop {
        /// Term of the leadership that ended.
        epoch: u64,
    },
    /// Another node is the leader.
    Following {
        /// Name of the leader.
        leader: String,
        /// Term of the leader.
        epoch: u64,
    },
    /// The log has no leader.
    Nobody,
}

/// Reason why a proposal was rejected. The command was not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// This node is not the leader.
    NotLeader {
        /// Name of the leader, if known.
        leader: Option<String>,
    },
    /// The queue of pending commands is full.
    Busy,
    /// The store is full.
    NoSpace,
    /// The command does not fit in a block.
    TooLarge {
        /// Size of the command.
        bytes: usize,
        /// Maximum size of a command, in bytes.
        limit: usize,
    },
}

/// Unrecoverable error that stops a replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// A block cannot be decoded.
    #[error("block {number}: {error}; restore the external log store from a consistent backup")]
    Block {
        /// Block number.
        number: u64,
        /// Decoding error.
        error: BlockError,
    },
    /// A block does not continue the previous block.
    #[error(
        "block {number} does not continue the log: {what}; restore the external log store \
         from a consistent backup"
    )]
    Chain {
        /// Block number.
        number: u64,
        /// Description of the mismatch.
        what: String,
    },
    /// A block is missing and no snapshot covers it.
    #[error(
        "block {number} is missing, but the log continues to block {next}; restore the \
         external log store from a consistent backup"
    )]
    Missing {
        /// Number of the missing block.
        number: u64,
        /// Number of the block after the end of the log.
        next: u64,
    },
    /// The store has lost acknowledged blocks.
    #[error(
        "the stored log ends before block {next}, but this node has applied all blocks before \
         {applied}: the external log store has lost acknowledged writes, usually through a \
         failover to an asynchronous replica or a restore of an old backup"
    )]
    Rewound {
        /// Number of the next block according to the store.
        next: u64,
        /// Number of the next block according to this node.
        applied: u64,
    },
    /// A snapshot is too large or does not match its metadata.
    #[error(
        "cannot restore snapshot {id:016x}: {what}; restore the external log store from a consistent backup"
    )]
    Snapshot {
        /// Snapshot ID.
        id: u64,
        /// Description of the problem.
        what: String,
    },
    /// The owner record or snapshot record cannot be parsed.
    #[error("{0}; run the release that wrote it, or use another prefix or schema")]
    Record(#[from] RecordError),
    /// Copying the log into this store did not finish.
    #[error("the log is an incomplete copy; delete it and copy it again")]
    HalfCopied,
    /// The store's client found data that is not a log of this version.
    #[error("{0}")]
    Foreign(String),
}

/// Status of a log, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Whether this node is the leader.
    pub leads: bool,
    /// Last known term of the owner.
    pub term: u64,
    /// Last known owner.
    pub owner: Option<String>,
    /// Last known number of the next block in the store.
    pub next: u64,
    /// Position up to which this node has applied the log.
    pub position: Position,
    /// Last known snapshot of the log.
    pub snapshot: Option<Snapshot>,
    /// Total size of the blocks applied since the last snapshot, in bytes.
    pub since_snapshot: u64,
    /// Number and total size in bytes of the queued commands.
    pub waiting: (usize, usize),
    /// Whether a recent write failed because the store was full.
    pub no_space: bool,
    /// Whether this node's appends or beats are failing or timing out.
    pub is_refused: bool,
    /// Last error from the store or from taking a snapshot.
    pub trouble: Option<String>,
}

/// Kind of request to the store. At most one request of each kind is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RequestKind {
    /// Reads the log head.
    Look,
    /// Takes over ownership of the log.
    Take,
    /// The owner's heartbeat, which renews its lease.
    Beat,
    Resign,
    Append,
    Verify,
    Tail,
    PutPiece,
    Seal,
    Clean,
    GetPiece,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    kind: RequestKind,
    /// Term in which this node sent the request, or 0 if it was not the owner.
    term: u64,
    sent_at: Duration,
}

/// Initial backoff after a failed request. It doubles with each further failure of the same request
/// kind.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    until: Duration,
    failures: u32,
}

#[derive(Debug)]
enum Role {
    Following,
    /// This node has sent a `Take` request at `requested_at`. `resolve_after_request` is set if the
    /// outcome is unknown; a poll sent after that request ID resolves it.
    Taking {
        nonce: u64,
        requested_at: Duration,
        resolve_after_request: Option<u64>,
    },
    Leading(Box<LeaderState>),
}

/// Protocol state of one node for one external log. It receives events and a monotonic time, and
/// produces requests to the store and steps for the host.
#[derive(Debug)]
pub struct Log {
    config: Config,
    now: Duration,
    role: Role,
    position: Position,
    /// Log head from the last poll. `head_changed_at` is the time at which this node first saw that
    /// state.
    head: Option<Head>,
    head_changed_at: Duration,
    owner: Option<Owner>,
    /// Last leadership of another node that was reported to the host.
    reported_leadership: Option<Leadership>,
    latest_snapshot: Option<Snapshot>,
    follower: FollowerState,
    reads: PendingReads,
    upload: Option<UploadStage>,
    bytes_since_snapshot: u64,
    /// Whether this node has permanently stopped taking over the log.
    retired: bool,
    /// Time before which this node does not take the log again after giving it up.
    takeover_paused_until: Option<Duration>,
    failed: bool,
    no_space_until: Option<Duration>,
    last_error: Option<String>,
    next_request_id: u64,
    pending_requests: BTreeMap<u64, PendingRequest>,
    backoffs: BTreeMap<RequestKind, Backoff>,
    random: SplitMix64,
    requests: Vec<(u64, Request)>,
    steps: Vec<Step>,
}

impl Log {
    /// Creates a follower that has not read the log yet.
    pub fn new(config: Config, now: Duration) -> Self {
        Self {
            position: Position::beginning(&config.log),
            random: SplitMix64::new(config.seed),
            config,
            now,
            role: Role::Following,
            head: None,
            head_changed_at: now,
            owner: None,
            reported_leadership: None,
            latest_snapshot: None,
            follower: FollowerState::new(now),
            reads: PendingReads::default(),
            upload: None,
            bytes_since_snapshot: 0,
            retired: false,
            takeover_paused_until: None,
            failed: false,
            no_space_until: None,
            last_error: None,
            next_request_id: 1,
            pending_requests: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            requests: Vec::new(),
            steps: Vec::new(),
        }
    }

    /// Takes the requests to send to the store. The host must call [`Log::reply`] for each, at the
    /// latest when it times out.
    pub fn take_requests(&mut self) -> Vec<(u64, Request)> {
        std::mem::take(&mut self.requests)
    }

    /// Takes the steps that the host must perform, in order.
    pub fn take_steps(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.steps)
    }

    /// Advances the clock and runs any work that is due.
    pub fn advance(&mut self, now: Duration) {
        self.now = self.now.max(now);
        self.issue_due_requests();
    }

    /// Reports that the log may have changed in the store. The owner ignores the hint, because it
    /// most likely made the change itself.
    pub fn on_change_hint(&mut self, now: Duration) {
        self.follower.must_poll |= self.owned_term() == 0;
        self.advance(now);
    }

    /// Delivers the store's response to a request. A second response to the same request is
    /// ignored.
    pub fn reply(&mut self, id: u64, reply: Result<Reply, Failure>, now: Duration) {
        self.now = self.now.max(now);
        let Some(pending) = self.pending_requests.remove(&id).filter(|_| !self.failed) else {
            return;
        };

        match reply {
            Ok(reply) => {
                self.backoffs.remove(&pending.kind);
                self.handle_reply(id, pending, reply);
            }
            Err(failure) => {
                let backoff = self.backoffs.entry(pending.kind).or_default();
                let delay = BACKOFF_MIN.saturating_mul(1 << backoff.failures.min(10));
                backoff.until = self.now + delay.min(BACKOFF_MAX);
                backoff.failures += 1;
                self.last_error = Some(failure.to_string());
                self.handle_request_failure(id, pending, failure);
            }
        }

        self.issue_due_requests();
    }

    fn handle_reply(&mut self, id: u64, pending: PendingRequest, reply: Reply) {
        let is_same_term = self.owned_term() == pending.term && pending.term != 0;
        match (pending.kind, reply) {
            (RequestKind::Look, Reply::Head(head)) => self.handle_head(id, head),
            (RequestKind::Take, Reply::Taken { term }) => self.handle_takeover(term),
            (RequestKind::Take, Reply::Refused) => {
                self.role = Role::Following;
                self.follower.must_poll = true;
            }
            (RequestKind::Tail, Reply::Blocks(blocks)) => self.handle_blocks(&blocks),
            (RequestKind::GetPiece, Reply::Piece(piece)) => self.handle_chunk(piece),
            (RequestKind::Resign, Reply::Done | Reply::Refused) if is_same_term => {
                self.handle_resignation()
            }
            // Ignore responses to requests from an earlier term.
            _ if !is_same_term => {}
            (RequestKind::Append, Reply::Done) => self.handle_append_done(pending.sent_at),
            (RequestKind::Append, Reply::Refused) => self.handle_append_rejected(),
            (RequestKind::Verify, Reply::Blocks(blocks)) => {
                self.resolve_in_flight_block(blocks.first())
            }
            (RequestKind::PutPiece, Reply::Done) => self.handle_chunk_stored(),
            (RequestKind::Seal, Reply::Done) => self.handle_seal_done(),
            (RequestKind::Seal, Reply::Refused) => self.mark_seal_uncertain(),
            (RequestKind::Clean, Reply::Cleaned { more }) => self.handle_clean_done(more),
            (RequestKind::Clean, Reply::Refused) => self.upload = None,
            (RequestKind::Beat, Reply::Done) => self.renew_lease(pending.sent_at),
            (_, Reply::Refused) => self.handle_lost_ownership(),
            (kind, reply) => {
                let reason = format!(
                    "unexpected response {reply:?} from the external log store to request {kind:?}"
                );
                self.fail(LogError::Foreign(reason));
            }
        }
    }

    fn handle_request_failure(&mut self, id: u64, pending: PendingRequest, failure: Failure) {
        if let Failure::Foreign(reason) = failure {
            return self.fail(LogError::Foreign(reason));
        }

        let is_same_term = self.owned_term() == pending.term && pending.term != 0;
        match pending.kind {
            RequestKind::Look => self.fail_in_flight_reads(),
            RequestKind::Take => match (&mut self.role, &failure) {
                (
                    Role::Taking {
                        resolve_after_request,
                        ..
                    },
                    Failure::Unknown(_) | Failure::NoSpace(_),
                ) => {
                    *resolve_after_request = Some(id);
                }
                (role, _) => *role = Role::Following,
            },
            RequestKind::Append if is_same_term => self.handle_append_failure(failure),
            RequestKind::Beat if is_same_term && matches!(failure, Failure::NoSpace(_)) => {
                self.handle_beat_no_space()
            }
            RequestKind::Seal if is_same_term => self.mark_seal_uncertain(),
            RequestKind::Resign if is_same_term => self.handle_resignation(),
            _ => {}
        }
    }

    /// Returns the term in which this node owns the log, or 0 if it is not the owner.
    fn owned_term(&self) -> u64 {
        match &self.role {
            Role::Leading(lead) => lead.term,
            Role::Following | Role::Taking { .. } => 0,
        }
    }

    /// Returns the time at which [`Log::advance`] must be called next.
    pub fn next_deadline(&self) -> Duration {
        if self.failed {
            return Duration::MAX;
        }

        let backoffs = self.backoffs.values().map(|backoff| backoff.until);
        let mut deadline = backoffs
            .filter(|until| *until > self.now)
            .min()
            .unwrap_or(Duration::MAX)
            .min(self.follower.next_poll_at(self.config.poll))
            .min(self.reads.next_deadline());

        match &self.role {
            Role::Leading(lead) => {
                deadline = deadline.min(lead.next_beat_at(self.config.lease));
                deadline = deadline.min(lead.step_down_at(self.config.lease));
                deadline = deadline.min(self.no_space_until.unwrap_or(Duration::MAX));
            }
            Role::Following | Role::Taking { .. } => {
                deadline = deadline.min(self.takeover_time().unwrap_or(Duration::MAX));
            }
        }

        // All due requests have been sent, so a deadline in the past means that a response is
        // pending.
        if deadline > self.now {
            deadline
        } else {
            self.now + self.config.poll
        }
    }

    /// Returns the status of the log.
    pub fn status(&self) -> Status {
        let lead = match &self.role {
            Role::Leading(lead) => Some(lead),
            Role::Following | Role::Taking { .. } => None,
        };
        let seen = self.head.as_ref().map(|head| head.seen).unwrap_or_default();

        Status {
            leads: lead.is_some_and(|lead| lead.is_serving()),
            term: lead.map_or(seen.term, |lead| lead.term),
            owner: self.owner.as_ref().map(|owner| owner.name.clone()),
            next: seen.next.max(self.position.next),
            position: self.position,
            snapshot: self.latest_snapshot,
            since_snapshot: self.bytes_since_snapshot,
            waiting: lead.map_or((0, 0), |lead| lead.queue_size()),
            no_space: self.no_space_until.is_some(),
            is_refused: [RequestKind::Append, RequestKind::Beat]
                .iter()
                .any(|kind| self.backoffs.contains_key(kind)),
            trouble: self.last_error.clone(),
        }
    }

    /// Issues all requests that are due.
    fn issue_due_requests(&mut self) {
        if self.failed {
            return;
        }

        if let Role::Leading(lead) = &self.role
            && self.now >= lead.step_down_at(self.config.lease)
        {
            self.step_down_with_unknown_outcome();
        }

        self.drive_leading();
        if self.failed {
            return;
        }

        self.drive_following();
        self.drive_reads();
        self.drive_snapshot();
    }

    /// Issues a request unless one of the same kind is in flight or in backoff. Returns the request
    /// ID.
    fn send_request(
        &mut self,
        kind: RequestKind,
        request: impl FnOnce(u64) -> Request,
    ) -> Option<u64> {
        if !self.can_send(kind) {
            return None;
        }

        let id = self.next_request_id;
        self.next_request_id += 1;
        let term = self.owned_term();
        self.pending_requests.insert(
            id,
            PendingRequest {
                kind,
                term,
                sent_at: self.now,
            },
        );

        self.requests.push((id, request(term)));
        Some(id)
    }

    fn can_send(&self, kind: RequestKind) -> bool {
        let is_in_backoff = self
            .backoffs
            .get(&kind)
            .is_some_and(|backoff| backoff.until > self.now);
        !is_in_backoff && !self.is_in_flight(kind)
    }

    fn is_in_flight(&self, kind: RequestKind) -> bool {
        self.pending_requests
            .values()
            .any(|pending| pending.kind == kind)
    }

    fn fail(&mut self, error: LogError) {
        if let Role::Leading(lead) = std::mem::replace(&mut self.role, Role::Following) {
            self.end_leadership(*lead, Outcome::Unknown);
        }
        for ticket in self.reads.take_all_tickets() {
            self.steps.push(Step::Read {
                ticket,
                confirmed: false,
            });
        }
        self.failed = true;
        self.steps.push(Step::Failed(error));
    }

    /// Returns a nonce that differs from those of other nodes.
    fn random_nonce(&mut self) -> u64 {
        self.random.next_u64()
    }

    /// Returns the maximum size of a command.
    pub fn command_bytes_max(&self) -> usize {
        self.config.block_bytes_max - EMPTY_BLOCK_BYTES - crate::block::COMMAND_PREFIX_BYTES
    }
}
