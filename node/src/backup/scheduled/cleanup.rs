//! Deletes the drafts that crashes have left, and the files that `retention` selects.
//!
//! A failed deletion does not fail a backup, because a bucket may forbid deletions.

use std::io::{self, BufReader};
use std::sync::atomic::Ordering::Relaxed;

use super::attempt::DestinationTask;
use super::name::BackupName;
use super::record::Record;
use super::retention::{self, Manifest};
use super::store::Store;

impl DestinationTask {
    /// `record` must have been read after `files`.
    pub(super) fn discard_abandoned_drafts(
        &self,
        store: &dyn Store,
        files: &[String],
        record: &Record,
    ) {
        let own_node = &self.backups.sources.name;
        let chain = self.backups.records.read_local_chain(record);
        let next_upload = chain.map(|chain| chain.next);

        let attempt = record.attempt.as_ref();
        for file in retention::abandoned_drafts(files, attempt, next_upload, own_node) {
            tracing::info!(file, "deleting an unfinished file of a scheduled backup");
            let discarded = self
                .progress
                .advance()
                .and_then(|()| store.discard_draft(file));
            self.report_cleanup(discarded);
        }
    }

    /// Deletes the backups that `verified` replaces. Returns the backups among `files` that remain.
    pub(super) fn delete_expired_backups(
        &self,
        store: &dyn Store,
        files: &[String],
        verified: BackupName,
    ) -> Vec<BackupName> {
        let mut remaining = retention::complete_backups(files);

        for name in retention::expired_backups(files, verified, self.backups.settings.keep) {
            tracing::info!(%name, "deleting an expired scheduled backup");
            match self.delete_file(store, &name.to_string()) {
                Ok(()) => remaining.retain(|backup| *backup != name),
                failure => self.report_cleanup(failure),
            }
        }
        remaining
    }

    /// Deletes the segments, uploads and manifests among `files` that none of `backups` needs. No
    /// other attempt may be running, because its files have no backup yet.
    pub(super) fn delete_unneeded_files(
        &self,
        store: &dyn Store,
        files: &[String],
        backups: &[BackupName],
    ) -> io::Result<()> {
        // Without one of the manifests, any file may be needed.
        let mut kept = Vec::new();
        for name in backups {
            self.progress.advance()?;
            kept.push((*name, read_manifest(store, *name)?));
        }

        for file in retention::unneeded_files(files, &kept, self.backups.settings.keep) {
            self.delete_file(store, file)?;
        }
        Ok(())
    }

    fn delete_file(&self, store: &dyn Store, file: &str) -> io::Result<()> {
        self.progress.advance()?;
        store.delete(file)
    }

    pub(super) fn report_cleanup(&self, result: Result<(), impl std::fmt::Display>) {
        if let Err(error) = result {
            self.backups.cleanup_failures.fetch_add(1, Relaxed);
            tracing::warn!(%error, "cannot clean up the scheduled backups");
        }
    }
}

pub(super) fn read_manifest(store: &dyn Store, name: BackupName) -> io::Result<Manifest> {
    let file = name.manifest_file();
    serde_json::from_reader(BufReader::new(store.open(&file)?)).map_err(|error| {
        let kind = error.io_error_kind().unwrap_or(io::ErrorKind::InvalidData);
        io::Error::new(kind, format!("{file}: {error}"))
    })
}
