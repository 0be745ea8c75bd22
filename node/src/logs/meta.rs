//! The node's own small key-value store, replicated to every member.
//!
//! It shows that the `system` group commits writes and serves reads, independently of any role. It
//! also has the state of the scheduled backups. It is not meant for client data.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use diwan_storage_log::{Command, SnapshotWriter, StateMachine};
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of keys. A put that exceeds this or the size limits below is rejected.
pub(crate) const ENTRIES_MAX: usize = 1_000;
pub(crate) const KEY_BYTES_MAX: usize = 200;
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;

/// The reason why a key and value cannot be stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PutError {
    #[error("key exceeds {KEY_BYTES_MAX} bytes")]
    KeyTooLong,
    #[error("value exceeds {VALUE_BYTES_MAX} bytes")]
    ValueTooLarge,
}

/// The store's contents, shared with readers. Readers pass a read barrier first.
#[derive(Clone, Default)]
pub(crate) struct Registers(Arc<Mutex<BTreeMap<Bytes, Bytes>>>);

impl Registers {
    fn map(&self) -> MutexGuard<'_, BTreeMap<Bytes, Bytes>> {
        self.0.lock()
    }

    pub(crate) fn get(&self, key: &str) -> Option<Bytes> {
        self.map().get(key.as_bytes()).cloned()
    }
}

/// Encodes the command that sets a key: `u8 1, u16 key length, key, value`.
///
/// # Errors
///
/// Returns an error if the key or the value is too long.
pub(crate) fn encode_put(key: &str, value: &[u8]) -> Result<Bytes, PutError> {
    let key_bytes = u16::try_from(key.len())
        .ok()
        .filter(|_| key.len() <= KEY_BYTES_MAX);
    let Some(key_bytes) = key_bytes else {
        return Err(PutError::KeyTooLong);
    };
    if value.len() > VALUE_BYTES_MAX {
        return Err(PutError::ValueTooLarge);
    }

    let mut command = BytesMut::with_capacity(3 + key.len() + value.len());
    command.put_u8(PUT);
    command.put_u16(key_bytes);
    command.put_slice(key.as_bytes());
    command.put_slice(value);
    Ok(command.freeze())
}

const PUT: u8 = 1;

fn decode_put(command: &Bytes) -> Option<(Bytes, Bytes)> {
    let (head, rest) = command.split_first_chunk::<3>()?;
    let key = usize::from(u16::from_be_bytes([head[1], head[2]]));
    (head[0] == PUT && key <= rest.len())
        .then(|| (command.slice(3..3 + key), command.slice(3 + key..)))
}

/// A replica of the store.
pub(crate) struct MetaStateMachine(pub(crate) Registers);

/// Result of a command that cannot be parsed. A successful command returns an empty result.
const MALFORMED: Bytes = Bytes::from_static(b"not a command of this version");
const FULL: Bytes = Bytes::from_static(b"the store is full");

impl StateMachine for MetaStateMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        let Some((key, value)) = decode_put(command.data) else {
            return MALFORMED;
        };
        let mut map = self.0.map();
        if map.len() >= ENTRIES_MAX && !map.contains_key(&key) {
            return FULL;
        }
        // Copy the bytes, so that a small value does not keep a whole message buffer alive.
        map.insert(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
        Bytes::new()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let frozen = self.0.map().clone();
        Box::new(move |out: &mut dyn Write| {
            for (key, value) in &frozen {
                for part in [key, value] {
                    out.write_all(&u32::try_from(part.len()).unwrap_or(u32::MAX).to_be_bytes())?;
                    out.write_all(part)?;
                }
            }
            Ok(())
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let size_max = ENTRIES_MAX * (KEY_BYTES_MAX + VALUE_BYTES_MAX + 8) + 1;
        let mut bytes = Vec::new();
        snapshot.take(size_max as u64).read_to_end(&mut bytes)?;

        let mut rest = bytes.as_slice();
        let mut part = || -> Option<Bytes> {
            let (length, after) = rest.split_first_chunk::<4>()?;
            let (part, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            rest = after;
            Some(Bytes::copy_from_slice(part))
        };

        let mut map = BTreeMap::new();
        while let Some(key) = part() {
            map.insert(key, part().ok_or(io::ErrorKind::UnexpectedEof)?);
        }
        if !rest.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "invalid snapshot of the node's key-value store",
            ));
        }

        *self.0.map() = map;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_log::LogTime;

    use super::*;

    fn apply(meta: &mut MetaStateMachine, data: Bytes) -> Bytes {
        meta.apply(Command {
            index: 1,
            epoch: 1,
            time: LogTime(0),
            version: 1,
            data: &data,
        })
    }

    #[test]
    fn snapshot_restores_the_registers() {
        let mut meta = MetaStateMachine(Registers::default());
        assert_eq!(apply(&mut meta, encode_put("owner", b"Ann").unwrap()), "");
        assert_eq!(apply(&mut meta, encode_put("empty", b"").unwrap()), "");
        assert_eq!(
            apply(&mut meta, Bytes::from_static(b"\x01\xff\xffx")),
            MALFORMED
        );

        let mut snapshot = Vec::new();
        meta.snapshot()(&mut snapshot).unwrap();

        let mut restored = MetaStateMachine(Registers::default());
        restored.restore(&mut snapshot.as_slice()).unwrap();
        assert_eq!(restored.0.get("owner"), Some(Bytes::from_static(b"Ann")));
        assert_eq!(restored.0.get("empty"), Some(Bytes::new()));
        assert!(
            restored
                .restore(&mut &snapshot[..snapshot.len() - 1])
                .is_err()
        );
    }

    #[test]
    fn the_store_is_bounded() {
        let mut meta = MetaStateMachine(Registers::default());
        for number in 0..ENTRIES_MAX {
            apply(&mut meta, encode_put(&number.to_string(), b"").unwrap());
        }
        assert_eq!(apply(&mut meta, encode_put("one more", b"").unwrap()), FULL);
        assert_eq!(apply(&mut meta, encode_put("7", b"changed").unwrap()), "");
        assert!(encode_put(&"k".repeat(KEY_BYTES_MAX + 1), b"").is_err());
        assert!(encode_put("k", &vec![0; VALUE_BYTES_MAX + 1]).is_err());
    }
}
