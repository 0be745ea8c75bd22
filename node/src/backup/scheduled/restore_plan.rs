//! Selects the files from which a moment is restored or verified.

use std::io::BufReader;
use std::path::Path;

use diwan_storage_backup::{
    BackupError, FileStore, Head, Origin, Total, Until, Uploads, verify_until,
};

use super::directory::{
    BackupDirectory, Contents, DirectoryAccess, DirectoryError, parse_location, split_file_name,
    to_timestamp,
};
use super::name::{BackupName, UploadName, parse_directory_name};
use super::prefetch::PrefetchingStore;
use super::timeline::{Shortfall, Timeline};
use crate::backup::CHUNK_BYTES;
use crate::machine_with_files;

/// The files from which a moment is restored.
pub struct RestorePlan {
    pub directory: BackupDirectory,
    /// The name of the newest backup before the moment.
    pub backup: String,
    /// The names of the uploads that continue it, oldest first.
    pub uploads: Vec<String>,
    pub until: Until,
    /// The directory in which another history of the cluster has later moments, if there is one.
    pub later_history: Option<String>,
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

        let (directory, mut contents) =
            BackupDirectory::at(location, access)?.find_only_cluster()?;
        let later_history = match chosen_backup {
            None => directory.find_later_history(&contents, until)?,
            Some(_) => None,
        };
        directory.drop_unlinked_uploads(&mut contents.uploads);
        let backups = chosen_backup.map_or(contents.backups, |name| vec![name]);

        let mut shortfall = Shortfall::BeforeOldestBackup;
        if let Some((backup, origin)) = directory.newest_backup_before(&backups, until)? {
            match Timeline::new(&origin, &contents.uploads).uploads_until(until) {
                Ok(uploads) => {
                    return Ok(Self {
                        until,
                        later_history,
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

impl BackupDirectory {
    /// Returns the plan for the last moment after `newest`. If an older backup was the newest at
    /// `since_ms`, also returns the plan that continues that one.
    pub(super) fn plan_verification(
        &self,
        newest: Option<BackupName>,
        since_ms: Option<u64>,
    ) -> Result<(RestorePlan, Option<RestorePlan>), DirectoryError> {
        let newest = newest.ok_or_else(|| DirectoryError::NoBackup(self.location.to_string()))?;
        let Contents {
            backups,
            mut uploads,
        } = Contents::from_files(&self.store.list()?);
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
        let earlier_plan = earlier.map(|&backup| {
            // The run reports an unreadable backup when it reads it again.
            let origin = self.read_origin(backup).unwrap_or_default();
            self.plan(backup, Timeline::new(&origin, &uploads).all_uploads().0)
        });
        Ok((self.plan(newest, needed), earlier_plan))
    }

    fn plan(&self, backup: BackupName, uploads: &[UploadName]) -> RestorePlan {
        RestorePlan {
            directory: self.clone(),
            backup: backup.to_string(),
            uploads: uploads.iter().map(UploadName::to_string).collect(),
            until: Until::Latest,
            later_history: None,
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

    /// Returns a neighbouring directory of the same cluster that has a backup after this one's last
    /// file. A later epoch is the cluster itself, whereas a fork may be only a clone.
    fn find_later_history(
        &self,
        contents: &Contents,
        until: Until,
    ) -> Result<Option<String>, DirectoryError> {
        let own_name = self.location.name();
        let (cluster_id, epoch) = parse_directory_name(&own_name);
        let Some(parent) = self.location.parent().filter(|_| until == Until::Latest) else {
            return Ok(None);
        };

        // The credentials may cover only the one directory.
        let list = |location| {
            let directory = Self::at(location, self.access.clone());
            directory
                .and_then(|directory| directory.store.list_children())
                .unwrap_or_default()
        };

        let mut later_fork = None;
        for name in list(parent.clone()) {
            let (other_id, other_epoch) = parse_directory_name(&name);
            if other_id != cluster_id || other_epoch < epoch || name == own_name {
                continue;
            }

            let location = parent.join(&name);
            if Contents::from_files(&list(location.clone())).last_written_ms() + 1_000
                > contents.last_written_ms()
            {
                if other_epoch > epoch {
                    return Err(DirectoryError::LaterEpoch(location.to_string()));
                }
                later_fork = Some(location.to_string());
            }
        }
        Ok(later_fork)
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
