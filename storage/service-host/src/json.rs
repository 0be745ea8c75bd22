//! JSON encoding of commands and responses, which keeps a log human-readable.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a batch of commands or responses. They are plain data, so serialization is not expected
/// to fail.
pub fn encode<T: Serialize>(batch: &[T]) -> Bytes {
    serde_json::to_vec(batch).unwrap_or_default().into()
}

/// Decodes the output of [`encode`]. An invalid entry decodes to an empty batch on every replica.
pub fn decode<T: DeserializeOwned>(content: &[u8]) -> Vec<T> {
    serde_json::from_slice(content).unwrap_or_default()
}
