//! What stands around a command in a log that is not plain: when it was proposed, and of which session it is.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::clock::LogTime;
use crate::session::{Once, SessionId};

/// The first byte of an envelope without a wall time.
const UNDATED: u8 = 1;
/// The first byte of an envelope with a wall time.
const VERSION: u8 = 2;
const COMMAND: u8 = 0;
const ONCE: u8 = 1;
const OPEN: u8 = 2;
const CLOSE: u8 = 3;
const RAISE: u8 = 4;
const REPAIR_CLOCK: u8 = 5;

/// The format of a command in the log: `u8 version, u8 kind, u64 time`, in version 2 `u64 wall time`,
/// for [`Kind::Once`] `u64 session, u64 sequence,
/// u64 settled`, for [`Kind::Close`] `u64 session`, for [`Kind::Version`] `u32 version`, then the command's bytes. Numbers are
/// big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The leader's stamp.
    pub time: LogTime,
    /// The leader's wall clock in milliseconds since 1970.
    pub wall_ms: Option<u64>,
    /// What it is.
    pub kind: Kind,
    /// The command; empty if it is none.
    pub data: Bytes,
}

/// What an entry of the log is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A command.
    Command,
    /// A command of a session.
    Once(Once),
    /// The beginning of a session, whose id is the entry's index.
    Open,
    /// The end of a session.
    Close(SessionId),
    /// From here on commands are of this version, if it is newer than the log's.
    Version(u32),
    /// An operator declares that the entry's wall time is correct and that later times are wrong.
    RepairClock,
}

/// Why an entry cannot be read: another version of Diwan wrote it, or none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The version is another one.
    #[error("version {0} of the log's format, this program knows {VERSION}: another one wrote it")]
    Version(u8),
    /// The kind is unknown.
    #[error("this program does not know kind {0}: a newer one does")]
    Kind(u8),
    /// It ends too early.
    #[error("only {0} bytes")]
    Short(usize),
}

impl Envelope {
    /// The bytes for the log.
    pub fn write(time: LogTime, kind: Kind, data: &[u8]) -> Bytes {
        Self::write_dated(time, None, kind, data)
    }

    /// Encodes an entry that may have a wall time. Earlier releases cannot read one that does.
    pub fn write_dated(time: LogTime, wall_ms: Option<u64>, kind: Kind, data: &[u8]) -> Bytes {
        let mut out = BytesMut::with_capacity(42 + data.len());
        out.put_u8(wall_ms.map_or(UNDATED, |_| VERSION));
        out.put_u8(match kind {
            Kind::Command => COMMAND,
            Kind::Once(_) => ONCE,
            Kind::Open => OPEN,
            Kind::Close(_) => CLOSE,
            Kind::Version(_) => RAISE,
            Kind::RepairClock => REPAIR_CLOCK,
        });
        out.put_u64(time.0);
        if let Some(wall_ms) = wall_ms {
            out.put_u64(wall_ms);
        }
        match kind {
            Kind::Once(once) => {
                out.put_u64(once.session.0);
                out.put_u64(once.sequence);
                out.put_u64(once.settled);
            }
            Kind::Close(session) => out.put_u64(session.0),
            Kind::Version(version) => out.put_u32(version),
            Kind::Command | Kind::Open | Kind::RepairClock => {}
        }
        out.put_slice(data);
        out.freeze()
    }

    /// Reads an entry of the log.
    /// # Errors
    /// Another version wrote it, or none.
    pub fn read(entry: &Bytes) -> Result<Self, EnvelopeError> {
        let short = || EnvelopeError::Short(entry.len());
        let mut rest = entry.clone();
        let version = rest.try_get_u8().map_err(|_| short())?;
        if !matches!(version, UNDATED | VERSION) {
            return Err(EnvelopeError::Version(version));
        }
        let kind = rest.try_get_u8().map_err(|_| short())?;
        let mut number = || rest.try_get_u64().map_err(|_| short());
        let time = LogTime(number()?);
        let wall_ms = (version == VERSION).then(&mut number).transpose()?;
        let kind = match kind {
            COMMAND => Kind::Command,
            ONCE => Kind::Once(Once {
                session: SessionId(number()?),
                sequence: number()?,
                settled: number()?,
            }),
            OPEN => Kind::Open,
            CLOSE => Kind::Close(SessionId(number()?)),
            RAISE => Kind::Version(rest.try_get_u32().map_err(|_| short())?),
            REPAIR_CLOCK => Kind::RepairClock,
            other => return Err(EnvelopeError::Kind(other)),
        };
        Ok(Self {
            time,
            wall_ms,
            kind,
            data: rest,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn kinds() -> impl Strategy<Value = Kind> {
        prop_oneof![
            Just(Kind::Command),
            Just(Kind::Open),
            Just(Kind::RepairClock),
            any::<u64>().prop_map(|session| Kind::Close(SessionId(session))),
            any::<u32>().prop_map(Kind::Version),
            any::<(u64, u64, u64)>().prop_map(|(session, sequence, settled)| Kind::Once(Once {
                session: SessionId(session),
                sequence,
                settled
            })),
        ]
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(time: u64, wall_ms: Option<u64>, kind in kinds(), data: Vec<u8>) {
            let entry = Envelope::write_dated(LogTime(time), wall_ms, kind, &data);
            let envelope = Envelope { time: LogTime(time), wall_ms, kind, data: data.into() };
            prop_assert_eq!(Envelope::read(&entry), Ok(envelope));
        }

        /// Whatever can be read is what is written again.
        #[test]
        fn any_bytes_are_read_or_refused(head in 0..4u8, kind in 0..8u8, rest: Vec<u8>) {
            let entry: Bytes = [&[head, kind][..], &rest].concat().into();
            match Envelope::read(&entry) {
                Ok(read) => prop_assert_eq!(Envelope::write_dated(read.time, read.wall_ms, read.kind, &read.data), entry),
                Err(EnvelopeError::Version(version)) => prop_assert_ne!(version, VERSION),
                Err(EnvelopeError::Kind(kind)) => prop_assert!(kind > REPAIR_CLOCK),
                Err(EnvelopeError::Short(bytes)) => prop_assert!(bytes < 42),
            }
        }
    }

    #[test]
    fn what_is_cut_is_refused() {
        let once = Once {
            session: SessionId(1),
            sequence: 2,
            settled: 2,
        };
        let entry = Envelope::write(LogTime(3), Kind::Once(once), b"");
        for length in 0..entry.len() {
            let error = Envelope::read(&entry.slice(..length)).unwrap_err();
            assert_eq!(error, EnvelopeError::Short(length));
        }
    }
}
