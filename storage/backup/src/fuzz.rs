//! Fuzz target for the formats of backups and uploads.

use std::io::Read;

use bytes::Bytes;
use diwan_storage_archive::{Position, Record};
use diwan_storage_raft::LogId;

use crate::error::BackupError;
use crate::format::{Entry, Head, Log, Part, Total};
use crate::framing::{PartWriter, VERSION_2};
use crate::roll_forward::{LogEnd, RollForward, Until};
use crate::shared::{FileStore, SharedFile, SharedFiles};
use crate::upload::{Mark, Origin, UploadHead};

const LOG: &str = "tx";

/// A directory in which every file has the same content.
struct UniformStore<'a>(&'a [u8]);

impl FileStore for UniformStore<'_> {
    fn open(&self, _: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        Ok(Box::new(self.0))
    }
}

/// Checks that arbitrary bytes never cause a panic, either as a whole backup or upload, or as one
/// part of them with a valid checksum.
pub fn fuzz_backup(data: &[u8]) {
    read_as_backup_and_upload(data);

    let Some((kind, content)) = data.split_first() else {
        return;
    };
    let Ok(part) = Part::decode(*kind, Bytes::copy_from_slice(content)) else {
        return;
    };

    for mut parts in [backup_parts(), upload_parts()] {
        let same_kind = parts.iter_mut().find(|other| other.encode().0 == *kind);
        if let Some(same_kind) = same_kind {
            *same_kind = part.clone();
            read_as_backup_and_upload(&encode_parts(&parts));
        }
    }
}

fn read_as_backup_and_upload(data: &[u8]) {
    let store = UniformStore(data);
    let _ = crate::verify_backup(data, |_| None, SharedFiles::In(&store));

    let ends = [(LOG.to_owned(), LogEnd::default())].into();
    let mut logs = RollForward::new(Origin::default(), ends, Until::Time(1));
    let _ = logs.read_upload(&store, "upload", Until::Time(1), |_, _| {
        Ok::<(), BackupError>(())
    });
}

/// Returns the fuzz seeds: a backup and an upload with every kind of part, and each part's content.
pub fn backup_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for parts in [backup_parts(), upload_parts()] {
        seeds.push(encode_parts(&parts));
        seeds.extend(parts.iter().map(|part| {
            let (kind, content) = part.encode();
            [&[kind], &content[..]].concat()
        }));
    }
    seeds
}

fn encode_parts(parts: &[Part]) -> Vec<u8> {
    let mut out = Vec::new();
    // Writing to a `Vec` cannot fail.
    if let Ok(mut writer) = PartWriter::begin(&mut out, VERSION_2) {
        for part in parts {
            let _ = writer.write_part(part);
        }
    }
    out
}

fn log_parts() -> [Part; 2] {
    let log = Log {
        name: LOG.to_owned(),
        last: (1, 1),
        ..Log::default()
    };
    let entry = Entry {
        id: LogId { term: 1, index: 1 },
        command: Some(Bytes::from_static(b"command")),
    };
    [Part::Log(log), Part::Entries(vec![entry])]
}

fn backup_parts() -> Vec<Part> {
    let [log, entries] = log_parts();
    let record = Record {
        place: Position {
            index: 1,
            number: 0,
        },
        id: "10.0.0.1:8091:1".to_owned(),
        ended_ms: 1,
        value: b"value".to_vec(),
    };
    let shared_file = SharedFile {
        path: "groups/mq/attached/1.seg".to_owned(),
        name: "segments/1.seg".to_owned(),
        bytes: 9,
        checksum: 1,
    };

    vec![
        Part::Head(Head::default()),
        log,
        entries,
        Part::Ended(vec![record]),
        Part::SharedFile(shared_file),
        Part::File("observe/1".to_owned()),
        Part::Data(Bytes::from_static(b"data")),
        Part::End(Total::default()),
    ]
}

fn upload_parts() -> Vec<Part> {
    let [log, entries] = log_parts();
    let mark = Mark {
        indexes: [(LOG.to_owned(), 1)].into(),
        ..Mark::default()
    };
    let head = UploadHead {
        marks: vec![mark],
        ..UploadHead::default()
    };

    vec![
        Part::Upload(head),
        log,
        entries,
        Part::End(Total::default()),
    ]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn changed_seeds_cause_no_panic(
            seed: prop::sample::Index,
            position: prop::sample::Index,
            byte: u8,
        ) {
            let mut data = seed.get(&backup_seeds()).clone();
            *position.get_mut(&mut data) = byte;
            fuzz_backup(&data);
        }
    }
}
