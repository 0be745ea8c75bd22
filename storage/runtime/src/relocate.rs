//! Moves the groups that keep their entries to another device.
//!
//! Their directories are replaced by symbolic links, so everything that reads the data directory
//! finds them without a setting. Each destination has a random name. If the device is missing or
//! belongs to another node, the link therefore leads nowhere, and the node does not start.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use diwan_core_directories::{create_durably, sync_parent};
use diwan_storage_raft::PeerId;
use diwan_storage_wal::OsDirectory;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::directory::{DataDirectory, ENTRIES_DIRECTORY};
use crate::error::StartError;
use crate::group::GroupOptions;
use crate::start::{group_directory, io_error, random};

/// Directory in the data directory for the copies that are not in use. Until a copy is complete,
/// the link to it is here, under the name of its target. It then changes places with the original.
const STAGING_DIRECTORY: &str = "moving";

/// Moves the write-ahead log, the snapshots and the attachments of the groups that keep their
/// entries into the existing directory `destination`, unless they are there. The node must not be
/// running. A move that was interrupted is repeated by the next call.
///
/// # Errors
///
/// The data directory cannot be opened, or the files cannot be copied. No data is lost.
pub fn relocate_entries(
    data: &Path,
    node: &PeerId,
    groups: &[GroupOptions],
    destination: &Path,
) -> Result<(), StartError> {
    let directory = DataDirectory::lock(data, &node.to_string())?;
    let groups = groups.iter().filter(|group| group.keeps_entries);
    let mut paths: Vec<_> = groups
        .map(|group| group_directory(&directory, &group.name))
        .collect();
    if paths.is_empty() {
        return Ok(());
    }

    let entries = data.join(ENTRIES_DIRECTORY);
    paths.push(entries.clone());

    let relocate = || {
        // A copy of this data directory may have the same links, and be in use. An empty directory
        // must stay empty, because that shows the loss of the log.
        let has_files = fs::read_dir(&entries).is_ok_and(|mut files| files.next().is_some());
        let _lock = has_files.then(|| OsDirectory::open(&entries)).transpose()?;
        relocate_all(&paths, &data.join(STAGING_DIRECTORY), destination)
    };
    let what = format!("cannot move the queue's data to {}", destination.display());
    relocate().map_err(io_error(&what))
}

fn relocate_all(paths: &[PathBuf], staging: &Path, destination: &Path) -> io::Result<()> {
    let destination = destination.canonicalize()?;
    check_outside(&destination, staging)?;

    let mut moving = Vec::new();
    for path in paths {
        if path.is_symlink() && !path.exists() {
            repair_link(path, &destination)?;
        }
        create_durably(path)?;
        check_outside(&destination, path)?;

        if !path.is_symlink() || path.canonicalize()?.parent() != Some(&destination) {
            moving.push(path.as_path());
        }
    }

    clear_staging(staging, paths)?;
    if moving.is_empty() {
        return Ok(());
    }

    let moved = copy_and_exchange(&moving, staging, &destination);
    moved.and(clear_staging(staging, paths))
}

fn check_outside(destination: &Path, directory: &Path) -> io::Result<()> {
    match directory.canonicalize() {
        Ok(directory) if destination.starts_with(&directory) => {
            let message = format!("it must not be inside {}", directory.display());
            Err(io::Error::new(io::ErrorKind::InvalidInput, message))
        }
        _ => Ok(()),
    }
}

/// Copies all directories before it replaces any, so that a full device leaves them together.
fn copy_and_exchange(paths: &[&Path], staging: &Path, destination: &Path) -> io::Result<()> {
    create_durably(staging)?;
    if fs::metadata(staging)?.dev() == fs::metadata(destination)?.dev() {
        tracing::warn!(
            directory = %destination.display(),
            "the queue's directory is on the same file system as the data directory; is its device mounted?"
        );
    }

    let mut links = Vec::new();
    for path in paths {
        let name = path.file_name().unwrap_or_default().display();
        let name = format!("{name}-{:016x}", random());
        let copy = destination.join(&name);
        tracing::info!(from = %path.display(), to = %copy.display(), "copying the queue's data");

        let link = staging.join(&name);
        symlink(&copy, &link)?;
        sync_parent(&link)?;
        copy_durably(path, &copy)?;
        sync_parent(&copy)?;
        links.push(link);
    }

    for (path, link) in paths.iter().zip(links) {
        renameat_with(CWD, link, CWD, *path, RenameFlags::EXCHANGE)?;
    }
    Ok(())
}

/// Deletes the unfinished copies, and the originals that were in the data directory.
fn clear_staging(staging: &Path, paths: &[PathBuf]) -> io::Result<()> {
    if !staging.exists() {
        return Ok(());
    }

    // An original may be deleted only when its exchange is durable.
    paths.iter().try_for_each(|path| sync_parent(path))?;
    File::open(staging)?.sync_all()?;

    for entry in fs::read_dir(staging)? {
        let link = entry?.path();
        let Ok(target) = fs::read_link(&link) else {
            continue;
        };

        // An original on another device stays, because a copy of the data directory may link to it.
        let is_unfinished = target.file_name() == link.file_name();
        if !(is_unfinished && fs::remove_dir_all(&target).is_ok()) && target.exists() {
            tracing::warn!(directory = %target.display(), "this node no longer uses this copy of the queue's data; delete it unless another node does");
        }
    }

    fs::remove_dir_all(staging)?;
    sync_parent(staging)
}

/// Repairs a link whose directory is missing, if the device has been mounted at `destination`.
fn repair_link(link: &Path, destination: &Path) -> io::Result<()> {
    let missing = fs::read_link(link)?;
    let found = destination.join(missing.file_name().unwrap_or_default());
    if !found.is_dir() {
        return Err(missing_device_error(link));
    }

    tracing::warn!(
        missing = %missing.display(),
        found = %found.display(),
        "using the queue's data from another location; if that is an outdated copy, messages are missing"
    );
    let temporary = link.with_extension("relinked");
    let _ = fs::remove_file(&temporary);
    symlink(found, &temporary)?;
    diwan_core_directories::rename_durably(&temporary, link)
}

fn missing_device_error(link: &Path) -> io::Error {
    let target = fs::read_link(link).unwrap_or_default();
    let message = format!(
        "{} links to {}, which does not exist; mount the device that has it",
        link.display(),
        target.display()
    );
    io::Error::new(io::ErrorKind::NotFound, message)
}

/// Fails if `path` has been moved to a device that is not mounted.
pub(crate) fn check_mounted(path: &Path) -> io::Result<()> {
    if path.is_symlink() && !path.exists() {
        return Err(missing_device_error(path));
    }
    Ok(())
}

fn copy_durably(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let source = entry?.path();
        let target = to.join(source.file_name().unwrap_or_default());

        if source.is_dir() {
            copy_durably(&source, &target)?;
        } else {
            fs::copy(&source, &target)?;
            File::open(&target)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;

    /// A data directory whose `entries` has one nested file, and two empty devices.
    struct Disks {
        root: tempfile::TempDir,
        entries: PathBuf,
        staging: PathBuf,
    }

    impl Disks {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            for directory in ["data/entries/inner", "first", "second"] {
                fs::create_dir_all(root.path().join(directory)).unwrap();
            }
            fs::write(root.path().join("data/entries/inner/file"), "messages").unwrap();

            Self {
                entries: root.path().join("data/entries"),
                staging: root.path().join("data").join(STAGING_DIRECTORY),
                root,
            }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.root.path().join(name)
        }

        fn move_to(&self, device: &str) -> io::Result<()> {
            relocate_all(
                std::slice::from_ref(&self.entries),
                &self.staging,
                &self.path(device),
            )
        }

        /// Asserts that the only copy of the file is on `device`.
        #[track_caller]
        fn assert_stored_on(&self, device: &str) {
            let file = self.entries.join("inner/file");
            assert_eq!(fs::read_to_string(&file).unwrap(), "messages");
            assert!(
                file.canonicalize()
                    .unwrap()
                    .starts_with(self.path(device).canonicalize().unwrap())
            );

            let count = |name| fs::read_dir(self.path(name)).map_or(0, Iterator::count);
            assert_eq!(count("data"), 1);
            let other_devices = ["first", "second"]
                .into_iter()
                .filter(|name| *name != device);
            assert_eq!(other_devices.map(count).sum::<usize>(), 0);
            assert_eq!(count(device), 1);
        }
    }

    #[test]
    fn a_second_move_leaves_the_data_on_the_first_device_too() {
        let disks = Disks::new();
        for _ in 0..2 {
            disks.move_to("first").unwrap();
            disks.assert_stored_on("first");
        }

        let first_copy = disks.entries.canonicalize().unwrap();
        disks.move_to("second").unwrap();
        assert!(first_copy.join("inner/file").exists());

        fs::remove_dir_all(first_copy).unwrap();
        disks.assert_stored_on("second");
    }

    #[test]
    fn a_move_that_was_interrupted_during_the_copy_starts_again() {
        let disks = Disks::new();
        fs::create_dir(disks.path("first/entries-1")).unwrap();
        fs::create_dir(&disks.staging).unwrap();
        symlink(
            disks.path("first/entries-1"),
            disks.staging.join("entries-1"),
        )
        .unwrap();

        disks.move_to("first").unwrap();
        disks.assert_stored_on("first");
    }

    #[test]
    fn a_move_that_was_interrupted_after_the_exchange_deletes_the_original() {
        let disks = Disks::new();
        disks.move_to("first").unwrap();
        fs::create_dir_all(disks.staging.join("entries-1/inner")).unwrap();

        disks.move_to("first").unwrap();
        disks.assert_stored_on("first");
    }

    #[test]
    fn no_directory_moves_if_the_copy_of_a_later_one_fails() {
        let disks = Disks::new();
        let unreadable = disks.path("unreadable");
        fs::create_dir(&unreadable).unwrap();
        symlink("nowhere", unreadable.join("file")).unwrap();

        let paths = [disks.entries.clone(), unreadable];
        relocate_all(&paths, &disks.staging, &disks.path("first")).unwrap_err();
        disks.assert_stored_on("data");
    }

    #[test]
    fn a_missing_device_is_an_error_and_a_remounted_one_is_found() {
        let disks = Disks::new();
        disks.move_to("first").unwrap();
        fs::rename(disks.path("first"), disks.path("remounted")).unwrap();
        fs::create_dir(disks.path("first")).unwrap();

        for error in [disks.move_to("first"), check_mounted(&disks.entries)] {
            assert!(error.unwrap_err().to_string().contains("mount the device"));
        }

        disks.move_to("remounted").unwrap();
        disks.assert_stored_on("remounted");
    }

    #[test]
    fn a_moved_log_that_is_in_use_or_lost_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let node: PeerId = "127.0.0.1:1".parse().unwrap();
        let mut group = GroupOptions::new("mq", Default::default(), || unreachable!());
        group.keeps_entries = true;
        let groups = [group];
        let relocate = || relocate_entries(&data, &node, &groups, root.path());
        let lock_directory = || DataDirectory::lock(&data, &node.to_string()).unwrap();

        relocate().unwrap();
        fs::write(data.join("wal/segment"), "").unwrap();
        lock_directory().mark_log_created().unwrap();
        lock_directory().mark_entries_created().unwrap();
        let log = OsDirectory::open(data.join("entries")).unwrap();
        assert!(
            relocate()
                .unwrap_err()
                .to_string()
                .contains("another process uses")
        );

        drop(log);
        fs::remove_file(data.join("entries/lock")).unwrap();
        relocate().unwrap();
        let error = lock_directory().entries_directory().unwrap_err();
        assert!(
            matches!(error, crate::DirectoryError::LogGone(_)),
            "{error}"
        );
    }

    #[test]
    fn an_unusable_destination_leaves_the_data_in_place() {
        let disks = Disks::new();
        fs::write(disks.path("file"), "").unwrap();
        for device in ["missing", "file", "data/entries/inner", "data/moving"] {
            disks.move_to(device).unwrap_err();
            disks.assert_stored_on("data");
        }

        disks.move_to("first").unwrap();
        disks.assert_stored_on("first");
    }
}
