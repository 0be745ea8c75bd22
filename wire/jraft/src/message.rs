//! The enum of all JRaft messages, and their Bolt class names.

use bytes::{BufMut, Bytes};
use prost::Message as _;

use crate::field_limit::{self, FIELDS_MAX};
use crate::{cli, rpc};

/// Field numbers of nested messages: snapshot metadata, entry metadata and errors.
const NESTED: [u32; 3] = [5, 7, 99];

/// Error from decoding the content of a frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The class name does not belong to a JRaft message.
    #[error("unknown JRaft message class `{0}`")]
    UnknownClass(String),
    /// The content is not a valid message of its class.
    #[error("malformed {class}: {what}")]
    Damaged {
        /// Class name of the message.
        class: &'static str,
        /// Description of the decoding failure.
        what: String,
    },
}

macro_rules! messages {
    ($($name:ident: $type:ty = $class:literal,)*) => {
        /// Any message between members of a group, or between a client and a member.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Message {
            $($name($type),)*
        }

        impl Message {
            /// Returns the Bolt class name of this message.
            pub fn class(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => $class,)*
                }
            }

            /// Decodes the content of a frame with this class name. Byte fields share memory with
            /// `content`.
            ///
            /// # Errors
            ///
            /// Returns an error if the class is unknown, or if the content is malformed or has too
            /// many fields.
            pub fn decode(class: &[u8], content: Bytes) -> Result<Self, DecodeError> {
                let few = field_limit::is_within_field_limit(&content, &NESTED);
                match class {
                    $(class if class == $class.as_bytes() && !few => Err(DecodeError::Damaged {
                        class: $class,
                        what: format!("more than {FIELDS_MAX} fields"),
                    }),
                    class if class == $class.as_bytes() => {
                        <$type>::decode(content).map(Self::$name).map_err(|error| DecodeError::Damaged {
                            class: $class,
                            what: error.to_string(),
                        })
                    })*
                    other => Err(DecodeError::UnknownClass(String::from_utf8_lossy(other).chars().take(120).collect())),
                }
            }

            /// Appends the encoded message, which is the content of a frame.
            pub fn encode(&self, out: &mut impl BufMut) {
                // Encoding fails only for lack of capacity, and callers pass growable buffers.
                let written = match self {
                    $(Self::$name(message) => message.encode(out),)*
                };
                assert!(written.is_ok(), "the output buffer must be growable");
            }
        }
    };
}

messages! {
    PingRequest: rpc::PingRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$PingRequest",
    ErrorResponse: rpc::ErrorResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$ErrorResponse",
    InstallSnapshotRequest: rpc::InstallSnapshotRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$InstallSnapshotRequest",
    InstallSnapshotResponse: rpc::InstallSnapshotResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$InstallSnapshotResponse",
    TimeoutNowRequest: rpc::TimeoutNowRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$TimeoutNowRequest",
    TimeoutNowResponse: rpc::TimeoutNowResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$TimeoutNowResponse",
    RequestVoteRequest: rpc::RequestVoteRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$RequestVoteRequest",
    RequestVoteResponse: rpc::RequestVoteResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$RequestVoteResponse",
    AppendEntriesRequest: rpc::AppendEntriesRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$AppendEntriesRequest",
    AppendEntriesResponse: rpc::AppendEntriesResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$AppendEntriesResponse",
    GetFileRequest: rpc::GetFileRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$GetFileRequest",
    GetFileResponse: rpc::GetFileResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$GetFileResponse",
    ReadIndexRequest: rpc::ReadIndexRequest = "com.alipay.sofa.jraft.rpc.RpcRequests$ReadIndexRequest",
    ReadIndexResponse: rpc::ReadIndexResponse = "com.alipay.sofa.jraft.rpc.RpcRequests$ReadIndexResponse",
    AddPeerRequest: cli::AddPeerRequest = "com.alipay.sofa.jraft.rpc.CliRequests$AddPeerRequest",
    RemovePeerRequest: cli::RemovePeerRequest = "com.alipay.sofa.jraft.rpc.CliRequests$RemovePeerRequest",
    ChangePeersRequest: cli::ChangePeersRequest = "com.alipay.sofa.jraft.rpc.CliRequests$ChangePeersRequest",
    SnapshotRequest: cli::SnapshotRequest = "com.alipay.sofa.jraft.rpc.CliRequests$SnapshotRequest",
    ResetPeerRequest: cli::ResetPeerRequest = "com.alipay.sofa.jraft.rpc.CliRequests$ResetPeerRequest",
    TransferLeaderRequest: cli::TransferLeaderRequest = "com.alipay.sofa.jraft.rpc.CliRequests$TransferLeaderRequest",
    GetLeaderRequest: cli::GetLeaderRequest = "com.alipay.sofa.jraft.rpc.CliRequests$GetLeaderRequest",
    GetLeaderResponse: cli::GetLeaderResponse = "com.alipay.sofa.jraft.rpc.CliRequests$GetLeaderResponse",
    GetPeersRequest: cli::GetPeersRequest = "com.alipay.sofa.jraft.rpc.CliRequests$GetPeersRequest",
    GetPeersResponse: cli::GetPeersResponse = "com.alipay.sofa.jraft.rpc.CliRequests$GetPeersResponse",
    AddPeerResponse: cli::PeersResponse = "com.alipay.sofa.jraft.rpc.CliRequests$AddPeerResponse",
    RemovePeerResponse: cli::PeersResponse = "com.alipay.sofa.jraft.rpc.CliRequests$RemovePeerResponse",
    ChangePeersResponse: cli::PeersResponse = "com.alipay.sofa.jraft.rpc.CliRequests$ChangePeersResponse",
    AddLearnersRequest: cli::LearnersRequest = "com.alipay.sofa.jraft.rpc.CliRequests$AddLearnersRequest",
    RemoveLearnersRequest: cli::LearnersRequest = "com.alipay.sofa.jraft.rpc.CliRequests$RemoveLearnersRequest",
    ResetLearnersRequest: cli::LearnersRequest = "com.alipay.sofa.jraft.rpc.CliRequests$ResetLearnersRequest",
    LearnersOpResponse: cli::LearnersResponse = "com.alipay.sofa.jraft.rpc.CliRequests$LearnersOpResponse",
}

impl Message {
    /// Returns the field for the sender's cluster, which only the messages of the Raft protocol have.
    pub fn cluster_mut(&mut self) -> Option<&mut Option<rpc::ClusterIdentity>> {
        Some(match self {
            Self::InstallSnapshotRequest(message) => &mut message.cluster,
            Self::InstallSnapshotResponse(message) => &mut message.cluster,
            Self::TimeoutNowRequest(message) => &mut message.cluster,
            Self::TimeoutNowResponse(message) => &mut message.cluster,
            Self::RequestVoteRequest(message) => &mut message.cluster,
            Self::RequestVoteResponse(message) => &mut message.cluster,
            Self::AppendEntriesRequest(message) => &mut message.cluster,
            Self::AppendEntriesResponse(message) => &mut message.cluster,
            Self::ReadIndexRequest(message) => &mut message.cluster,
            Self::ReadIndexResponse(message) => &mut message.cluster,
            _ => return None,
        })
    }
}
