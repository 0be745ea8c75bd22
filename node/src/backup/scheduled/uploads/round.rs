//! The blocking work on the destination: inspecting its head, and appending an upload.
//!
//! A reverted disk or a clone has the cluster's ID and its record, so it would continue the same
//! directory. Both histories then claim one position in the chain. The node therefore looks for
//! other uploads at that position before and after it writes, and compares them with its own logs.

use std::io::ErrorKind::{InvalidData, NotFound};
use std::io::{self, BufReader, BufWriter};
use std::sync::Arc;

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::{
    FileStore as _, Mark, SHARED_DIRECTORY, UploadHead, UploadId, UploadLink, UploadedLog,
    compare_upload, write_upload,
};

use super::inspection::{Finding, first_inspected_upload, inspect_backups, inspect_uploads};
use super::{Chain, open_logs, take_mark};
use crate::backup::CHUNK_BYTES;
use crate::backup::scheduled::ScheduledBackups;
use crate::backup::scheduled::cleanup::read_manifest;
use crate::backup::scheduled::name::{UPLOAD_DIRECTORY, UploadName, upload_prefix};
use crate::backup::scheduled::record::Record;
use crate::backup::scheduled::retention::{Manifest, complete_backups};
use crate::backup::scheduled::source::DiskReserve;
use crate::backup::scheduled::store::{Draft, EncryptedStore, Store};
use crate::backup::scheduled::worker::{Progress, ProgressReader, ProgressWriter};

/// Maximum size of the audit lines in one upload. The rest follows in the next ones.
const AUDIT_BYTES_MAX: usize = 4 << 20;

/// The content of an upload.
pub(super) struct NewEntries {
    pub(super) marks: Vec<Mark>,
    pub(super) logs: Vec<UploadedLog>,
}

/// The context of one round on the worker.
pub(super) struct Round {
    pub(super) backups: Arc<ScheduledBackups>,
    pub(super) store: Arc<dyn Store>,
    pub(super) progress: Progress,
    /// The record and the chain were read before the round.
    pub(super) record: Record,
    pub(super) chain: Option<Chain>,
    /// The manifest of the newest backup. Without it, the inspection is a full one, which reads it
    /// and looks for all of the backup's segments and uploads.
    pub(super) manifest: Option<Arc<Manifest>>,
}

/// The result of a round that could list the directory.
pub(super) struct Report {
    pub(super) finding: Finding,
    pub(super) has_backups: bool,
    pub(super) manifest: Arc<Manifest>,
    pub(super) outcome: io::Result<Outcome>,
}

pub(super) enum Outcome {
    Unchanged,
    /// The destination has the next upload, and this is the chain after it.
    Advanced(Chain),
    /// The node no longer has the entries with which the chain continues.
    Gap,
    /// Only another history of the cluster can have written this file.
    Foreign(String),
}

impl Round {
    pub(super) fn run(&self, entries: Option<NewEntries>) -> io::Result<Report> {
        let backups = complete_backups(&self.store.list_children()?);
        let mut finding = inspect_backups(&self.record, &backups);

        let manifest = match &self.manifest {
            Some(manifest) => manifest.clone(),
            None => Arc::new(self.inspect_manifest(&mut finding)?),
        };

        let outcome = match (&finding, &self.chain) {
            (Finding::Foreign(file), _) => Ok(Outcome::Foreign(file.clone())),
            (_, Some(chain)) => self.continue_chain(chain, &manifest, entries, &mut finding),
            (_, None) => Ok(Outcome::Unchanged),
        };
        Ok(Report {
            finding,
            has_backups: !backups.is_empty(),
            manifest,
            outcome,
        })
    }

    /// Reads the manifest of the newest backup, and looks for its segments.
    fn inspect_manifest(&self, finding: &mut Finding) -> io::Result<Manifest> {
        let Some(newest) = self
            .record
            .newest
            .filter(|_| *finding == Finding::Consistent)
        else {
            return Ok(Manifest::default());
        };

        self.progress.advance()?;
        let manifest = match read_manifest(&*self.store, newest) {
            Err(error) if [NotFound, InvalidData].contains(&error.kind()) => {
                *finding = Finding::Missing(newest.manifest_file());
                return Ok(Manifest::default());
            }
            manifest => manifest?,
        };

        let mut missing = manifest.segments.clone();
        if !missing.is_empty() {
            self.progress.advance()?;
            for segment in self.store.list_after(SHARED_DIRECTORY, SHARED_DIRECTORY)? {
                missing.remove(&segment);
            }
        }
        if let Some(segment) = missing.pop_first() {
            *finding = Finding::Missing(segment);
        }
        Ok(manifest)
    }

    fn continue_chain(
        &self,
        chain: &Chain,
        manifest: &Manifest,
        entries: Option<NewEntries>,
        finding: &mut Finding,
    ) -> io::Result<Outcome> {
        let first = first_inspected_upload(manifest.first_upload, chain, self.manifest.is_none());
        let uploads = self.list_uploads(first)?;
        match inspect_uploads(chain, first, &uploads) {
            Finding::Foreign(file) => return Ok(Outcome::Foreign(file)),
            missing if *finding == Finding::Consistent => *finding = missing,
            Finding::Consistent | Finding::Missing(_) => {}
        }

        let entries = match (self.compare_unrecorded(chain, &uploads)?, entries) {
            (Outcome::Unchanged, Some(entries)) => entries,
            (outcome, _) => return Ok(outcome),
        };
        let (name, advanced) = self.upload(chain, entries)?;

        let mut rivals = self.list_uploads(chain.next)?;
        rivals.retain(|upload| *upload != name);
        if let Outcome::Foreign(file) = self.compare_unrecorded(chain, &rivals)? {
            // If the bucket forbids this, the hash in the next upload still excludes the file.
            let _ = self.store.delete(&name.to_string());
            return Ok(Outcome::Foreign(file));
        }
        Ok(Outcome::Advanced(advanced))
    }

    /// Returns the sorted uploads from `first` on.
    fn list_uploads(&self, first: UploadId) -> io::Result<Vec<UploadName>> {
        self.progress.advance()?;
        let files = self
            .store
            .list_after(UPLOAD_DIRECTORY, &upload_prefix(first))?;

        let names = files.iter().filter_map(|file| UploadName::from_file(file));
        let mut uploads = Vec::from_iter(names.filter(|upload| upload.id >= first));
        uploads.cold_sort();
        Ok(uploads)
    }

    /// Checks the files with the chain's next ID. One with this node's entries is from an earlier
    /// attempt or leader, and advances the chain.
    fn compare_unrecorded(&self, chain: &Chain, uploads: &[UploadName]) -> io::Result<Outcome> {
        let mut outcome = Outcome::Unchanged;

        for upload in uploads.iter().filter(|upload| upload.id == chain.next) {
            // A mark after the listing includes every entry that another leader can have uploaded.
            let runtime = &self.backups.runtime;
            let mark = runtime
                .block_on(take_mark(&self.backups))
                .ok_or_else(|| io::Error::other("a log has no leader"))?;
            let Some(logs) = runtime.block_on(open_logs(&self.backups, chain, &mark)) else {
                return Ok(Outcome::Gap);
            };

            let name = upload.to_string();
            let compared = self.with_keys().open(&name).and_then(|input| {
                let progress = &self.progress;
                compare_upload(BufReader::new(ProgressReader { input, progress }), &logs)
            });
            match compared {
                Ok(Some((head, sha256))) => {
                    if let Some(mark) = head.marks.last().filter(|mark| chain.precedes(mark)) {
                        let link = UploadLink { name, sha256 };
                        outcome = Outcome::Advanced(chain.after_upload(mark, link));
                    }
                }
                Ok(None) => return Ok(Outcome::Foreign(name)),
                Err(error) if error.is_transient() => return Err(io::Error::other(error)),
                Err(error) => tracing::warn!(name, %error, "replacing an unreadable upload"),
            }
        }
        Ok(outcome)
    }

    /// Returns the name of the new file, and the chain after it.
    fn upload(&self, chain: &Chain, entries: NewEntries) -> io::Result<(UploadName, Chain)> {
        let sources = &self.backups.sources;
        let last_mark = entries.marks.last().cloned().unwrap_or_default();
        let name = UploadName {
            id: chain.next,
            until_ms: last_mark.ended_ms,
        };

        let mut audit = chain.audit.clone();
        let head = UploadHead {
            cluster: chain.cluster.clone(),
            marks: entries.marks,
            previous: chain.last.clone(),
            audit_lines: sources.audit.read_after(&mut audit, AUDIT_BYTES_MAX),
        };

        // A full data disk would stop the writes that the uploads are meant to protect.
        let check_space = |draft: &dyn Draft| {
            DiskReserve::measure(sources.data.clone(), draft.is_on_data_disk())?.check()
        };
        let mut link = UploadLink {
            name: name.to_string(),
            sha256: String::new(),
        };
        self.with_keys()
            .write_file_if(&link.name, check_space, |out| {
                let progress = &self.progress;
                let out = BufWriter::with_capacity(CHUNK_BYTES, ProgressWriter { out, progress });
                link.sha256 = write_upload(head, &entries.logs, out)?;
                Ok(())
            })?;

        let advanced = Chain {
            audit,
            ..chain.after_upload(&last_mark, link)
        };
        Ok((name, advanced))
    }

    fn with_keys(&self) -> EncryptedStore<'_> {
        EncryptedStore {
            store: &*self.store,
            keys: self.backups.settings.keys.as_deref(),
        }
    }
}
