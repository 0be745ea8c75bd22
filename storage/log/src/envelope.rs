//! Envelope around each command in a non-plain log. It records the command's timestamp and session.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::clock::LogTime;
use crate::session::{Once, SessionId};

/// The first byte of an envelope without a wall time.
const VERSION_UNDATED: u8 = 1;
/// The first byte of an envelope with a wall time.
const VERSION: u8 = 2;
const COMMAND: u8 = 0;
const ONCE: u8 = 1;
const OPEN: u8 = 2;
const CLOSE: u8 = 3;
const RAISE_VERSION: u8 = 4;
const REPAIR_CLOCK: u8 = 5;

/// A command in the log, with its timestamp and kind.
///
/// The encoding is `u8 version, u8 kind, u64 time`, followed in version 2 by `u64 wall time`. Then
/// [`Kind::Once`] has `u64 session, u64 sequence, u64 settled`, [`Kind::Close`] has `u64 session`,
/// and [`Kind::Version`] has `u32 version`. The command's bytes come last. Integers are big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Log time assigned by the leader.
    pub time: LogTime,
    /// The leader's wall clock in milliseconds since 1970.
    pub wall_ms: Option<u64>,
    /// Kind of the entry.
    pub kind: Kind,
    /// Command bytes. Empty if the entry is not a command.
    pub data: Bytes,
}

/// Kind of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A command without a session.
    Command,
    /// A command in a session, which is applied at most once.
    Once(Once),
    /// Opens a session. The session ID is the entry's index.
    Open,
    /// Closes a session.
    Close(SessionId),
    /// Raises the command version for all later entries. A lower value has no effect.
    Version(u32),
    /// An operator declares that the entry's wall time is correct and that later times are wrong.
    RepairClock,
}

/// Error from decoding an envelope. The entry was written by another Diwan version or is not an
/// envelope.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The envelope format version is not supported.
    #[error("unsupported entry format version {0} (this release supports up to {VERSION})")]
    Version(u8),
    /// The entry kind is unknown.
    #[error("unknown entry kind {0}; a newer release is required")]
    Kind(u8),
    /// The entry is truncated.
    #[error("truncated entry of {0} bytes")]
    Short(usize),
}

impl Envelope {
    /// Encodes an entry without a wall time.
    pub fn write(time: LogTime, kind: Kind, data: &[u8]) -> Bytes {
        Self::write_dated(time, None, kind, data)
    }

    /// Encodes an entry that may have a wall time. Earlier releases cannot read one that does.
    pub fn write_dated(time: LogTime, wall_ms: Option<u64>, kind: Kind, data: &[u8]) -> Bytes {
        let mut out = BytesMut::with_capacity(42 + data.len());
        out.put_u8(wall_ms.map_or(VERSION_UNDATED, |_| VERSION));
        out.put_u8(match kind {
            Kind::Command => COMMAND,
            Kind::Once(_) => ONCE,
            Kind::Open => OPEN,
            Kind::Close(_) => CLOSE,
            Kind::Version(_) => RAISE_VERSION,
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

    /// Decodes a log entry.
    ///
    /// # Errors
    ///
    /// Fails if the entry is truncated or has an unknown version or kind.
    pub fn read(entry: &Bytes) -> Result<Self, EnvelopeError> {
        let truncated = || EnvelopeError::Short(entry.len());
        let mut rest = entry.clone();
        let version = rest.try_get_u8().map_err(|_| truncated())?;
        if !matches!(version, VERSION_UNDATED | VERSION) {
            return Err(EnvelopeError::Version(version));
        }

        let kind = rest.try_get_u8().map_err(|_| truncated())?;
        let mut read_u64 = || rest.try_get_u64().map_err(|_| truncated());
        let time = LogTime(read_u64()?);
        let wall_ms = (version == VERSION).then(&mut read_u64).transpose()?;

        let kind = match kind {
            COMMAND => Kind::Command,
            ONCE => Kind::Once(Once {
                session: SessionId(read_u64()?),
                sequence: read_u64()?,
                settled: read_u64()?,
            }),
            OPEN => Kind::Open,
            CLOSE => Kind::Close(SessionId(read_u64()?)),
            RAISE_VERSION => Kind::Version(rest.try_get_u32().map_err(|_| truncated())?),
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

    fn any_kind() -> impl Strategy<Value = Kind> {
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
        fn envelope_round_trips(time: u64, wall_ms: Option<u64>, kind in any_kind(), data: Vec<u8>) {
            let entry = Envelope::write_dated(LogTime(time), wall_ms, kind, &data);
            let envelope = Envelope { time: LogTime(time), wall_ms, kind, data: data.into() };
            prop_assert_eq!(Envelope::read(&entry), Ok(envelope));
        }

        /// Any entry that decodes is encoded back to the same bytes.
        #[test]
        fn arbitrary_bytes_round_trip_or_are_rejected(head in 0..4u8, kind in 0..8u8, rest: Vec<u8>) {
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
    fn truncated_envelope_is_rejected() {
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
