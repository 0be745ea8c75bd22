//! Uploads: the entries that all logs have committed since the previous upload.
//!
//! An upload has the framing of a backup. Its header is followed by each log with its entries.
//!
//! The entries do not determine a moment by themselves: log time lags after an outage, and only
//! some logs have a wall time. The header therefore lists [`Mark`]s, which one clock has dated.

use std::collections::BTreeMap;
use std::io::{self, Write};

use diwan_storage_raft::LogId;
use diwan_storage_runtime::LogReader;
use serde::{Deserialize, Serialize};

use crate::digest::Digesting;
use crate::format::{Entry, Log, PART_BYTES, Part, Total};
use crate::framing::{PartWriter, VERSION_2};

/// The index of one entry in each log, by the name of the log.
pub type LogIndexes = BTreeMap<String, u64>;

/// The ends of all logs at one moment. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Every write that was acknowledged before this time is included.
    pub started_ms: u64,
    /// No write that was made after this time is included.
    pub ended_ms: u64,
    /// The last included entry of each log.
    pub indexes: LogIndexes,
}

/// Identifies an upload. After a gap in the entries, a new chain of uploads starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UploadId {
    /// The number of the chain, from 1.
    pub chain: u64,
    /// The position in the chain, from 1.
    pub number: u64,
}

/// The position of a scheduled backup among its cluster's uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Identifies the cluster and its epoch.
    pub cluster: String,
    /// An upload that starts at or before the backup, unless uploads were disabled.
    pub first_upload: Option<UploadId>,
    /// The moment of the backup. The writer of the backup sets it.
    pub mark: Mark,
}

/// Identifies the content of an upload, for the upload that follows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadLink {
    /// Name of the file, relative to the cluster's directory.
    pub name: String,
    /// The hash of its content before encryption, in hexadecimal.
    pub sha256: String,
}

/// Header of an upload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadHead {
    /// Identifies the cluster and its epoch.
    pub cluster: String,
    /// The moments that can be restored, oldest first. The upload ends at the last one.
    pub marks: Vec<Mark>,
    /// The upload before this one. Release 0.3.0 does not write it.
    #[serde(default)]
    pub previous: Option<UploadLink>,
    /// New lines of the audit log, each with its time in milliseconds since the Unix epoch.
    #[serde(default)]
    pub audit_lines: Vec<(u64, String)>,
}

/// The entries of one log that an upload contains.
pub struct UploadedLog {
    /// Name of the log.
    pub name: String,
    /// The entry before the first one.
    pub after: LogId,
    /// Index of the last entry.
    pub last_index: u64,
    /// The source of the entries.
    pub reader: LogReader,
}

/// Writes an upload, and returns its [hash](UploadLink::sha256). Blocks, so it needs a dedicated thread.
///
/// # Errors
///
/// Fails if a log no longer has its entries, or if the disk or `out` fails.
pub fn write_upload(head: UploadHead, logs: &[UploadedLog], out: impl Write) -> io::Result<String> {
    let mut out = Digesting::new(out);
    let mut writer = PartWriter::begin(&mut out, VERSION_2)?;
    writer.write_part(&Part::Upload(head))?;

    for log in logs {
        writer.write_part(&Part::Log(Log {
            name: log.name.clone(),
            after: (log.after.index, log.after.term),
            // The reader takes the term from the last entry.
            last: (log.last_index, 0),
            ..Log::default()
        }))?;

        let mut next_index = log.after.index + 1;
        while next_index <= log.last_index {
            let entries = log
                .reader
                .entries(next_index, log.last_index, PART_BYTES as u64);
            let entries = entries.map_err(io::Error::other)?;

            next_index += entries.len() as u64;
            let entries = entries.into_iter().map(Entry::from);
            writer.write_part(&Part::Entries(entries.collect()))?;
        }
    }

    writer.write_part(&Part::End(Total::default()))?;
    writer.finish()?;
    Ok(out.sha256())
}
