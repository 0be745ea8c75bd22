//! The blocking work on the destination: writing and verifying a backup and its segments.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_storage_backup::{
    BackupError, FileStore, Mark, Origin, SharedFile, SharedFileState, SharedFiles, read_decrypted,
    verify_backup, write_encrypted,
};

use super::name::BackupName;
use super::record::{Attempt, Record};
use super::record_store::RecordError;
use super::retention::Manifest;
use super::store::{EncryptedStore, Store};
use super::worker::{Outcome, Progress, ProgressReader, ProgressWriter};
use super::{ScheduledBackups, retention, source};
use crate::backup::{CHUNK_BYTES, record_completion};
use crate::roles::machine_with_files;

/// Maximum time to wait for a leader that confirms the record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);
const RECORD_RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error("backup.destination: {0}")]
    Destination(#[from] io::Error),
    #[error("cannot copy the node's data: {0}")]
    Source(io::Error),
    #[error("the backup is invalid: {0}")]
    Invalid(BackupError),
    #[error("cannot read the state of the scheduled backups: {0}")]
    Record(#[from] RecordError),
    #[error("the leader has abandoned this attempt")]
    Abandoned,
    #[error(transparent)]
    Incomplete(RecordError),
}

/// The context of one task of the worker.
pub(super) struct DestinationTask {
    pub(super) backups: Arc<ScheduledBackups>,
    /// The name of the cluster's directory.
    pub(super) cluster: String,
    pub(super) progress: Progress,
}

impl DestinationTask {
    /// Deletes the drafts that crashes have left.
    pub(super) fn sweep(self) {
        let sweep = || -> Result<(), AttemptError> {
            let store = self.backups.open_store(&self.cluster)?;
            let files = store.list()?;
            self.discard_abandoned_drafts(&*store, &files, &self.read_record()?);
            Ok(())
        };
        self.report_cleanup(sweep());
    }

    /// Executes an attempt, and sets its outcome.
    pub(super) fn back_up(self, attempt: &Attempt) {
        if let Err(error) = self.try_back_up(attempt) {
            self.progress.finish(Outcome::Failed(error.to_string()));
        }
    }

    fn try_back_up(&self, attempt: &Attempt) -> Result<(), AttemptError> {
        let has_all_logs = self.backups.records.check_has_all_logs();
        has_all_logs.map_err(AttemptError::Incomplete)?;

        let store = &*self.backups.open_store(&self.cluster)?;
        let files = store.list()?;
        let record = self.read_record()?;

        // The destination may be full because of these files.
        self.discard_abandoned_drafts(store, &files, &record);
        if let Some(newest) = record.newest {
            self.delete_expired_backups(store, &files, newest);
        }

        // An earlier file may need the very uploads that are missing or corrupt.
        let unrecorded = match record.defect {
            Some(_) => None,
            None => self.find_unrecorded_backup(store, &files, attempt)?,
        };
        let name = match unrecorded {
            Some(name) => name,
            None => {
                let written = self.write_backup(store, attempt);
                if written.is_err() {
                    self.report_cleanup(store.discard_draft(&attempt.name.to_string()));
                }
                written?;
                attempt.name
            }
        };

        // No other attempt starts before this one has its outcome.
        self.report_cleanup(self.apply_retention(store, attempt, name));
        record_completion(&self.backups.sources.data);
        self.progress.finish(Outcome::Completed(name));
        Ok(())
    }

    fn apply_retention(
        &self,
        store: &dyn Store,
        attempt: &Attempt,
        verified: BackupName,
    ) -> Result<(), AttemptError> {
        let files = store.list()?;
        let backups = self.delete_expired_backups(store, &files, verified);
        if !backups.contains(&verified) {
            return Ok(());
        }

        self.check_is_current(attempt)?;
        Ok(self.delete_unneeded_files(store, &files, &backups)?)
    }

    /// If this node was cut off, another one may be making the same backup.
    fn check_is_current(&self, attempt: &Attempt) -> Result<(), AttemptError> {
        if self.read_record()?.attempt.as_ref() == Some(attempt) {
            Ok(())
        } else {
            Err(AttemptError::Abandoned)
        }
    }

    fn with_keys<'a>(&'a self, store: &'a dyn Store) -> EncryptedStore<'a> {
        let keys = self.backups.settings.keys.as_deref();
        EncryptedStore { store, keys }
    }

    /// Returns the current record. It waits for a leader, so that an election fails no backup.
    fn read_record(&self) -> Result<Record, AttemptError> {
        let started = Instant::now();
        loop {
            self.progress.advance()?;
            let record = self
                .backups
                .runtime
                .block_on(self.backups.records.read_current());
            if record.is_ok() || started.elapsed() > RECORD_TIMEOUT {
                return Ok(record?);
            }
            std::thread::sleep(RECORD_RETRY_INTERVAL);
        }
    }

    /// Returns a valid backup that an earlier attempt has published just before it was interrupted.
    fn find_unrecorded_backup(
        &self,
        store: &dyn Store,
        files: &[String],
        attempt: &Attempt,
    ) -> Result<Option<BackupName>, AttemptError> {
        let newest = retention::complete_backups(files).first().copied();
        let Some(name) = newest.filter(|name| name.sequence >= attempt.name.sequence) else {
            return Ok(None);
        };

        let segments = ProgressStore {
            store: self.with_keys(store),
            progress: &self.progress,
        };
        match self.verify_published(store, name, SharedFiles::In(&segments)) {
            Err(AttemptError::Invalid(_)) => Ok(None),
            verified => verified.map(|()| Some(name)),
        }
    }

    /// Writes, verifies and publishes a new backup.
    fn write_backup(&self, store: &dyn Store, attempt: &Attempt) -> Result<(), AttemptError> {
        let mut draft = store.create_draft(&attempt.name.to_string())?;
        let mut manifest = Manifest {
            first_upload: attempt.first_upload,
            ..Manifest::default()
        };
        let origin = Origin {
            cluster: self.cluster.clone(),
            first_upload: attempt.first_upload,
            mark: Mark::default(),
        };

        let mut on_segment = |segment: SharedFile, file| {
            self.store_segment(store, &segment, file)?;
            manifest.segments.insert(segment.name);
            Ok(())
        };
        let content = source::start_backup(
            &self.backups,
            origin,
            &self.progress,
            draft.is_on_data_disk(),
            &mut on_segment,
        );
        let content = content.map_err(AttemptError::Source)?;
        let keys = self.backups.settings.keys.as_deref();
        write_encrypted(keys, &mut draft, |out| copy_and_verify(content, out))?;

        let stored_content = draft.read_back()?;
        let is_verified = stored_content.is_some();
        if let Some(stored_content) = stored_content {
            self.verify_stored(stored_content, SharedFiles::Verified)?;
        }

        let plain_store = EncryptedStore { store, keys: None };
        plain_store.write_file(&attempt.name.manifest_file(), |out| {
            out.write_all(&serde_json::to_vec(&manifest)?)
        })?;

        self.check_is_current(attempt)?;
        draft.publish()?;

        if is_verified {
            Ok(())
        } else {
            self.verify_published(store, attempt.name, SharedFiles::Verified)
        }
    }

    /// Copies a segment, unless the destination has an intact copy. An existing copy is read each
    /// time, because the backups that could replace a damaged one are about to expire.
    fn store_segment(&self, store: &dyn Store, segment: &SharedFile, file: File) -> io::Result<()> {
        let store = self.with_keys(store);
        let read_copy = || {
            let state = segment.read(&store, |_| self.progress.advance().map_err(BackupError::Io));
            state.map_err(io::Error::other)
        };

        let name = &segment.name;
        match read_copy() {
            Ok(SharedFileState::Intact) => return Ok(()),
            Ok(SharedFileState::Missing) => {}
            Ok(SharedFileState::Corrupt) => tracing::warn!(name, "replacing a corrupt segment"),
            Err(error) => tracing::warn!(name, %error, "replacing an unreadable segment"),
        }

        store.write_file(name, |out| {
            let progress = &self.progress;
            let mut content = BufReader::with_capacity(CHUNK_BYTES, file);
            io::copy(&mut content, &mut ProgressWriter { out, progress }).map(drop)
        })?;

        if read_copy()? != SharedFileState::Intact {
            return Err(io::Error::other(format!("the new copy {name} is corrupt")));
        }
        Ok(())
    }

    /// Reads a published backup, and deletes it if it is invalid.
    fn verify_published(
        &self,
        store: &dyn Store,
        name: BackupName,
        segments: SharedFiles<'_>,
    ) -> Result<(), AttemptError> {
        let verified = self.verify_stored(store.open(&name.to_string())?, segments);

        // Another member may have written it with a key that this one does not have yet.
        if let Err(AttemptError::Invalid(error)) = &verified
            && !matches!(error, BackupError::MissingKey | BackupError::WrongKey)
        {
            tracing::warn!(%name, %error, "deleting a new scheduled backup that is invalid");
            self.report_cleanup(store.delete(&name.to_string()));
        }
        verified
    }

    fn verify_stored(
        &self,
        content: impl Read,
        segments: SharedFiles<'_>,
    ) -> Result<(), AttemptError> {
        let content = ProgressReader {
            input: content,
            progress: &self.progress,
        };
        let content = BufReader::with_capacity(CHUNK_BYTES, content);

        let verified = read_decrypted(self.backups.settings.keys.as_deref(), content)
            .and_then(|content| verify_backup(content, machine_with_files, segments));
        match verified {
            Ok(_) => Ok(()),
            Err(BackupError::Io(error)) => Err(AttemptError::Destination(error)),
            Err(error @ BackupError::InFile { .. }) => Err(io::Error::other(error).into()),
            Err(error) => Err(AttemptError::Invalid(error)),
        }
    }
}

/// A store that reports each read as progress.
struct ProgressStore<'a> {
    store: EncryptedStore<'a>,
    progress: &'a Progress,
}

impl FileStore for ProgressStore<'_> {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        Ok(Box::new(ProgressReader {
            input: self.store.open(name)?,
            progress: self.progress,
        }))
    }
}

/// Copies a backup to `out`, and verifies it on the way.
fn copy_and_verify(content: impl Read, mut out: impl Write) -> Result<(), AttemptError> {
    let mut has_write_failed = false;
    let content = InspectingReader {
        input: content,
        inspect: |bytes: &[u8]| {
            out.write_all(bytes)
                .inspect_err(|_| has_write_failed = true)
        },
    };
    let verified = verify_backup(
        BufReader::with_capacity(CHUNK_BYTES, content),
        machine_with_files,
        SharedFiles::Verified,
    );

    match verified {
        Ok(_) => Ok(()),
        Err(BackupError::Io(error)) if has_write_failed => Err(AttemptError::Destination(error)),
        Err(BackupError::Io(error)) => Err(AttemptError::Source(error)),
        Err(BackupError::Aborted(reason)) => Err(AttemptError::Source(io::Error::other(reason))),
        Err(error) => Err(AttemptError::Invalid(error)),
    }
}

/// Passes everything that it reads to a function, whose error fails the read.
struct InspectingReader<R, F> {
    input: R,
    inspect: F,
}

impl<R: Read, F: FnMut(&[u8]) -> io::Result<()>> Read for InspectingReader<R, F> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(out)?;
        (self.inspect)(&out[..count])?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_destination_and_a_truncated_backup_have_their_own_errors() {
        let truncated = b"DIWAN BACKUP 1\n".as_slice();

        let error = copy_and_verify(truncated, [0_u8; 4].as_mut_slice()).unwrap_err();
        assert!(matches!(error, AttemptError::Destination(_)), "{error}");

        let error = copy_and_verify(truncated, io::sink()).unwrap_err();
        assert!(matches!(error, AttemptError::Invalid(_)), "{error}");
    }
}
