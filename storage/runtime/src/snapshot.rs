//! Snapshot files.
//!
//! `snapshot-INDEX/` contains `data` and a file list. A snapshot is written to a temporary
//! directory, synced and renamed, so a crash leaves either the old or the new one. The list uses
//! JRaft's format, preceded by a checksum.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use diwan_directories::create_durably;
use diwan_jraft::{FileEntry, LocalFileMeta, SnapshotFiles};
use diwan_log::provider::Applier;
use diwan_log::{SnapshotWriter, file_head, next_file};
use diwan_raft::SnapshotMeta;
use diwan_replica::wire;

use crate::error::StartError;

/// Name of the state file in a single-file snapshot.
pub(crate) const DATA_FILE: &str = "data";
/// Subdirectory for snapshot files named by the application.
const FILES: &str = "files";
const LIST_FILE: &str = "list";
/// Prefix of checksums written by Diwan.
const CHECKSUM: &str = "crc32c:";

pub(crate) fn path_of(directory: &Path, index: u64) -> PathBuf {
    directory.join(format!("snapshot-{index:020}"))
}

/// Lists the snapshots in a group's directory, oldest first. Unless `keeps` is set, all but the
/// newest are deleted.
///
/// An earlier snapshot with missing files is left out. Release 4bc2629 deleted snapshots in place,
/// so a crash could leave part of one behind.
pub(crate) fn find_all(directory: &Path, keeps: bool) -> Result<Vec<SnapshotMeta>, StartError> {
    let at = |error: io::Error| StartError::Snapshot {
        path: directory.to_owned(),
        what: error.to_string(),
    };
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let mut indexes = Vec::new();
    for entry in fs::read_dir(directory).map_err(at)?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        match name
            .strip_prefix("snapshot-")
            .and_then(|index| index.parse::<u64>().ok())
        {
            Some(index) => indexes.push(index),
            None if name.ends_with(".tmp") => fs::remove_dir_all(entry.path()).map_err(at)?,
            None => {}
        }
    }
    indexes.sort_unstable();
    let older = if keeps {
        0
    } else {
        indexes.len().saturating_sub(1)
    };
    let mut found = Vec::new();
    for index in &indexes[older..] {
        let path = path_of(directory, *index);
        if indexes.last() != Some(index) && has_missing_files(&path) {
            continue;
        }
        let damaged = |what: String| StartError::Snapshot {
            path: path.clone(),
            what,
        };
        let files = read_list(&path).map_err(|error| damaged(error.to_string()))?;
        let meta = wire::snapshot_meta_in(&files.meta.unwrap_or_default());
        found.push(meta.map_err(|error| damaged(error.to_string()))?);
    }
    for old in &indexes[..older] {
        remove(directory, *old).map_err(at)?;
    }
    Ok(found)
}

/// Returns the indexes of the snapshots in a group's directory, in ascending order.
pub(crate) fn stored_indexes(directory: &Path) -> io::Result<Vec<u64>> {
    let mut indexes = Vec::new();
    if !directory.exists() {
        return Ok(indexes);
    }

    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let index = name
            .to_str()
            .and_then(|name| name.strip_prefix("snapshot-"));
        indexes.extend(index.and_then(|index| index.parse::<u64>().ok()));
    }
    indexes.sort_unstable();
    Ok(indexes)
}

/// Reads the last log ID and the members of a snapshot.
pub(crate) fn read_meta(directory: &Path, index: u64) -> io::Result<SnapshotMeta> {
    let files = read_list(&path_of(directory, index))?;
    wire::snapshot_meta_in(&files.meta.unwrap_or_default())
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

pub(crate) fn has_missing_files(path: &Path) -> bool {
    match list_names(path) {
        Ok(names) => names.iter().any(|name| !file_in(path, name).exists()),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Fails if the snapshot at `index` exists but some of its files do not.
pub(crate) fn check_complete(directory: &Path, index: u64) -> Result<(), StartError> {
    let path = path_of(directory, index);
    if path.exists() && has_missing_files(&path) {
        let what = "some of its files are missing".to_owned();
        return Err(StartError::Snapshot { path, what });
    }
    Ok(())
}

/// Opens the state file of a single-file snapshot.
pub(crate) fn open(directory: &Path, index: u64) -> io::Result<BufReader<File>> {
    Ok(BufReader::with_capacity(
        1 << 20,
        File::open(path_of(directory, index).join(DATA_FILE))?,
    ))
}

/// Opens the state of a snapshot as one stream, whether it has one file or several.
pub(crate) fn open_any(directory: &Path, index: u64) -> io::Result<Box<dyn Read + Send>> {
    let path = path_of(directory, index);
    Ok(if path.join(FILES).is_dir() {
        Box::new(Files::open(&path)?)
    } else {
        Box::new(open(directory, index)?)
    })
}

/// Opens the state of a snapshot with checksum verification. Corruption is reported at the end of
/// the stream.
pub(crate) fn open_checked(directory: &Path, index: u64) -> io::Result<Box<dyn Read + Send>> {
    if path_of(directory, index).join(FILES).is_dir() {
        return open_any(directory, index);
    }
    Ok(Box::new(Checked {
        wanted: our_checksum(&read_list(&path_of(directory, index))?),
        data: Summed {
            file: open(directory, index)?,
            sum: 0,
        },
    }))
}

/// Reader that verifies the checksum at the end of the stream.
struct Checked {
    data: Summed,
    wanted: Option<String>,
}

impl Read for Checked {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.data.read(buffer)?;
        let found = || text_of(self.data.sum);
        match &self.wanted {
            Some(wanted) if bytes == 0 && !buffer.is_empty() && *wanted != found() => {
                let what = format!("{DATA_FILE} has checksum {}, not {wanted}", found());
                Err(io::Error::new(io::ErrorKind::InvalidData, what))
            }
            _ => Ok(bytes),
        }
    }
}

/// Returns the total size of a snapshot's files. Unreadable files count as 0.
pub(crate) fn bytes_of(directory: &Path, index: u64) -> u64 {
    let path = path_of(directory, index);
    let names = list_names(&path).unwrap_or_default();
    let bytes = names.iter().map(|name| fs::metadata(file_in(&path, name)));
    bytes.map(|data| data.map_or(0, |data| data.len())).sum()
}

/// Returns the path of a file in a snapshot.
pub(crate) fn file_in(path: &Path, name: &str) -> PathBuf {
    let files = path.join(FILES);
    if files.is_dir() {
        files.join(name)
    } else {
        path.join(name)
    }
}

/// Loads a snapshot into a state machine in one pass. The checksum is verified at the end, so the
/// machine may have read corrupt data. An error is then returned, and its state must not be used.
pub(crate) fn restore(directory: &Path, index: u64, machine: &mut Applier) -> io::Result<()> {
    read_through(directory, index, |data| machine.restore(data))
}

/// Verifies the checksum of a snapshot without loading it.
pub(crate) fn check(directory: &Path, index: u64) -> io::Result<()> {
    read_through(directory, index, |_| Ok(()))
}

fn read_through(
    directory: &Path,
    index: u64,
    read: impl FnOnce(&mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    if path_of(directory, index).join(FILES).is_dir() {
        // The reader verifies each file's checksum itself.
        let mut files = open_any(directory, index)?;
        let done = read(&mut files);
        return io::copy(&mut files, &mut io::sink()).and(done);
    }
    let wanted = our_checksum(&read_list(&path_of(directory, index))?);
    let mut data = Summed {
        file: open(directory, index)?,
        sum: 0,
    };
    let done = read(&mut data);
    // Read the rest to complete the checksum. A mismatch takes precedence, because it best explains
    // a failed restore.
    io::copy(&mut data, &mut io::sink())?;
    let found = text_of(data.sum);
    match wanted {
        Some(wanted) if wanted != found => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{DATA_FILE} has checksum {found}, not {wanted}"),
        )),
        _ => done,
    }
}

/// Reader that computes a running CRC-32C.
struct Summed {
    file: BufReader<File>,
    sum: u32,
}

impl io::Read for Summed {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.read(buffer)?;
        self.sum = crc32c::crc32c_append(self.sum, &buffer[..bytes]);
        Ok(bytes)
    }
}

/// Reader that presents the files of a snapshot as one stream.
struct Files {
    path: PathBuf,
    /// Files not yet read.
    left: std::vec::IntoIter<FileEntry>,
    /// Stream header of the current file.
    head: io::Cursor<Vec<u8>>,
    current: Option<(FileEntry, Summed)>,
}

impl Files {
    fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            left: read_list(path)?.files.into_iter(),
            head: io::Cursor::default(),
            current: None,
        })
    }
}

impl Read for Files {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let bytes = self.head.read(buffer)?;
            if bytes > 0 || buffer.is_empty() {
                return Ok(bytes);
            }
            if let Some((entry, file)) = &mut self.current {
                let bytes = file.read(buffer)?;
                if bytes > 0 {
                    return Ok(bytes);
                }
                let found = text_of(file.sum);
                if let Some(wanted) = checksum_of(entry).filter(|wanted| *wanted != found) {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!("{} has checksum {found}, not {wanted}", entry.name),
                    ));
                }
            }
            let Some(entry) = self.left.next() else {
                self.current = None;
                return Ok(0);
            };
            let file = File::open(file_in(&self.path, &entry.name))?;
            self.head = io::Cursor::new(file_head(&entry.name, file.metadata()?.len()));
            let file = BufReader::with_capacity(1 << 20, file);
            self.current = Some((entry, Summed { file, sum: 0 }));
        }
    }
}

/// Returns the checksum of a listed file if it is in Diwan's format.
pub(crate) fn checksum_of(entry: &FileEntry) -> Option<String> {
    let checksum = entry.meta.as_ref()?.checksum.as_ref()?;
    checksum.starts_with(CHECKSUM).then(|| checksum.clone())
}

/// Returns the checksum of the `data` file if it is in Diwan's format.
///
/// In JRaft, the application supplies the checksum and usually omits it. RheaKV uses a CRC-64 of
/// its compressed data (sofa-jraft:jraft-rheakv/.../storage/AbstractKVStoreSnapshotFile.java).
/// JRaft itself only compares two checksums for equality
/// (sofa-jraft:jraft-core/.../storage/snapshot/local/LocalSnapshotCopier.java).
pub(crate) fn our_checksum(list: &SnapshotFiles) -> Option<String> {
    checksum_of(list.files.iter().find(|file| file.name == DATA_FILE)?)
}

/// Returns the file list in the form that other members fetch.
pub(crate) fn list_bytes(path: &Path) -> io::Result<Bytes> {
    Ok(read_list(path)?.write())
}

/// Returns the names of a snapshot's files.
pub(crate) fn list_names(path: &Path) -> io::Result<Vec<String>> {
    Ok(read_list(path)?
        .files
        .into_iter()
        .map(|file| file.name)
        .collect())
}

fn read_list(path: &Path) -> io::Result<SnapshotFiles> {
    let bytes = Bytes::from(fs::read(path.join(LIST_FILE))?);
    let wrong = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    let (sum, list) = bytes
        .split_first_chunk::<4>()
        .ok_or_else(|| wrong("the snapshot's file list is truncated".into()))?;
    if crc32c::crc32c(list) != u32::from_le_bytes(*sum) {
        return Err(wrong(
            "the snapshot's file list has a wrong checksum".into(),
        ));
    }
    SnapshotFiles::read(bytes.slice(4..)).map_err(|error| wrong(error.to_string()))
}

/// Formats a checksum for the file list.
pub(crate) fn text_of(sum: u32) -> String {
    format!("{CHECKSUM}{sum:08x}")
}

/// A snapshot file being written. Its checksum is computed on the fly, so the data is not read
/// again.
pub(crate) struct DataFile {
    file: BufWriter<File>,
    sum: u32,
}

impl DataFile {
    pub(crate) fn create(temporary: &Path) -> io::Result<Self> {
        Self::at(&temporary.join(DATA_FILE))
    }

    /// Creates a file named by the application.
    pub(crate) fn named(temporary: &Path, name: &str) -> io::Result<Self> {
        let path = temporary.join(FILES).join(name);
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        Self::at(&path)
    }

    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let file = File::create(path)?;
        let file = BufWriter::with_capacity(1 << 20, file);
        Ok(Self { file, sum: 0 })
    }

    /// Syncs the file and returns its checksum.
    pub(crate) fn sync(self) -> io::Result<u32> {
        let file = self.file.into_inner();
        file.map_err(io::IntoInnerError::into_error)?.sync_all()?;
        Ok(self.sum)
    }
}

impl io::Write for DataFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.sum = crc32c::crc32c_append(self.sum, &bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Origin of a snapshot. One snapshot of each origin may be in progress at a time.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Taken,
    Fetched,
}

/// Writes a captured state as a durable snapshot.
pub(crate) fn write(
    directory: &Path,
    meta: &SnapshotMeta,
    state: SnapshotWriter,
    has_files: bool,
) -> io::Result<()> {
    let temporary = begin(directory, meta.last.index, Source::Taken)?;
    let written = if has_files {
        let mut files = Splitter::new(&temporary);
        let begun = begin_files(&temporary);
        begun
            .and_then(|()| state(&mut files))
            .and_then(|()| files.finish())
    } else {
        DataFile::create(&temporary).and_then(|mut data| {
            state(&mut data)?;
            Ok(vec![entry(DATA_FILE, data.sync()?)])
        })
    };
    match written {
        Ok(files) => finish(directory, meta, files, Source::Taken),
        Err(error) => {
            // Delete the partial snapshot, which would otherwise keep a full disk full.
            let _ = fs::remove_dir_all(&temporary);
            Err(error)
        }
    }
}

/// Writer that splits a snapshot stream into separate files.
struct Splitter {
    temporary: PathBuf,
    /// Bytes of the next file header received so far.
    head: Vec<u8>,
    /// The file being written, with its name and the number of bytes remaining.
    current: Option<(String, DataFile, u64)>,
    done: Vec<FileEntry>,
}

impl Splitter {
    fn new(temporary: &Path) -> Self {
        Self {
            temporary: temporary.to_owned(),
            head: Vec::new(),
            current: None,
            done: Vec::new(),
        }
    }

    fn end_file(&mut self) -> io::Result<()> {
        if let Some((name, file, _)) = self.current.take_if(|(.., left)| *left == 0) {
            self.done.push(entry(&name, file.sync()?));
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<Vec<FileEntry>> {
        self.end_file()?;
        if self.head.is_empty() && self.current.is_none() {
            Ok(self.done)
        } else {
            Err(io::Error::other(
                "the state machine's snapshot ends inside a file",
            ))
        }
    }
}

impl Write for Splitter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some((_, file, left)) = &mut self.current {
            let taken = usize::try_from(*left)
                .unwrap_or(usize::MAX)
                .min(bytes.len());
            file.write_all(&bytes[..taken])?;
            *left -= taken as u64;
            self.end_file()?;
            return Ok(taken);
        }
        // Headers are short and rare, so read them byte by byte.
        let Some((first, _)) = bytes.split_first() else {
            return Ok(0);
        };
        self.head.push(*first);
        let found = match next_file(&mut &self.head[..]) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(1),
            found => found?,
        };
        if let Some((name, left)) = found {
            let list = SnapshotFiles {
                meta: Some(diwan_jraft::SnapshotMeta::default()),
                files: self.done.iter().cloned().chain([entry(&name, 0)]).collect(),
            };
            SnapshotFiles::read(list.write()).map_err(io::Error::other)?;
            let file = DataFile::named(&self.temporary, &name)?;
            self.head.clear();
            self.current = Some((name, file, left));
            self.end_file()?;
        }
        Ok(1)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Builds the list entry for a snapshot file.
pub(crate) fn entry(name: &str, sum: u32) -> FileEntry {
    FileEntry {
        name: name.to_owned(),
        meta: Some(LocalFileMeta {
            checksum: Some(text_of(sum)),
            ..LocalFileMeta::default()
        }),
    }
}

/// Creates the subdirectory for application files, which must exist even if there are none.
pub(crate) fn begin_files(temporary: &Path) -> io::Result<()> {
    fs::create_dir_all(temporary.join(FILES))
}

/// Creates an empty temporary directory for a new snapshot.
pub(crate) fn begin(directory: &Path, index: u64, source: Source) -> io::Result<PathBuf> {
    create_durably(directory)?;
    let temporary = temporary(directory, index, source);
    if temporary.exists() {
        fs::remove_dir_all(&temporary)?;
    }
    fs::create_dir_all(&temporary)?;
    Ok(temporary)
}

pub(crate) fn temporary(directory: &Path, index: u64, source: Source) -> PathBuf {
    let source = match source {
        Source::Taken => "taken",
        Source::Fetched => "fetched",
    };
    directory.join(format!("snapshot-{index:020}.{source}.tmp"))
}

/// Completes a single-file snapshot whose data is synced and has the checksum `sum`.
pub(crate) fn finish_data(
    directory: &Path,
    meta: &SnapshotMeta,
    sum: u32,
    source: Source,
) -> io::Result<()> {
    finish(directory, meta, vec![entry(DATA_FILE, sum)], source)
}

/// Completes a snapshot whose files are synced: writes the file list and renames the directory.
pub(crate) fn finish(
    directory: &Path,
    meta: &SnapshotMeta,
    files: Vec<FileEntry>,
    source: Source,
) -> io::Result<()> {
    let index = meta.last.index;
    let temporary = temporary(directory, index, source);
    sync_folders(&temporary.join(FILES))?;
    let files = SnapshotFiles {
        meta: Some(wire::snapshot_meta_out(meta)),
        files,
    };
    let list = files.write();
    let mut file = File::create(temporary.join(LIST_FILE))?;
    file.write_all(&crc32c::crc32c(&list).to_le_bytes())?;
    file.write_all(&list)?;
    file.sync_all()?;
    File::open(&temporary)?.sync_all()?;
    let path = path_of(directory, index);
    if path.exists() {
        if matches!(source, Source::Fetched) && check(directory, index).is_ok() {
            // This node has taken the same snapshot itself and may have compacted its log. Keep
            // that one, because it must never be missing.
            return fs::remove_dir_all(&temporary);
        }
        remove(directory, index)?;
    }
    fs::rename(&temporary, &path)?;
    File::open(directory)?.sync_all()
}

/// Syncs a directory and its subdirectories. Does nothing if it does not exist.
fn sync_folders(folder: &Path) -> io::Result<()> {
    if !folder.is_dir() {
        return Ok(());
    }
    for inner in fs::read_dir(folder)? {
        sync_folders(&inner?.path())?;
    }
    File::open(folder)?.sync_all()
}

/// Deletes the snapshots older than `index`, except those in `pinned`.
pub(crate) fn remove_older(directory: &Path, index: u64, pinned: &[u64]) -> io::Result<()> {
    for entry in Vec::from_iter(fs::read_dir(directory)?.flatten()) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let old = name
            .strip_prefix("snapshot-")
            .and_then(|index| index.parse::<u64>().ok());
        if let Some(old) = old.filter(|old| *old < index && !pinned.contains(old)) {
            remove(directory, old)?;
        }
    }
    Ok(())
}

/// Deletes a snapshot. It first gets a temporary name, durably, so that a crash cannot leave part
/// of it under a snapshot's name.
pub(crate) fn remove(directory: &Path, index: u64) -> io::Result<()> {
    let deleted = directory.join(format!("snapshot-{index:020}.deleted.tmp"));
    if deleted.exists() {
        fs::remove_dir_all(&deleted)?;
    }
    fs::rename(path_of(directory, index), &deleted)?;
    File::open(directory)?.sync_all()?;
    fs::remove_dir_all(deleted)
}
