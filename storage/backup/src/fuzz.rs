//! Fuzz target for the backup format.

use bytes::Bytes;
use diwan_storage_archive::{Position, Record};
use diwan_storage_raft::LogId;

use crate::format::{Entry, Head, Log, Part, PartWriter, Total};

/// Checks that arbitrary bytes never cause a panic, either as a whole backup or as the content of a
/// part with a valid checksum.
pub fn fuzz_backup(data: &[u8]) {
    let _ = crate::verify_backup(data, |_| None);
    if let Some((kind, content)) = data.split_first() {
        let _ = Part::decode(*kind, Bytes::copy_from_slice(content));
    }
}

/// Returns the fuzz seeds: a backup with every kind of part, and the content of each part.
pub fn backup_seeds() -> Vec<Vec<u8>> {
    let parts = [
        Part::Head(Head::default()),
        Part::Log(Log {
            name: "tx".to_owned(),
            last: (1, 1),
            ..Log::default()
        }),
        Part::Entries(vec![Entry {
            id: LogId { term: 1, index: 1 },
            command: Some(Bytes::from_static(b"command")),
        }]),
        Part::Ended(vec![Record {
            place: Position {
                index: 1,
                number: 0,
            },
            id: "10.0.0.1:8091:1".to_owned(),
            ended_ms: 1,
            value: b"value".to_vec(),
        }]),
        Part::File("observe/1".to_owned()),
        Part::Data(Bytes::from_static(b"data")),
        Part::End(Total::default()),
    ];

    let mut backup = Vec::new();
    // Writing to a `Vec` cannot fail.
    if let Ok(mut writer) = PartWriter::begin(&mut backup) {
        for part in &parts {
            let _ = writer.write_part(part);
        }
    }

    let contents = parts.iter().map(|part| {
        let (kind, content) = part.encode();
        [&[kind], &content[..]].concat()
    });
    contents.chain([backup]).collect()
}
