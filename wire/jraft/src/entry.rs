//! Messages of raft.proto and enum.proto.

/// Type of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum EntryType {
    Unknown = 0,
    NoOp = 1,
    Data = 2,
    Configuration = 3,
}

/// Metadata of a log entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EntryMeta {
    #[prost(int64, required, tag = "1")]
    pub term: i64,
    #[prost(enumeration = "EntryType", required, tag = "2")]
    pub kind: i32,
    #[prost(string, repeated, tag = "3")]
    pub peers: Vec<String>,
    /// Length of this entry's part of the request's `data`, which concatenates the data of all
    /// entries.
    #[prost(int64, optional, tag = "4")]
    pub data_len: Option<i64>,
    #[prost(string, repeated, tag = "5")]
    pub old_peers: Vec<String>,
    /// CRC-64 of the type, term, index, members and data. Present if the leader has checksums
    /// enabled.
    #[prost(int64, optional, tag = "6")]
    pub checksum: Option<i64>,
    #[prost(string, repeated, tag = "7")]
    pub learners: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    pub old_learners: Vec<String>,
}

/// Metadata of a snapshot: its last entry and the membership at that point.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotMeta {
    #[prost(int64, required, tag = "1")]
    pub last_included_index: i64,
    #[prost(int64, required, tag = "2")]
    pub last_included_term: i64,
    #[prost(string, repeated, tag = "3")]
    pub peers: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub old_peers: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub learners: Vec<String>,
    #[prost(string, repeated, tag = "6")]
    pub old_learners: Vec<String>,
}
