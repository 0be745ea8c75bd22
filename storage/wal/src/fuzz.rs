//! Fuzz target of this crate. The test suite runs it on seeds, and cargo-fuzz runs it from `fuzz/`.
//!
//! The first byte selects one of two input kinds. Raw segment files mostly fail a checksum. A
//! description of records and batches is encoded with valid checksums, which tests the handling of
//! inconsistent content.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::format::{
    BATCH_HEADER_BYTES, BATCHES_BEGIN, BLOCK_BYTES, BatchHeader, ChecksumSeed, HEADER_COPIES,
    Record, RecordTag, SegmentHeader, extend_digest, round_up_to_block, seal_record,
};
use crate::{Batch, Directory, Entry, Error, File, GroupId, Options, Position, Wal};

const OPTIONS: Options = Options {
    segment_bytes: 4 * BLOCK_BYTES,
    salt: 0,
};
const SEGMENTS_MAX: usize = 4;

/// Checks that opening any files yields either a working log or a typed error.
pub fn fuzz_segments(data: &[u8]) {
    let (Some(&kind), data) = (data.first(), data.get(1..).unwrap_or_default()) else {
        return;
    };

    // The first byte selects whether the input is raw file content or a description of valid
    // segments.
    let memory = MemoryDirectory::default();
    let files = match kind % 2 {
        0 => raw_segments(data),
        _ => build_described_segments(data),
    };
    for (number, file) in files.into_iter().enumerate() {
        let file = MemoryFile(Arc::new(Mutex::new(file)));
        memory.files().insert(format!("{number}.segment"), file);
    }

    let (mut wal, recovery) = match Wal::open(memory.clone(), OPTIONS) {
        Ok(opened) => opened,
        Err(Error::Corrupt { .. } | Error::Version { .. }) => return,
        Err(error) => panic!("{error}"),
    };

    let read_all = |wal: &Wal<MemoryDirectory>| {
        let reader = wal.reader();
        for (&id, group) in &recovery.groups {
            let range = group.compacted.index + 1..group.last.index + 1;
            let read = reader
                .read(id, range.clone(), u64::MAX)
                .expect("recovered entries must be readable");
            assert_eq!(read.len() as u64, range.end - range.start);
        }
    };

    // The recovered entries are readable before and after maintenance, and a second recovery finds
    // the same state.
    read_all(&wal);
    // The bound keeps the run short even if maintenance never finishes.
    for _ in 0..100 {
        let maintenance = wal
            .maintain(1 << 16)
            .expect("maintenance of an in-memory log cannot fail");
        if maintenance.awaits_sync {
            wal.sync().expect("syncing an in-memory log cannot fail");
        } else if !maintenance.has_more_work {
            break;
        }
    }

    read_all(&wal);
    wal.sync().expect("syncing an in-memory log cannot fail");
    let (_, second_recovery) =
        Wal::open(memory, OPTIONS).expect("a log that opened once must open again");
    assert_eq!(second_recovery.groups, recovery.groups);
    assert_eq!(second_recovery.torn, None);
}

/// Returns the initial fuzz corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let memory = MemoryDirectory::default();
    let (mut wal, _) =
        Wal::open(memory.clone(), OPTIONS).expect("opening an in-memory log cannot fail");

    let mut batch = Batch::new();
    for index in 1..6 {
        let data = Bytes::from_static(b"some data");
        let term = 1;
        let kind = 0;
        batch.set_hard_state(GroupId(2), index, b"me");
        batch.append(
            GroupId(1),
            index,
            &[Entry {
                index,
                term,
                kind,
                data,
            }],
        );
        if index == 4 {
            batch.compact(GroupId(1), 2, 1);
        }

        wal.write(&mut batch)
            .expect("writing an in-memory log cannot fail");
        wal.sync().expect("syncing an in-memory log cannot fail");
        wal.maintain(1 << 16)
            .expect("maintenance of an in-memory log cannot fail");
    }

    // The first seed holds the raw files of this log.
    let mut raw = vec![0];
    for file in memory.files().values() {
        raw.extend_from_slice(&file.bytes());
    }

    // The others are descriptions. One has entries and a vote. The other is a log that starts in
    // its second segment and has a rewritten entry.
    let described = b"\x01\x01\x01\x01\x01\x02ab\x01\x01\x02\x01\x00\x03\x02\x00\x07\x01v\xf0\x05\x01\x01\x01\x00\xf0".to_vec();
    let moved = b"\x01\x01\x01\x02\x01\x01x\xf0\xf1\x02\x01\x01\x01\x01y\xf0\x06\x01\x09\x03\x00\x07\x01\x00\x00\x00\xf2\x01\xf0".to_vec();
    vec![raw, described, moved]
}

fn raw_segments(data: &[u8]) -> Vec<Vec<u8>> {
    let files = data.chunks(OPTIONS.segment_bytes as usize);
    files.take(SEGMENTS_MAX).map(<[u8]>::to_vec).collect()
}

/// Builder of segment files with valid checksums from a fuzz description.
struct SegmentBuilder {
    files: Vec<Vec<u8>>,
    offset: u32,
    body: Vec<u8>,
    records: u32,
    header: BatchHeader,
}

impl SegmentBuilder {
    fn seed(&self) -> ChecksumSeed {
        ChecksumSeed::for_segment(0, self.files.len() as u64)
    }

    fn start_segment(&mut self) {
        let mut file = vec![0; OPTIONS.segment_bytes as usize];
        let header = SegmentHeader {
            segment_bytes: OPTIONS.segment_bytes,
            sequence: self.files.len() as u64 + 1,
            salt: 0,
        };

        for copy in HEADER_COPIES {
            let header = header.encode(copy);
            file[copy as usize..][..header.len()].copy_from_slice(&header);
        }

        self.files.push(file);
        self.offset = BATCHES_BEGIN;
    }

    fn finish_batch(&mut self) {
        let mut bytes = vec![0; BATCH_HEADER_BYTES];
        bytes.append(&mut self.body);
        let extent = round_up_to_block(bytes.len() as u64) as u32;

        if self.offset + extent > OPTIONS.segment_bytes {
            self.records = 0;
            return;
        }

        let seed = self.seed();
        let mut position = BATCH_HEADER_BYTES;
        let mut batch_digest = 0;
        while let Some((_, length)) = Record::decode(&bytes[position..]) {
            let record_offset = self.offset + position as u32;
            batch_digest = extend_digest(
                batch_digest,
                seal_record(&mut bytes[position..position + length], seed, record_offset),
            );
            position += length;
        }

        self.header.previous = self.header.checksum;
        self.header.number = self.header.number.wrapping_add(1);
        self.header.digest = batch_digest;
        self.header.body_bytes = (bytes.len() - BATCH_HEADER_BYTES) as u32;
        self.header.records = std::mem::take(&mut self.records);

        let head = self.header.seal(seed, self.offset);
        bytes[..BATCH_HEADER_BYTES].copy_from_slice(&head);
        if let Some(file) = self.files.last_mut() {
            file[self.offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        }
        self.offset += extent;
    }
}

/// Builds segments with valid checksums from a description, so that the fuzzer reaches the checks
/// behind them. The bytes 0xf0 to 0xf5 end a batch, start a segment or set a header field. Any
/// other byte starts a record.
fn build_described_segments(mut data: &[u8]) -> Vec<Vec<u8>> {
    let mut builder = SegmentBuilder {
        files: Vec::new(),
        offset: 0,
        body: Vec::new(),
        records: 0,
        header: BatchHeader {
            checksum: 0,
            previous: 0,
            digest: 0,
            body_bytes: 0,
            records: 0,
            number: 0,
            epoch: 1,
            head: 1,
            mark: Position::default(),
        },
    };
    builder.start_segment();

    let tags = [
        RecordTag::Entry,
        RecordTag::Moved,
        RecordTag::HardState,
        RecordTag::Truncate,
        RecordTag::Compact,
        RecordTag::Reset,
        RecordTag::Remove,
    ];

    while let Some((&step, rest)) = data.split_first() {
        data = rest;
        let mut next_number = || {
            let Some((&byte, rest)) = data.split_first() else {
                return 0;
            };
            data = rest;
            // Numbers are usually small and sometimes near the 64-bit limit.
            match byte {
                0xff => u64::MAX,
                0xfe => u64::MAX - 1,
                0xfd => 1 << 62,
                0xfc => 1 << 32,
                _ => u64::from(byte),
            }
        };

        match step {
            0xf0 => builder.finish_batch(),
            0xf1 if builder.files.len() < SEGMENTS_MAX => builder.start_segment(),
            0xf2 => builder.header.head = next_number(),
            0xf3 => builder.header.epoch = next_number(),
            0xf4 => builder.header.number = next_number(),
            0xf5 => {
                builder.header.mark = Position {
                    segment: next_number(),
                    offset: (next_number() as u32).wrapping_mul(BLOCK_BYTES),
                };
            }
            _ => {
                let group = next_number();
                let index = next_number();
                let term = next_number();
                let bytes = next_number();
                // The last number is the length of the record's data, which follows in the input.
                let bytes = usize::try_from(bytes).unwrap_or_default().min(data.len());
                let (content, rest) = data.split_at(bytes);
                data = rest;
                let record = Record {
                    tag: tags[usize::from(step).wrapping_sub(1) % tags.len()],
                    kind: step,
                    group: GroupId(group),
                    index,
                    term,
                    data: content,
                };
                record.encode(&mut builder.body);
                builder.records += 1;
            }
        }
    }

    builder.finish_batch();
    builder.files
}

/// A directory in memory.
#[derive(Clone, Default)]
struct MemoryDirectory(Arc<Mutex<BTreeMap<String, MemoryFile>>>);

#[derive(Clone)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryDirectory {
    fn files(&self) -> MutexGuard<'_, BTreeMap<String, MemoryFile>> {
        self.0.lock()
    }
}

impl MemoryFile {
    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock()
    }
}

impl Directory for MemoryDirectory {
    type File = MemoryFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files().keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<MemoryFile> {
        let file = MemoryFile(Arc::default());
        self.files().insert(name.to_owned(), file.clone());
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<MemoryFile> {
        let file = self.files().get(name).cloned();
        file.ok_or(io::ErrorKind::NotFound.into())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let removed = self.files().remove(name);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl File for MemoryFile {
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.bytes().len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = self.bytes();
        let from = bytes
            .get(offset as usize..)
            .and_then(|from| from.get(..buffer.len()));
        buffer.copy_from_slice(from.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut file = self.bytes();
        let end = offset as usize + bytes.len();
        if file.len() < end {
            file.resize(end, 0);
        }
        file[end - bytes.len()..end].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_earlier_writes(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A described log must open, which shows that the fuzz target gets past the checksums.
    #[test]
    fn fuzz_seeds_open_as_valid_logs() {
        for seed in seeds() {
            fuzz_segments(&seed);
        }
        let memory = MemoryDirectory::default();
        let files = build_described_segments(&seeds()[1][1..]);
        let file = MemoryFile(Arc::new(Mutex::new(files[0].clone())));
        memory.files().insert("1.segment".into(), file);
        let (_, recovery) = Wal::open(memory, OPTIONS).unwrap();
        assert_eq!(recovery.groups[&GroupId(1)].last.index, 2);
        assert_eq!(recovery.groups.len(), 2);
    }
}
