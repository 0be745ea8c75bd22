//! Commands and answers as JSON, so that a log can be read.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A batch of commands or answers. They are data: they always have a form.
pub fn encode<T: Serialize>(batch: &[T]) -> Bytes {
    serde_json::to_vec(batch).unwrap_or_default().into()
}

/// What [`encode`] wrote. An entry that cannot be read is an empty batch, on every replica alike.
pub fn decode<T: DeserializeOwned>(content: &[u8]) -> Vec<T> {
    serde_json::from_slice(content).unwrap_or_default()
}
