//! Messages between members. Each has the semantics of the corresponding JRaft message
//! (sofastack/sofa-jraft:jraft-core/src/main/resources/rpc.proto). A response carries the token of
//! its request.

use bytes::Bytes;

use crate::configuration::Configuration;
use crate::entry::{Entry, LogId};
use crate::peer::PeerId;

/// ID that matches a response to its request. Unique within one incarnation of a group member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// A message to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// Recipient of the message.
    pub to: PeerId,
    /// For a request, a new token. For a response, the token of the request.
    pub token: Token,
    /// Content of the message.
    pub body: Body,
}

/// Content of a Raft message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Request for a vote or pre-vote.
    VoteRequest(VoteRequest),
    /// Response to a vote request.
    VoteResponse {
        /// The voter's term.
        term: u64,
        /// Whether the vote was granted.
        granted: bool,
    },
    /// Request that carries entries, probes a follower's log or serves as a heartbeat.
    AppendRequest(AppendRequest),
    /// Response to an append request.
    AppendResponse(AppendResponse),
    /// Request to fetch a snapshot, sent when the leader has compacted entries that the follower
    /// needs.
    InstallRequest(InstallRequest),
    /// Response to an install request, sent after the snapshot is installed.
    InstallResponse {
        /// The follower's term.
        term: u64,
        /// Whether the snapshot was installed.
        success: bool,
    },
    /// Request that the follower start an election immediately.
    TimeoutNowRequest {
        /// The leader's term.
        term: u64,
    },
    /// Response to a `TimeoutNow` request.
    TimeoutNowResponse {
        /// Term of the election if the follower starts one, otherwise its current term.
        term: u64,
        /// Whether the follower starts an election.
        success: bool,
    },
    /// Request for the index that a member must apply before it serves a linearizable read.
    ReadIndexRequest {
        /// Opaque contexts of the reads. A JRaft leader does not interpret them.
        contexts: Vec<Bytes>,
    },
    /// Response to a read index request.
    ReadIndexResponse {
        /// Index that must be applied before the read is served.
        index: u64,
        /// Whether the leader confirmed its leadership.
        success: bool,
    },
    /// Error response: the request was not executed.
    Error {
        /// JRaft error code.
        code: ErrorCode,
        /// Human-readable description.
        message: String,
    },
}

/// Error code of a failed request, numbered as in JRaft
/// (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/error/RaftError.java).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The request should be retried (`EAGAIN`).
    Again,
    /// An internal error occurred (`EINTERNAL`).
    Internal,
    /// The recipient is not the leader, or the sender is not a member (`EPERM`).
    NotPermitted,
    /// The recipient is busy (`EBUSY`).
    Busy,
    /// The request timed out (`ETIMEDOUT`).
    TimedOut,
    /// The request is invalid (`EINVAL`).
    Invalid,
    /// Any other JRaft error code.
    Other(i32),
}

impl ErrorCode {
    /// Returns the numeric JRaft error code.
    pub fn number(self) -> i32 {
        match self {
            Self::Again => 1002,
            Self::Internal => 1004,
            Self::NotPermitted => 1008,
            Self::Busy => 1009,
            Self::TimedOut => 1010,
            Self::Invalid => 1015,
            Self::Other(number) => number,
        }
    }

    /// Converts a numeric JRaft error code.
    pub fn of(number: i32) -> Self {
        let named_codes = [
            Self::Again,
            Self::Internal,
            Self::NotPermitted,
            Self::Busy,
            Self::TimedOut,
            Self::Invalid,
        ];
        named_codes
            .into_iter()
            .find(|code| code.number() == number)
            .unwrap_or(Self::Other(number))
    }
}

/// A candidate's request for a vote or pre-vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The term of the election.
    pub term: u64,
    /// ID of the last entry in the candidate's log.
    pub last: LogId,
    /// Whether this is a pre-vote, which changes neither the voter's term nor its vote.
    pub pre_vote: bool,
    /// Whether the leader requested this election, which overrides leases. This is a Diwan
    /// extension that JRaft ignores.
    pub transfer: bool,
}

/// A leader's request to append entries (AppendEntries).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendRequest {
    /// The leader's term.
    pub term: u64,
    /// ID of the entry that precedes `entries`.
    pub prev: LogId,
    /// The leader's commit index.
    pub committed: u64,
    /// Consecutive entries starting at index `prev.index + 1`.
    pub entries: Vec<Entry>,
    /// Whether to use JRaft's heartbeat encoding, which omits the data field. Heartbeats may
    /// overtake entries in flight.
    pub heartbeat: bool,
    /// In a heartbeat, asks a fully caught-up follower to quiesce. Never sent to JRaft nodes.
    pub quiesce: bool,
}

/// A follower's response to an append request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendResponse {
    /// The follower's term.
    pub term: u64,
    /// Whether the request's entries are durable in the follower's log.
    pub success: bool,
    /// On rejection, the highest index at which the follower's log may match the leader's. JRaft
    /// sends the last index of its log.
    pub last_index: Option<u64>,
    /// Whether the follower has quiesced.
    pub quiesced: bool,
}

/// A leader's request to install a snapshot (InstallSnapshot).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallRequest {
    /// The leader's term.
    pub term: u64,
    /// Metadata of the snapshot.
    pub meta: SnapshotMeta,
    /// Location from which to fetch the snapshot: `remote://ip:port/reader`.
    pub uri: String,
}

/// Metadata of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// ID of the last entry that the snapshot includes.
    pub last: LogId,
    /// Membership as of that entry.
    pub configuration: Configuration,
}

impl Body {
    /// Returns whether the message expects a response.
    pub(crate) fn is_request(&self) -> bool {
        matches!(
            self,
            Self::VoteRequest(_)
                | Self::AppendRequest(_)
                | Self::InstallRequest(_)
                | Self::TimeoutNowRequest { .. }
                | Self::ReadIndexRequest { .. }
        )
    }
}
