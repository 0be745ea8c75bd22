//! Output of the Raft core: work for the runtime, events and errors.

use std::sync::Arc;

use crate::configuration::Configuration;
use crate::entry::{Entry, LogId};
use crate::identity::{ClusterId, Identity};
use crate::message::{InstallRequest, Outgoing, Token};
use crate::peer::PeerId;
use crate::raft::Role;

/// Work that the runtime must perform. Messages may be sent before the write completes, because the
/// core holds back those that depend on a write until [`crate::Raft::persisted`] is called.
#[derive(Debug, Default)]
pub struct Ready {
    /// State to make durable. Call `persisted` afterwards.
    pub write: Option<Write>,
    /// Messages to send.
    pub messages: Vec<Outgoing>,
    /// Committed entries to apply in order. Call `applied` afterwards.
    pub apply: Vec<Entry>,
    /// Reads whose index is known, or that failed.
    pub reads: Vec<ReadReady>,
    /// Entries to read from disk. Pass them to `entries_read`.
    pub read_back: Vec<ReadBack>,
    /// Followers that need a snapshot. Call `offer_snapshot` or `snapshot_refused` for each.
    pub offers: Vec<PeerId>,
    /// Snapshot to fetch and load. Call `snapshot_installed` or `snapshot_failed` afterwards.
    pub fetch: Option<Fetch>,
    /// Changes of role, leadership and membership.
    pub events: Vec<Event>,
}

impl Ready {
    /// Returns whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.write.is_none()
            && self.messages.is_empty()
            && self.apply.is_empty()
            && self.reads.is_empty()
            && self.read_back.is_empty()
            && self.offers.is_empty()
            && self.fetch.is_none()
            && self.events.is_empty()
    }
}

/// An atomic change to the durable state. Its fields must be applied in declaration order, and
/// writes in order of `sequence`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// Sequence number to pass to `persisted`.
    pub sequence: u64,
    /// New term and vote.
    pub hard_state: Option<HardState>,
    /// If set, the log is discarded and restarts after this entry.
    pub reset: Option<LogId>,
    /// Entries to append. They replace all existing entries from the first one's index on.
    pub append: Vec<Entry>,
    /// If set, entries up to and including this one may be deleted.
    pub compact: Option<LogId>,
}

/// The state that a member stores atomically, before it sends a message that depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The current term.
    pub term: u64,
    /// Candidate that this member voted for in `term`.
    pub vote: Option<PeerId>,
    /// The cluster that this member belongs to.
    pub identity: Identity,
    /// Set when a member of the configuration turned out to belong to this older cluster. This
    /// member then neither leads, votes nor follows until an operator resets it.
    pub displaced_by: Option<ClusterId>,
    /// Set while a member that started with an empty log catches up. It may have lost its disk,
    /// so it votes only for candidates whose logs have reached both this term and this index.
    pub recovering_to: Option<LogId>,
}

/// Result of a read index request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadReady {
    /// Context passed to `read_index`.
    pub context: u64,
    /// Index that must be applied before the read is served.
    pub index: Result<u64, ReadError>,
}

/// Error from a read index request. The read is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member knows of no leader.
    #[error("no leader is known")]
    NoLeader,
    /// The leader did not confirm in time or lost its leadership.
    #[error("the leader did not confirm the read")]
    NotConfirmed,
    /// Too many reads are pending.
    #[error("too many pending reads")]
    Busy,
}

/// Request to read entries from disk that are no longer cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadBack {
    /// Purpose of the read, to be passed back to `entries_read`.
    pub purpose: Purpose,
    /// Index of the first entry.
    pub low: u64,
    /// Index of the last entry, inclusive.
    pub high: u64,
    /// Size limit for the result. At least one entry must be returned.
    pub bytes_max: usize,
}

/// Reason why entries are read from disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The entries will be sent to this follower.
    Send(PeerId),
    /// The entries will be applied.
    Apply,
}

/// A snapshot to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// Token that identifies the fetch.
    pub token: Token,
    /// Leader that offered the snapshot.
    pub from: PeerId,
    /// Metadata and location of the snapshot.
    pub request: InstallRequest,
}

/// A state change, reported for logging, metrics and waiting callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Role, term or known leader changed.
    Role {
        /// The new role.
        role: Role,
        /// The new term.
        term: u64,
        /// The new leader, if known.
        leader: Option<PeerId>,
    },
    /// This leader has committed an entry of its own term. It may serve requests once it has
    /// applied `index`.
    Leading {
        /// The leader's term.
        term: u64,
        /// Index of the first entry of the term.
        index: u64,
    },
    /// A configuration was committed.
    Configuration {
        /// Index of the configuration entry.
        index: u64,
        /// The committed membership.
        configuration: Arc<Configuration>,
    },
    /// A membership change requested from this leader has finished.
    ChangeEnded(Result<(), ChangeError>),
    /// The leadership transfer to this peer timed out.
    TransferFailed(PeerId),
}

/// Error from a membership change or leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This member is not the leader.
    #[error("this member is not the leader")]
    NotLeader,
    /// Another change is in progress, or the leader's first entry is not committed yet.
    #[error("another change is in progress")]
    Busy,
    /// The request is invalid. For example, the configuration has no voter.
    #[error("invalid change: {0}")]
    Invalid(&'static str),
    /// A new member did not catch up in time.
    #[error("{0} did not catch up")]
    CatchUp(PeerId),
    /// A new member already has a log from another group.
    #[error(
        "{0} has a log of its own, which was left unchanged; to join, a node must start with \
         an empty data directory and --join"
    )]
    OwnLog(PeerId),
    /// The leader stepped down before the outcome was known.
    #[error("the leader stepped down before the change was complete; check the current membership")]
    SteppedDown,
}

/// Reason why a proposal was rejected. The command is not in the log and never will be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member is not the leader. The value is the leader, if known.
    #[error("this member is not the leader")]
    NotLeader(Option<PeerId>),
    /// The limit on uncommitted bytes has been reached.
    #[error("too many pending proposals")]
    Busy,
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred")]
    Transferring,
    /// The leader's disk is full.
    #[error("the disk is full")]
    DiskFull,
    /// The command exceeds the entry size limit.
    #[error("the command has {bytes} bytes, but the maximum is {limit}")]
    TooLarge {
        /// Size of the command.
        bytes: usize,
        /// Maximum size of a command, in bytes.
        limit: usize,
    },
}

/// Reason why a message was rejected. Each kind is counted in [`crate::Counters`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// A response matches no pending request. It is late, duplicated or unsolicited.
    #[error("the response from {0} matches no pending request")]
    NoRequest(PeerId),
    /// The sender of a pre-vote or read index request is not a member.
    #[error("{0} is not a member")]
    NotMember(PeerId),
    /// A request is invalid, for example because of gaps, decreasing terms or out-of-range values.
    #[error("malformed request from {from}: {what}")]
    Malformed {
        /// Sender of the request.
        from: PeerId,
        /// Description of the problem.
        what: &'static str,
    },
    /// A second member claims to be the leader of the current term.
    #[error("{from} claims to be the leader of term {term}, but {leader} is")]
    TwoLeaders {
        /// Sender of the request.
        from: PeerId,
        /// The contested term.
        term: u64,
        /// Leader that this member already follows in that term.
        leader: PeerId,
    },
    /// The sender belongs to a different group or cluster with the same name.
    #[error("this node has a log of its own, and {from} belongs to a different cluster")]
    OwnLog {
        /// Sender of the message.
        from: PeerId,
    },
    /// This member is blank and denied its vote to a candidate with a log. See
    /// `Config::blank_abstains`.
    #[error("this member has no log yet, so it does not vote for {0}, which has one")]
    Blank(PeerId),
    /// The leader's log conflicts with a committed entry.
    #[error("{from} contradicts the committed entry {index}")]
    CommittedConflict {
        /// Sender of the request.
        from: PeerId,
        /// Index of the conflicting entry.
        index: u64,
    },
}
