//! State machine of a shared decision log: its commands, state and snapshots.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use diwan_storage_external_protocol::VALUE_BYTES_MAX;

use crate::xa::TransactionId;

const OPEN: u8 = 1;
const DECIDE: u8 = 2;
const FORGET: u8 = 3;
const RESERVE: u8 = 4;
const RESTORED: u8 = 5;
/// Snapshot format version. A log that was restored from a backup uses `VERSION_RESTORED`.
const VERSION: u8 = 1;
const VERSION_RESTORED: u8 = 2;

/// A log command, encoded as a kind byte, a 64-bit number and an optional payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// A proxy has acquired the log. Only the first `Open` sets the log ID.
    Open { name: u64 },
    /// A decision to commit a transaction, with its encoded participants.
    Decide(TransactionId, Bytes),
    /// The transaction has committed on all databases.
    Forget(TransactionId),
    /// Reserves SNOWFLAKE timestamps up to this millisecond.
    Reserve { until_ms: u64 },
    /// The log was restored from a backup for the `count`th time. Skips `epochs` epochs, whose
    /// decisions may have been lost.
    Restored { count: u32, epochs: u32 },
}

/// Error for log contents that this version cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the decision log: {0}; use the version of Diwan that wrote it")]
pub(super) struct DecodeError(&'static str);

impl Command {
    pub(super) fn encode(&self) -> Bytes {
        let (kind, number, rest) = match self {
            Self::Open { name } => (OPEN, *name, &[][..]),
            Self::Decide(id, data) => (DECIDE, id.bits(), &data[..]),
            Self::Forget(id) => (FORGET, id.bits(), &[][..]),
            Self::Reserve { until_ms } => (RESERVE, *until_ms, &[][..]),
            Self::Restored { count, epochs } => (
                RESTORED,
                u64::from(*count) << 32 | u64::from(*epochs),
                &[][..],
            ),
        };

        let mut out = BytesMut::with_capacity(9 + rest.len());
        out.put_u8(kind);
        out.put_u64(number);
        out.put_slice(rest);
        out.freeze()
    }

    pub(super) fn decode(mut bytes: Bytes) -> Result<Self, DecodeError> {
        let truncated = |_| DecodeError("truncated command");
        let kind = bytes.try_get_u8().map_err(truncated)?;
        let number = bytes.try_get_u64().map_err(truncated)?;

        match kind {
            OPEN => Ok(Self::Open { name: number }),
            DECIDE => Ok(Self::Decide(TransactionId::from_bits(number), bytes)),
            FORGET => Ok(Self::Forget(TransactionId::from_bits(number))),
            RESERVE => Ok(Self::Reserve { until_ms: number }),
            RESTORED => Ok(Self::Restored {
                count: (number >> 32) as u32,
                epochs: number as u32,
            }),
            _ => Err(DecodeError("unknown command")),
        }
    }
}

/// State of a shared decision log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DecisionLog {
    pub(super) name: u64,
    /// Epoch, which increases each time the log is opened.
    pub(super) epoch: u64,
    pub(super) reserved_until_ms: u64,
    /// Number of restores from a backup. `complete_since` is the first epoch after the latest
    /// restore.
    pub(super) restore_count: u32,
    pub(super) complete_since: u64,
    pub(super) decisions: BTreeMap<TransactionId, Bytes>,
}

impl DecisionLog {
    pub(super) fn apply(&mut self, command: Command) {
        match command {
            Command::Open { name } => {
                if self.name == 0 {
                    self.name = name;
                }
                self.epoch += 1;
            }
            Command::Decide(id, data) => {
                // Copy the data, so that one command does not keep its whole block in memory.
                self.decisions.insert(id, Bytes::copy_from_slice(&data));
            }
            Command::Forget(id) => drop(self.decisions.remove(&id)),
            Command::Reserve { until_ms } => {
                self.reserved_until_ms = self.reserved_until_ms.max(until_ms);
            }
            Command::Restored { count, epochs } => {
                self.epoch += u64::from(epochs);
                (self.restore_count, self.complete_since) = (count, self.epoch + 1);
            }
        }
    }

    /// Encodes a snapshot as chunks that fit the store's value size limit.
    pub(super) fn encode(&self) -> Vec<Bytes> {
        let mut out = BytesMut::new();
        if self.complete_since == 0 {
            out.put_u8(VERSION);
        } else {
            out.put_u8(VERSION_RESTORED);
            out.put_u64(self.restore_count.into());
            out.put_u64(self.complete_since);
        }

        for number in [self.name, self.epoch, self.reserved_until_ms] {
            out.put_u64(number);
        }
        for (id, data) in &self.decisions {
            out.put_u64(id.bits());
            out.put_u32(u32::try_from(data.len()).unwrap_or(u32::MAX));
            out.put_slice(data);
        }

        let chunks = out.chunks(VALUE_BYTES_MAX);
        chunks.map(Bytes::copy_from_slice).collect()
    }

    pub(super) fn decode(chunks: &[Bytes]) -> Result<Self, DecodeError> {
        let truncated = |_| DecodeError("truncated snapshot");
        let mut rest = Bytes::from(chunks.concat());
        let version = rest.try_get_u8().map_err(truncated)?;
        let mut number = || rest.try_get_u64().map_err(truncated);

        let (restore_count, complete_since) = match version {
            VERSION => (0, 0),
            VERSION_RESTORED => (number()? as u32, number()?),
            _ => return Err(DecodeError("unsupported snapshot version")),
        };

        let mut log = Self {
            restore_count,
            complete_since,
            name: number()?,
            epoch: number()?,
            reserved_until_ms: number()?,
            decisions: BTreeMap::new(),
        };

        while !rest.is_empty() {
            let id = TransactionId::from_bits(rest.try_get_u64().map_err(truncated)?);
            let length = rest.try_get_u32().map_err(truncated)? as usize;
            if length > rest.len() {
                return Err(DecodeError("truncated snapshot"));
            }
            log.decisions.insert(id, rest.split_to(length));
        }
        Ok(log)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn arbitrary_command() -> impl Strategy<Value = Command> {
        let data = proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from);
        prop_oneof![
            any::<u64>().prop_map(|name| Command::Open { name }),
            (0..9_u64, data)
                .prop_map(|(id, data)| Command::Decide(TransactionId::new(1, id), data)),
            (0..9_u64).prop_map(|id| Command::Forget(TransactionId::new(1, id))),
            any::<u64>().prop_map(|until_ms| Command::Reserve { until_ms }),
            any::<(u32, u32)>().prop_map(|(count, epochs)| Command::Restored { count, epochs }),
        ]
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(all in proptest::collection::vec(arbitrary_command(), 0..30), cut: prop::sample::Index) {
            let mut book = DecisionLog::default();
            for command in all {
                prop_assert_eq!(Command::decode(command.encode()), Ok(command.clone()));
                book.apply(command);
            }
            let pieces = book.encode();
            prop_assert_eq!(DecisionLog::decode(&pieces), Ok(book));
            // A snapshot truncated between two decisions decodes as a shorter one. The store's
            // chunk checksums must detect that.
            let all = pieces.concat();
            let _ = DecisionLog::decode(&[Bytes::copy_from_slice(&all[..cut.index(all.len())])]);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            if let Ok(command) = Command::decode(bytes.clone()) {
                let written = command.encode();
                prop_assert_eq!(&written[..], &bytes[..written.len()]);
            }
            let _ = DecisionLog::decode(&[bytes]);
        }
    }

    #[test]
    fn first_open_sets_the_log_id_and_each_open_raises_the_epoch() {
        let mut log = DecisionLog::default();
        for name in [7, 8, 9] {
            log.apply(Command::Open { name });
        }
        log.apply(Command::Reserve { until_ms: 5 });
        log.apply(Command::Reserve { until_ms: 3 });
        assert_eq!((log.name, log.epoch, log.reserved_until_ms), (7, 3, 5));
    }
}
