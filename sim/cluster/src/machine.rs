//! The state machine under test: a map of registers.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

/// Register values by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RegisterMachine {
    pub(crate) registers: BTreeMap<u64, u64>,
}

/// Encodes a put as a log command: the key, `padding_bytes` of padding, and the value.
pub(crate) fn encode_put(key: u64, value: u64, padding_bytes: usize) -> Bytes {
    let mut bytes = BytesMut::with_capacity(16 + padding_bytes);
    bytes.put_u64(key);
    bytes.put_bytes(0xa5, padding_bytes);
    bytes.put_u64(value);
    bytes.freeze()
}

/// Returns the key of an encoded put, or 0 if the input is too short.
pub(crate) fn key_of_put(put: &[u8]) -> u64 {
    put.first_chunk().map_or(0, |key| u64::from_be_bytes(*key))
}

impl RegisterMachine {
    pub(crate) fn apply(&mut self, command: &[u8]) {
        if let (Some(key), Some(value)) = (command.first_chunk(), command.last_chunk()) {
            self.registers
                .insert(u64::from_be_bytes(*key), u64::from_be_bytes(*value));
        }
    }

    pub(crate) fn get(&self, key: u64) -> u64 {
        self.registers.get(&key).copied().unwrap_or(0)
    }
}
