//! JSON encoding of commands, responses and small states, which keeps a log human-readable.

use std::io::{self, BufReader, Read, Write};

use bytes::Bytes;
use diwan_storage_log::SnapshotWriter;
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

/// Returns the writer of a snapshot that consists of one JSON value.
pub fn write_snapshot<T: Serialize + Send + 'static>(frozen: T) -> SnapshotWriter {
    Box::new(move |out: &mut dyn Write| Ok(serde_json::to_writer(out, &frozen)?))
}

/// Reads the output of [`write_snapshot`].
pub fn read_snapshot<T: DeserializeOwned>(input: &mut dyn Read) -> io::Result<T> {
    Ok(serde_json::from_reader(BufReader::new(input))?)
}
