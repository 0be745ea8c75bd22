//! The interface between a service and log replication.
//!
//! A service implements [`StateMachine`], which is the place to start reading. Its request handlers
//! propose commands and wait for read barriers. The interface is independent of Raft, and every log
//! provider gives the same guarantees.

#![warn(missing_docs)]

mod applier;
mod clock;
mod clock_guard;
mod envelope;
mod envelope_writer;
mod external_log;
mod files;
mod placeholder;
mod required_object;
mod session;
mod table;
mod wall;

/// Building blocks for log providers. Services do not need this module.
pub mod provider {
    pub use crate::applier::{Applier, ApplyError, Entry, Lent, Versions};
    pub use crate::clock::{LeaderClock, Stamp};
    pub use crate::clock_guard::{ClockGuard, ClockLimits, ClockReading, ClockState};
    pub use crate::envelope::{Envelope, EnvelopeError, Kind};
    pub use crate::envelope_writer::{Clocks, EnvelopeWriter};
    pub use crate::external_log::{ExternalLog, Proposed, Read};
    pub use crate::wall::WallTimeline;

    /// Former name of [`ExternalLog`].
    #[deprecated = "renamed to `ExternalLog`"]
    pub use ExternalLog as Guest;
    /// Former name of [`EnvelopeWriter`].
    #[deprecated = "renamed to `EnvelopeWriter`"]
    pub type Scribe = EnvelopeWriter;
}

use std::io;

use bytes::Bytes;

pub use clock::LogTime;
pub use files::{file_head, next_file, write_file};
pub use required_object::RequiredObject;
pub use session::{Once, Sequences, SessionId};
pub use table::Table;
pub use wall::{WallClock, WallTime};

/// A committed command. All replicas receive the same commands in the same order.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    /// Index in the log. Indexes increase, with gaps where the log has internal entries.
    pub index: u64,
    /// Leader epoch in which the command was proposed. It never decreases.
    pub epoch: u64,
    /// Log time at which the command was proposed, for use in timeouts. It never decreases or
    /// jumps. Always zero in a plain log, whose entries contain only commands.
    pub time: LogTime,
    /// Command version of the log at this entry, the same on every replica. Behavior introduced in
    /// later versions must not apply yet. See [`StateMachine::version`].
    pub version: u32,
    /// The proposed bytes. They share a buffer of up to 512 KiB with other entries, so a state
    /// machine must copy any part that it keeps.
    pub data: &'a Bytes,
}

/// Result of a proposal that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Log index of the command. If an earlier attempt already applied it, this is the index of the
    /// retry.
    pub index: u64,
    /// Response returned by the state machine.
    pub answer: Bytes,
}

/// Function that serializes a captured state. It runs on a separate thread while the state machine
/// continues.
pub type SnapshotWriter = Box<dyn FnOnce(&mut dyn io::Write) -> io::Result<()> + Send>;

/// The deterministic core of a service. The same commands must produce the same state and responses
/// on every replica.
///
/// An implementation must not read a clock, use randomness or depend on hash iteration order.
pub trait StateMachine: Send {
    /// Returns the highest command version that this binary supports.
    ///
    /// A release that adds a command or changes a command's effect must increase it. While
    /// [`Command::version`] is lower, that release must behave as before, including in snapshots.
    /// The log's version is raised once all members support the new version.
    fn version(&self) -> u32 {
        1
    }

    /// Applies a command and returns the response for its proposer. This cannot fail: an invalid
    /// command is reported in the response.
    fn apply(&mut self, command: Command<'_>) -> Bytes;

    /// Applies commands that were committed together and pushes one response for each. Override
    /// this to share a cost such as a lock, a transaction or a notification across the batch.
    fn apply_batch(&mut self, commands: &[Command<'_>], responses: &mut Vec<Bytes>) {
        responses.extend(commands.iter().map(|command| self.apply(*command)));
    }

    /// The first log version whose entries carry a wall time, or `None` if the state machine needs
    /// none. Such entries are passed to [`StateMachine::apply_dated`].
    fn wall_time_version(&self) -> Option<u32> {
        None
    }

    /// Like [`StateMachine::apply_batch`], with the wall time of each command that has one.
    fn apply_dated(
        &mut self,
        commands: &[Command<'_>],
        wall_times: &[Option<WallTime>],
        responses: &mut Vec<Bytes>,
    ) {
        let _ = wall_times;
        self.apply_batch(commands, responses);
    }

    /// Provides the node's trusted wall clock for work outside the log. Commands must not read it.
    fn set_wall_clock(&mut self, clock: WallClock) {
        let _ = clock;
    }

    /// Captures the current state and returns a function that serializes it.
    ///
    /// Commands wait during this call, so it should return within 10 ms. Keep large state in
    /// [`Table`]s, which are very cheap to clone.
    fn snapshot(&mut self) -> SnapshotWriter;

    /// Replaces the state with a snapshot.
    ///
    /// This may be slow. If the node is already serving, it runs on a separate thread. Concurrent
    /// readers should be blocked only while the new state is swapped in.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is invalid or unreadable. The node then stops.
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()>;

    /// Returns the index of the oldest entry that the state references instead of copying, or
    /// `None`. If the group is configured to keep entries, the log retains that entry and all later
    /// ones.
    fn oldest_needed(&self) -> Option<u64> {
        None
    }

    /// Returns the names of the attached files that the state needs, and cannot create from a log
    /// that starts at the index `first_entry`. The node verifies and repairs these files.
    fn required_files(&self, first_entry: u64) -> Vec<String> {
        let _ = first_entry;
        Vec::new()
    }

    /// Returns the objects in object storage that the state needs. Backups check or include them.
    fn required_objects(&self) -> Vec<RequiredObject> {
        Vec::new()
    }

    /// Returns a command to propose before all others when this replica becomes the leader.
    ///
    /// `version` is the log's command version and `wall_us` is the local wall time. The command is
    /// not retried if it is rejected or lost. Not called for logs in an external log store.
    fn first_command(&self, epoch: u64, version: u32, wall_us: u64) -> Option<Bytes> {
        let _ = (epoch, version, wall_us);
        None
    }

    /// Handles a change of leadership, membership or replica status.
    fn event(&mut self, event: &Event) {
        let _ = event;
    }
}

/// A change of leadership, membership or replica status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This replica became the leader and has applied all entries from before `epoch`. It now sends
    /// the responses.
    StartLeading {
        /// The new leader epoch.
        epoch: u64,
    },
    /// This replica is no longer the leader.
    StopLeading {
        /// The leader epoch that ended.
        epoch: u64,
    },
    /// Another replica is the leader.
    Following {
        /// Name of the leader.
        leader: String,
        /// Epoch of the leader.
        epoch: u64,
    },
    /// This replica knows of no leader.
    NoLeader,
    /// The membership changed.
    Members {
        /// Names of the voting members.
        voters: Vec<String>,
        /// Names of the members that receive the log but do not vote.
        learners: Vec<String>,
    },
    /// A snapshot was loaded.
    Restored {
        /// Index of the last entry in the snapshot.
        index: u64,
    },
    /// This replica stopped after an unrecoverable error. It applies no more commands and sends no
    /// more responses.
    Failed {
        /// Description of the error.
        why: String,
    },
}

/// Error from a proposal.
///
/// Every proposal has one of three outcomes: it was applied, it was not applied and never will be,
/// or the outcome is unknown ([`ProposalError::is_unknown`]). Retrying a [`Once`] command resolves
/// an unknown outcome safely.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// This replica is not the leader. The command was not applied and may be retried on the
    /// leader.
    #[error("rejected: this replica is not the leader (not applied; leader: {})", .leader.as_deref().unwrap_or("unknown"))]
    NotLeader {
        /// Name of the leader, if known.
        leader: Option<String>,
    },
    /// Too many proposals are pending. The command was not applied and may be retried.
    #[error("rejected: too many pending proposals (not applied, safe to retry)")]
    Busy,
    /// The leader's disk or the external log store is full. The command was not applied.
    #[error("rejected: the disk is full (not applied)")]
    DiskFull,
    /// The command exceeds the log's size limit and was not applied.
    #[error("rejected: the command has {bytes} bytes, but the maximum is {limit} (not applied)")]
    TooLarge {
        /// Size of the command.
        bytes: usize,
        /// Maximum size of a command, in bytes.
        limit: usize,
    },
    /// The command may have been applied or may be applied later. Check before retrying, unless it
    /// is idempotent.
    #[error(
        "the leader changed or the request timed out; the write may or may not have been applied"
    )]
    Unknown,
    /// The session was never opened or has been evicted. This attempt was not applied, but the
    /// outcome of earlier attempts can no longer be determined.
    #[error("rejected: session {0} does not exist or was evicted (not applied)")]
    NoSession(SessionId),
    /// The client has already declared this sequence number as settled. This attempt was not
    /// applied.
    #[error("rejected: sequence number {sequence} is already settled (not applied)")]
    Settled {
        /// Sequence number of the command.
        sequence: u64,
    },
    /// A plain log does not support sessions. The command was not applied.
    #[error("rejected: a plain log does not support sessions (not applied)")]
    Plain,
    /// The session has too many unsettled responses. The command was not applied and may be retried
    /// once earlier commands are settled.
    #[error("rejected: the session has too many unsettled responses (not applied)")]
    Unsettled,
}

impl ProposalError {
    /// Returns whether the command may have been applied or may be applied later. If false, this
    /// attempt was not applied and never will be.
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

/// Error from a read barrier. The read must not be served, and it is safe to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader is known.
    #[error("no leader is known")]
    NoLeader,
    /// The replica could not confirm in time that it is up to date.
    #[error("the leader did not confirm the read in time")]
    NotConfirmed,
    /// Too many reads are pending.
    #[error("too many pending reads")]
    Busy,
}
