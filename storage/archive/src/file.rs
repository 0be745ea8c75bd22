//! Opens and verifies an archive's file, and sets it aside if it is damaged.
//!
//! redb does not verify checksums when it reads, and it can panic on a corrupt page. Each opening
//! therefore verifies the whole file, and each use catches panics.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use diwan_core_directories::{create_durably, is_data_temporary, sync_parent};
use redb::{Builder, Database, Error};

use crate::Options;
use crate::unsynced::create_unsynced;

/// The error number of an unreadable sector.
const EIO: i32 = 5;
/// Size of a database's page cache. With redb's default of 1 GiB, the whole archive would stay in
/// memory, although it is rarely read and the operating system caches it too.
const CACHE_BYTES: usize = 4 << 20;

fn database_builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

/// Returns the path of the damaged file. It exists for as long as records are missing, and it is
/// empty if the archive's file was lost.
pub(crate) fn damaged_path(archive: &Path) -> PathBuf {
    archive.with_added_extension("damaged")
}

/// Runs a database operation, and turns a panic into an error.
pub(crate) fn catch_panic<T>(operation: impl FnOnce() -> T) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(operation))
        .map_err(|_| Error::Corrupted("the database has panicked".to_owned()))
}

pub(crate) fn is_corruption(error: &Error) -> bool {
    match error {
        Error::Corrupted(_) | Error::UpgradeRequired(_) | Error::TableTypeMismatch { .. } => true,
        Error::Io(error) => {
            matches!(
                error.kind(),
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof
            ) || error.raw_os_error() == Some(EIO)
        }
        _ => false,
    }
}

/// Opens or creates a database. A damaged one is replaced with an empty one.
pub(crate) fn open_or_replace_database(options: &Options) -> Result<Database, Error> {
    let path = &options.path;
    if let Some(directory) = path.parent() {
        create_durably(directory)?;
    }

    let is_stored = path.try_exists()? && fs::metadata(path)?.len() > 0;
    if !is_stored && options.marker.as_deref().is_some_and(Path::exists) {
        tracing::error!(path = %path.display(), "the archive is missing; continuing with an empty one");
        File::options()
            .create(true)
            .append(true)
            .open(damaged_path(path))?;
    }

    let open_verified = || -> Result<Database, Error> {
        let mut database = if is_data_temporary() {
            create_unsynced(&database_builder(), path)?
        } else {
            database_builder().create(path)?
        };
        if is_stored {
            database.check_integrity()?;
        }
        Ok(database)
    };
    let database = match catch_panic(open_verified).flatten() {
        Err(error) if is_corruption(&error) => {
            set_aside(options, &error)?;
            database_builder().create(path)?
        }
        opened => opened?,
    };

    // The marker must not outlast the file's name, or a power failure would look like a loss.
    sync_parent(path)?;
    if let Some(marker) = &options.marker {
        File::create(marker)?;
    }
    Ok(database)
}

/// Renames a damaged file, so that the next opening creates an empty one.
pub(crate) fn set_aside(options: &Options, error: &Error) -> io::Result<()> {
    let path = &options.path;
    tracing::error!(path = %path.display(), %error, "the archive is corrupt; continuing with an empty one");
    fs::rename(path, damaged_path(path))?;

    // If the marker remains, the file is merely reported a second time.
    if let Some(marker) = &options.marker {
        let _ = fs::remove_file(marker);
    }
    Ok(())
}

/// Records that the missing records are back. The damaged file is kept for inspection.
pub(crate) fn mark_repaired(path: &Path) -> io::Result<()> {
    let damaged = damaged_path(path);
    if fs::metadata(&damaged)?.len() == 0 {
        fs::remove_file(damaged)
    } else {
        fs::rename(damaged, path.with_added_extension("replaced"))
    }
}
