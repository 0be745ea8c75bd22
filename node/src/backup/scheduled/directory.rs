//! A cluster's directory as `diwan restore` and `diwan backup --verify` read it.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::{
    BackupError, FileStore, Keys, Origin, Until, read_decrypted, read_head,
};
use diwan_storage_objects::{Location, LocationError};
use jiff::Timestamp;

use super::name::{BackupName, UploadName};
use super::retention::complete_backups;
use super::settings::Destination;
use super::store::{self, Store};
use super::timeline::{Shortfall, Timeline, merge_ranges};

/// The reason why a directory of scheduled backups cannot be used for a restore.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error(transparent)]
    Url(#[from] LocationError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(
        "{0} has no scheduled backup; --until needs backup.destination, a cluster's directory in \
         it, or a scheduled backup in that directory"
    )]
    NoBackup(String),
    #[error(
        "{destination} has the backups of several clusters or epochs; append one of these \
         directories to it: {}",
        .directories.join(", ")
    )]
    SeveralClusters {
        destination: String,
        directories: Vec<String>,
    },
    #[error(
        "cannot restore that moment, because {shortfall}. These times can be restored: {}",
        describe_ranges(.ranges_ms)
    )]
    NotCovered {
        shortfall: Shortfall,
        ranges_ms: Vec<(u64, u64)>,
    },
}

fn describe_ranges(ranges_ms: &[(u64, u64)]) -> String {
    let time = |ms: u64| Timestamp::from_millisecond(ms.cast_signed()).unwrap_or(Timestamp::MAX);
    let describe = |&(start, end): &(u64, u64)| format!("from {} to {}", time(start), time(end));
    Vec::from_iter(ranges_ms.iter().map(describe)).join(", and ")
}

/// The files from which a moment is restored.
pub struct RestorePlan {
    pub directory: BackupDirectory,
    /// The name of the newest backup before the moment.
    pub backup: String,
    /// The names of the uploads that continue it, oldest first.
    pub uploads: Vec<String>,
}

/// The directory of a scheduled backup, with its shared segments and uploads. All methods block.
pub struct BackupDirectory {
    location: Destination,
    store: Box<dyn Store>,
    keys: Option<Arc<dyn Keys>>,
}

impl BackupDirectory {
    /// Returns the directory of the file with this path or URL. It is not accessed yet.
    pub fn containing(file: &Path, keys: Option<Arc<dyn Keys>>) -> Result<Self, DirectoryError> {
        let (location, _) = split_file_name(file)?;
        Self::at(location, keys)
    }

    /// Selects the files that restore a moment. `path` is a destination with one cluster, a
    /// cluster's directory, or the backup to start from.
    pub fn plan_restore(
        path: &Path,
        until: Until,
        keys: Option<Arc<dyn Keys>>,
    ) -> Result<RestorePlan, DirectoryError> {
        let (parent, file_name) = split_file_name(path)?;
        let chosen_backup = BackupName::from_file(&file_name);
        let location = match chosen_backup {
            Some(_) => parent,
            None => parse_location(path)?,
        };

        let (directory, files) = Self::at(location, keys)?.find_cluster()?;
        let backups = chosen_backup.map_or_else(|| complete_backups(&files), |name| vec![name]);
        let mut uploads =
            Vec::from_iter(files.iter().filter_map(|file| UploadName::from_file(file)));
        uploads.cold_sort();

        let mut shortfall = Shortfall::BeforeOldestBackup;
        if let Some((backup, origin)) = directory.newest_backup_before(&backups, until)? {
            match Timeline::new(&origin, &uploads).uploads_until(until) {
                Ok(needed) => {
                    return Ok(RestorePlan {
                        directory,
                        backup: backup.to_string(),
                        uploads: needed.iter().map(UploadName::to_string).collect(),
                    });
                }
                Err(cause) => shortfall = cause,
            }
        }

        Err(DirectoryError::NotCovered {
            shortfall,
            ranges_ms: directory.restorable_ranges(&backups, &uploads)?,
        })
    }

    /// Returns the path or the URL of a file in the directory, for messages.
    pub fn describe_file(&self, name: &str) -> String {
        self.location.join(name).to_string()
    }

    fn at(location: Destination, keys: Option<Arc<dyn Keys>>) -> Result<Self, DirectoryError> {
        Ok(Self {
            store: store::open_store(location.clone(), None)?,
            location,
            keys,
        })
    }

    /// Returns this directory if it has backups, or else its only subdirectory that has some. Also
    /// returns the files in the result.
    fn find_cluster(self) -> Result<(Self, Vec<String>), DirectoryError> {
        let files = match self.store.list() {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
            files => files?,
        };
        if !complete_backups(&files).is_empty() {
            return Ok((self, files));
        }

        let nested_files = || files.iter().filter_map(|file| file.split_once('/'));
        let backups = nested_files().filter(|(_, file)| BackupName::from_file(file).is_some());
        let clusters = BTreeSet::from_iter(backups.map(|(cluster, _)| cluster));

        match Vec::from_iter(clusters)[..] {
            [] => Err(DirectoryError::NoBackup(self.location.to_string())),
            [cluster] => {
                let own_files = nested_files().filter(|(directory, _)| *directory == cluster);
                let own_files = own_files.map(|(_, file)| file.to_owned()).collect();
                Ok((Self::at(self.location.join(cluster), self.keys)?, own_files))
            }
            ref several => Err(DirectoryError::SeveralClusters {
                destination: self.location.to_string(),
                directories: several.iter().map(ToString::to_string).collect(),
            }),
        }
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

    /// Returns the times that the readable backups cover. Fails if none of them is readable.
    fn restorable_ranges(
        &self,
        backups: &[BackupName],
        uploads: &[UploadName],
    ) -> Result<Vec<(u64, u64)>, BackupError> {
        let mut ranges = Vec::new();
        let mut last_error = None;
        for name in backups {
            match self.read_origin(*name) {
                Ok(origin) => ranges.push(Timeline::new(&origin, uploads).range_ms()),
                Err(error) => last_error = Some(error),
            }
        }

        match last_error {
            Some(error) if ranges.is_empty() => Err(error),
            _ => Ok(merge_ranges(ranges)),
        }
    }

    fn read_origin(&self, name: BackupName) -> Result<Origin, BackupError> {
        let file = name.to_string();
        let head = self.open(&file).and_then(read_head);
        let origin = head.and_then(|head| head.origin.ok_or(BackupError::NotScheduled));
        origin.map_err(|error| error.in_file(&file))
    }
}

impl FileStore for BackupDirectory {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        read_decrypted(self.keys.as_deref(), self.store.open(name)?)
    }
}

fn as_url(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| Location::is_url(text))
}

fn parse_location(path: &Path) -> Result<Destination, LocationError> {
    match as_url(path) {
        Some(url) => url.parse().map(Destination::Bucket),
        None => Ok(Destination::Directory(path.to_owned())),
    }
}

/// Splits a path or a URL into its directory and its last name, which may be empty.
fn split_file_name(path: &Path) -> Result<(Destination, String), LocationError> {
    let Some(url) = as_url(path) else {
        let parent = path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or(Path::new(".")).to_owned();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        return Ok((Destination::Directory(parent), name.into_owned()));
    };

    // The options can contain slashes, and so does the scheme before the bucket.
    let (address, options) = url.split_at(url.find('?').unwrap_or(url.len()));
    let parts = address.rsplit_once('/');
    let parts = parts.filter(|(parent, _)| Location::is_url(parent));
    let (parent, name) = parts.unwrap_or((address, ""));

    let parent = format!("{parent}{options}").parse()?;
    Ok((Destination::Bucket(parent), name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_name_of_a_path_or_url_is_split_off() {
        for (path, directory, name) in [
            ("file", ".", "file"),
            ("/backups/c1/file", "/backups/c1", "file"),
            ("/backups/c1/", "/backups", "c1"),
            ("s3://b", "s3://b", ""),
            ("s3://b/file", "s3://b", "file"),
            (
                "s3://b/c1/file?endpoint=http://h:1/",
                "s3://b/c1?endpoint=http://h:1",
                "file",
            ),
        ] {
            let expected = (
                parse_location(Path::new(directory)).unwrap(),
                name.to_owned(),
            );
            assert_eq!(split_file_name(Path::new(path)), Ok(expected), "{path}");
        }
    }
}
