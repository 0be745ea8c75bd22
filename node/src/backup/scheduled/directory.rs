//! A cluster's directory as `diwan restore` and `diwan backup --verify` read it.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::{
    BackupError, FileStore, Keys, Origin, read_decrypted, read_head, read_upload_head,
};
use diwan_storage_objects::{BucketOptions, Location, LocationError};
use jiff::Timestamp;

use super::name::{BackupName, UploadName, is_cluster_directory, parse_directory_name};
use super::retention::complete_backups;
use super::store::{self, Store};
use super::timeline::{Shortfall, Timeline, merge_ranges};
use crate::settings::backup::Destination;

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
        "{0} has no scheduled backup; name backup.destination, a cluster's directory in it, or a \
         scheduled backup in that directory"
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
        "after a takeover or a forced recovery, the cluster has continued in {0}, which has other \
         writes; name that directory. For the old epoch, give a time instead of `latest`"
    )]
    LaterEpoch(String),
    #[error(
        "cannot restore that moment, because {shortfall}. These times can be restored: {}",
        describe_ranges(.ranges_ms)
    )]
    NotCovered {
        shortfall: Shortfall,
        ranges_ms: Vec<(u64, u64)>,
    },
}

pub(super) fn to_timestamp(time_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

fn describe_ranges(ranges_ms: &[(u64, u64)]) -> String {
    let describe = |&(start, end): &(u64, u64)| {
        format!("from {} to {}", to_timestamp(start), to_timestamp(end))
    };
    Vec::from_iter(ranges_ms.iter().map(describe)).join(", and ")
}

/// The means with which a destination is read.
#[derive(Clone, Default)]
pub struct DirectoryAccess {
    pub keys: Option<Arc<dyn Keys>>,
    pub bucket: BucketOptions,
}

/// One line of `diwan backup --list`.
pub struct DirectorySummary {
    pub name: String,
    /// The path, or the URL without its options.
    pub location: String,
    pub cluster_id: String,
    pub backups: usize,
    /// The first and the last time of each period that can be restored, in milliseconds.
    pub periods_ms: Result<Vec<(u64, u64)>, BackupError>,
}

/// The backups in a directory from newest to oldest, and its uploads from oldest to newest.
pub(super) struct Contents {
    pub(super) backups: Vec<BackupName>,
    pub(super) uploads: Vec<UploadName>,
}

impl Contents {
    pub(super) fn from_files(files: &[String]) -> Self {
        let mut uploads =
            Vec::from_iter(files.iter().filter_map(|file| UploadName::from_file(file)));
        uploads.cold_sort();
        Self {
            backups: complete_backups(files),
            uploads,
        }
    }

    /// Returns the latest time in the name of a file.
    pub(super) fn last_written_ms(&self) -> u64 {
        let backups = self
            .backups
            .iter()
            .map(|backup| backup.started_s.saturating_mul(1_000));
        let uploads = self.uploads.iter().map(|upload| upload.until_ms);
        backups.chain(uploads).max().unwrap_or(0)
    }
}

/// The directory of a scheduled backup, with its shared segments and uploads. All methods block.
#[derive(Clone)]
pub struct BackupDirectory {
    pub(super) location: Destination,
    pub(super) store: Arc<dyn Store>,
    pub(super) access: DirectoryAccess,
}

impl BackupDirectory {
    /// Returns the directory of the file with this path or URL. It is not accessed yet.
    pub fn containing(file: &Path, access: DirectoryAccess) -> Result<Self, DirectoryError> {
        let (location, _) = split_file_name(file)?;
        Ok(Self::at(location, access)?)
    }

    /// Describes each cluster's directory in a destination, or the one directory that `path` names.
    /// It reads the names of the files and the headers of the backups.
    pub fn list(
        path: &Path,
        access: DirectoryAccess,
    ) -> Result<Vec<DirectorySummary>, DirectoryError> {
        let clusters = Self::at(parse_location(path)?, access)?.find_clusters()?;

        let summaries = clusters.into_iter().map(|(directory, mut contents)| {
            directory.drop_unlinked_uploads(&mut contents.uploads);
            let name = directory.location.name();
            DirectorySummary {
                location: directory.location.to_string(),
                cluster_id: parse_directory_name(&name).0.to_owned(),
                backups: contents.backups.len(),
                periods_ms: directory.restorable_ranges(&contents.backups, &contents.uploads),
                name,
            }
        });
        Ok(summaries.collect())
    }

    /// Returns the path or the URL of a file in the directory, for messages.
    pub fn describe_file(&self, name: &str) -> String {
        self.location.join(name).to_string()
    }

    pub(super) fn at(location: Destination, access: DirectoryAccess) -> io::Result<Self> {
        Ok(Self {
            store: store::open_store(location.clone(), None, access.bucket.clone())?.into(),
            location,
            access,
        })
    }

    /// Returns this directory if it is a cluster's, or else its subdirectories that have backups, from
    /// the least to the most recently written.
    pub(super) fn find_clusters(self) -> Result<Vec<(Self, Contents)>, DirectoryError> {
        let files = match self.store.list() {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
            files => files?,
        };
        // A backup next to the clusters' directories is an operator's copy, which lacks the uploads.
        let is_in_cluster_directory = |file: &String| {
            file.split_once('/').is_some_and(|(directory, name)| {
                is_cluster_directory(directory) && BackupName::from_file(name).is_some()
            })
        };
        if !complete_backups(&files).is_empty() && !files.iter().any(is_in_cluster_directory) {
            return Ok(vec![(self, Contents::from_files(&files))]);
        }

        let mut files_by_directory = BTreeMap::<&str, Vec<String>>::new();
        for (directory, file) in files.iter().filter_map(|file| file.split_once('/')) {
            files_by_directory
                .entry(directory)
                .or_default()
                .push(file.to_owned());
        }

        let mut clusters = Vec::new();
        for (name, files) in files_by_directory {
            let contents = Contents::from_files(&files);
            if !contents.backups.is_empty() {
                clusters.push((
                    Self::at(self.location.join(name), self.access.clone())?,
                    contents,
                ));
            }
        }
        if clusters.is_empty() {
            return Err(DirectoryError::NoBackup(self.location.to_string()));
        }

        clusters.cold_sort_by_key(|(_, contents)| contents.last_written_ms());
        Ok(clusters)
    }

    /// Of several uploads with one ID, keeps the one that the next upload names.
    pub(super) fn drop_unlinked_uploads(&self, uploads: &mut Vec<UploadName>) {
        let mut kept: Vec<UploadName> = Vec::new();

        for rivals in uploads.chunk_by(|left, right| left.id == right.id).rev() {
            let next = kept.last().filter(|_| rivals.len() > 1);
            // A restore reports an unreadable upload if it needs it.
            let head =
                next.and_then(|next| self.open(&next.to_string()).and_then(read_upload_head).ok());
            let linked = head.and_then(|head| UploadName::from_file(&head.previous?.name));

            match linked.filter(|linked| rivals.contains(linked)) {
                Some(linked) => kept.push(linked),
                None => kept.extend(rivals.iter().rev()),
            }
        }

        kept.reverse();
        *uploads = kept;
    }

    /// Returns the times that the readable backups cover. Fails if none of them is readable.
    pub(super) fn restorable_ranges(
        &self,
        backups: &[BackupName],
        uploads: &[UploadName],
    ) -> Result<Vec<(u64, u64)>, BackupError> {
        let mut ranges = Vec::new();
        let mut last_error = None;
        for name in backups {
            match self.read_origin(*name) {
                Ok(origin) => ranges.push(Timeline::new(&origin, uploads).range_ms()),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => last_error = Some(error),
            }
        }

        match last_error {
            Some(error) if ranges.is_empty() => Err(error),
            _ => Ok(merge_ranges(ranges)),
        }
    }

    pub(super) fn read_origin(&self, name: BackupName) -> Result<Origin, BackupError> {
        let file = name.to_string();
        let head = self.open(&file).and_then(read_head);
        let origin = head.and_then(|head| head.origin.ok_or(BackupError::NotScheduled));
        origin.map_err(|error| error.in_file(&file))
    }
}

impl FileStore for BackupDirectory {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        read_decrypted(self.access.keys.as_deref(), self.store.open(name)?)
    }
}

fn as_url(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| Location::is_url(text))
}

pub(super) fn parse_location(path: &Path) -> Result<Destination, LocationError> {
    match as_url(path) {
        Some(url) => url.parse().map(Destination::Bucket),
        None => Ok(Destination::Directory(path.to_owned())),
    }
}

/// Splits a path or a URL into its directory and its last name, which may be empty.
pub(super) fn split_file_name(path: &Path) -> Result<(Destination, String), LocationError> {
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
    let parts = address
        .rsplit_once('/')
        .filter(|(parent, _)| Location::is_url(parent));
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
