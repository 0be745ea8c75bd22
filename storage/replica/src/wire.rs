//! Conversion between core messages and JRaft messages. All input is validated here, so the core
//! receives only well-formed messages.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use diwan_storage_raft::{
    AppendRequest, AppendResponse, Body, ClusterId, Configuration, Entry, ErrorCode, Identity,
    InstallRequest, LogId, Payload, PeerId, PeerParseError, SnapshotMeta, VoteRequest,
};
use diwan_wire_jraft as jraft;
use diwan_wire_jraft::{EntryMeta, EntryType, ErrorResponse, Message};

/// Maximum number of peers in a member list.
const MEMBERS_MAX: usize = 1000;

/// A decoded request with its group, sender and recipient.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Name of the group.
    pub group: String,
    /// Sender of the request.
    pub from: PeerId,
    /// The sender's cluster, unless it is a JRaft node or an earlier release.
    pub sender: Option<Identity>,
    /// Recipient of the request.
    pub to: PeerId,
    /// Content of the request.
    pub body: Body,
}

/// Kind of a request, which determines the type of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A vote or pre-vote request.
    Vote,
    /// An append request.
    Append,
    /// An install snapshot request.
    Install,
    /// A `TimeoutNow` request.
    TimeoutNow,
    /// A read index request.
    ReadIndex,
}

impl RequestKind {
    /// Returns the kind of `body`, or `None` if it is not a request.
    pub fn from_body(body: &Body) -> Option<Self> {
        match body {
            Body::VoteRequest(_) => Some(Self::Vote),
            Body::AppendRequest(_) => Some(Self::Append),
            Body::InstallRequest(_) => Some(Self::Install),
            Body::TimeoutNowRequest { .. } => Some(Self::TimeoutNow),
            Body::ReadIndexRequest { .. } => Some(Self::ReadIndex),
            _ => None,
        }
    }

    /// Returns the kind of `message`, or `None` if it is not a Raft request.
    pub fn from_message(message: &Message) -> Option<Self> {
        match message {
            Message::RequestVoteRequest(_) => Some(Self::Vote),
            Message::AppendEntriesRequest(_) => Some(Self::Append),
            Message::InstallSnapshotRequest(_) => Some(Self::Install),
            Message::TimeoutNowRequest(_) => Some(Self::TimeoutNow),
            Message::ReadIndexRequest(_) => Some(Self::ReadIndex),
            _ => None,
        }
    }
}

/// Error from validating a JRaft message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A peer ID is invalid.
    #[error(transparent)]
    Peer(#[from] PeerParseError),
    /// A field that must not be negative is negative.
    #[error("{what} must not be negative, but is {value}")]
    Negative {
        /// Name of the field.
        what: &'static str,
        /// Value of the field.
        value: i64,
    },
    /// An entry is invalid or does not match the request's data.
    #[error("entry {index}: {what}")]
    Entry {
        /// Index of the entry.
        index: u64,
        /// Description of the problem.
        what: &'static str,
    },
    /// An entry does not match the checksum sent with it.
    #[error(
        "entry {index} of term {term} is corrupt: computed checksum {found:016x}, received {wanted:016x}"
    )]
    Checksum {
        /// Index of the entry.
        index: u64,
        /// Term of the entry.
        term: i64,
        /// Checksum sent with the entry.
        wanted: i64,
        /// Checksum computed from the received entry.
        found: i64,
    },
    /// A member list is too long.
    #[error("the configuration lists {0} members, but the maximum is {MEMBERS_MAX}")]
    Members(usize),
    /// The message is not the expected kind of Raft protocol message.
    #[error("unexpected message `{0}` in the Raft protocol")]
    Unexpected(&'static str),
}

fn non_negative(field: &'static str, value: i64) -> Result<u64, WireError> {
    u64::try_from(value).map_err(|_| WireError::Negative { what: field, value })
}

/// Converts to JRaft's signed integers. The core's values always fit, because `non_negative`
/// validates all input.
fn to_signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn format_peers(peers: &[PeerId]) -> Vec<String> {
    peers.iter().map(PeerId::to_string).collect()
}

fn parse_peers(names: &[String]) -> Result<Vec<PeerId>, WireError> {
    if names.len() > MEMBERS_MAX {
        return Err(WireError::Members(names.len()));
    }
    names.iter().map(|name| Ok(name.parse()?)).collect()
}

/// Encodes an outgoing request. Returns `None` if `body` is a response.
pub fn encode_request(group: &str, from: &PeerId, to: &PeerId, body: Body) -> Option<Message> {
    let group_id = group.to_owned();
    let server_id = from.to_string();
    let peer_id = to.to_string();
    Some(match body {
        Body::VoteRequest(vote) => Message::RequestVoteRequest(jraft::RequestVoteRequest {
            group_id,
            server_id,
            peer_id,
            term: to_signed(vote.term),
            last_log_term: to_signed(vote.last.term),
            last_log_index: to_signed(vote.last.index),
            pre_vote: vote.pre_vote,
            transfer: vote.transfer.then_some(true),
            cluster: None,
        }),

        Body::AppendRequest(append) => {
            let (entries, data) = encode_entries(&append.entries);
            // JRaft distinguishes a probe from a heartbeat by the presence of an empty data field.
            let is_probe = append.entries.is_empty() && !append.heartbeat;
            Message::AppendEntriesRequest(jraft::AppendEntriesRequest {
                group_id,
                server_id,
                peer_id,
                term: to_signed(append.term),
                prev_log_term: to_signed(append.prev.term),
                prev_log_index: to_signed(append.prev.index),
                entries,
                committed_index: to_signed(append.committed),
                data: (is_probe || !data.is_empty()).then_some(data),
                quiesce: append.quiesce.then_some(true),
                cluster: None,
            })
        }

        Body::InstallRequest(install) => {
            Message::InstallSnapshotRequest(jraft::InstallSnapshotRequest {
                group_id,
                server_id,
                peer_id,
                term: to_signed(install.term),
                meta: Some(snapshot_meta_to_jraft(&install.meta)),
                uri: install.uri,
                cluster: None,
            })
        }

        Body::TimeoutNowRequest { term } => Message::TimeoutNowRequest(jraft::TimeoutNowRequest {
            group_id,
            server_id,
            peer_id,
            term: to_signed(term),
            cluster: None,
        }),

        Body::ReadIndexRequest { contexts } => Message::ReadIndexRequest(jraft::ReadIndexRequest {
            group_id,
            server_id,
            entries: contexts,
            peer_id: Some(peer_id),
            read_only_options: None,
            cluster: None,
        }),

        _ => return None,
    })
}

/// Adds a checksum to each entry of an append request, for the recipient to verify.
pub fn add_checksums(message: &mut Message) {
    let Message::AppendEntriesRequest(append) = message else {
        return;
    };
    let mut data = append.data.clone().unwrap_or_default();
    for (index, meta) in (append.prev_log_index + 1..).zip(&mut append.entries) {
        let length = usize::try_from(meta.data_len.unwrap_or(0)).unwrap_or(0);
        let entry_bytes = data.split_to(length.min(data.len()));
        meta.checksum = Some(jraft::entry_checksum(index, meta, &entry_bytes));
    }
}

/// Decodes an incoming request.
///
/// # Errors
///
/// Fails if the message is malformed or is not a Raft request.
pub fn decode_request(mut message: Message) -> Result<Request, WireError> {
    let sender = crate::identity::take(&mut message);
    // Each arm yields the group, the sender's ID, the recipient's ID and the request.
    let (group, from, to, body) = match message {
        Message::RequestVoteRequest(vote) => {
            let last = LogId {
                term: non_negative("last_log_term", vote.last_log_term)?,
                index: non_negative("last_log_index", vote.last_log_index)?,
            };
            let transfer = vote.transfer.unwrap_or(false);
            let body = VoteRequest {
                term: non_negative("term", vote.term)?,
                last,
                pre_vote: vote.pre_vote,
                transfer,
            };
            (
                vote.group_id,
                vote.server_id,
                vote.peer_id,
                Body::VoteRequest(body),
            )
        }

        Message::AppendEntriesRequest(append) => {
            let prev = LogId {
                term: non_negative("prev_log_term", append.prev_log_term)?,
                index: non_negative("prev_log_index", append.prev_log_index)?,
            };
            // JRaft distinguishes a probe from a heartbeat by the presence of an empty data field.
            let heartbeat = append.entries.is_empty() && append.data.is_none();
            let body = AppendRequest {
                term: non_negative("term", append.term)?,
                prev,
                committed: non_negative("committed_index", append.committed_index)?,
                entries: decode_entries(
                    prev.index,
                    append.entries,
                    append.data.unwrap_or_default(),
                )?,
                heartbeat,
                quiesce: heartbeat && append.quiesce.unwrap_or_default(),
            };
            (
                append.group_id,
                append.server_id,
                append.peer_id,
                Body::AppendRequest(body),
            )
        }

        Message::InstallSnapshotRequest(install) => {
            let meta = snapshot_meta_from_jraft(&install.meta.unwrap_or_default())?;
            let body = InstallRequest {
                term: non_negative("term", install.term)?,
                meta,
                uri: install.uri,
            };
            (
                install.group_id,
                install.server_id,
                install.peer_id,
                Body::InstallRequest(body),
            )
        }

        Message::TimeoutNowRequest(timeout_now) => {
            let body = Body::TimeoutNowRequest {
                term: non_negative("term", timeout_now.term)?,
            };
            (
                timeout_now.group_id,
                timeout_now.server_id,
                timeout_now.peer_id,
                body,
            )
        }

        Message::ReadIndexRequest(read) => {
            let to = read.peer_id.unwrap_or_else(|| read.server_id.clone());
            (
                read.group_id,
                read.server_id,
                to,
                Body::ReadIndexRequest {
                    contexts: read.entries,
                },
            )
        }

        other => return Err(WireError::Unexpected(other.class())),
    };

    Ok(Request {
        group,
        from: from.parse()?,
        sender,
        to: to.parse()?,
        body,
    })
}

/// Encodes an outgoing response to a request of kind `kind`.
pub fn encode_response(body: Body, kind: RequestKind) -> Message {
    match body {
        Body::VoteResponse { term, granted } => {
            Message::RequestVoteResponse(jraft::RequestVoteResponse {
                term: to_signed(term),
                granted,
                error_response: None,
                cluster: None,
            })
        }

        Body::AppendResponse(response) => {
            Message::AppendEntriesResponse(jraft::AppendEntriesResponse {
                term: to_signed(response.term),
                success: response.success,
                last_log_index: response.last_index.map(to_signed),
                quiesced: response.quiesced.then_some(true),
                error_response: None,
                cluster: None,
            })
        }

        Body::InstallResponse { term, success } => {
            Message::InstallSnapshotResponse(jraft::InstallSnapshotResponse {
                term: to_signed(term),
                success,
                error_response: None,
                cluster: None,
            })
        }

        Body::TimeoutNowResponse { term, success } => {
            Message::TimeoutNowResponse(jraft::TimeoutNowResponse {
                term: to_signed(term),
                success,
                error_response: None,
                cluster: None,
            })
        }

        Body::ReadIndexResponse { index, success } => {
            Message::ReadIndexResponse(jraft::ReadIndexResponse {
                index: to_signed(index),
                success,
                error_response: None,
                cluster: None,
            })
        }

        Body::Error { code, message } => encode_error_response(code, message, kind),
        request => encode_error_response(
            ErrorCode::Internal,
            format!("not a response: {request:?}")
                .chars()
                .take(200)
                .collect(),
            kind,
        ),
    }
}

/// Encodes an error response. JRaft expects the error inside the response type that matches the
/// request.
pub fn encode_error_response(code: ErrorCode, message: String, kind: RequestKind) -> Message {
    let error_response = Some(ErrorResponse {
        error_code: code.number(),
        error_message: Some(message),
    });

    match kind {
        RequestKind::Vote => Message::RequestVoteResponse(jraft::RequestVoteResponse {
            error_response,
            ..Default::default()
        }),
        RequestKind::Append => Message::AppendEntriesResponse(jraft::AppendEntriesResponse {
            error_response,
            ..Default::default()
        }),
        RequestKind::Install => Message::InstallSnapshotResponse(jraft::InstallSnapshotResponse {
            error_response,
            ..Default::default()
        }),
        RequestKind::TimeoutNow => Message::TimeoutNowResponse(jraft::TimeoutNowResponse {
            error_response,
            ..Default::default()
        }),
        RequestKind::ReadIndex => Message::ReadIndexResponse(jraft::ReadIndexResponse {
            error_response,
            ..Default::default()
        }),
    }
}

/// Decodes an incoming response.
///
/// # Errors
///
/// Fails if the message is malformed or is not a Raft response.
pub fn decode_response(message: Message) -> Result<Body, WireError> {
    let (error, body) = match message {
        Message::RequestVoteResponse(vote) => (
            vote.error_response,
            Body::VoteResponse {
                term: non_negative("term", vote.term)?,
                granted: vote.granted,
            },
        ),

        Message::AppendEntriesResponse(append) => {
            let last_index = append
                .last_log_index
                .map(|index| non_negative("last_log_index", index))
                .transpose()?;
            let body = AppendResponse {
                term: non_negative("term", append.term)?,
                success: append.success,
                last_index,
                quiesced: append.quiesced.unwrap_or_default(),
            };
            (append.error_response, Body::AppendResponse(body))
        }

        Message::InstallSnapshotResponse(install) => {
            let body = Body::InstallResponse {
                term: non_negative("term", install.term)?,
                success: install.success,
            };
            (install.error_response, body)
        }

        Message::TimeoutNowResponse(timeout_now) => {
            let body = Body::TimeoutNowResponse {
                term: non_negative("term", timeout_now.term)?,
                success: timeout_now.success,
            };
            (timeout_now.error_response, body)
        }

        Message::ReadIndexResponse(read) => {
            let body = Body::ReadIndexResponse {
                index: non_negative("index", read.index)?,
                success: read.success,
            };
            (read.error_response, body)
        }

        Message::ErrorResponse(error) => (
            Some(error),
            Body::Error {
                code: ErrorCode::Internal,
                message: String::new(),
            },
        ),
        other => return Err(WireError::Unexpected(other.class())),
    };

    // An error takes precedence over the other fields of a response.
    Ok(match error {
        Some(error) => Body::Error {
            code: ErrorCode::of(error.error_code),
            message: error.error_message.unwrap_or_default(),
        },
        None => body,
    })
}

/// Returns the bytes of an entry that are sent outside its [`EntryMeta`].
fn entry_data(entry: &Entry) -> Bytes {
    match &entry.payload {
        Payload::Data(data) => data.clone(),
        Payload::ClusterId(id) => Bytes::copy_from_slice(&id.to_bytes()),
        Payload::NoOp | Payload::Configuration(_) => Bytes::new(),
    }
}

fn encode_entries(entries: &[Entry]) -> (Vec<EntryMeta>, Bytes) {
    let metas: Vec<EntryMeta> = entries.iter().map(entry_meta).collect();
    if let [entry] = entries {
        return (metas, entry_data(entry));
    }

    let length: i64 = metas.iter().filter_map(|meta| meta.data_len).sum();
    let mut blob = BytesMut::with_capacity(usize::try_from(length).unwrap_or(0));
    for entry in entries {
        match &entry.payload {
            Payload::Data(data) => blob.extend_from_slice(data),
            _ => blob.extend_from_slice(&entry_data(entry)),
        }
    }
    (metas, blob.freeze())
}

/// Returns the JRaft metadata of an entry.
pub fn entry_meta(entry: &Entry) -> EntryMeta {
    let meta = EntryMeta {
        term: to_signed(entry.id.term),
        data_len: Some(0),
        ..EntryMeta::default()
    };

    match &entry.payload {
        Payload::NoOp => EntryMeta {
            kind: EntryType::NoOp.into(),
            ..meta
        },
        // Earlier releases read this as an ordinary no-op.
        Payload::ClusterId(id) => EntryMeta {
            kind: EntryType::NoOp.into(),
            data_len: Some(to_signed(id.to_bytes().len() as u64)),
            ..meta
        },
        Payload::Data(data) => EntryMeta {
            kind: EntryType::Data.into(),
            data_len: Some(to_signed(data.len() as u64)),
            ..meta
        },
        Payload::Configuration(configuration) => EntryMeta {
            kind: EntryType::Configuration.into(),
            data_len: None,
            peers: format_peers(&configuration.peers),
            old_peers: format_peers(&configuration.old_peers),
            learners: format_peers(&configuration.learners),
            old_learners: format_peers(&configuration.old_learners),
            ..meta
        },
    }
}

/// Decodes the entries that follow index `prev`. `data` is the concatenation of their payloads,
/// whose lengths are in `metas`.
fn decode_entries(
    prev: u64,
    metas: Vec<EntryMeta>,
    mut data: Bytes,
) -> Result<Vec<Entry>, WireError> {
    let mut entries = Vec::with_capacity(metas.len());
    for (index, meta) in (prev.saturating_add(1)..).zip(metas) {
        let invalid_entry = |reason| WireError::Entry {
            index,
            what: reason,
        };
        let length = usize::try_from(meta.data_len.unwrap_or(0))
            .map_err(|_| invalid_entry("negative data length"))?;
        if length > data.len() {
            return Err(invalid_entry("the data length exceeds the request's data"));
        }

        let entry_bytes = data.split_to(length);
        // Always verify a checksum that is present. JRaft does so only if configured:
        // sofa-jraft:jraft-core/.../core/NodeImpl.java, handleAppendEntriesRequest.
        if let Some(stored_checksum) = meta.checksum {
            let term = meta.term;
            let computed_checksum = jraft::entry_checksum(to_signed(index), &meta, &entry_bytes);
            if stored_checksum != computed_checksum {
                return Err(WireError::Checksum {
                    index,
                    term,
                    wanted: stored_checksum,
                    found: computed_checksum,
                });
            }
        }

        let payload = decode_payload(&meta, entry_bytes).map_err(|error| match error {
            PayloadError::Wire(error) => error,
            PayloadError::Invalid(reason) => invalid_entry(reason),
        })?;
        entries.push(Entry {
            id: LogId {
                term: non_negative("the term of an entry", meta.term)?,
                index,
            },
            payload,
        });
    }

    if data.is_empty() {
        Ok(entries)
    } else {
        Err(WireError::Entry {
            index: prev + entries.len() as u64,
            what: "unexpected data after the last entry",
        })
    }
}

enum PayloadError {
    Wire(WireError),
    Invalid(&'static str),
}

fn decode_payload(meta: &EntryMeta, data: Bytes) -> Result<Payload, PayloadError> {
    match EntryType::try_from(meta.kind) {
        Ok(EntryType::Configuration) => {
            let configuration = decode_configuration(
                &meta.peers,
                &meta.learners,
                &meta.old_peers,
                &meta.old_learners,
            );
            let configuration = configuration.map_err(PayloadError::Wire)?;

            if configuration.is_empty() {
                return Err(PayloadError::Invalid("the configuration has no voters"));
            }
            Ok(Payload::Configuration(Arc::new(configuration)))
        }
        _ if !meta.peers.is_empty() => Err(PayloadError::Invalid(
            "only a configuration entry may list members",
        )),
        Ok(EntryType::NoOp) => Ok(match data[..].try_into() {
            Ok(id) => Payload::ClusterId(ClusterId::from_bytes(id)),
            Err(_) => Payload::NoOp,
        }),
        Ok(EntryType::Data) => Ok(Payload::Data(data)),
        Ok(EntryType::Unknown) | Err(_) => Err(PayloadError::Invalid("unknown entry type")),
    }
}

fn decode_configuration(
    voters: &[String],
    learners: &[String],
    old_voters: &[String],
    old_learners: &[String],
) -> Result<Configuration, WireError> {
    Ok(Configuration {
        peers: parse_peers(voters)?,
        learners: parse_peers(learners)?,
        old_peers: parse_peers(old_voters)?,
        old_learners: parse_peers(old_learners)?,
    })
}

/// Converts snapshot metadata to JRaft's format.
pub fn snapshot_meta_to_jraft(meta: &SnapshotMeta) -> jraft::SnapshotMeta {
    jraft::SnapshotMeta {
        last_included_index: to_signed(meta.last.index),
        last_included_term: to_signed(meta.last.term),
        peers: format_peers(&meta.configuration.peers),
        old_peers: format_peers(&meta.configuration.old_peers),
        learners: format_peers(&meta.configuration.learners),
        old_learners: format_peers(&meta.configuration.old_learners),
    }
}

/// Converts snapshot metadata from JRaft's format.
///
/// # Errors
///
/// Fails if a peer ID is invalid or a number is negative.
pub fn snapshot_meta_from_jraft(meta: &jraft::SnapshotMeta) -> Result<SnapshotMeta, WireError> {
    let index = non_negative("last_included_index", meta.last_included_index)?;
    let term = non_negative("last_included_term", meta.last_included_term)?;
    let configuration = decode_configuration(
        &meta.peers,
        &meta.learners,
        &meta.old_peers,
        &meta.old_learners,
    )?;

    Ok(SnapshotMeta {
        last: LogId { term, index },
        configuration,
    })
}

/// Encodes an entry for the write-ahead log as a kind and its bytes.
pub fn entry_to_disk(entry: &Entry) -> (u8, Bytes) {
    use prost::Message as _;
    match &entry.payload {
        Payload::NoOp | Payload::ClusterId(_) => (EntryType::NoOp as u8, entry_data(entry)),
        Payload::Data(data) => (EntryType::Data as u8, data.clone()),
        Payload::Configuration(_) => (
            EntryType::Configuration as u8,
            entry_meta(entry).encode_to_vec().into(),
        ),
    }
}

/// Decodes an entry from its `kind` and `data` in the write-ahead log.
///
/// # Errors
///
/// Fails if the kind is unknown or the data is invalid.
pub fn entry_from_disk(id: LogId, kind: u8, data: Bytes) -> Result<Entry, WireError> {
    use prost::Message as _;
    let invalid_entry = |reason| WireError::Entry {
        index: id.index,
        what: reason,
    };

    let meta = if kind == EntryType::Configuration as u8 {
        EntryMeta::decode(data.clone()).map_err(|_| invalid_entry("corrupt configuration"))?
    } else {
        EntryMeta {
            kind: kind.into(),
            ..EntryMeta::default()
        }
    };

    let payload = decode_payload(&meta, data).map_err(|error| match error {
        PayloadError::Wire(error) => error,
        PayloadError::Invalid(reason) => invalid_entry(reason),
    })?;
    Ok(Entry { id, payload })
}

/// The kind of configuration entries in the write-ahead log.
pub const CONFIGURATION_KIND: u8 = EntryType::Configuration as u8;
