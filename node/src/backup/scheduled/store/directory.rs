//! Scheduled backups in a directory, which may be local or shared by all nodes.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use diwan_storage_backup::SHARED_DIRECTORY;

use super::super::name::{UPLOAD_DIRECTORY, draft_of, is_cluster_directory};
use super::{Draft, Store, ignore_not_found};

/// A draft is synced after this many bytes. One large sync at its end would delay the write-ahead
/// log on the same disk, and could be mistaken for a hung destination.
const SYNC_BYTES: usize = 16 << 20;
/// A destination has a directory for each cluster, which has one for each kind of file.
const SUBDIRECTORY_LEVELS_MAX: usize = 2;

pub(super) struct DirectoryStore {
    pub(super) directory: PathBuf,
    /// The data directory of the node that writes to the store.
    pub(super) data: Option<PathBuf>,
}

/// Returns a function that adds `path` to the message of an error.
fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl DirectoryStore {
    /// Repeats the check of the settings with symbolic links resolved, before anything is created.
    fn check_outside_data_directory(&self) -> io::Result<()> {
        let Some(data) = &self.data else {
            return Ok(());
        };

        let data = data.canonicalize()?;
        let mut ancestors = self.directory.ancestors();
        let existing = ancestors.find_map(|ancestor| ancestor.canonicalize().ok());

        if existing.is_some_and(|existing| existing.starts_with(data)) {
            return Err(io::Error::other(
                "a symbolic link leads into the data directory",
            ));
        }
        Ok(())
    }
}

/// Adds the files in `directory` to `files`, each with `prefix` before its name. A subdirectory
/// below the last level counts as a file.
fn list_files(
    directory: &Path,
    prefix: &str,
    levels_left: usize,
    files: &mut Vec<String>,
) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(with_path(directory))?,
    };

    for entry in entries {
        let entry = entry.map_err(with_path(directory))?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());

        // A subdirectory may be a symbolic link to another disk.
        if levels_left == 0 || !entry.path().is_dir() {
            files.push(name);
            continue;
        }

        match list_files(&entry.path(), &format!("{name}/"), levels_left - 1, files) {
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied
                    && is_foreign(&entry.file_name().to_string_lossy()) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Returns whether a subdirectory belongs to the file system or to another application.
fn is_foreign(name: &str) -> bool {
    ![UPLOAD_DIRECTORY, SHARED_DIRECTORY].contains(&name) && !is_cluster_directory(name)
}

impl Store for DirectoryStore {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut files = Vec::new();
        list_files(&self.directory, "", SUBDIRECTORY_LEVELS_MAX, &mut files)?;
        Ok(files)
    }

    fn list_children(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        list_files(&self.directory, "", 0, &mut names)?;
        Ok(names)
    }

    fn list_after(&self, subdirectory: &str, _: &str) -> io::Result<Vec<String>> {
        let mut files = Vec::new();
        let prefix = format!("{subdirectory}/");
        list_files(&self.directory.join(subdirectory), &prefix, 0, &mut files)?;
        Ok(files)
    }

    fn create_draft(&self, file: &str) -> io::Result<Box<dyn Draft>> {
        let published_path = self.directory.join(file);
        let parent = published_path.parent().unwrap_or(&self.directory);
        self.check_outside_data_directory()
            .and_then(|()| diwan_core_directories::create_durably(parent))
            .map_err(with_path(parent))?;

        // A backup contains secrets and messages, so only its owner may read it.
        let path = self.directory.join(draft_of(file));
        let draft = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        let draft = draft.map_err(with_path(&path))?;

        let data_disk = self.data.as_deref().map(Path::metadata).transpose()?;
        Ok(Box::new(DraftFile {
            is_on_data_disk: Some(draft.metadata()?.dev()) == data_disk.map(|disk| disk.dev()),
            file: draft,
            path,
            published_path,
            unsynced_bytes: 0,
        }))
    }

    fn discard_draft(&self, file: &str) -> io::Result<()> {
        self.delete(&draft_of(file))
    }

    fn open(&self, file: &str) -> io::Result<Box<dyn Read + Send>> {
        let path = self.directory.join(file);
        let file = File::open(&path).map_err(with_path(&path))?;
        Ok(Box::new(file))
    }

    fn delete(&self, file: &str) -> io::Result<()> {
        let path = self.directory.join(file);
        ignore_not_found(fs::remove_file(&path)).map_err(with_path(&path))
    }
}

struct DraftFile {
    file: File,
    path: PathBuf,
    published_path: PathBuf,
    unsynced_bytes: usize,
    is_on_data_disk: bool,
}

impl Write for DraftFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= SYNC_BYTES {
            self.flush()?;
        }

        let count = self.file.write(bytes).map_err(with_path(&self.path))?;
        self.unsynced_bytes += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.file.sync_data().map_err(with_path(&self.path))
    }
}

impl Draft for DraftFile {
    fn is_on_data_disk(&self) -> bool {
        self.is_on_data_disk
    }

    fn read_back(&mut self) -> io::Result<Option<Box<dyn Read>>> {
        self.flush()?;
        let file = File::open(&self.path).map_err(with_path(&self.path))?;
        Ok(Some(Box::new(file)))
    }

    fn publish(self: Box<Self>) -> io::Result<()> {
        diwan_core_directories::replace_durably(&self.file, &self.path, &self.published_path)
            .map_err(with_path(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "logs/file";

    fn store_below(root: &Path) -> DirectoryStore {
        fs::create_dir(root.join("data")).unwrap();
        DirectoryStore {
            directory: root.join("backups/cluster"),
            data: Some(root.join("data")),
        }
    }

    #[test]
    fn a_file_has_its_name_only_after_it_is_published() {
        let root = tempfile::tempdir().unwrap();
        let store = store_below(root.path());
        assert_eq!(store.list().unwrap(), [""; 0]);

        let mut draft = store.create_draft(NAME).unwrap();
        draft.write_all(b"content").unwrap();
        assert!(draft.is_on_data_disk());
        assert_eq!(store.list().unwrap(), [draft_of(NAME)]);

        draft.publish().unwrap();
        store.discard_draft(NAME).unwrap();
        assert_eq!(store.list().unwrap(), [NAME]);
        let metadata = store.directory.join(NAME).metadata().unwrap();
        assert_eq!((metadata.len(), metadata.mode() & 0o777), (7, 0o600));
    }

    #[test]
    fn a_symbolic_link_into_the_data_directory_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let store = store_below(root.path());
        let data = root.path().join("data");
        std::os::unix::fs::symlink(&data, root.path().join("backups")).unwrap();

        let error = store.create_draft(NAME).err().unwrap().to_string();
        assert!(error.contains("into the data directory"), "{error}");
        assert_eq!(data.read_dir().unwrap().count(), 0);
    }
}
