//! Batches of messages from many groups in one frame, used between Diwan nodes.
//!
//! A response carries the group and token of its request and is sent on the connection on which the
//! request arrived. Each item is a JRaft message with a short header:
//!
//! ```text
//! class u8 | token u64 | group u64 | bytes u32 | the message      little-endian
//! ```

use bytes::Bytes;
use diwan_storage_raft::Token;
use diwan_storage_wal::GroupId;
use diwan_wire_jraft::Message;

/// The class of a frame that holds a batch.
pub const CLASS: &str = "diwan.raft.Batch";

const HEADER_BYTES: usize = 1 + 8 + 8 + 4;

/// JRaft message classes, indexed by the class number of an item. Requests come first.
const CLASSES: [&str; 10] = [
    "com.alipay.sofa.jraft.rpc.RpcRequests$RequestVoteRequest",
    "com.alipay.sofa.jraft.rpc.RpcRequests$AppendEntriesRequest",
    "com.alipay.sofa.jraft.rpc.RpcRequests$InstallSnapshotRequest",
    "com.alipay.sofa.jraft.rpc.RpcRequests$TimeoutNowRequest",
    "com.alipay.sofa.jraft.rpc.RpcRequests$ReadIndexRequest",
    "com.alipay.sofa.jraft.rpc.RpcRequests$RequestVoteResponse",
    "com.alipay.sofa.jraft.rpc.RpcRequests$AppendEntriesResponse",
    "com.alipay.sofa.jraft.rpc.RpcRequests$InstallSnapshotResponse",
    "com.alipay.sofa.jraft.rpc.RpcRequests$TimeoutNowResponse",
    "com.alipay.sofa.jraft.rpc.RpcRequests$ReadIndexResponse",
];
const REQUEST_CLASS_COUNT: usize = 5;

/// One message of a batch.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchItem {
    /// Whether the message is a request.
    pub is_request: bool,
    /// Token of the request. A response repeats its request's token.
    pub token: Token,
    /// Group that the message belongs to.
    pub group: GroupId,
    /// The decoded message.
    pub message: Message,
}

/// Error from decoding a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch ends in the middle of an item.
    #[error("byte {offset}: truncated batch item")]
    Truncated {
        /// Offset of the item.
        offset: usize,
    },
    /// The class number is unknown.
    #[error("byte {offset}: unknown Raft message class {class}")]
    Class {
        /// Offset of the item.
        offset: usize,
        /// The unknown class number.
        class: u8,
    },
    /// The message cannot be decoded.
    #[error("byte {offset}: {error}")]
    Message {
        /// Offset of the item.
        offset: usize,
        /// Decoding error.
        error: diwan_wire_jraft::DecodeError,
    },
}

/// Appends an item to a batch. Returns false and appends nothing if `message` is not a Raft
/// protocol message or is too long.
pub fn append_item(batch: &mut Vec<u8>, token: Token, group: GroupId, message: &Message) -> bool {
    let class = message.class();
    let Some(class_number) = CLASSES.iter().position(|name| *name == class) else {
        return false;
    };

    let start = batch.len();
    batch.push(class_number as u8);
    batch.extend_from_slice(&token.0.to_le_bytes());
    batch.extend_from_slice(&group.0.to_le_bytes());
    batch.extend_from_slice(&[0; 4]);
    message.encode(batch);

    let Ok(bytes) = u32::try_from(batch.len() - start - HEADER_BYTES) else {
        batch.truncate(start);
        return false;
    };
    batch[start + HEADER_BYTES - 4..start + HEADER_BYTES].copy_from_slice(&bytes.to_le_bytes());
    true
}

/// Iterates over the items of a batch, stopping after the first error.
///
/// Each item is copied into its own buffer, so that one group's cached entries do not keep the
/// whole batch in memory.
pub fn read_items(batch: &[u8]) -> impl Iterator<Item = Result<BatchItem, BatchError>> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        if offset >= batch.len() {
            return None;
        }
        let item = decode_item(batch, &mut offset);
        if item.is_err() {
            offset = batch.len();
        }
        Some(item)
    })
}

/// Decodes the item at `offset`, and advances `offset` past it.
fn decode_item(batch: &[u8], offset: &mut usize) -> Result<BatchItem, BatchError> {
    let start = *offset;
    let truncated = BatchError::Truncated { offset: start };
    let Some((head, rest)) = batch[start..].split_first_chunk::<HEADER_BYTES>() else {
        return Err(truncated);
    };

    let read_u64_at = |position: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&head[position..position + 8]);
        u64::from_le_bytes(bytes)
    };
    // The length is in the last four bytes of the header.
    let bytes = (read_u64_at(HEADER_BYTES - 8) >> 32) as usize;
    if rest.len() < bytes {
        return Err(truncated);
    }

    let class_number = usize::from(head[0]);
    let Some(class) = CLASSES.get(class_number) else {
        return Err(BatchError::Class {
            offset: start,
            class: head[0],
        });
    };

    let content = Bytes::copy_from_slice(&rest[..bytes]);
    let message =
        Message::decode(class.as_bytes(), content).map_err(|error| BatchError::Message {
            offset: start,
            error,
        })?;

    *offset = start + HEADER_BYTES + bytes;
    // The header starts with the class (1 byte), the token (8) and the group (8).
    Ok(BatchItem {
        is_request: class_number < REQUEST_CLASS_COUNT,
        token: Token(read_u64_at(1)),
        group: GroupId(read_u64_at(9)),
        message,
    })
}

#[cfg(test)]
mod tests {
    use diwan_wire_jraft::{ReadIndexRequest, TimeoutNowResponse};
    use proptest::prelude::*;

    use super::*;

    fn sample_items() -> Vec<(Token, GroupId, Message)> {
        let read = ReadIndexRequest {
            group_id: "g".into(),
            server_id: "a:1".into(),
            entries: vec![Bytes::from_static(b"r")],
            peer_id: None,
            read_only_options: None,
            cluster: None,
        };

        let response = TimeoutNowResponse {
            term: 7,
            success: true,
            error_response: None,
            cluster: None,
        };

        vec![
            (Token(1), GroupId(u64::MAX), Message::ReadIndexRequest(read)),
            (
                Token(u64::MAX),
                GroupId(2),
                Message::TimeoutNowResponse(response),
            ),
        ]
    }

    fn sample_batch() -> Vec<u8> {
        let mut batch = Vec::new();
        for (token, group, message) in sample_items() {
            assert!(append_item(&mut batch, token, group, &message));
        }
        batch
    }

    #[test]
    fn batch_round_trips() {
        let read: Result<Vec<BatchItem>, _> = read_items(&sample_batch()).collect();
        let read = read.unwrap();
        assert_eq!(read.len(), 2);
        for (item, (token, group, message)) in read.iter().zip(sample_items()) {
            assert_eq!((item.token, item.group), (token, group));
            assert_eq!(item.message, message);
        }
        assert!(read[0].is_request && !read[1].is_request);
    }

    #[test]
    fn non_raft_messages_and_garbage_are_rejected() {
        let mut batch = Vec::new();
        let ping = Message::PingRequest(diwan_wire_jraft::PingRequest { send_timestamp: 1 });
        assert!(!append_item(&mut batch, Token(1), GroupId(1), &ping));
        assert!(batch.is_empty());
        let error = read_items(&[99; 40]).last();
        assert!(matches!(
            error,
            Some(Err(BatchError::Truncated { offset: 0 }))
        ));
    }

    proptest! {
        #[test]
        fn corrupt_batch_fails_or_round_trips(cut in 0usize..200, at in 0usize..200, bits: u8) {
            let mut bytes = sample_batch();
            bytes.truncate(cut.max(1));
            let at = at % bytes.len();
            bytes[at] ^= bits;
            for item in read_items(&bytes).flatten() {
                let mut again = Vec::new();
                prop_assert!(append_item(&mut again, item.token, item.group, &item.message));
                let back = read_items(&again).next();
                prop_assert_eq!(back, Some(Ok(item)));
            }
        }
    }
}
