//! The framing of a stream: a line that names the format, then parts of
//! `u8 kind, u32 length, content, u32 checksum`.
//!
//! Each checksum is the CRC-32C of all parts so far. This detects parts that are missing, reordered
//! or taken from another backup. Integers are big-endian.
//!
//! Manual backups have format 1. Format 2 adds references to shared files, and uploads.

use std::io::{self, Read, Write};

use bytes::Bytes;

use crate::error::BackupError;
use crate::format::Part;

const NAME: &[u8] = b"DIWAN BACKUP ";
/// The format versions with their line break, written after the format name.
pub(crate) const VERSION_1: &[u8; 2] = b"1\n";
pub(crate) const VERSION_2: &[u8; 2] = b"2\n";
/// Maximum size of a part. The largest command fits together with other commands before it.
const PART_BYTES_MAX: u32 = 256 << 20;

/// Writer of a backup stream.
pub(crate) struct PartWriter<W> {
    out: W,
    sum: u32,
}

impl<W: Write> PartWriter<W> {
    pub(crate) fn begin(mut out: W, version: &[u8; 2]) -> io::Result<Self> {
        out.write_all(NAME)?;
        out.write_all(version)?;
        Ok(Self { out, sum: 0 })
    }

    pub(crate) fn write_part(&mut self, part: &Part) -> io::Result<()> {
        let (kind, content) = part.encode();
        let length = u32::try_from(content.len())
            .ok()
            .filter(|length| *length <= PART_BYTES_MAX)
            .ok_or_else(|| {
                io::Error::other("a command exceeds the maximum size of a backup part")
            })?;

        let mut head = [kind, 0, 0, 0, 0];
        head[1..].copy_from_slice(&length.to_be_bytes());
        self.sum = crc32c::crc32c_append(self.sum, &head);
        self.sum = crc32c::crc32c_append(self.sum, &content);

        self.out.write_all(&head)?;
        self.out.write_all(&content)?;
        self.out.write_all(&self.sum.to_be_bytes())
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Reader of a backup stream.
pub(crate) struct PartReader<R> {
    pub(crate) input: R,
    sum: u32,
    pub(crate) offset: u64,
}

impl<R: Read> PartReader<R> {
    pub(crate) fn begin(mut input: R) -> Result<Self, BackupError> {
        let mut name = Vec::new();
        let length = NAME.len() + VERSION_1.len();
        (&mut input).take(length as u64).read_to_end(&mut name)?;
        if name.len() < length && name.iter().zip(NAME).all(|(found, wanted)| found == wanted) {
            return Err(BackupError::Cut {
                at: name.len() as u64,
            });
        }

        let version = name.strip_prefix(NAME).ok_or(BackupError::Foreign)?;
        if version != VERSION_1 && version != VERSION_2 {
            let version = String::from_utf8_lossy(version).trim().to_owned();
            return Err(BackupError::Newer(version));
        }
        let offset = length as u64;
        Ok(Self {
            input,
            sum: 0,
            offset,
        })
    }

    /// Reads the next part. The caller must stop after the `End` part.
    pub(crate) fn read_part(&mut self) -> Result<Part, BackupError> {
        let from = self.offset;
        let head = self.read_exactly(5)?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]);
        if length > PART_BYTES_MAX {
            return Err(BackupError::Malformed {
                at: from,
                what: format!("part length of {length} bytes exceeds the maximum"),
            });
        }

        let content = self.read_exactly(length.into())?;
        self.sum = crc32c::crc32c_append(self.sum, &head);
        self.sum = crc32c::crc32c_append(self.sum, &content);
        if self.read_exactly(4)?[..] != self.sum.to_be_bytes() {
            return Err(BackupError::Damaged {
                from,
                to: self.offset,
            });
        }

        let part = Part::decode(head[0], content);
        part.map_err(|error| BackupError::Malformed {
            at: from,
            what: error.to_string(),
        })
    }

    /// Reads exactly `length` bytes. Memory grows with the data actually read, not with the
    /// declared length.
    fn read_exactly(&mut self, length: u64) -> Result<Bytes, BackupError> {
        let mut data = Vec::new();
        (&mut self.input).take(length).read_to_end(&mut data)?;
        self.offset += data.len() as u64;
        if data.len() as u64 == length {
            Ok(data.into())
        } else {
            Err(BackupError::Cut { at: self.offset })
        }
    }

    /// Checks that the stream has no trailing data.
    pub(crate) fn expect_end(&mut self) -> Result<(), BackupError> {
        let mut extra = [0];
        match self.input.read(&mut extra)? {
            0 => Ok(()),
            _ => Err(BackupError::Malformed {
                at: self.offset,
                what: "unexpected data after the last part".to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_archive::{Position, Record};
    use diwan_storage_raft::LogId;
    use proptest::prelude::*;

    use super::*;
    use crate::format::{Entry, Head, Log};
    use crate::shared::SharedFile;

    fn any_log_id() -> impl Strategy<Value = LogId> {
        any::<(u64, u64)>().prop_map(|(term, index)| LogId { term, index })
    }

    fn any_part() -> impl Strategy<Value = Part> {
        let entry = (any_log_id(), any::<Option<Vec<u8>>>()).prop_map(|(id, command)| Entry {
            id,
            command: command.map(Bytes::from),
        });

        let record = any::<(u64, u32, u64, String, Vec<u8>)>().prop_map(
            |(index, number, ended_ms, id, value)| Record {
                place: Position { index, number },
                ended_ms,
                id,
                value,
            },
        );

        prop_oneof![
            any::<String>().prop_map(|node| Part::Head(Head {
                node,
                ..Head::default()
            })),
            any::<(String, u64, bool)>().prop_map(|(name, term, keeps_entries)| Part::Log(Log {
                name,
                term,
                keeps_entries,
                ..Log::default()
            })),
            any::<Vec<u8>>().prop_map(|data| Part::State(data.into())),
            proptest::collection::vec(entry, 0..5).prop_map(Part::Entries),
            proptest::collection::vec(record, 0..5).prop_map(Part::Ended),
            any::<Vec<u8>>().prop_map(|data| Part::Data(data.into())),
        ]
    }

    fn encode_parts(parts: &[Part]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut writer = PartWriter::begin(&mut out, VERSION_1).unwrap();
        parts
            .iter()
            .for_each(|part| writer.write_part(part).unwrap());
        writer.finish().unwrap();
        out
    }

    proptest! {
        #[test]
        fn parts_round_trip(parts in proptest::collection::vec(any_part(), 0..6)) {
            let data = encode_parts(&parts);
            let mut reader = PartReader::begin(&data[..]).unwrap();
            for part in parts {
                prop_assert_eq!(reader.read_part().unwrap(), part);
            }
            reader.expect_end().unwrap();
        }

        #[test]
        fn flipped_bit_is_detected(parts in proptest::collection::vec(any_part(), 1..4), place: prop::sample::Index, bit in 0..8_u32) {
            let mut data = encode_parts(&parts);
            let place = place.index(data.len());
            data[place] ^= 1_u8 << bit;
            let read = || {
                let mut reader = PartReader::begin(&data[..])?;
                for _ in &parts {
                    reader.read_part()?;
                }
                reader.expect_end()
            };
            prop_assert!(read().is_err());
        }
    }

    #[test]
    fn each_kind_of_invalid_input_has_its_own_error() {
        let data = encode_parts(&[Part::File("observe/1".to_owned())]);
        let read = |data: &[u8]| PartReader::begin(data).and_then(|mut reader| reader.read_part());

        assert!(matches!(read(b"PK\x03\x04"), Err(BackupError::Foreign)));
        let newer = read(b"DIWAN BACKUP 3\n").unwrap_err();
        assert!(newer.to_string().contains("newer release"), "{newer}");

        for length in 0..data.len() {
            let cut = read(&data[..length]).unwrap_err();
            assert!(matches!(cut, BackupError::Cut { .. }), "{length}: {cut}");
        }

        for path in ["", "/etc/passwd", "a/../../b", "a//b", "a\0"] {
            let shared = |path: &str, name: &str| {
                Part::SharedFile(SharedFile {
                    path: path.to_owned(),
                    name: name.to_owned(),
                    ..SharedFile::default()
                })
            };

            for part in [
                Part::File(path.to_owned()),
                shared(path, "a"),
                shared("a", path),
            ] {
                let outside = read(&encode_parts(&[part]));
                assert!(
                    matches!(outside, Err(BackupError::Malformed { .. })),
                    "{path:?}"
                );
            }
        }
    }
}
