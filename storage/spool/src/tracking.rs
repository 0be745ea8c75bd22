//! Distinguishes a lost file of a telemetry store from one that the store has deleted.
//!
//! Each file gets an empty marker of the same name in the subdirectory `.expected`. The store
//! deletes the marker before the file, so a marker without a file shows a loss.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};

const MARKER_DIRECTORY: &str = ".expected";
const MISSING_EXTENSION: &str = "missing";
const CORRUPT_EXTENSION: &str = "corrupt";

/// Keeps a marker from being created while its file is deleted.
fn lock_markers() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock()
}

fn marker_path(file: &Path) -> PathBuf {
    file.with_file_name(MARKER_DIRECTORY)
        .join(file.file_name().unwrap_or_default())
}

pub(crate) fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Deletes a file that its store no longer needs, so that it does not count as lost.
///
/// # Errors
///
/// The file exists and cannot be deleted.
pub fn remove_tracked(file: &Path) -> io::Result<()> {
    let _markers = lock_markers();
    remove_if_present(&marker_path(file))?;
    remove_if_present(file)
}

/// Renames a damaged file to `.corrupt`, so that its store opens without it.
///
/// # Errors
///
/// The file cannot be renamed.
pub fn quarantine_file(file: &Path) -> io::Result<()> {
    tracing::error!(path = %file.display(), "the content of a corrupt file is lost; it is renamed to .corrupt and can be deleted");

    let _markers = lock_markers();
    remove_if_present(&marker_path(file))?;
    fs::rename(file, file.with_extension(CORRUPT_EXTENSION))
}

/// Turns the marker of each lost file into the file `NAME.missing`. A store must call this before
/// it opens its directory, because it may create a new file under the name of a lost one.
pub fn record_losses(directory: &Path) {
    let _markers = lock_markers();
    for marker in list_paths(&directory.join(MARKER_DIRECTORY)) {
        let file = directory.join(marker.file_name().unwrap_or_default());
        if matches!(file.try_exists(), Ok(false)) {
            // If this fails, the next call tries again.
            let _ = fs::rename(marker, file.with_added_extension(MISSING_EXTENSION));
        }
    }
}

fn list_paths(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Creates the markers of the files with one of the `extensions`. Returns the files that were set
/// aside and the markers of lost files, each with a description.
pub fn track_files(directory: &Path, extensions: &[&str]) -> Vec<(PathBuf, &'static str)> {
    record_losses(directory);

    let markers = directory.join(MARKER_DIRECTORY);
    let mut damaged = Vec::new();
    let _markers = lock_markers();

    for file in list_paths(directory) {
        let extension = file.extension().unwrap_or_default();
        if extension == CORRUPT_EXTENSION {
            damaged.push((file, "it is corrupt"));
        } else if extension == MISSING_EXTENSION {
            damaged.push((
                file,
                "the file of this name without `.missing` has disappeared",
            ));
        } else if extensions.iter().any(|tracked| extension == *tracked)
            && !marker_path(&file).exists()
        {
            // On a full disk, the next call tries again.
            let _ = fs::create_dir_all(&markers).and_then(|()| File::create(marker_path(&file)));
        }
    }
    damaged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_counts_as_lost_only_if_its_store_did_not_delete_it() {
        let directory = tempfile::tempdir().unwrap();
        let [expired, lost] = ["1.block", "2.block"].map(|name| directory.path().join(name));
        fs::write(&expired, "").unwrap();
        fs::write(&lost, "").unwrap();
        assert_eq!(track_files(directory.path(), &["block"]), []);

        remove_tracked(&expired).unwrap();
        fs::remove_file(&lost).unwrap();

        let damaged = track_files(directory.path(), &["block"]);
        assert_eq!(damaged.len(), 1);
        assert_eq!(damaged[0].0, lost.with_added_extension(MISSING_EXTENSION));
    }
}
