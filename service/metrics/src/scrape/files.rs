//! Reads the files that `prometheus.yml` refers to.
//!
//! They must be in one directory. Otherwise, an administrator could send any file of the node to a
//! target as a password.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};

const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum FileAccessError {
    #[error("{0:?} is outside metrics.prometheus_directory, which is {1:?}")]
    Outside(PathBuf, PathBuf),
    #[error("cannot read {0:?}: {1}")]
    Read(PathBuf, io::Error),
}

/// The directory of the permitted files.
#[derive(Clone, Debug, Default)]
pub(super) struct PermittedFiles(pub(super) PathBuf);

fn read_bounded_text(path: &Path) -> io::Result<String> {
    // Opening a named pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let mut text = String::new();
    File::open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_string(&mut text)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("it exceeds 4 MiB"));
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

impl PermittedFiles {
    /// Returns the absolute path. Links are followed later, because Kubernetes mounts files as links.
    fn resolve(&self, path: &Path) -> Result<PathBuf, FileAccessError> {
        let directory = std::path::absolute(&self.0)
            .map_err(|error| FileAccessError::Read(self.0.clone(), error))?;
        let resolved = directory.join(path);

        let goes_up = path.components().any(|part| part == Component::ParentDir);
        if goes_up || !resolved.starts_with(&directory) {
            return Err(FileAccessError::Outside(path.to_owned(), directory));
        }
        Ok(resolved)
    }

    pub(super) fn read_text(&self, path: &Path) -> Result<String, FileAccessError> {
        // A path from `list_matches` is absolute, and may repeat a `..` of the directory.
        let directory = std::path::absolute(&self.0).unwrap_or_default();
        let path = self.resolve(path.strip_prefix(directory).unwrap_or(path))?;
        read_bounded_text(&path).map_err(|error| FileAccessError::Read(path, error))
    }

    /// Lists the files that match a path with wildcards in its last part.
    pub(super) fn list_matches(&self, pattern: &Path) -> Result<Vec<PathBuf>, FileAccessError> {
        let pattern = self.resolve(pattern)?;
        let directory = pattern.parent().unwrap_or(&pattern);
        let name = pattern.file_name().unwrap_or_default().to_string_lossy();

        let list = || -> io::Result<_> {
            let name = glob::Pattern::new(&name).map_err(io::Error::other)?;
            let mut paths = Vec::new();
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                if name.matches(&entry.file_name().to_string_lossy()) {
                    paths.push(entry.path());
                }
            }
            Ok(paths)
        };
        list().map_err(|error| FileAccessError::Read(directory.to_owned(), error))
    }
}
