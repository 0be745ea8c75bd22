//! SOFAJRaft's messages. Each is sent in a Bolt frame whose class name identifies the message and
//! whose content is protobuf (proto2).
//!
//! Start at [`Message`]: [`Message::decode`] parses a frame's content and [`Message::encode`]
//! writes it. Framing is in `diwan-wire-bolt`, and the Raft algorithm is in `diwan-storage-raft`.
//!
//! Fields and numbers:
//! sofastack/sofa-jraft:jraft-core/src/main/resources/{rpc,cli,raft,enum,local_file_meta}.proto.
//! RheaKV's messages and the gRPC transport are not supported.

mod checksum;
mod cli;
mod entry;
mod field_limit;
#[doc(hidden)]
pub mod fuzz;
mod message;
mod rpc;
mod snapshot;

pub use checksum::{crc64, entry_checksum};
pub use cli::{
    AddPeerRequest, ChangePeersRequest, GetLeaderRequest, GetLeaderResponse, GetPeersRequest,
    GetPeersResponse, LearnersRequest, LearnersResponse, PeersResponse, RemovePeerRequest,
    ResetPeerRequest, SnapshotRequest, TransferLeaderRequest,
};
pub use entry::{EntryMeta, EntryType, SnapshotMeta};
pub use message::{DecodeError, Message};
pub use rpc::{
    AppendEntriesRequest, AppendEntriesRequestHeader, AppendEntriesResponse, ClusterIdentity,
    ErrorResponse, GetFileRequest, GetFileResponse, InstallSnapshotRequest,
    InstallSnapshotResponse, PingRequest, ReadIndexRequest, ReadIndexResponse, RequestVoteRequest,
    RequestVoteResponse, TimeoutNowRequest, TimeoutNowResponse,
};
pub use snapshot::{FileEntry, LocalFileMeta, MetaError, SNAPSHOT_META_FILE, SnapshotFiles};
