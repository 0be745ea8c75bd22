//! What one proxy's log says: a plain function of its commands.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use diwan_external_protocol::VALUE_BYTES_MAX;

use crate::xa::TransactionId;

const OPEN: u8 = 1;
const DECIDE: u8 = 2;
const FORGET: u8 = 3;
const RESERVE: u8 = 4;
const RESTORED: u8 = 5;
/// Of snapshots, and of those of a log that was restored.
const VERSION: u8 = 1;
const VERSION_RESTORED: u8 = 2;

/// A command: its kind, a number, and what else there is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// A proxy has taken the log. The first one's name stays.
    Open { name: u64 },
    /// A transaction is to be committed; the bytes are its participants.
    Decide(TransactionId, Bytes),
    /// It is committed everywhere.
    Forget(TransactionId),
    /// Keys are made up to this millisecond.
    Reserve { until_ms: u64 },
    /// It comes from a backup, for the `count`th time, and lacks what was decided after that, in at most so many epochs.
    Restored { count: u32, epochs: u32 },
}

/// The log holds what this program does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}: the version of Diwan that wrote it can read it")]
pub(super) struct Unreadable(&'static str);

impl Command {
    pub(super) fn write(&self) -> Bytes {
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

    pub(super) fn read(mut bytes: Bytes) -> Result<Self, Unreadable> {
        let wrong = |_| Unreadable("a decision that is cut off");
        let kind = bytes.try_get_u8().map_err(wrong)?;
        let number = bytes.try_get_u64().map_err(wrong)?;
        match kind {
            OPEN => Ok(Self::Open { name: number }),
            DECIDE => Ok(Self::Decide(TransactionId::from_bits(number), bytes)),
            FORGET => Ok(Self::Forget(TransactionId::from_bits(number))),
            RESERVE => Ok(Self::Reserve { until_ms: number }),
            RESTORED => Ok(Self::Restored {
                count: (number >> 32) as u32,
                epochs: number as u32,
            }),
            _ => Err(Unreadable("a command that this program does not know")),
        }
    }
}

/// The log's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DecisionLog {
    pub(super) name: u64,
    /// How often it has been opened.
    pub(super) epoch: u64,
    pub(super) reserved_until_ms: u64,
    /// How often it has been restored, and the first epoch of which it has had all decisions since.
    pub(super) restored: u32,
    pub(super) whole_since: u64,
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
                // A copy: a block would stay as long as one of its commands.
                self.decisions.insert(id, Bytes::copy_from_slice(&data));
            }
            Command::Forget(id) => drop(self.decisions.remove(&id)),
            Command::Reserve { until_ms } => {
                self.reserved_until_ms = self.reserved_until_ms.max(until_ms);
            }
            Command::Restored { count, epochs } => {
                self.epoch += u64::from(epochs);
                (self.restored, self.whole_since) = (count, self.epoch + 1);
            }
        }
    }

    /// The state in pieces that a store takes.
    pub(super) fn write(&self) -> Vec<Bytes> {
        let mut out = BytesMut::new();
        if self.whole_since == 0 {
            out.put_u8(VERSION);
        } else {
            out.put_u8(VERSION_RESTORED);
            out.put_u64(self.restored.into());
            out.put_u64(self.whole_since);
        }
        for number in [self.name, self.epoch, self.reserved_until_ms] {
            out.put_u64(number);
        }
        for (id, data) in &self.decisions {
            out.put_u64(id.bits());
            out.put_u32(u32::try_from(data.len()).unwrap_or(u32::MAX));
            out.put_slice(data);
        }
        let pieces = out.chunks(VALUE_BYTES_MAX);
        pieces.map(Bytes::copy_from_slice).collect()
    }

    pub(super) fn read(pieces: &[Bytes]) -> Result<Self, Unreadable> {
        let wrong = |_| Unreadable("a snapshot that is cut off");
        let mut rest = Bytes::from(pieces.concat());
        let version = rest.try_get_u8().map_err(wrong)?;
        let mut number = || rest.try_get_u64().map_err(wrong);
        let (restored, whole_since) = match version {
            VERSION => (0, 0),
            VERSION_RESTORED => (number()? as u32, number()?),
            _ => return Err(Unreadable("a snapshot of another version")),
        };
        let mut book = Self {
            restored,
            whole_since,
            name: number()?,
            epoch: number()?,
            reserved_until_ms: number()?,
            decisions: BTreeMap::new(),
        };
        while !rest.is_empty() {
            let id = TransactionId::from_bits(rest.try_get_u64().map_err(wrong)?);
            let length = rest.try_get_u32().map_err(wrong)? as usize;
            if length > rest.len() {
                return Err(Unreadable("a snapshot that is cut off"));
            }
            book.decisions.insert(id, rest.split_to(length));
        }
        Ok(book)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn commands() -> impl Strategy<Value = Command> {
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
        fn what_was_written_is_read(all in proptest::collection::vec(commands(), 0..30), cut: prop::sample::Index) {
            let mut book = DecisionLog::default();
            for command in all {
                prop_assert_eq!(Command::read(command.write()), Ok(command.clone()));
                book.apply(command);
            }
            let pieces = book.write();
            prop_assert_eq!(DecisionLog::read(&pieces), Ok(book));
            // Cut off between two decisions, it reads as a shorter one: checksums of pieces are their keeper's.
            let all = pieces.concat();
            let _ = DecisionLog::read(&[Bytes::copy_from_slice(&all[..cut.index(all.len())])]);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            if let Ok(command) = Command::read(bytes.clone()) {
                let written = command.write();
                prop_assert_eq!(&written[..], &bytes[..written.len()]);
            }
            let _ = DecisionLog::read(&[bytes]);
        }
    }

    #[test]
    fn the_first_name_stays_and_openings_are_counted() {
        let mut book = DecisionLog::default();
        for name in [7, 8, 9] {
            book.apply(Command::Open { name });
        }
        book.apply(Command::Reserve { until_ms: 5 });
        book.apply(Command::Reserve { until_ms: 3 });
        assert_eq!((book.name, book.epoch, book.reserved_until_ms), (7, 3, 5));
    }
}
