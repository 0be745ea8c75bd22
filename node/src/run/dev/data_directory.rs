//! The temporary data directory of a development node.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use crate::settings::dev::DIRECTORY_PREFIX;

/// A node locks this file, which is next to its data, for as long as it runs.
const LOCK_FILE: &str = "in-use";
/// Threads that are still stopping can create a file during the deletion.
const DELETION_ATTEMPTS: usize = 5;

/// A data directory, which is deleted when this value is dropped.
pub(super) struct DataDirectory {
    root: PathBuf,
    _lock: File,
}

impl DataDirectory {
    /// Creates the parent of a path that does not exist yet. Also deletes the data of killed nodes.
    pub(super) fn create(data: &Path) -> io::Result<Self> {
        let root = data.parent().unwrap_or(data).to_owned();
        DirBuilder::new().mode(0o700).create(&root)?;

        // The file gets its name only when it is locked, or another node could take it as
        // abandoned.
        let unlocked = root.join("starting");
        let lock = File::create(&unlocked)?;
        lock.lock()?;
        fs::rename(unlocked, root.join(LOCK_FILE))?;

        std::thread::spawn(delete_abandoned_directories);
        Ok(Self { root, _lock: lock })
    }
}

impl Drop for DataDirectory {
    fn drop(&mut self) {
        if !(0..DELETION_ATTEMPTS).any(|_| delete_directory(&self.root).is_ok()) {
            tracing::warn!(path = %self.root.display(), "cannot delete the temporary data");
        }
    }
}

/// Deletes the lock file last, so that a later node finishes an interrupted deletion.
fn delete_directory(root: &Path) -> io::Result<()> {
    let _ = fs::remove_dir_all(root.join("data"));
    fs::remove_dir_all(root)
}

fn delete_abandoned_directories() {
    let entries = fs::read_dir(std::env::temp_dir()).into_iter().flatten();
    for entry in entries.flatten() {
        // The type of an entry is not that of a link's target.
        let is_candidate = entry
            .file_name()
            .to_string_lossy()
            .starts_with(DIRECTORY_PREFIX)
            && entry.file_type().is_ok_and(|kind| kind.is_dir());
        let root = entry.path();
        if is_candidate
            && File::open(root.join(LOCK_FILE)).is_ok_and(|lock| lock.try_lock().is_ok())
        {
            let _ = delete_directory(&root);
        }
    }
}
