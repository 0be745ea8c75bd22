//! The segment files of one node: writing, rewriting and deleting them.
//!
//! The directory is copied to new members and into backups, except for names that start with a dot.
//! Unfinished files and the local copies of tiered segments have such names.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_service_role::RetainedEntries;
use parking_lot::{Mutex, RwLock};

use super::cache::FifoCache;
use super::error::{ErrorCounts, SegmentError};
use super::file::{Access, ChunkCache, FileSource, SegmentFile};
use super::format::NONE;
use super::paced::{Pace, PacedFileWriter, YieldingPart};
use super::tier::Tier;
use super::write::{LogEntry, RetainedSelection, SegmentWriter};
use crate::state::{
    Broker, Position, RetainedMessages, RunRecords, Segment, message_parts, part_at,
};

const FILE_CACHE_BYTES: usize = 8 << 20;
/// The minimum size that an open file is accounted with. It limits the number of file descriptors.
const FILE_BYTES_MIN: usize = FILE_CACHE_BYTES / 64;
/// A file that follows the previous one sooner than this is part of a backlog.
const BACKLOG_GAP: Duration = Duration::from_secs(1);
/// A smaller file occupies the disk only briefly, and pauses would delay the log's truncation.
const GENTLE_BYTES_MIN: u64 = 28 << 20;
const TIERED_PREFIX: &str = ".tiered-";
pub(super) const EXTENSION: &str = ".seg";

/// The segment files of one log on this node.
pub struct SegmentStore {
    directory: PathBuf,
    tier: Option<Arc<dyn Tier>>,
    files: FifoCache<(u64, u64), Arc<SegmentFile>>,
    chunks: Arc<ChunkCache>,
    /// Locked for writing while a file is replaced or deleted. Otherwise a concurrent lookup could
    /// put the old file into the cache, where it would keep its disk space.
    rename_lock: RwLock<()>,
    errors: ErrorCounts,
    /// The time at which the last file was finished.
    last_written: Mutex<Option<Instant>>,
    yielding_part: YieldingPart,
}

fn cache_key(segment: &Segment) -> (u64, u64) {
    (segment.last, segment.sealed_ms)
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    })
}

impl SegmentStore {
    /// Creates the store of the files in `directory`. The directory is created with the first file.
    pub fn new(directory: PathBuf, tier: Option<Arc<dyn Tier>>) -> Self {
        Self {
            directory,
            tier,
            files: FifoCache::new(FILE_CACHE_BYTES),
            chunks: Arc::default(),
            rename_lock: RwLock::default(),
            errors: ErrorCounts::default(),
            last_written: Mutex::default(),
            yielding_part: Arc::new(|| None),
        }
    }

    /// Makes the store sync new files in parts of the size that `log` asks for.
    pub(crate) fn yielding_like(self, log: Arc<dyn RetainedEntries>) -> Self {
        Self {
            yielding_part: Arc::new(move || log.yielding_part_bytes()),
            ..self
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

    fn file_path(&self, prefix: &str, segment: &Segment) -> PathBuf {
        let name = format!("{prefix}{}{EXTENSION}", segment.name());
        self.directory.join(name)
    }

    /// Returns whether this node has a file of a segment that is not marked as tiered.
    pub fn has_file(&self, segment: &Segment) -> bool {
        self.file_path("", segment).exists()
    }

    /// Returns the path of the local copy of a tiered segment.
    pub fn copy_path(&self, segment: &Segment) -> PathBuf {
        self.file_path(TIERED_PREFIX, segment)
    }

    /// Opens the file of a segment that is not marked as tiered.
    pub(super) fn open_file(&self, segment: &Segment) -> io::Result<File> {
        File::open(self.file_path("", segment))
    }

    /// Runs a lookup in a segment. If the local copy of a tiered segment is corrupt, it is deleted,
    /// and the lookup uses the object.
    pub(super) fn with_segment_file<T>(
        &self,
        segment: &Segment,
        access: Access,
        lookup: impl Fn(&SegmentFile) -> Result<T, SegmentError>,
    ) -> Result<T, SegmentError> {
        let attempt = || lookup(&*self.open_segment(segment, access)?);
        match attempt() {
            Err(error @ SegmentError::Corrupt(..)) => {
                // A repair may replace the file, so it must not stay open.
                self.files.remove(&cache_key(segment));
                let is_local =
                    ["", TIERED_PREFIX].map(|prefix| self.file_path(prefix, segment).exists());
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
                self.files.remove(&cache_key(segment));
                Err(error)
            }
            result => result,
        }
    }

    fn open_segment(
        &self,
        segment: &Segment,
        access: Access,
    ) -> Result<Arc<SegmentFile>, SegmentError> {
        if let Some(file) = self.files.get(&cache_key(segment)) {
            return Ok(file);
        } else if access == Access::Cached {
            return Err(SegmentError::NotCached);
        }

        let name = segment.name();
        let io_error = |error| SegmentError::from_io(&name, error);
        let rename_lock = self.rename_lock.read();
        let local = File::open(self.file_path("", segment)).or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => File::open(self.file_path(TIERED_PREFIX, segment)),
            _ => Err(error),
        });

        let (source, bytes, _names) = match (local, segment.object) {
            (Ok(file), _) => {
                let bytes = file.metadata().map_err(io_error)?.len();
                (FileSource::Local(file), bytes, Some(rename_lock))
            }
            (Err(error), None) => return Err(io_error(error)),
            (Err(_), Some(_)) if access == Access::Local => return Err(SegmentError::NotCached),
            (Err(_), Some(object)) => {
                drop(rename_lock);
                let tier = self.tier().map_err(io_error)?.clone();
                let source = FileSource::Tiered(tier, segment.object_name(object));
                (source, object.bytes, None)
            }
        };

        let file = Arc::new(SegmentFile::open(name, source, bytes, self.chunks.clone())?);
        let bytes = file.memory_bytes().max(FILE_BYTES_MIN);
        self.files.add(cache_key(segment), file.clone(), bytes);
        Ok(file)
    }

    /// Changes the files of the segment with this key, and closes it.
    fn modify_files(
        &self,
        key: (u64, u64),
        change: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let _names = self.rename_lock.write();
        self.files.remove(&key);
        change()
    }

    fn choose_pace(&self, message_bytes: u64) -> Pace {
        let last_written = *self.last_written.lock();
        let has_backlog = last_written.is_some_and(|time| time.elapsed() < BACKLOG_GAP);

        if has_backlog || message_bytes < GENTLE_BYTES_MIN {
            Pace::Fast
        } else {
            Pace::Gentle
        }
    }

    /// Writes the file `temporary` durably, and then passes its path to `install`.
    fn create_durably(
        &self,
        temporary: &str,
        pace: Pace,
        write: impl FnOnce(PacedFileWriter) -> io::Result<PacedFileWriter>,
        install: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        diwan_core_directories::create_durably(&self.directory)?;

        let path = self.directory.join(temporary);
        let created = File::create(&path)
            .and_then(|file| write(PacedFileWriter::new(file, pace, self.yielding_part.clone())))
            .and_then(PacedFileWriter::finish)
            .and_then(|()| install(&path))
            .and_then(|()| diwan_core_directories::sync_all(&File::open(&self.directory)?));
        *self.last_written.lock() = Some(Instant::now());

        // After a failure, the file must not keep space on a disk that may be full.
        created.and(ignore_missing(fs::remove_file(path)))
    }

    /// Writes the file of a segment from its log entries, unless the file exists. Afterwards the
    /// file is durable.
    ///
    /// # Errors
    ///
    /// The disk has failed, or `entries` lacks a message of `runs`.
    pub fn write_segment(
        &self,
        segment: &Segment,
        (runs, retained): (&[RunRecords], &RetainedMessages),
        entries: impl Iterator<Item = io::Result<LogEntry>>,
    ) -> io::Result<()> {
        if self.has_file(segment) {
            return diwan_core_directories::sync_all(&File::open(&self.directory)?);
        }

        let write = |file| {
            let mut writer =
                SegmentWriter::new(segment.name(), RetainedSelection::new(runs, retained), file);
            for entry in entries {
                let entry = entry?;
                for (offset, part) in message_parts(&entry.data) {
                    writer.add_message(
                        Position::entry(entry.index, offset),
                        entry.stored_ms,
                        part,
                    )?;
                }
            }
            writer.finish(segment.first)
        };

        let records = runs.iter().flat_map(|run| &run.records);
        let pace = self.choose_pace(records.map(|record| u64::from(record.bytes)).sum());

        // The file may have arrived with a snapshot in the meantime, and that one must stay.
        self.create_durably(".sealing", pace, write, |path| {
            if self.has_file(segment) {
                return Ok(());
            }
            fs::rename(path, self.file_path("", segment))
        })
    }

    /// Returns the size of all messages in a segment's file, including the deleted ones.
    ///
    /// # Errors
    ///
    /// The file cannot be read.
    pub fn message_bytes(&self, segment: &Segment) -> Result<u64, SegmentError> {
        self.with_segment_file(segment, Access::Blocking, |file| {
            Ok(file.directory.message_bytes)
        })
    }

    /// Replaces the file of a segment with one that has only the retained messages, if those have
    /// at most `bytes_max` bytes. Returns whether the file was replaced.
    ///
    /// # Errors
    ///
    /// The old file cannot be read, or the new one cannot be written.
    pub fn rewrite_segment(
        &self,
        segment: &Segment,
        retained: &RetainedMessages,
        bytes_max: u64,
    ) -> io::Result<bool> {
        let old_file = self.open_segment(segment, Access::Blocking)?;

        let selection = RetainedSelection::new(&old_file.all_records()?, retained);
        let mut placements = old_file.all_placements()?;
        placements.retain(|placement| {
            placement.block != NONE && selection.row_if_kept(placement.position).is_some()
        });
        let bytes: u64 = placements
            .iter()
            .map(|placement| u64::from(placement.bytes))
            .sum();

        if !old_file.is_local() || bytes > bytes_max || bytes >= old_file.directory.message_bytes {
            return Ok(false);
        }

        let write = |file| {
            let mut writer = SegmentWriter::new(segment.name(), selection, file);
            for placement in placements {
                let block = old_file.read_block(&placement, Access::Blocking)?;
                let part = part_at(&block, placement.offset_in_block as usize)
                    .ok_or_else(|| old_file.corruption_error("invalid message"))?;
                writer.add_message(placement.position, placement.stored_ms, part)?;
            }
            writer.finish(segment.first)
        };

        let replace = |path: &Path| fs::rename(path, self.file_path("", segment));
        self.create_durably(".rewriting", self.choose_pace(bytes), write, |path| {
            self.modify_files(cache_key(segment), || replace(path))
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
        let from = self.file_path("", segment);
        let to = self.file_path(TIERED_PREFIX, segment);
        self.modify_files(cache_key(segment), || fs::rename(from, to))
    }

    /// Deletes the local file of a tiered segment.
    ///
    /// # Errors
    ///
    /// This node cannot reach the object, or the disk has failed.
    pub fn delete_copy(&self, segment: &Segment) -> io::Result<()> {
        self.check_object(segment)?;

        let delete = |prefix| ignore_missing(fs::remove_file(self.file_path(prefix, segment)));
        self.modify_files(cache_key(segment), || delete("").and(delete(TIERED_PREFIX)))
    }

    /// Deletes the files of the segments that `state` has forgotten. Returns the size of the file of
    /// each remaining segment, by its number.
    ///
    /// # Errors
    ///
    /// The disk has failed.
    pub fn delete_forgotten_files(&self, state: &Broker) -> io::Result<BTreeMap<u64, u64>> {
        let mut sizes = BTreeMap::new();
        if !self.directory.exists() {
            return Ok(sizes);
        }

        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let Some(key) = entry.file_name().to_str().and_then(parse_file_name) else {
                continue;
            };
            // A file after the last sealed entry has arrived with a snapshot, before its command.
            if state.segment_containing(key.0).map(cache_key) == Some(key) {
                sizes.insert(key.0, entry.metadata().map_or(0, |metadata| metadata.len()));
            } else if key.0 <= state.last_sealed_index() {
                self.modify_files(key, || ignore_missing(fs::remove_file(entry.path())))?;
            }
        }

        Ok(sizes)
    }
}

fn parse_file_name(file: &str) -> Option<(u64, u64)> {
    let name = file.strip_prefix(TIERED_PREFIX).unwrap_or(file);
    let (last, sealed_ms) = name.strip_suffix(EXTENSION)?.split_once('-')?;
    Some((last.parse().ok()?, sealed_ms.parse().ok()?))
}
