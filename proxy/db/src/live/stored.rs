//! The stored form of a configuration, and its file in the data directory.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::ChangeError;
use crate::config::{ConfigFile, content_fingerprint, read_files};
use crate::{Settings, Severity};

const FILE_NAME: &str = "configuration.json";
/// Maximum number of earlier versions of the files that a starting proxy recognises.
const ORIGINS_MAX: usize = 1000;

/// A configuration, with the changes that DistSQL has made to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredConfig {
    pub(super) files: Vec<ConfigFile>,
    /// Fingerprints of the operator's files that have been loaded, with the most recent last.
    origins: Vec<String>,
}

impl StoredConfig {
    /// Returns whether this configuration is based on the files, or has superseded them.
    pub(super) fn includes(&self, files: &[ConfigFile]) -> bool {
        self.origins.contains(&content_fingerprint(files))
    }

    /// Returns whether the files are those that were loaded last.
    pub(super) fn is_based_on(&self, files: &[ConfigFile]) -> bool {
        self.origins.last() == Some(&content_fingerprint(files))
    }

    /// Replaces the configuration with the operator's files, unless those have not changed.
    pub(super) fn load(&mut self, files: Vec<ConfigFile>) {
        if self.is_based_on(&files) {
            return;
        }
        if !self.files.is_empty() && !self.is_based_on(&self.files) && self.files != files {
            tracing::warn!("the changed files replace the configuration that DistSQL has edited");
        }

        self.origins.push(content_fingerprint(&files));
        self.origins
            .drain(..self.origins.len().saturating_sub(ORIGINS_MAX));
        self.files = files;
    }

    pub(super) fn settings(&self) -> Result<Settings, ChangeError> {
        read_files(&self.files)
            .map(Settings::pooled)
            .map_err(|diagnostics| {
                let errors = diagnostics
                    .into_iter()
                    .filter(|diagnostic| diagnostic.severity == Severity::Error);
                ChangeError::Invalid(
                    errors
                        .map(|error| error.text)
                        .collect::<Vec<_>>()
                        .join("; "),
                )
            })
    }

    pub(super) fn read(directory: &Path) -> Result<Option<Self>, ChangeError> {
        let path = directory.join(FILE_NAME);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(stored) => Ok(Some(stored)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(ChangeError::File(path, error)),
        }
    }

    /// Stores the configuration durably, so that the next start can verify its files against it.
    pub(super) fn write(&self, directory: &Path) -> Result<(), ChangeError> {
        // Without other proxies, older files at the next start are a deliberate change.
        let stored = Self {
            files: self.files.clone(),
            origins: Vec::from_iter(self.origins.last().cloned()),
        };

        let path = directory.join(FILE_NAME);
        let write = || {
            // Only the owner can read this file, which contains passwords.
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(&serde_json::to_vec(&stored)?)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(directory)?.sync_all()
        };
        write().map_err(|error| ChangeError::File(path, error))
    }
}
