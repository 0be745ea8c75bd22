//! Detects corrupt and missing files of a write-ahead log.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use diwan_storage_wal::{Error, OsDirectory};

use super::damage::{Damage, DamageKind};

const MARKER_PREFIX: &str = ".reached-";

/// Returns the damage that an error of the write-ahead log in `directory` shows, if any.
pub(crate) fn wal_damage(directory: &Path, error: &Error) -> Option<Damage> {
    let (file, problem) = match error {
        Error::Corrupt {
            file, offset, what, ..
        } => (file, format!("{what} (byte {offset})")),
        Error::Io { file, source, .. } => (file, super::checksum::describe_damage(source)?),
        _ => return None,
    };

    Some(Damage {
        owner: "write-ahead log".to_owned(),
        file: directory.join(file),
        kind: DamageKind::WriteAheadLog,
        problem,
    })
}

/// An empty file whose name records the newest segment that holds durable data.
///
/// Without it, a log that has lost its last file would look like a complete, shorter log. The
/// marker may lag, so it is never synced, and releases that ignore it do no harm.
pub(crate) struct TailMarker {
    directory: PathBuf,
    segment: u64,
}

impl TailMarker {
    pub(crate) fn read(directory: &Path) -> Self {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let segments = entries.filter_map(|entry| {
            entry
                .file_name()
                .to_str()?
                .strip_prefix(MARKER_PREFIX)?
                .parse()
                .ok()
        });

        Self {
            directory: directory.to_owned(),
            segment: segments.max().unwrap_or(0),
        }
    }

    /// Fails if the log in `directory` ends before the recorded segment.
    pub(crate) fn check(&self, directory: &OsDirectory) -> Result<(), Error> {
        match diwan_storage_wal::newest_segment(directory) {
            Some(newest) if newest < self.segment => Err(Error::Corrupt {
                file: self.directory.display().to_string(),
                segment: self.segment,
                offset: 0,
                what: "the file with the end of the log is missing".to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Records that `segment` holds durable data.
    pub(crate) fn advance(&mut self, segment: u64) {
        if segment <= self.segment {
            return;
        }

        let path_of = |segment: u64| self.directory.join(format!("{MARKER_PREFIX}{segment}"));
        let recorded = fs::rename(path_of(self.segment), path_of(segment))
            .or_else(|_| File::create(path_of(segment)).map(drop));
        if let Err(error) = recorded {
            tracing::warn!(%error, "cannot record the newest file of the write-ahead log");
        }
        self.segment = segment;
    }
}
