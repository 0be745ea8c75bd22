//! Validation of the `[backup]` table.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use diwan_service_role::secrets::read_secret_file;
use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_storage_backup::Keys;
use diwan_storage_objects::Location;

use crate::settings::Backup;

const INTERVAL_MINUTES_MAX: u64 = 366 * 24 * 60;
const KEEP_MAX: u64 = 100_000;
/// A longer interval would make the alert DiwanBackupUploadLagging fire.
const UPLOAD_INTERVAL_SECONDS_MAX: u64 = 120;

/// Reads the key file at a path. The binary provides it, because encryption is optional there.
pub type KeyFileReader = fn(&Path) -> Result<Arc<dyn Keys>, Box<dyn std::error::Error>>;

/// The place below which each cluster has a directory of scheduled backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Directory(PathBuf),
    Bucket(Location),
}

impl Destination {
    pub(crate) fn join(&self, name: &str) -> Self {
        match self {
            Self::Directory(path) => Self::Directory(path.join(name)),
            Self::Bucket(location) => Self::Bucket(location.join(name)),
        }
    }

    pub(crate) fn parent(&self) -> Option<Self> {
        Some(self.split_last()?.0)
    }

    /// Returns the last part of the path, which is empty for a root.
    pub(crate) fn name(&self) -> String {
        self.split_last().map(|(_, name)| name).unwrap_or_default()
    }

    fn split_last(&self) -> Option<(Self, String)> {
        match self {
            Self::Directory(path) => {
                let path = normalize_path(path).ok()?;
                let name = path.file_name()?.to_string_lossy().into_owned();
                Some((Self::Directory(path.parent()?.to_owned()), name))
            }
            Self::Bucket(location) => {
                let (parent, name) = location.split_last()?;
                Some((Self::Bucket(parent), name.to_owned()))
            }
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(location) => location.fmt(f),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct BackupSettings {
    pub(crate) destination: Destination,
    pub(crate) interval_s: u64,
    pub(crate) keep: usize,
    /// The time between two uploads, or 0 if they are disabled.
    pub(crate) upload_interval_s: u64,
    pub(crate) verify_interval_s: u64,
    pub(crate) keys: Option<Arc<dyn Keys>>,
}

impl BackupSettings {
    /// Returns `None` if scheduled backups are disabled. The destination is not accessed, because
    /// one that hangs must not keep the node from starting.
    pub(crate) fn read(
        table: &Backup,
        data: &Path,
        has_external_store: bool,
        key_file_reader: Option<KeyFileReader>,
    ) -> Result<Option<Self>, ConfigError> {
        let interval_minutes = table.interval_minutes;
        check_in_range(
            "backup.interval_minutes",
            interval_minutes,
            1,
            INTERVAL_MINUTES_MAX,
        )?;
        check_in_range(
            "backup.verify_interval_minutes",
            table.verify_interval_minutes,
            1,
            INTERVAL_MINUTES_MAX,
        )?;
        check_in_range("backup.keep", table.keep, 1, KEEP_MAX)?;
        check_in_range(
            "backup.upload_interval_seconds",
            table.upload_interval_seconds,
            0,
            UPLOAD_INTERVAL_SECONDS_MAX,
        )?;

        let key_file = table.key_file.as_deref();
        let keys = key_file
            .map(|path| read_keys(path, key_file_reader))
            .transpose()?;

        let destination = table.destination.as_deref().unwrap_or_default().trim();
        if destination.is_empty() {
            return Ok(None);
        }
        if has_external_store {
            return Err(destination_error(
                "the logs are in an external store; back up that store instead \
                 (see docs/operations/log.md)",
            ));
        }

        Ok(Some(Self {
            destination: parse_destination(destination, data)?,
            interval_s: interval_minutes * 60,
            keep: table.keep as usize,
            upload_interval_s: table.upload_interval_seconds,
            verify_interval_s: table.verify_interval_minutes * 60,
            keys,
        }))
    }

    pub(crate) fn has_uploads(&self) -> bool {
        self.upload_interval_s > 0
    }
}

const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

fn read_keys(path: &Path, reader: Option<KeyFileReader>) -> Result<Arc<dyn Keys>, ConfigError> {
    let keys = match reader {
        Some(read) => {
            // This rejects a file that other users can read, as for the node's other secrets.
            read_secret_file("backup.key_file", path, KEY_FILE_BYTES_MAX)?;
            read(path)
        }
        None => Err("this build does not include encryption".into()),
    };
    keys.map_err(|error| ConfigError(format!("backup.key_file: {error}")))
}

/// Returns the values that the members compare. Paths may differ between hosts, so only the
/// presence of a destination and of a key file counts. Those values are not TOML, so a restored
/// copy does not inherit them.
pub(crate) fn shared_settings(settings: Option<&BackupSettings>) -> Vec<(String, String)> {
    let presence = |is_set| if is_set { "set" } else { "unset" }.to_owned();
    let mut values = vec![("destination", presence(settings.is_some()))];

    if let Some(settings) = settings {
        values.extend([
            ("interval_minutes", (settings.interval_s / 60).to_string()),
            ("keep", settings.keep.to_string()),
            (
                "upload_interval_seconds",
                settings.upload_interval_s.to_string(),
            ),
            ("key_file", presence(settings.keys.is_some())),
        ]);
    }

    let with_table = |(key, value)| (format!("backup.{key}"), value);
    values.into_iter().map(with_table).collect()
}

/// The message omits the value, because an invalid URL may contain a secret.
fn destination_error(reason: impl fmt::Display) -> ConfigError {
    ConfigError(format!("backup.destination: {reason}"))
}

fn parse_destination(text: &str, data: &Path) -> Result<Destination, ConfigError> {
    if Location::is_url(text) {
        return text
            .parse()
            .map(Destination::Bucket)
            .map_err(destination_error);
    }
    if text.contains("://") {
        return Err(destination_error(
            "must be a directory, or a URL of the form s3://BUCKET/PATH",
        ));
    }

    let data = normalize_path(data)?;
    if normalize_path(Path::new(text))?.starts_with(&data) {
        return Err(destination_error(format!(
            "{text} is inside the data directory {}, and would be lost with it; choose a directory \
             on another disk",
            data.display()
        )));
    }
    Ok(Destination::Directory(text.into()))
}

/// Returns the absolute form of a path without `..`. Symbolic links are not resolved.
fn normalize_path(path: &Path) -> Result<PathBuf, ConfigError> {
    let absolute = std::path::absolute(path).map_err(destination_error)?;

    let mut normalized = PathBuf::new();
    for component in absolute.components() {
        if component == Component::ParentDir {
            normalized.pop();
        } else {
            normalized.push(component);
        }
    }
    Ok(normalized)
}

#[cfg(test)]
mod tests {
    use crate::settings::shared::describe_differences;
    use crate::settings::{Overrides, Settings};

    fn read_settings(text: &str) -> Result<Settings, String> {
        let text = format!("data = 'state/data'\n{text}");
        Settings::from_text(&Overrides::default(), &text).map_err(|error| error.0)
    }

    #[test]
    fn a_destination_enables_daily_backups() {
        for (text, expected) in [
            ("", None),
            ("backup.destination = ''", None),
            (
                "backup.destination = 'state/data-backups'",
                Some((86_400, 7)),
            ),
            ("backup.destination = 'state/data/..'", Some((86_400, 7))),
            (
                "backup = { destination = 's3://b', interval_minutes = 5, keep = 1 }",
                Some((300, 1)),
            ),
        ] {
            let backup = read_settings(text).unwrap().backup;
            let schedule = backup.map(|backup| (backup.interval_s, backup.keep));
            assert_eq!(schedule, expected, "{text}");
        }
    }

    #[test]
    fn settings_that_cannot_work_are_rejected() {
        for (text, expected) in [
            ("backup.key_file = 'key'", "does not include encryption"),
            (
                "backup.upload_interval_seconds = 121",
                "must be between 0 and 120",
            ),
            ("backup.keep = 0", "backup.keep = 0: must be between 1"),
            (
                "backup.interval_minutes = 0",
                "backup.interval_minutes = 0: must be between 1",
            ),
            (
                "backup.destination = 'state/data'",
                "is inside the data directory",
            ),
            (
                "backup.destination = './state/x/../data/backups'",
                "is inside the data directory",
            ),
            (
                "backup.destination = 'gs://bucket'",
                "must be a directory, or a URL",
            ),
            (
                "backup.destination = 's3://key:sesame@bucket'",
                "pass credentials in",
            ),
            (
                "backup.destination = '/backups'\nengine.url = 'etcd://127.0.0.1:2379/diwan'",
                "the logs are in an external store",
            ),
        ] {
            let error = read_settings(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
            assert!(!error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn members_may_have_different_directories_but_must_all_have_one() {
        for (other, expected) in [
            ("backup.destination = '/other'", None),
            ("", Some("backup.destination")),
            (
                "backup = { destination = '/backups', keep = 2 }",
                Some("backup.keep"),
            ),
        ] {
            let names = ["a".to_owned(), "b".to_owned()];
            let settings_files = ["backup.destination = '/backups'", other];
            let settings = settings_files.map(|file| read_settings(file).unwrap().shared);

            let differences = describe_differences(names.iter().zip(&settings));
            let keys = differences.iter().filter_map(|line| line.split(' ').next());
            assert_eq!(Vec::from_iter(keys), expected.as_slice(), "{other}");
        }
    }
}
