//! Messages of rpc.proto, which members exchange with each other.

use bytes::Bytes;

use crate::entry::{EntryMeta, SnapshotMeta};

/// Liveness check of a member. The response is an [`ErrorResponse`] with code 0.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PingRequest {
    #[prost(int64, required, tag = "1")]
    pub send_timestamp: i64,
}

/// Status of a request. Code 0 means success.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ErrorResponse {
    #[prost(int32, required, tag = "1")]
    pub error_code: i32,
    #[prost(string, optional, tag = "2")]
    pub error_message: Option<String>,
}

/// The cluster that the sender belongs to. This is an extension that JRaft skips as an unknown field.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ClusterIdentity {
    /// Random part of the cluster ID. It is absent while the sender has no ID.
    #[prost(fixed64, optional, tag = "1")]
    pub random: Option<u64>,
    /// Creation time of the ID, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub created_ms: u64,
    /// Whether the ID can no longer change.
    #[prost(bool, tag = "3")]
    pub is_final: bool,
}

/// A leader's request that a follower download and install a snapshot.
#[derive(Clone, PartialEq, prost::Message)]
pub struct InstallSnapshotRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub server_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
    #[prost(int64, required, tag = "4")]
    pub term: i64,
    #[prost(message, optional, tag = "5")]
    pub meta: Option<SnapshotMeta>,
    /// Location of the snapshot: `remote://ip:port/reader`.
    #[prost(string, required, tag = "6")]
    pub uri: String,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// Response that reports whether the snapshot was installed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct InstallSnapshotResponse {
    #[prost(int64, required, tag = "1")]
    pub term: i64,
    #[prost(bool, required, tag = "2")]
    pub success: bool,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// A leader's request that a follower start an election immediately.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TimeoutNowRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub server_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
    #[prost(int64, required, tag = "4")]
    pub term: i64,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// Response that reports whether the follower started an election.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TimeoutNowResponse {
    #[prost(int64, required, tag = "1")]
    pub term: i64,
    #[prost(bool, required, tag = "2")]
    pub success: bool,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// A candidate's request for a vote or pre-vote.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestVoteRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub server_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
    #[prost(int64, required, tag = "4")]
    pub term: i64,
    #[prost(int64, required, tag = "5")]
    pub last_log_term: i64,
    #[prost(int64, required, tag = "6")]
    pub last_log_index: i64,
    #[prost(bool, required, tag = "7")]
    pub pre_vote: bool,
    /// Whether the election is part of a leadership transfer. This is a Diwan extension that JRaft
    /// ignores.
    #[prost(bool, optional, tag = "100")]
    pub transfer: Option<bool>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// Response that reports whether the vote was granted.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RequestVoteResponse {
    #[prost(int64, required, tag = "1")]
    pub term: i64,
    #[prost(bool, required, tag = "2")]
    pub granted: bool,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// Fields of an AppendEntries request that are repeated in the Bolt header.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendEntriesRequestHeader {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub server_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
}

/// A leader's request to append entries. Without entries, it is a probe if `data` is empty and a
/// heartbeat if `data` is absent.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendEntriesRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub server_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
    #[prost(int64, required, tag = "4")]
    pub term: i64,
    #[prost(int64, required, tag = "5")]
    pub prev_log_term: i64,
    #[prost(int64, required, tag = "6")]
    pub prev_log_index: i64,
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<EntryMeta>,
    #[prost(int64, required, tag = "8")]
    pub committed_index: i64,
    /// The concatenated data of all entries.
    #[prost(bytes = "bytes", optional, tag = "9")]
    pub data: Option<Bytes>,
    /// Whether the follower may become quiescent. This is a Diwan extension that is not in JRaft's
    /// proto file.
    #[prost(bool, optional, tag = "1001")]
    pub quiesce: Option<bool>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// Response that reports whether the entries were appended.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendEntriesResponse {
    #[prost(int64, required, tag = "1")]
    pub term: i64,
    #[prost(bool, required, tag = "2")]
    pub success: bool,
    #[prost(int64, optional, tag = "3")]
    pub last_log_index: Option<i64>,
    /// Whether the follower has become quiescent. This is a Diwan extension that is not in JRaft's
    /// proto file.
    #[prost(bool, optional, tag = "1001")]
    pub quiesced: Option<bool>,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// A follower's request for a chunk of a snapshot file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetFileRequest {
    #[prost(int64, required, tag = "1")]
    pub reader_id: i64,
    #[prost(string, required, tag = "2")]
    pub filename: String,
    #[prost(int64, required, tag = "3")]
    pub count: i64,
    #[prost(int64, required, tag = "4")]
    pub offset: i64,
    #[prost(bool, optional, tag = "5")]
    pub read_partly: Option<bool>,
}

/// Response with a chunk of a snapshot file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetFileResponse {
    #[prost(bool, required, tag = "1")]
    pub eof: bool,
    #[prost(bytes = "bytes", required, tag = "2")]
    pub data: Bytes,
    #[prost(int64, optional, tag = "3")]
    pub read_size: Option<i64>,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
}

/// A member's request for the index that it must apply before serving a linearizable read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadIndexRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub server_id: String,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub entries: Vec<Bytes>,
    #[prost(string, optional, tag = "4")]
    pub peer_id: Option<String>,
    /// Read mode: 0 confirms leadership with a majority, and 1 relies on the leader's lease.
    #[prost(int32, optional, tag = "5")]
    pub read_only_options: Option<i32>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}

/// Response with the read index.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadIndexResponse {
    #[prost(int64, required, tag = "1")]
    pub index: i64,
    #[prost(bool, required, tag = "2")]
    pub success: bool,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
    #[prost(message, optional, tag = "1002")]
    pub cluster: Option<ClusterIdentity>,
}
