//! Converts the audit log of release 0.3.0 and earlier, whose lines have no hashes.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use diwan_wire_admin::node::AuditEntry;
use jiff::Timestamp;
use ring::digest::{SHA256, digest};

use super::chain_file::{ChainEnd, read_lines};
use super::line::{Line, strip_braces};

const LINE_START: &[u8; 8] = br#"{"time":"#;

/// A file whose hashes are all wrong is not converted, because that would hide its damage.
pub(super) fn is_unchained(file: &File) -> bool {
    let mut start = [0; LINE_START.len()];
    file.read_exact_at(&mut start, 0).is_ok() && start == *LINE_START
}

/// Returns the entries in `files` as one chain. The same files always give the same lines, so an
/// interrupted conversion can be repeated.
pub(super) fn chain_lines(files: Vec<File>, node: &str) -> impl Iterator<Item = String> {
    let mut last: Option<ChainEnd> = None;

    files
        .into_iter()
        .flat_map(read_lines)
        .filter_map(move |json| {
            let entry: AuditEntry = serde_json::from_str(&json).ok()?;
            let time_us = entry.time.parse().map_or(0, Timestamp::as_microsecond);
            let previous = last.get_or_insert_with(|| {
                let id = digest(&SHA256, format!("{node} {json}").as_bytes());
                ChainEnd {
                    chain: format!("earlier-{}", hex::encode(&id.as_ref()[..8])),
                    ..ChainEnd::default()
                }
            });

            let line = Line {
                sequence: time_us.cast_unsigned().max(previous.sequence + 1),
                chain: &previous.chain,
                previous: &previous.hash,
                node,
                fields: strip_braces(&json)?,
            };
            let text = line.encode();
            *previous = ChainEnd::of(Line::decode(&text)?);
            Some(text)
        })
}
