//! The backup stream format: a line that names the format, then parts of
//! `u8 kind, u32 length, content, u32 checksum`.
//!
//! Each checksum is the CRC-32C of all parts so far. This detects parts that are missing, reordered
//! or taken from another backup. Integers are big-endian.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use bytes::{Buf as _, BufMut as _, Bytes};
use diwan_storage_archive::{Position, Record};
use diwan_storage_raft::LogId;
use serde::{Deserialize, Serialize};

use crate::objects::{ListedObject, ObjectStoreError, ObjectsByLog};

const NAME: &[u8] = b"DIWAN BACKUP ";
/// Format version and line break, written after the format name.
const VERSION: &[u8; 2] = b"1\n";
/// Maximum size of a part. The largest command fits together with other commands before it.
const PART_BYTES_MAX: u32 = 256 << 20;
/// Target size of a part.
pub(crate) const PART_BYTES: usize = 1 << 20;

/// Error from decoding one part of a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartError {
    #[error("unknown part kind {0}")]
    UnknownKind(u8),
    #[error("truncated list")]
    TruncatedList,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("file path is not valid UTF-8")]
    PathNotUtf8,
    #[error("invalid file path {0:?}")]
    InvalidPath(String),
}

/// Error from reading a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The stream could not be read.
    #[error("cannot read the backup: {0}")]
    Io(#[from] io::Error),
    /// The stream does not start with the backup header.
    #[error("the input is not a Diwan backup")]
    Foreign,
    /// The backup has a newer format version.
    #[error(
        "this backup was written by a newer release (format {0}); restore it with that release"
    )]
    Newer(String),
    /// The stream ends before the last part.
    #[error("the backup is truncated: it ends at byte {at}, before its last part")]
    Cut {
        /// Number of bytes read.
        at: u64,
    },
    /// The checksum of a part does not match.
    #[error("the backup is corrupt between byte {from} and byte {to}")]
    Damaged {
        /// Start offset of the part.
        from: u64,
        /// End offset of the part.
        to: u64,
    },
    /// The node could not complete the backup, for the given reason.
    #[error("the node aborted the backup: {0}")]
    Aborted(String),
    /// Files or objects that a log needs are missing or corrupt. Each item describes one.
    #[error(
        "the backup is incomplete: {}. Use another backup, or restore the remaining data with \
         `diwan restore --accept-loss`",
        .0.join(", ")
    )]
    Incomplete(Vec<String>),
    /// The objects that the backup needs could not be checked.
    #[error(
        "cannot check the objects that the backup needs: {0}. Check the AWS_* variables, or name \
         the objects' location with --tier"
    )]
    ObjectStore(#[from] ObjectStoreError),
    /// A part is invalid, of an unknown kind or out of order.
    #[error("the backup is corrupt at byte {at}: {what}")]
    Malformed {
        /// Offset in the stream.
        at: u64,
        /// Description of the problem.
        what: String,
    },
}

/// Header that describes the origin of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Head {
    /// Name of the node that was backed up.
    pub node: String,
    /// Name and version of the binary that wrote the backup.
    pub program: String,
    /// Start time of the backup, in milliseconds since the Unix epoch.
    pub began_ms: u64,
    /// The cluster-wide settings in TOML syntax, by their dotted names. A secret is a digest.
    pub settings: BTreeMap<String, String>,
    /// URL of the object storage in which each log has a directory.
    pub object_store: Option<String>,
    /// Whether the backup includes the objects of its logs as files.
    pub is_self_contained: bool,
}

/// Header of one log. Its snapshot, entries and archive records follow in that order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Log {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) keeps_entries: bool,
    pub(crate) term: u64,
    /// Index and term of the last entry in the snapshot. Both are 0 if there is no snapshot.
    pub(crate) after: (u64, u64),
    /// Index and term of the last entry.
    pub(crate) last: (u64, u64),
    pub(crate) has_archive: bool,
    /// Names of the attachments that the state needs. Earlier releases did not write this list.
    #[serde(default)]
    pub(crate) required_files: Option<Vec<String>>,
    /// The objects that the state needs. Earlier releases did not write this list.
    #[serde(default)]
    pub(crate) required_objects: Option<Vec<ListedObject>>,
}

/// Summary of a backup's content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Total {
    /// Name and last index of each log.
    pub logs: Vec<(String, u64)>,
    /// Number of log entries after the snapshots.
    pub entries: u64,
    /// Number of archive records.
    pub ended: u64,
    /// Number of trace files.
    pub files: u64,
    /// Total payload size, excluding framing.
    pub bytes: u64,
    /// Description of each missing or corrupt file. The reader of a backup determines them.
    #[serde(skip)]
    pub defects: Vec<String>,
    /// The objects that the backup needs and does not include. The reader determines them.
    #[serde(skip)]
    pub objects: ObjectsByLog,
}

/// A log entry. `command` is `None` for entries other than commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) id: LogId,
    pub(crate) command: Option<Bytes>,
}

/// A part of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Head(Head),
    Log(Log),
    State(Bytes),
    Entries(Vec<Entry>),
    Ended(Vec<Record>),
    /// Start of a file, with its path relative to the data directory.
    File(String),
    Data(Bytes),
    End(Total),
    /// The last part of a backup that has failed, with the reason.
    Aborted(String),
}

const HEAD: u8 = 1;
const LOG: u8 = 2;
const STATE: u8 = 3;
const ENTRIES: u8 = 4;
const ENDED: u8 = 5;
const FILE: u8 = 6;
const DATA: u8 = 7;
const END: u8 = 8;
const ABORTED: u8 = 9;

impl Part {
    pub(crate) fn encode(&self) -> (u8, Bytes) {
        let json = |value: serde_json::Result<Vec<u8>>| Bytes::from(value.unwrap_or_default());

        match self {
            Self::Head(head) => (HEAD, json(serde_json::to_vec(head))),
            Self::Log(log) => (LOG, json(serde_json::to_vec(log))),
            Self::State(data) => (STATE, data.clone()),
            Self::Entries(entries) => {
                let mut out = Vec::new();
                for Entry { id, command } in entries {
                    out.put_u64(id.index);
                    out.put_u64(id.term);
                    out.put_u8(command.is_some().into());
                    put_with_length(&mut out, command.as_deref().unwrap_or_default());
                }
                (ENTRIES, out.into())
            }
            Self::Ended(records) => {
                let mut out = Vec::new();
                for record in records {
                    out.put_u64(record.place.index);
                    out.put_u32(record.place.number);
                    out.put_u64(record.ended_ms);
                    put_with_length(&mut out, record.id.as_bytes());
                    put_with_length(&mut out, &record.value);
                }
                (ENDED, out.into())
            }
            Self::File(path) => (FILE, Bytes::copy_from_slice(path.as_bytes())),
            Self::Data(data) => (DATA, data.clone()),
            Self::Aborted(reason) => (ABORTED, Bytes::copy_from_slice(reason.as_bytes())),
            Self::End(total) => (END, json(serde_json::to_vec(total))),
        }
    }

    pub(crate) fn decode(kind: u8, content: Bytes) -> Result<Self, PartError> {
        Ok(match kind {
            HEAD => Self::Head(serde_json::from_slice(&content)?),
            LOG => Self::Log(serde_json::from_slice(&content)?),
            STATE => Self::State(content),
            ENTRIES => Self::Entries(decode_list(content, |rest| {
                let index = rest.try_get_u64().ok()?;
                let term = rest.try_get_u64().ok()?;
                let has_command = rest.try_get_u8().ok()? != 0;
                let command = take_with_length(rest)?;
                Some(Entry {
                    id: LogId { term, index },
                    command: has_command.then_some(command),
                })
            })?),
            ENDED => Self::Ended(decode_list(content, |rest| {
                let index = rest.try_get_u64().ok()?;
                let number = rest.try_get_u32().ok()?;
                Some(Record {
                    place: Position { index, number },
                    ended_ms: rest.try_get_u64().ok()?,
                    id: String::from_utf8(take_with_length(rest)?.into()).ok()?,
                    value: take_with_length(rest)?.into(),
                })
            })?),
            FILE => Self::File(decode_path(content)?),
            DATA => Self::Data(content),
            ABORTED => Self::Aborted(String::from_utf8_lossy(&content).into_owned()),
            END => Self::End(serde_json::from_slice(&content)?),
            other => return Err(PartError::UnknownKind(other)),
        })
    }
}

/// Encodes archive records as in a backup.
pub fn encode_records(records: Vec<Record>) -> Bytes {
    Part::Ended(records).encode().1
}

/// Decodes the output of [`encode_records`].
pub fn decode_records(content: Bytes) -> Option<Vec<Record>> {
    match Part::decode(ENDED, content) {
        Ok(Part::Ended(records)) => Some(records),
        _ => None,
    }
}

fn put_with_length(out: &mut Vec<u8>, data: &[u8]) {
    out.put_u32(u32::try_from(data.len()).unwrap_or(u32::MAX));
    out.put_slice(data);
}

fn take_with_length(rest: &mut Bytes) -> Option<Bytes> {
    let length = rest.try_get_u32().ok()? as usize;
    (length <= rest.len()).then(|| rest.split_to(length))
}

fn decode_list<T>(
    mut rest: Bytes,
    read: impl Fn(&mut Bytes) -> Option<T>,
) -> Result<Vec<T>, PartError> {
    let mut items = Vec::new();
    while !rest.is_empty() {
        items.push(read(&mut rest).ok_or(PartError::TruncatedList)?);
    }
    Ok(items)
}

/// Decodes a relative path and checks that it cannot escape the data directory.
fn decode_path(content: Bytes) -> Result<String, PartError> {
    let path = String::from_utf8(content.into()).map_err(|_| PartError::PathNotUtf8)?;
    let is_plain_name = |name: &str| !name.is_empty() && name != "." && name != "..";
    if path.split('/').all(is_plain_name) && !path.contains('\0') {
        Ok(path)
    } else {
        Err(PartError::InvalidPath(path))
    }
}

/// Writer of a backup stream.
pub(crate) struct PartWriter<W> {
    out: W,
    sum: u32,
}

impl<W: Write> PartWriter<W> {
    pub(crate) fn begin(mut out: W) -> io::Result<Self> {
        out.write_all(NAME)?;
        out.write_all(VERSION)?;
        Ok(Self { out, sum: 0 })
    }

    pub(crate) fn write_part(&mut self, part: &Part) -> io::Result<()> {
        let (kind, content) = part.encode();
        let length = u32::try_from(content.len()).ok();
        let length = length.filter(|length| *length <= PART_BYTES_MAX);
        let length = length.ok_or_else(|| {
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
    input: R,
    sum: u32,
    pub(crate) offset: u64,
}

impl<R: Read> PartReader<R> {
    pub(crate) fn begin(mut input: R) -> Result<Self, BackupError> {
        let mut name = Vec::new();
        let length = NAME.len() + VERSION.len();
        (&mut input).take(length as u64).read_to_end(&mut name)?;
        let version = name.strip_prefix(NAME).ok_or(BackupError::Foreign)?;
        if version != VERSION {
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
    use proptest::prelude::*;

    use super::*;

    fn any_log_id() -> impl Strategy<Value = LogId> {
        any::<(u64, u64)>().prop_map(|(term, index)| LogId { term, index })
    }

    fn any_part() -> impl Strategy<Value = Part> {
        let entry = (any_log_id(), any::<Option<Vec<u8>>>()).prop_map(|(id, command)| Entry {
            id,
            command: command.map(Bytes::from),
        });

        let record = any::<(u64, u32, u64, String, Vec<u8>)>();
        let record = record.prop_map(|(index, number, ended_ms, id, value)| Record {
            place: Position { index, number },
            ended_ms,
            id,
            value,
        });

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
        let mut writer = PartWriter::begin(&mut out).unwrap();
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
        let newer = read(b"DIWAN BACKUP 2\n").unwrap_err();
        assert!(newer.to_string().contains("newer release"), "{newer}");

        for length in NAME.len() + 2..data.len() {
            let cut = read(&data[..length]).unwrap_err();
            assert!(matches!(cut, BackupError::Cut { .. }), "{length}: {cut}");
        }

        for path in ["", "/etc/passwd", "a/../../b", "a//b", "a\0"] {
            let outside = read(&encode_parts(&[Part::File(path.to_owned())]));
            assert!(
                matches!(outside, Err(BackupError::Malformed { .. })),
                "{path:?}"
            );
        }
    }
}
