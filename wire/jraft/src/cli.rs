//! Messages of cli.proto, which JRaft's `CliService` uses.

use crate::rpc::ErrorResponse;

/// Request to add a voter.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AddPeerRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub leader_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
}

/// Request to remove a voter.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemovePeerRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub leader_id: String,
    #[prost(string, required, tag = "3")]
    pub peer_id: String,
}

/// Request to replace the set of voters.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ChangePeersRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub leader_id: String,
    #[prost(string, repeated, tag = "3")]
    pub new_peers: Vec<String>,
}

/// Response to adding, removing or replacing voters, with the voters before and after. The three
/// JRaft messages have the same fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PeersResponse {
    #[prost(string, repeated, tag = "1")]
    pub old_peers: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub new_peers: Vec<String>,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
}

/// Request to take a snapshot immediately.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, optional, tag = "2")]
    pub peer_id: Option<String>,
}

/// Request to force a new set of voters without consensus, for manual recovery.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ResetPeerRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub peer_id: String,
    #[prost(string, repeated, tag = "3")]
    pub old_peers: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub new_peers: Vec<String>,
}

/// Request to transfer leadership.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TransferLeaderRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub leader_id: String,
    #[prost(string, optional, tag = "3")]
    pub peer_id: Option<String>,
}

/// Request for the current leader of a group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetLeaderRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, optional, tag = "2")]
    pub peer_id: Option<String>,
}

/// Response with the current leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetLeaderResponse {
    #[prost(string, required, tag = "1")]
    pub leader_id: String,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
}

/// Request for the members of a group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetPeersRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, optional, tag = "2")]
    pub leader_id: Option<String>,
    #[prost(bool, optional, tag = "3")]
    pub only_alive: Option<bool>,
}

/// Response with the voters and learners of a group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetPeersResponse {
    #[prost(string, repeated, tag = "1")]
    pub peers: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub learners: Vec<String>,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
}

/// Request to add, remove or replace learners. The three JRaft messages have the same fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LearnersRequest {
    #[prost(string, required, tag = "1")]
    pub group_id: String,
    #[prost(string, required, tag = "2")]
    pub leader_id: String,
    #[prost(string, repeated, tag = "3")]
    pub learners: Vec<String>,
}

/// Response with the learners before and after a change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LearnersResponse {
    #[prost(string, repeated, tag = "1")]
    pub old_learners: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub new_learners: Vec<String>,
    #[prost(message, optional, tag = "99")]
    pub error_response: Option<ErrorResponse>,
}
