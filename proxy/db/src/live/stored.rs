//! The stored form of a configuration, and its file in the data directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ChangeError;
use crate::cluster::period_key;
use crate::config::{
    ConfigFile, content_fingerprint, database_definition, read_files, replace_definition,
};
use crate::moves::MoveRecord;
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
    /// The fingerprint of each of the files that were loaded last, by its name.
    #[serde(default)]
    file_origins: BTreeMap<String, String>,
    /// The start of the last period that `createAhead` has added, by `DATABASE.TABLE`.
    #[serde(default)]
    pub(super) periods: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) moving: Option<MoveRecord>,
    /// Number of times that a move has switched the tables.
    #[serde(default)]
    pub(super) switches: u64,
}

fn file_fingerprint(file: &ConfigFile) -> String {
    content_fingerprint(std::slice::from_ref(file))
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

    /// Records the files that were loaded last.
    pub(super) fn record_file_origins(&mut self, files: &[ConfigFile]) {
        let origin = |file: &ConfigFile| (file.name.clone(), file_fingerprint(file));
        self.file_origins = files.iter().map(origin).collect();
    }

    /// Replaces the stored files with those that the operator has changed. The others keep the
    /// changes of DistSQL.
    pub(super) fn load(&mut self, files: Vec<ConfigFile>) {
        if self.is_based_on(&files) {
            return;
        }

        let mut merged = Vec::new();
        for file in &files {
            let origin = self.file_origins.get(&file.name);
            let stored = self.files.iter().find(|stored| stored.name == file.name);
            let edited_copy = stored.filter(|stored| match origin {
                Some(origin) => *origin != file_fingerprint(stored),
                None => !self.is_based_on(&self.files),
            });

            match edited_copy {
                Some(edited) if origin == Some(&file_fingerprint(file)) => {
                    merged.push(edited.clone())
                }
                Some(edited) if edited != file => {
                    tracing::warn!(
                        file = file.name,
                        "the changed file replaces the one that DistSQL or a move has edited"
                    );
                    merged.push(file.clone());
                }
                _ => merged.push(file.clone()),
            }
        }

        self.origins.push(content_fingerprint(&files));
        self.origins
            .drain(..self.origins.len().saturating_sub(ORIGINS_MAX));
        self.record_file_origins(&files);
        self.files = merged;
    }

    /// Exchanges the definition of a move's database in the files with that in its record.
    pub(super) fn exchange_definition(
        &mut self,
        record: &mut MoveRecord,
    ) -> Result<(), ChangeError> {
        let active_definition = database_definition(&self.files, &record.database);
        let definition = std::mem::replace(&mut record.inactive_definition, active_definition);
        Ok(replace_definition(
            &mut self.files,
            &record.database,
            &definition,
        )?)
    }

    /// Adds what is not in the files: the move, and the data nodes that `createAhead` has created.
    pub(super) fn complete(&self, settings: &mut Settings) {
        settings.moving = self.moving.clone().map(Arc::new);
        settings.switches = self.switches;
        for database in &mut settings.databases {
            let until = |table: &str| self.periods.get(&period_key(&database.name, table));
            database
                .rules
                .extend_periods(|table| until(table).map(String::as_str));
        }
    }

    pub(super) fn settings(&self) -> Result<Settings, ChangeError> {
        let mut settings =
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
                })?;
        self.complete(&mut settings);
        Ok(settings)
    }

    pub(super) fn read(directory: &Path) -> Result<Option<Self>, ChangeError> {
        read_file(directory, FILE_NAME)
    }

    /// Stores the configuration durably, so that the next start can verify its files against it.
    pub(super) fn write(&self, directory: &Path) -> Result<(), ChangeError> {
        // Without other proxies, older files at the next start are a deliberate change.
        let stored = Self {
            origins: Vec::from_iter(self.origins.last().cloned()),
            ..self.clone()
        };
        write_file(directory, FILE_NAME, &stored)
    }
}

/// Reads a JSON file of the data directory, if it exists.
pub(super) fn read_file<T: DeserializeOwned>(
    directory: &Path,
    name: &str,
) -> Result<Option<T>, ChangeError> {
    let path = directory.join(name);
    match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(ChangeError::File(path, error)),
    }
}

/// Replaces a JSON file of the data directory durably.
pub(super) fn write_file(
    directory: &Path,
    name: &str,
    value: &impl Serialize,
) -> Result<(), ChangeError> {
    let path = directory.join(name);
    let write = || {
        // Only the owner can read the file, which may contain passwords.
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(&serde_json::to_vec(value)?)?;
        file.as_file().sync_all()?;
        file.persist(&path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| ChangeError::File(path, error))
}
