//! Selects the files from which a moment is restored or verified.

use std::collections::BTreeSet;
use std::io::{self, BufReader};
use std::path::Path;

use diwan_storage_backup::{
    BackupError, FileStore, Head, Origin, Total, Until, Uploads, verify_until,
};

use super::cleanup::read_manifest;
use super::directory::{
    BackupDirectory, Contents, DirectoryAccess, DirectoryError, parse_location, split_file_name,
    to_timestamp,
};
use super::name::{BackupName, UploadName, parse_directory_name};
use super::prefetch::PrefetchingStore;
use super::timeline::{Shortfall, Timeline};
use crate::backup::CHUNK_BYTES;
use crate::roles::machine_with_files;
use crate::settings::backup::Destination;

/// A site that was cut off can still write for a while after the site that has taken over.
const OLD_SITE_MS_MAX: u64 = 3_600_000;

/// The files from which a moment is restored.
pub struct RestorePlan {
    pub directory: BackupDirectory,
    /// The name of the newest backup before the moment.
    pub backup: String,
    /// The names of the uploads that continue it, oldest first.
    pub uploads: Vec<String>,
    pub until: Until,
    /// The reason why another directory may be the right one.
    pub warning: Option<String>,
}

impl RestorePlan {
    /// Selects the files that restore a moment. `path` is a destination with one cluster, a
    /// cluster's directory, or the backup to start from.
    pub fn new(path: &Path, until: Until, access: DirectoryAccess) -> Result<Self, DirectoryError> {
        let (parent, file_name) = split_file_name(path)?;
        let chosen_backup = BackupName::from_file(&file_name);
        let location = match chosen_backup {
            Some(_) => parent,
            None => parse_location(path)?,
        };

        let directory = BackupDirectory::at(location, access)?;
        let (directory, mut contents) = match chosen_backup {
            Some(_) => {
                let contents = Contents::from_files(&directory.store.list()?);
                (directory, contents)
            }
            None => directory.find_only_cluster()?,
        };
        let warning = match (chosen_backup, until) {
            (None, Until::Latest) => directory.check_later_histories(&contents)?,
            _ => None,
        };
        directory.drop_unlinked_uploads(&mut contents.uploads);
        let backups = chosen_backup.map_or(contents.backups, |name| vec![name]);

        let mut shortfall = Shortfall::BeforeOldestBackup;
        if let Some((backup, origin)) = directory.newest_backup_before(&backups, until)? {
            match Timeline::new(&origin, &contents.uploads).uploads_until(until) {
                Ok(uploads) => {
                    return Ok(Self {
                        until,
                        warning,
                        ..directory.plan(backup, uploads)
                    });
                }
                Err(cause) => shortfall = cause,
            }
        }

        Err(DirectoryError::NotCovered {
            shortfall,
            ranges_ms: directory.restorable_ranges(&backups, &contents.uploads)?,
        })
    }

    /// Returns the plan's directory, which requests several of its uploads concurrently.
    pub fn prefetching_store(&self) -> impl FileStore {
        PrefetchingStore::new(&self.directory, &self.uploads)
    }

    /// Returns the uploads of the plan, to be read from `store`.
    pub fn uploads_in<'a>(&'a self, store: &'a dyn FileStore) -> Uploads<'a> {
        Uploads {
            store,
            names: &self.uploads,
            until: self.until,
        }
    }

    /// Reads the plan's files from `store` as a restore does, and returns the time that they reach.
    pub fn verify(&self, store: &dyn FileStore) -> Result<(Head, Total, Option<u64>), BackupError> {
        let verified = store.open(&self.backup).and_then(|content| {
            let content = BufReader::with_capacity(CHUNK_BYTES, content);
            verify_until(content, machine_with_files, self.uploads_in(store))
        });

        verified.map_err(|error| match error {
            BackupError::InFile { .. } | BackupError::Incomplete(_) => error,
            _ => error.in_file(&self.backup),
        })
    }
}

/// The files that a verification reads.
pub(super) struct VerificationPlan {
    /// The last moment after the newest backup.
    pub(super) newest: RestorePlan,
    /// The continuation of the older backup that was the newest at the previous verification.
    pub(super) earlier: Option<RestorePlan>,
    /// A description of a missing file that only the older backups need.
    pub(super) earlier_gap: Option<String>,
}

impl BackupDirectory {
    /// `since_ms` is the moment that the previous run has verified.
    pub(super) fn plan_verification(
        &self,
        newest: Option<BackupName>,
        since_ms: Option<u64>,
    ) -> Result<VerificationPlan, DirectoryError> {
        let newest = newest.ok_or_else(|| DirectoryError::NoBackup(self.location.to_string()))?;
        let files = self.store.list()?;
        let Contents {
            backups,
            mut uploads,
        } = Contents::from_files(&files);
        self.drop_unlinked_uploads(&mut uploads);

        let timeline = Timeline::new(&self.read_origin(newest)?, &uploads);
        let (needed, end) = timeline.all_uploads();
        if let Shortfall::MissingUpload { .. } = end {
            return Err(DirectoryError::NotCovered {
                shortfall: end,
                ranges_ms: vec![timeline.range_ms()],
            });
        }

        let was_started = |backup: &&BackupName| Some(backup.started_s * 1_000) <= since_ms;
        let earlier = backups
            .iter()
            .find(was_started)
            .or(backups.last())
            .filter(|backup| since_ms.is_some() && **backup < newest);
        let mut plan = VerificationPlan {
            newest: self.plan(newest, needed),
            earlier: None,
            earlier_gap: self.find_missing_segment(&backups, &files),
        };

        if let Some(&backup) = earlier {
            // The run reports an unreadable backup when it reads it again.
            let origin = self.read_origin(backup).unwrap_or_default();
            let timeline = Timeline::new(&origin, &uploads);
            let (needed, end) = timeline.all_uploads();

            plan.earlier = Some(self.plan(backup, needed));
            if let Shortfall::MissingUpload { .. } = end {
                plan.earlier_gap = Some(end.to_string());
            }
        }
        Ok(plan)
    }

    /// A shared segment is older than the backups that need it, so a rule of the bucket that deletes
    /// old objects reaches it first.
    fn find_missing_segment(&self, backups: &[BackupName], files: &[String]) -> Option<String> {
        let files = BTreeSet::from_iter(files);
        backups.iter().find_map(|backup| {
            let segments = read_manifest(&*self.store, *backup).ok()?.segments;
            let missing = segments.iter().find(|segment| !files.contains(segment))?;
            Some(format!("{missing} is missing, which {backup} needs"))
        })
    }

    fn plan(&self, backup: BackupName, uploads: &[UploadName]) -> RestorePlan {
        RestorePlan {
            directory: self.clone(),
            backup: backup.to_string(),
            uploads: uploads.iter().map(UploadName::to_string).collect(),
            until: Until::Latest,
            warning: None,
        }
    }

    fn find_only_cluster(self) -> Result<(Self, Contents), DirectoryError> {
        let destination = self.location.to_string();
        let mut clusters = self.find_clusters()?;
        if clusters.len() == 1 {
            return Ok(clusters.remove(0));
        }

        let directories = clusters.iter().map(|(directory, contents)| {
            let time = to_timestamp(contents.last_written_ms());
            format!("{} (last written at {time:.0})", directory.location.name())
        });
        Err(DirectoryError::SeveralClusters {
            destination,
            directories: directories.collect(),
        })
    }

    /// Looks for neighbouring directories in which the cluster may have continued. Returns a
    /// warning, or fails if a later epoch has certainly replaced this one.
    fn check_later_histories(&self, contents: &Contents) -> Result<Option<String>, DirectoryError> {
        let neighbours = match self.list_neighbours() {
            Ok(neighbours) => neighbours,
            // The credentials may cover only the one directory.
            Err(error) => {
                return Ok(Some(format!(
                    "cannot check whether the cluster has continued in another directory: {error}"
                )));
            }
        };

        let (_, own_epoch) = parse_directory_name(&self.location.name());
        let own_ms = contents.last_written_ms();
        let mut warning = None;
        for (location, written_ms) in neighbours {
            let (_, epoch) = parse_directory_name(&location.name());

            if epoch > own_epoch && written_ms + OLD_SITE_MS_MAX > own_ms {
                return Err(DirectoryError::LaterEpoch(location.to_string()));
            } else if epoch > own_epoch {
                warning = Some(format!(
                    "{location} is from a takeover or a forced recovery of this cluster. It is the \
                     right directory, unless that was a rehearsal"
                ));
            } else if epoch == own_epoch && written_ms > own_ms {
                warning = Some(format!(
                    "{location} has later moments of this cluster. It is the right directory if a \
                     disk was reverted, and the wrong one if it belongs to a clone"
                ));
            }
        }
        Ok(warning)
    }

    /// Returns the cluster's other directories that have a backup, each with its last write.
    fn list_neighbours(&self) -> io::Result<Vec<(Destination, u64)>> {
        let own_name = self.location.name();
        let Some(parent) = self.location.parent() else {
            return Ok(Vec::new());
        };

        let mut neighbours = Vec::new();
        for name in Self::at(parent.clone(), self.access.clone())?
            .store
            .list_children()?
        {
            if name != own_name
                && parse_directory_name(&name).0 == parse_directory_name(&own_name).0
            {
                let directory = Self::at(parent.join(&name), self.access.clone())?;
                let contents = Contents::from_files(&directory.store.list()?);
                if !contents.backups.is_empty() {
                    neighbours.push((directory.location, contents.last_written_ms()));
                }
            }
        }
        Ok(neighbours)
    }

    /// `backups` must be sorted from newest to oldest.
    fn newest_backup_before(
        &self,
        backups: &[BackupName],
        until: Until,
    ) -> Result<Option<(BackupName, Origin)>, BackupError> {
        // The logs are captured some time after the start that the name shows.
        let has_started = |name: &&BackupName| until.includes(name.started_s.saturating_mul(1_000));

        for name in backups.iter().filter(has_started) {
            let origin = self.read_origin(*name)?;
            if until.includes(origin.mark.ended_ms) {
                return Ok(Some((*name, origin)));
            }
        }
        Ok(None)
    }
}
