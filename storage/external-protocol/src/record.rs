//! Owner and snapshot records of a log. They are stored as text so that operators can inspect them
//! with the store's own tools.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::block::Block;

/// Owner record of a log, stored as `v1 NONCE LEASE_MS NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Random value that differs for each takeover.
    pub nonce: u64,
    /// Lease duration. Other nodes do not take over while the owner writes at least once per lease.
    pub lease: Duration,
    /// Name of the owning node.
    pub name: String,
}

impl Owner {
    /// Nonce used while a log is being copied into the store. The log is incomplete until that
    /// owner resigns, and no node takes it over.
    pub const COPYING_NONCE: u64 = 0;
}

/// Snapshot record of a log, stored as `v1 ID next=N index=N epoch=N chain=HEX pieces=N bytes=N
/// crc=HEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Snapshot ID, higher than those of all earlier snapshots.
    pub id: u64,
    /// Log position that the snapshot covers.
    pub position: Position,
    /// Number of chunks.
    pub pieces: u32,
    /// Total size of the chunks.
    pub bytes: u64,
    /// CRC-32C of the concatenated chunks.
    pub checksum: u32,
}

/// Position up to which a log has been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Number of the first block not yet applied.
    pub next: u64,
    /// Index of the last applied command, or 0 if there is none.
    pub index: u64,
    /// Term of the last applied block.
    pub epoch: u64,
    /// Checksum of the last applied block.
    pub chain: u32,
}

/// The reason why a block does not continue a log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    #[error("its header has block number {0}")]
    Number(u64),
    #[error(
        "it expects a previous block with checksum {found:08x}, not {expected:08x} (it \
         belongs to another log, or the previous block was modified)"
    )]
    Checksum { found: u32, expected: u32 },
    #[error("its first command has index {found}, expected {expected}")]
    FirstCommand { found: u64, expected: u64 },
    #[error("its term {found} is lower than the previous block's term {previous}")]
    Term { found: u64, previous: u64 },
}

impl Position {
    /// Returns the position at the start of the named log.
    pub fn beginning(log: &str) -> Self {
        Self {
            next: 0,
            index: 0,
            epoch: 0,
            chain: crc32c::crc32c(log.as_bytes()),
        }
    }

    /// Checks that `block` is the next one in this log.
    /// # Errors
    /// The block does not continue the log at this position.
    pub fn check(&self, block: &Block) -> Result<(), ChainError> {
        if block.number != self.next {
            return Err(ChainError::Number(block.number));
        }
        if block.chain != self.chain {
            let found = block.chain;
            let expected = self.chain;
            return Err(ChainError::Checksum { found, expected });
        }
        if block.first != self.index + 1 {
            let found = block.first;
            let expected = self.index + 1;
            return Err(ChainError::FirstCommand { found, expected });
        }
        if block.term < self.epoch {
            let found = block.term;
            let previous = self.epoch;
            return Err(ChainError::Term { found, previous });
        }
        Ok(())
    }

    /// Returns the position after `block`, whose checksum is `checksum`.
    pub fn after(block: &Block, checksum: u32) -> Self {
        Self {
            next: block.number + 1,
            index: block.last(),
            epoch: block.term,
            chain: checksum,
        }
    }
}

/// A record in the store is not in the format of this Diwan version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot parse `{0}` as {1} of this Diwan version")]
pub struct RecordError(String, &'static str);

impl fmt::Display for Owner {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nonce, lease, name } = self;
        write!(out, "v1 {nonce:016x} {} {name}", lease.as_millis())
    }
}

impl FromStr for Owner {
    type Err = RecordError;

    fn from_str(text: &str) -> Result<Self, RecordError> {
        let parse = || {
            let mut parts = text.strip_prefix("v1 ")?.splitn(3, ' ');
            Some(Self {
                nonce: u64::from_str_radix(parts.next()?, 16).ok()?,
                lease: Duration::from_millis(parts.next()?.parse().ok()?),
                name: parts.next()?.to_owned(),
            })
        };
        parse().ok_or_else(|| RecordError(text.to_owned(), "an owner record"))
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position {
            next,
            index,
            epoch,
            chain,
        } = self.position;
        write!(
            out,
            "v1 {:016x} next={next} index={index} epoch={epoch} chain={chain:08x} pieces={} bytes={} crc={:08x}",
            self.id, self.pieces, self.bytes, self.checksum
        )
    }
}

impl FromStr for Snapshot {
    type Err = RecordError;

    fn from_str(text: &str) -> Result<Self, RecordError> {
        let parse = || {
            let mut parts = text.strip_prefix("v1 ")?.split(' ');
            let id = u64::from_str_radix(parts.next()?, 16).ok()?;
            let mut value = |name: &str| parts.next()?.strip_prefix(name)?.strip_prefix('=');

            let snapshot = Self {
                id,
                position: Position {
                    next: value("next")?.parse().ok()?,
                    index: value("index")?.parse().ok()?,
                    epoch: value("epoch")?.parse().ok()?,
                    chain: u32::from_str_radix(value("chain")?, 16).ok()?,
                },
                pieces: value("pieces")?.parse().ok()?,
                bytes: value("bytes")?.parse().ok()?,
                checksum: u32::from_str_radix(value("crc")?, 16).ok()?,
            };
            parts.next().is_none().then_some(snapshot)
        };

        parse().ok_or_else(|| RecordError(text.to_owned(), "a snapshot record"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn owner_and_snapshot_records_round_trip(nonce: u64, ms: u32, name in "[a-z0-9:. -]*", of: (u64, u64, u64, u32), rest: (u32, u64, u32)) {
            let lease = Duration::from_millis(ms.into());
            let owner = Owner { nonce, lease, name };
            prop_assert_eq!(owner.to_string().parse(), Ok(owner));
            let position = Position { next: of.0, index: of.1, epoch: of.2, chain: of.3 };
            let snapshot = Snapshot { id: nonce, position, pieces: rest.0, bytes: rest.1, checksum: rest.2 };
            prop_assert_eq!(snapshot.to_string().parse(), Ok(snapshot));
        }

        #[test]
        fn arbitrary_text_round_trips_or_is_rejected(text in "(v1 )?[0-9a-f =nextidpchrs]*") {
            if let Ok(snapshot) = text.parse::<Snapshot>() {
                prop_assert_eq!(snapshot.to_string().parse(), Ok(snapshot));
            }
            if let Ok(owner) = text.parse::<Owner>() {
                prop_assert_eq!(owner.to_string().parse(), Ok(owner));
            }
        }
    }
}
