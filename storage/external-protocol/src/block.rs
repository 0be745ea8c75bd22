//! Block format of the external log store. A block holds commands that were appended together and
//! their position in the log.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

const MAGIC: &[u8; 4] = b"DwBk";
const VERSION: u8 = 1;
/// Size of the block header: magic, version, number, term, nonce, first index, chain and count.
const HEADER_BYTES: usize = 4 + 1 + 4 * 8 + 2 * 4;
const CHECKSUM_BYTES: usize = 4;

/// Size of a block without commands.
pub const EMPTY_BLOCK_BYTES: usize = HEADER_BYTES + CHECKSUM_BYTES;
/// Size of the length prefix of each command.
pub const COMMAND_PREFIX_BYTES: usize = 4;

/// Commands that were appended together.
///
/// The encoding is `"DwBk", u8 version, u64 number, u64 term, u64 nonce, u64 first, u32 chain, u32
/// count`, then `u32 length` and the bytes of each command, then the CRC-32C of all preceding
/// bytes. Integers are big-endian.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// Zero-based block number.
    pub number: u64,
    /// Term of the owner that wrote the block.
    pub term: u64,
    /// Nonce of the owner that wrote the block.
    pub nonce: u64,
    /// Index of the first command.
    pub first: u64,
    /// Checksum of the previous block. For the first block, the checksum of the log name.
    pub chain: u32,
    /// Commands of the block, at least one.
    pub commands: Vec<Bytes>,
}

/// Error from decoding a block.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    /// The magic bytes are missing.
    #[error("invalid magic bytes")]
    Magic,
    /// The block has an unsupported format version.
    #[error(
        "unsupported block format version {0} (this release supports {VERSION}); run the \
         release that wrote it"
    )]
    Version(u8),
    /// The stored checksum does not match the content.
    #[error("corrupt block: stored checksum {found:08x}, computed {computed:08x}")]
    Checksum {
        /// Checksum stored in the block.
        found: u32,
        /// Checksum computed from the content.
        computed: u32,
    },
    /// The length fields do not match the size of the block.
    #[error("corrupt block: the length fields do not match its size of {0} bytes")]
    Length(usize),
}

impl Block {
    /// Encodes the block. Returns the bytes and the checksum, which becomes the next block's
    /// `chain`.
    pub fn write(&self) -> (Bytes, u32) {
        let commands_bytes: usize = self
            .commands
            .iter()
            .map(|command| COMMAND_PREFIX_BYTES + command.len())
            .sum();
        let mut out = BytesMut::with_capacity(EMPTY_BLOCK_BYTES + commands_bytes);

        out.put_slice(MAGIC);
        out.put_u8(VERSION);
        for number in [self.number, self.term, self.nonce, self.first] {
            out.put_u64(number);
        }
        out.put_u32(self.chain);

        out.put_u32(length_as_u32(self.commands.len()));
        for command in &self.commands {
            out.put_u32(length_as_u32(command.len()));
            out.put_slice(command);
        }

        let checksum = crc32c::crc32c(&out);
        out.put_u32(checksum);
        (out.freeze(), checksum)
    }

    /// Decodes a block. Returns the block and its checksum.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a block or are corrupt.
    pub fn read(bytes: &Bytes) -> Result<(Self, u32), BlockError> {
        let length_error = || BlockError::Length(bytes.len());

        if !bytes.starts_with(MAGIC) {
            return Err(BlockError::Magic);
        }
        match bytes.get(MAGIC.len()) {
            Some(&VERSION) => {}
            Some(&other) => return Err(BlockError::Version(other)),
            None => return Err(length_error()),
        }

        let (covered, stored_checksum) = bytes
            .split_last_chunk::<CHECKSUM_BYTES>()
            .ok_or_else(length_error)?;
        let stored_checksum = u32::from_be_bytes(*stored_checksum);
        let computed = crc32c::crc32c(covered);
        if covered.len() < HEADER_BYTES {
            return Err(length_error());
        }
        if stored_checksum != computed {
            return Err(BlockError::Checksum {
                found: stored_checksum,
                computed,
            });
        }

        // The header fields follow the magic and the version byte. Their length was checked above.
        let mut rest = bytes.slice(MAGIC.len() + 1..covered.len());
        let mut block = Self {
            number: rest.get_u64(),
            term: rest.get_u64(),
            nonce: rest.get_u64(),
            first: rest.get_u64(),
            chain: rest.get_u32(),
            commands: Vec::new(),
        };

        // The commands are preceded by their count, and each one by its length.
        for _ in 0..rest.get_u32() {
            let length = rest.try_get_u32().map_err(|_| length_error())? as usize;
            if length > rest.len() {
                return Err(length_error());
            }
            block.commands.push(rest.split_to(length));
        }

        // A valid block has at least one command and no trailing bytes.
        if rest.is_empty() && !block.commands.is_empty() {
            Ok((block, stored_checksum))
        } else {
            Err(length_error())
        }
    }

    /// Returns the index of the last command.
    pub fn last(&self) -> u64 {
        self.first + self.commands.len() as u64 - 1
    }
}

/// Converts a length to `u32`. Blocks are always smaller than 4 GiB.
fn length_as_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_block() -> impl Strategy<Value = Block> {
        let command = proptest::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from);
        let numbers = any::<(u64, u64, u64, u32, u32)>();
        (numbers, proptest::collection::vec(command, 1..8)).prop_map(|(numbers, commands)| Block {
            number: numbers.0,
            term: numbers.1,
            nonce: numbers.2,
            first: numbers.3.into(),
            chain: numbers.4,
            commands,
        })
    }

    proptest! {
        #[test]
        fn block_round_trips(block in any_block()) {
            let (bytes, checksum) = block.write();
            let commands: usize = block.commands.iter().map(|it| it.len() + COMMAND_PREFIX_BYTES).sum();
            prop_assert_eq!(bytes.len(), EMPTY_BLOCK_BYTES + commands);
            prop_assert_eq!(Block::read(&bytes), Ok((block, checksum)));
        }

        #[test]
        fn block_with_a_changed_byte_is_rejected(block in any_block(), place: prop::sample::Index, change in 1..=255_u8) {
            let mut bytes = block.write().0.to_vec();
            let place = place.index(bytes.len());
            bytes[place] ^= change;
            prop_assert!(Block::read(&bytes.into()).is_err());
        }

        #[test]
        fn truncated_block_is_rejected(block in any_block(), end: prop::sample::Index) {
            let bytes = block.write().0;
            prop_assert!(Block::read(&bytes.slice(..end.index(bytes.len()))).is_err());
        }

        /// Arbitrary content with a valid checksum must be decoded correctly or rejected.
        #[test]
        fn arbitrary_bytes_round_trip_or_are_rejected(rest: Vec<u8>) {
            let mut bytes = [&MAGIC[..], &[VERSION], &rest].concat();
            bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_be_bytes());
            let bytes = Bytes::from(bytes);
            if let Ok((block, _)) = Block::read(&bytes) {
                prop_assert_eq!(block.write().0, bytes);
            }
        }
    }
}
