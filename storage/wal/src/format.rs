//! The on-disk format.
//!
//! # The log
//!
//! Each log is divided into segments with consecutive **sequence numbers**. A segment is a file
//! `N.segment`. N is only a name, because files are recycled: one file may serve as segment 3 and
//! later as segment 9.
//!
//! The log starts at its **head**, the oldest segment with live records, and all later segments
//! exist. Live records in the oldest segment are rewritten at the end, and then the head advances.
//! A record only supersedes older records, so replaying from the head or from any earlier segment
//! gives the same state (see `index`).
//!
//! All integers are little-endian. All checksums are CRC-32C.
//!
//! # Segment
//!
//! ```text
//! 0       header, first copy       } written and synced one at a time, so that one is always intact
//! 4096    header, second copy      }
//! 8192    batches, each at a multiple of 4096
//!
//! header: 0 magic "DIWANWAL"  8 checksum u32  12 version u32  16 segment bytes u32  20 zero u32  24 sequence u64
//!         32 salt u64
//!         The checksum covers bytes 12..40 and is seeded with the offset of the copy. Sequence 0 marks a spare.
//! ```
//!
//! A file gets its final name once it is filled with zeros, has its headers and is synced. Writing
//! zeros allocates the blocks. With fallocate alone, the extents would be unwritten and each
//! fdatasync would need a journal commit.
//!
//! # Batch
//!
//! ```text
//! 0 magic "BATC"  4 checksum u32  8 checksum of the previous batch u32  12 digest of the records u32
//! 16 body bytes u32  20 records u32  24 number u64  32 epoch u64  40 head u64  48 mark: segment u64  56 mark: offset u32
//! 60 zero u32
//! 64 records, back to back; zeros up to the next multiple of 4096
//! ```
//!
//! - The **checksum** covers bytes 8..64. It is seeded with the segment's salt and sequence number
//!   and the batch's offset, so data from an earlier use of the file and misdirected writes never
//!   validate. Two segments with the same salt have different seeds, because a CRC distinguishes
//!   inputs that differ only within 32 consecutive bits.
//! - The **digest** is the CRC of the records' checksums, so the data is checksummed only once.
//! - The **number** counts batches. Each batch also stores the previous batch's checksum, so the
//!   batches form a chain across segments.
//! - The **head** is the first segment that recovery needs once this batch is durable.
//! - The **mark** is the end of the last completed fdatasync. An invalid batch below the highest
//!   mark was durable, so it is corruption. An invalid batch above it is a torn tail of
//!   unacknowledged writes and is truncated. Corruption of the last synced batch looks like a torn
//!   tail, until a later batch proves that it was durable. An idle log gets an empty one for that.
//! - The **epoch** increases each time the log is opened. Intact batches may remain after a
//!   truncated tail, and they would rejoin the chain if the lost batch were rewritten with the same
//!   bytes. Opening therefore syncs what it found, then writes and syncs an empty batch with the
//!   next epoch before anything else. From there on, a lower epoch ends the log. No two openings
//!   share an epoch, because an epoch has other batches only after its empty batch is durable.
//!
//! Batches are aligned to 4096 bytes so that a batch never shares a block with an older one. The
//! page cache writes whole pages, and many disks emulate 512-byte sectors on 4096-byte ones, so a
//! torn write could corrupt synced bytes in the same block. Padding to 512 bytes would save log
//! space, which recycling makes cheap, but would not reduce what the kernel writes.
//!
//! # Record
//!
//! ```text
//! 0 checksum u32  4 tag u8  5 kind u8  6 zero u16  8 data bytes u32  12 group u64  20 index u64  28 term u64  36 data
//! ```
//!
//! The checksum covers byte 4 to the end of the data. It is seeded like a batch's, but with the
//! record's own offset, so a record can be read and verified alone.
//!
//! | tag | meaning |
//! |---|---|
//! | 1 entry | the entry at `index`; replaces the group's entries from that index on |
//! | 2 moved | a rewritten copy of the entry at `index`; nothing else changes |
//! | 3 hard state | `term`, with the vote as data |
//! | 4 truncate | deletes the entries from `index` on |
//! | 5 compact | deletes the entries up to `index`, whose term was `term` |
//! | 6 reset | deletes all entries; the log continues after (`index`, `term`) |
//! | 7 remove | deletes the group |

use crate::entry::{GroupId, LogPoint, Position};

pub(crate) const VERSION: u32 = 1;
/// Alignment of batches, in bytes.
pub(crate) const BLOCK_BYTES: u32 = 4096;
pub(crate) const HEADER_COPIES: [u32; 2] = [0, BLOCK_BYTES];
pub(crate) const HEADER_BYTES: usize = 40;
/// Offset of the first batch in a segment.
pub(crate) const BATCHES_BEGIN: u32 = 2 * BLOCK_BYTES;
pub(crate) const SEGMENT_BYTES_MIN: u32 = 4 * BLOCK_BYTES;
/// Maximum segment size. It keeps every offset well within 32 bits.
pub(crate) const SEGMENT_BYTES_MAX: u32 = 1 << 30;
/// Highest plausible sequence number. A header with a higher one is treated as corrupt.
pub(crate) const SEQUENCE_MAX: u64 = 1 << 48;
pub(crate) const COUNT_MAX: u64 = 1 << 62;
pub(crate) const BATCH_HEADER_BYTES: usize = 64;
/// Per-entry overhead in the log, excluding the padding of its batch.
pub const RECORD_HEADER_BYTES: usize = 36;

const SEGMENT_MAGIC: &[u8; 8] = b"DIWANWAL";
const BATCH_MAGIC: &[u8; 4] = b"BATC";

/// Rounds up to a multiple of [`BLOCK_BYTES`].
pub(crate) fn round_up_to_block(bytes: u64) -> u64 {
    bytes.next_multiple_of(u64::from(BLOCK_BYTES))
}

pub(crate) fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_le_bytes(array_at(bytes, offset))
}

pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, offset))
}

pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, offset))
}

/// Copies `N` bytes at offset `offset`. The caller must have checked the length.
fn array_at<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(&bytes[offset..offset + N]);
    array
}

/// Initial value for the checksums of one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ChecksumSeed(u32);

impl ChecksumSeed {
    pub(crate) fn for_segment(salt: u64, sequence: u64) -> ChecksumSeed {
        let salt = crc32c::crc32c(&salt.to_le_bytes());
        ChecksumSeed(crc32c::crc32c_append(salt, &sequence.to_le_bytes()))
    }

    /// Returns the checksum of `bytes` stored at `offset`.
    pub(crate) fn checksum(self, offset: u32, bytes: &[u8]) -> u32 {
        let seed = crc32c::crc32c_append(self.0, &offset.to_le_bytes());
        crc32c::crc32c_append(seed, bytes)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    pub segment_bytes: u32,
    /// Sequence number of the segment, or 0 for a spare.
    pub sequence: u64,
    pub salt: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SegmentHeaderError {
    Version(u32),
    Damaged,
}

impl SegmentHeader {
    pub(crate) fn encode(&self, copy_offset: u32) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(SEGMENT_MAGIC);
        bytes[12..16].copy_from_slice(&VERSION.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.segment_bytes.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.salt.to_le_bytes());
        let checksum = crc32c::crc32c_append(copy_offset, &bytes[12..]);
        bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(
        bytes: &[u8; HEADER_BYTES],
        copy_offset: u32,
    ) -> Result<SegmentHeader, SegmentHeaderError> {
        let checksum = crc32c::crc32c_append(copy_offset, &bytes[12..]);
        if &bytes[..8] != SEGMENT_MAGIC || u32_at(bytes, 8) != checksum {
            return Err(SegmentHeaderError::Damaged);
        }

        let version = u32_at(bytes, 12);
        if version != VERSION {
            return Err(SegmentHeaderError::Version(version));
        }

        let segment_bytes = u32_at(bytes, 16);
        let sequence = u64_at(bytes, 24);
        if !is_valid_segment_size(segment_bytes) || sequence > SEQUENCE_MAX {
            return Err(SegmentHeaderError::Damaged);
        }

        Ok(SegmentHeader {
            segment_bytes,
            sequence,
            salt: u64_at(bytes, 32),
        })
    }
}

pub(crate) fn is_valid_segment_size(bytes: u32) -> bool {
    bytes.is_multiple_of(BLOCK_BYTES) && (SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchHeader {
    pub checksum: u32,
    pub previous: u32,
    pub digest: u32,
    pub body_bytes: u32,
    pub records: u32,
    pub number: u64,
    pub epoch: u64,
    pub head: u64,
    pub mark: Position,
}

impl BatchHeader {
    /// Encodes the header and sets its checksum.
    pub(crate) fn seal(&mut self, seed: ChecksumSeed, offset: u32) -> [u8; BATCH_HEADER_BYTES] {
        let mut bytes = [0; BATCH_HEADER_BYTES];
        bytes[..4].copy_from_slice(BATCH_MAGIC);
        bytes[8..12].copy_from_slice(&self.previous.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.digest.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.body_bytes.to_le_bytes());
        bytes[20..24].copy_from_slice(&self.records.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.number.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.epoch.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.head.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.mark.segment.to_le_bytes());
        bytes[56..60].copy_from_slice(&self.mark.offset.to_le_bytes());

        self.checksum = seed.checksum(offset, &bytes[8..]);
        bytes[4..8].copy_from_slice(&self.checksum.to_le_bytes());
        bytes
    }

    /// Decodes a batch header, or returns `None` if no batch of this segment starts at `offset`.
    /// `bytes` must have at least [`BATCH_HEADER_BYTES`].
    pub(crate) fn decode(bytes: &[u8], seed: ChecksumSeed, offset: u32) -> Option<BatchHeader> {
        if &bytes[..4] != BATCH_MAGIC {
            return None;
        }

        let checksum = u32_at(bytes, 4);
        if checksum != seed.checksum(offset, &bytes[8..BATCH_HEADER_BYTES]) {
            return None;
        }

        Some(BatchHeader {
            checksum,
            previous: u32_at(bytes, 8),
            digest: u32_at(bytes, 12),
            body_bytes: u32_at(bytes, 16),
            records: u32_at(bytes, 20),
            number: u64_at(bytes, 24),
            epoch: u64_at(bytes, 32),
            head: u64_at(bytes, 40),
            mark: Position {
                segment: u64_at(bytes, 48),
                offset: u32_at(bytes, 56),
            },
        })
    }

    /// Returns the size of the batch in its segment, including padding.
    pub(crate) fn extent_bytes(&self) -> u64 {
        round_up_to_block(BATCH_HEADER_BYTES as u64 + u64::from(self.body_bytes))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RecordTag {
    Entry = 1,
    Moved = 2,
    HardState = 3,
    Truncate = 4,
    Compact = 5,
    Reset = 6,
    Remove = 7,
}

impl RecordTag {
    fn decode(byte: u8) -> Option<RecordTag> {
        Some(match byte {
            1 => RecordTag::Entry,
            2 => RecordTag::Moved,
            3 => RecordTag::HardState,
            4 => RecordTag::Truncate,
            5 => RecordTag::Compact,
            6 => RecordTag::Reset,
            7 => RecordTag::Remove,
            _ => return None,
        })
    }
}

/// A record without its checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Record<'a> {
    pub tag: RecordTag,
    pub kind: u8,
    pub group: GroupId,
    pub index: u64,
    pub term: u64,
    pub data: &'a [u8],
}

impl<'a> Record<'a> {
    pub(crate) fn point(&self) -> LogPoint {
        LogPoint {
            index: self.index,
            term: self.term,
        }
    }

    /// Appends the encoded record with a placeholder checksum, which [`seal_record`] sets. `data`
    /// must be smaller than 4 GiB.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&[self.tag as u8, self.kind, 0, 0]);
        out.extend_from_slice(&(self.data.len() as u32).to_le_bytes());
        out.extend_from_slice(&self.group.0.to_le_bytes());
        out.extend_from_slice(&self.index.to_le_bytes());
        out.extend_from_slice(&self.term.to_le_bytes());
        out.extend_from_slice(self.data);
    }

    /// Decodes the record at the start of `bytes` and returns it with its length, without verifying
    /// the checksum. Returns `None` if the record is truncated or invalid.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<(Record<'a>, usize)> {
        let header = bytes.get(..RECORD_HEADER_BYTES)?;
        let data_bytes = usize::try_from(u32_at(header, 8)).ok()?;
        let end = RECORD_HEADER_BYTES.checked_add(data_bytes)?;
        let data = bytes.get(RECORD_HEADER_BYTES..end)?;

        if u16_at(header, 6) != 0 {
            return None;
        }

        let record = Record {
            tag: RecordTag::decode(header[4])?,
            kind: header[5],
            group: GroupId(u64_at(header, 12)),
            index: u64_at(header, 20),
            term: u64_at(header, 28),
            data,
        };
        Some((record, end))
    }
}

/// Sets and returns the checksum of an encoded record stored at `offset`.
pub(crate) fn seal_record(bytes: &mut [u8], seed: ChecksumSeed, offset: u32) -> u32 {
    let checksum = seed.checksum(offset, &bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    checksum
}

/// Returns the checksum of an encoded record if it is correct.
pub(crate) fn verified_record_checksum(
    bytes: &[u8],
    seed: ChecksumSeed,
    offset: u32,
) -> Option<u32> {
    let checksum = u32_at(bytes, 0);
    (checksum == seed.checksum(offset, &bytes[4..])).then_some(checksum)
}

/// Adds a record's checksum to a batch digest.
pub(crate) fn extend_digest(digest: u32, checksum: u32) -> u32 {
    crc32c::crc32c_append(digest, &checksum.to_le_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn headers_are_read_as_written(
            sequence in 0..SEQUENCE_MAX, salt: u64, number: u64, epoch: u64, head: u64, segment: u64, offset: u32,
            previous: u32, digest: u32, blocks in 4u32..1000,
        ) {
            let header = SegmentHeader { segment_bytes: blocks * BLOCK_BYTES, sequence, salt };
            let [first, second] = HEADER_COPIES;
            let bytes = header.encode(first);
            prop_assert_eq!(SegmentHeader::decode(&bytes, first), Ok(header));
            prop_assert_eq!(SegmentHeader::decode(&bytes, second), Err(SegmentHeaderError::Damaged));

            let mark = Position { segment, offset };
            let mut header = BatchHeader {
                checksum: 0, previous, digest, body_bytes: blocks, records: 3, number, epoch, head, mark,
            };
            let seed = ChecksumSeed::for_segment(salt, sequence);
            let bytes = header.seal(seed, BATCHES_BEGIN);
            prop_assert_eq!(BatchHeader::decode(&bytes, seed, BATCHES_BEGIN), Some(header));
            // The header must be invalid at another offset and after the file is recycled.
            prop_assert_eq!(BatchHeader::decode(&bytes, seed, BATCHES_BEGIN + BLOCK_BYTES), None);
            let next = ChecksumSeed::for_segment(salt, sequence + 1);
            prop_assert_eq!(BatchHeader::decode(&bytes, next, BATCHES_BEGIN), None);
        }

        #[test]
        fn records_are_read_as_written(
            tag in 1u8..8, kind: u8, group: u64, index: u64, term: u64, data: Vec<u8>, bit: prop::sample::Index,
        ) {
            let tag = RecordTag::decode(tag).unwrap();
            let record = Record { tag, kind, group: GroupId(group), index, term, data: &data };
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            prop_assert_eq!(Record::decode(&bytes), Some((record, bytes.len())));
            prop_assert_eq!(Record::decode(&bytes[..bytes.len() - 1]), None);
            let seed = ChecksumSeed::for_segment(1, 1);
            let checksum = seal_record(&mut bytes, seed, 9000);
            prop_assert_eq!(verified_record_checksum(&bytes, seed, 9000), Some(checksum));
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(verified_record_checksum(&bytes, seed, 9000), None);
        }
    }
}
