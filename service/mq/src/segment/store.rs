//! The segment files of one node: writing, rewriting and deleting them.
//!
//! The directory is copied to new members and into backups, except for names that start with a dot.
//! Unfinished files and the local copies of tiered segments have such names.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use super::cache::Cache;
use super::error::{ErrorCounts, SegmentError};
use super::file::{Access, Chunks, SegmentFile, Source};
use super::format::NONE;
use super::paced::Paced;
use super::tier::Tier;
use super::write::{LogEntry, Selection, Writer};
use crate::state::{Broker, Position, Retained, RunRecords, Segment, message_parts, part_at};

const FILE_CACHE_BYTES: usize = 8 << 20;
/// The minimum size that an open file is accounted with. It limits the number of file descriptors.
const FILE_BYTES_MIN: usize = FILE_CACHE_BYTES / 64;
const TIERED_PREFIX: &str = ".tiered-";
pub(super) const EXTENSION: &str = ".seg";

/// The segment files of one log on this node.
pub struct Store {
    directory: PathBuf,
    tier: Option<Arc<dyn Tier>>,
    files: Cache<(u64, u64), Arc<SegmentFile>>,
    chunks: Arc<Chunks>,
    /// Locked for writing while a file is replaced or deleted. Otherwise a concurrent lookup could
    /// put the old file into the cache, where it would keep its disk space.
    names: RwLock<()>,
    errors: ErrorCounts,
}

fn key_of(segment: &Segment) -> (u64, u64) {
    (segment.last, segment.sealed_ms)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    })
}

impl Store {
    /// Creates the store of the files in `directory`. The directory is created with the first file.
    pub fn new(directory: PathBuf, tier: Option<Arc<dyn Tier>>) -> Self {
        Self {
            directory,
            tier,
            files: Cache::new(FILE_CACHE_BYTES),
            chunks: Arc::default(),
            names: RwLock::default(),
            errors: ErrorCounts::default(),
        }
    }

    /// Returns whether an object store is configured.
    pub fn has_tier(&self) -> bool {
        self.tier.is_some()
    }

    /// Returns the counters of failed reads.
    pub fn errors(&self) -> &ErrorCounts {
        &self.errors
    }

    pub(super) fn tier(&self) -> io::Result<&Arc<dyn Tier>> {
        let unset = || io::Error::other("it is in object storage, but mq.tier is not set");
        self.tier.as_ref().ok_or_else(unset)
    }

    fn path(&self, prefix: &str, segment: &Segment) -> PathBuf {
        let name = format!("{prefix}{}{EXTENSION}", segment.name());
        self.directory.join(name)
    }

    /// Returns whether this node has a file of a segment that is not marked as tiered.
    pub fn has(&self, segment: &Segment) -> bool {
        self.path("", segment).exists()
    }

    /// Returns the path of the local copy of a tiered segment.
    pub fn copy_path(&self, segment: &Segment) -> PathBuf {
        self.path(TIERED_PREFIX, segment)
    }

    /// Opens the file of a segment that is not marked as tiered.
    pub(super) fn open_file(&self, segment: &Segment) -> io::Result<File> {
        File::open(self.path("", segment))
    }

    /// Runs a lookup in a segment. If the local copy of a tiered segment is corrupt, it is deleted,
    /// and the lookup uses the object.
    pub(super) fn with<T>(
        &self,
        segment: &Segment,
        access: Access,
        lookup: impl Fn(&SegmentFile) -> Result<T, SegmentError>,
    ) -> Result<T, SegmentError> {
        let attempt = || lookup(&*self.open(segment, access)?);
        match attempt() {
            Err(error @ SegmentError::Corrupt(..)) => {
                // A repair may replace the file, so it must not stay open.
                self.files.remove(&key_of(segment));
                let is_local = ["", TIERED_PREFIX].map(|it| self.path(it, segment).exists());
                if access != Access::Blocking {
                    return Err(SegmentError::NotCached);
                } else if is_local == [false; 2] || self.delete_copy(segment).is_err() {
                    return Err(error);
                }
                tracing::warn!(%error, "deleted the local copy; reading from object storage");
                self.errors.add(&error);
                attempt()
            }
            Err(error @ SegmentError::Unavailable(..)) if segment.object.is_none() => {
                self.files.remove(&key_of(segment));
                Err(error)
            }
            result => result,
        }
    }

    fn open(&self, segment: &Segment, access: Access) -> Result<Arc<SegmentFile>, SegmentError> {
        if let Some(file) = self.files.get(&key_of(segment)) {
            return Ok(file);
        } else if access == Access::Cached {
            return Err(SegmentError::NotCached);
        }
        let name = segment.name();
        let failed = |error| SegmentError::from_io(&name, error);
        let names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        let local = File::open(self.path("", segment)).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => File::open(self.path(TIERED_PREFIX, segment)),
            _ => Err(error),
        });
        let (source, bytes, _names) = match (local, segment.object) {
            (Ok(file), _) => {
                let bytes = file.metadata().map_err(failed)?.len();
                (Source::Local(file), bytes, Some(names))
            }
            (Err(error), None) => return Err(failed(error)),
            (Err(_), Some(_)) if access == Access::Local => return Err(SegmentError::NotCached),
            (Err(_), Some(object)) => {
                drop(names);
                let tier = self.tier().map_err(failed)?.clone();
                let source = Source::Tiered(tier, segment.object_name(object));
                (source, object.bytes, None)
            }
        };
        let file = Arc::new(SegmentFile::open(name, source, bytes, self.chunks.clone())?);
        let bytes = file.memory_bytes().max(FILE_BYTES_MIN);
        self.files.add(key_of(segment), file.clone(), bytes);
        Ok(file)
    }

    /// Changes the files of the segment with this key, and closes it.
    fn change(&self, key: (u64, u64), change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _names = self.names.write().unwrap_or_else(PoisonError::into_inner);
        self.files.remove(&key);
        change()
    }

    /// Writes the file `temporary` durably, and then passes its path to `install`.
    fn create(
        &self,
        temporary: &str,
        write: impl FnOnce(BufWriter<Paced>) -> io::Result<BufWriter<Paced>>,
        install: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        diwan_directories::create_durably(&self.directory)?;

        let path = self.directory.join(temporary);
        let created = File::create(&path)
            .and_then(|file| write(BufWriter::with_capacity(1 << 20, Paced::new(file))))
            .and_then(|file| file.into_inner()?.finish())
            .and_then(|()| install(&path))
            .and_then(|()| File::open(&self.directory)?.sync_all());
        // After a failure, the file must not keep space on a disk that may be full.
        created.and(ignore_missing(fs::remove_file(path)))
    }

    /// Writes the file of a segment from its log entries, unless the file exists. Afterwards the
    /// file is durable.
    ///
    /// # Errors
    ///
    /// The disk has failed, or `entries` lacks a message of `runs`.
    pub fn write(
        &self,
        segment: &Segment,
        (runs, retained): (&[RunRecords], &Retained),
        entries: impl Iterator<Item = io::Result<LogEntry>>,
    ) -> io::Result<()> {
        if self.has(segment) {
            return File::open(&self.directory)?.sync_all();
        }
        let write = |file| {
            let mut writer = Writer::new(segment.name(), Selection::new(runs, retained), file);
            for entry in entries {
                let entry = entry?;
                for (at, part) in message_parts(&entry.data) {
                    writer.add(Position::entry(entry.index, at), entry.stored_ms, part)?;
                }
            }
            writer.finish(segment.first)
        };
        // The file may have arrived with a snapshot in the meantime, and that one must stay.
        self.create(".sealing", write, |path| {
            if self.has(segment) {
                return Ok(());
            }
            fs::rename(path, self.path("", segment))
        })
    }

    /// Returns the size of all messages in a segment's file, including the deleted ones.
    ///
    /// # Errors
    ///
    /// The file cannot be read.
    pub fn message_bytes(&self, segment: &Segment) -> Result<u64, SegmentError> {
        self.with(segment, Access::Blocking, |file| {
            Ok(file.directory.message_bytes)
        })
    }

    /// Replaces the file of a segment with one that has only the retained messages, if those have
    /// at most `bytes_max` bytes. Returns whether the file was replaced.
    ///
    /// # Errors
    ///
    /// The old file cannot be read, or the new one cannot be written.
    pub fn rewrite(
        &self,
        segment: &Segment,
        retained: &Retained,
        bytes_max: u64,
    ) -> io::Result<bool> {
        let old = self.open(segment, Access::Blocking)?;
        let selection = Selection::new(&old.all_records()?, retained);
        let mut placements = old.all_placements()?;
        placements.retain(|it| it.block != NONE && selection.keeps(it.place).is_some());
        let bytes: u64 = placements.iter().map(|it| u64::from(it.bytes)).sum();
        if !old.is_local() || bytes > bytes_max || bytes >= old.directory.message_bytes {
            return Ok(false);
        }
        let write = |file| {
            let mut writer = Writer::new(segment.name(), selection, file);
            for placement in placements {
                let block = old.block(&placement, Access::Blocking)?;
                let part = part_at(&block, placement.at as usize);
                let part = part.ok_or_else(|| old.corrupt("invalid message"))?;
                writer.add(placement.place, placement.stored_ms, part)?;
            }
            writer.finish(segment.first)
        };
        let replace = |path: &Path| fs::rename(path, self.path("", segment));
        self.create(".rewriting", write, |path| {
            self.change(key_of(segment), || replace(path))
        })?;
        Ok(true)
    }

    /// Checks that this node can reach the object of a segment. Its `mq.tier` may differ from the
    /// setting of the node that has uploaded it.
    fn check_object(&self, segment: &Segment) -> io::Result<()> {
        let object = segment.object.ok_or(io::ErrorKind::NotFound)?;
        if self.tier()?.size(&segment.object_name(object))? == object.bytes {
            Ok(())
        } else {
            Err(io::Error::other("its object has the wrong size"))
        }
    }

    /// Marks the file of a tiered segment as a local copy, which members and backups do not receive.
    ///
    /// # Errors
    ///
    /// This node cannot reach the object, or the disk has failed.
    pub fn keep_as_copy(&self, segment: &Segment) -> io::Result<()> {
        self.check_object(segment)?;
        let (from, to) = (self.path("", segment), self.path(TIERED_PREFIX, segment));
        self.change(key_of(segment), || fs::rename(from, to))
    }

    /// Deletes the local file of a tiered segment.
    ///
    /// # Errors
    ///
    /// This node cannot reach the object, or the disk has failed.
    pub fn delete_copy(&self, segment: &Segment) -> io::Result<()> {
        self.check_object(segment)?;

        let delete = |prefix| ignore_missing(fs::remove_file(self.path(prefix, segment)));
        self.change(key_of(segment), || delete("").and(delete(TIERED_PREFIX)))
    }

    /// Deletes the files of the segments that `state` has forgotten. Returns the size of the file of
    /// each remaining segment, by its number.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub fn sweep(&self, state: &Broker) -> io::Result<BTreeMap<u64, u64>> {
        let mut sizes = BTreeMap::new();
        if !self.directory.exists() {
            return Ok(sizes);
        }
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let Some(key) = entry.file_name().to_str().and_then(parse_name) else {
                continue;
            };
            // A file after the last sealed entry has arrived with a snapshot, before its command.
            if state.segment_of(key.0).map(key_of) == Some(key) {
                sizes.insert(key.0, entry.metadata().map_or(0, |it| it.len()));
            } else if key.0 <= state.sealed() {
                self.change(key, || ignore_missing(fs::remove_file(entry.path())))?;
            }
        }
        Ok(sizes)
    }
}

fn parse_name(file: &str) -> Option<(u64, u64)> {
    let name = file.strip_prefix(TIERED_PREFIX).unwrap_or(file);
    let (last, sealed_ms) = name.strip_suffix(EXTENSION)?.split_once('-')?;
    Some((last.parse().ok()?, sealed_ms.parse().ok()?))
}
