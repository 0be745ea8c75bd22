//! Converts the lines of release 0.3.0 and earlier, which have no hashes. After a rollback of an
//! upgrade, a file has both kinds of lines.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use diwan_wire_admin::node::AuditEntry;
use jiff::Timestamp;
use ring::digest::{SHA256, digest};

use super::chain_file::{ChainEnd, read_lines};
use super::line::{Line, strip_braces};

/// A line with a wrong hash is not converted, because that would hide its damage.
fn is_unchained(line: &str) -> bool {
    line.starts_with(r#"{"time":"#)
}

pub(super) fn has_unchained_lines(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| read_lines(file).any(|line| is_unchained(&line)))
}

/// Returns the unchained lines of a file as one chain. The same file always gives the same lines,
/// so an interrupted conversion can be repeated.
pub(super) fn chain_lines(file: File, node: &str) -> impl Iterator<Item = String> {
    let mut last: Option<ChainEnd> = None;

    read_lines(file)
        .filter(|line| is_unchained(line))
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

pub(super) fn remove_unchained_lines(path: &Path) -> io::Result<()> {
    let mut rest = read_lines(File::open(path)?)
        .filter(|line| !is_unchained(line))
        .peekable();
    if rest.peek().is_none() {
        return fs::remove_file(path);
    }

    let draft_path = path.with_extension("part");
    let mut options = OpenOptions::new();
    let draft = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&draft_path)?;
    let mut out = BufWriter::new(&draft);
    rest.try_for_each(|line| out.write_all(line.as_bytes()))?;
    out.flush()?;
    diwan_core_directories::replace_durably(&draft, &draft_path, path)
}
