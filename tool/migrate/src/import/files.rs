//! Reading the configurations of a zip file in Nacos' export format, or of a directory.

use std::fs;
use std::path::{Path, PathBuf};

use diwan_core_cold::ColdSort as _;
use diwan_service_config::api::export_format::{
    self, ExportMetadata, METADATA_FILE, NOT_UTF8, OLD_METADATA_FILE, is_system_file,
};
use diwan_service_config::api::{CONTENT_BYTES_MAX, ChangeError};
use diwan_wire_admin::config::{AccountImport, ImportedItem, ImportedRelease, ReleaseMetadata};

use super::source::{Source, SourceError, SourceItem};

enum Content {
    Text(String),
    NotUtf8,
    File(PathBuf),
}

struct Entry {
    group: String,
    data_id: String,
    about: ReleaseMetadata,
    content: Content,
}

impl Entry {
    fn read(&self, namespace: &str) -> Result<SourceItem, SourceError> {
        let too_large = || Err(ChangeError::TooLarge.to_string());
        let content = match &self.content {
            Content::Text(text) if text.len() > CONTENT_BYTES_MAX => too_large(),
            Content::Text(text) => Ok(text.clone()),
            Content::NotUtf8 => Err(NOT_UTF8.to_owned()),
            Content::File(path) => {
                let file_error = |error| SourceError::File(path.clone(), error);
                if fs::metadata(path).map_err(file_error)?.len() > CONTENT_BYTES_MAX as u64 {
                    too_large()
                } else {
                    String::from_utf8(fs::read(path).map_err(file_error)?)
                        .map_err(|_| NOT_UTF8.to_owned())
                }
            }
        };

        Ok(SourceItem {
            error: content.as_ref().err().cloned(),
            item: ImportedItem {
                namespace: namespace.to_owned(),
                group: self.group.clone(),
                data_id: self.data_id.clone(),
                live: content.ok().map(|content| ImportedRelease {
                    content,
                    about: self.about.clone(),
                    ..ImportedRelease::default()
                }),
                ..ImportedItem::default()
            },
            ..SourceItem::default()
        })
    }
}

fn into_source(
    namespace: &str,
    entries: Vec<Entry>,
    omissions: Vec<String>,
) -> Result<Source, SourceError> {
    if entries.is_empty() && !omissions.is_empty() {
        return Err(SourceError::NoConfigs);
    }

    let namespace = namespace.to_owned();
    Ok(Source {
        namespaces: Vec::new(),
        item_count: entries.len(),
        read_item: Box::new(move |index| entries[index].read(&namespace)),
        accounts: AccountImport::default(),
        omissions,
    })
}

fn not_a_config(name: impl std::fmt::Display) -> String {
    format!("file {name}: it is not a configuration")
}

pub(super) fn read_zip(file: &[u8], namespace: &str) -> Result<Source, SourceError> {
    let export = export_format::read_export(file, export_format::BYTES_MAX)?;

    let readable = export.entries.into_iter().map(|entry| Entry {
        group: entry.group,
        data_id: entry.data_id,
        about: entry.about,
        content: Content::Text(entry.content),
    });
    let unreadable = export.not_utf8.into_iter().map(|(group, data_id)| Entry {
        group,
        data_id,
        about: ReleaseMetadata::default(),
        content: Content::NotUtf8,
    });

    let omissions = export.skipped.iter().map(not_a_config).collect();
    into_source(namespace, readable.chain(unreadable).collect(), omissions)
}

/// Returns the names and paths of a directory's entries, sorted by name.
fn list_directory(directory: &Path) -> Result<Vec<(String, PathBuf)>, SourceError> {
    let list = || -> std::io::Result<Vec<_>> {
        let entries = fs::read_dir(directory)?.map(|entry| {
            let entry = entry?;
            Ok((
                entry.file_name().to_string_lossy().into_owned(),
                entry.path(),
            ))
        });
        entries.collect()
    };

    let mut entries = list().map_err(|error| SourceError::File(directory.to_owned(), error))?;
    entries.cold_sort();
    Ok(entries)
}

fn read_metadata(directory: &Path) -> Result<ExportMetadata, SourceError> {
    let read = |name: &str| match fs::read_to_string(directory.join(name)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        result => result.map_err(|error| SourceError::File(directory.join(name), error)),
    };
    Ok(ExportMetadata::parse(
        &read(METADATA_FILE)?,
        &read(OLD_METADATA_FILE)?,
    )?)
}

/// Returns the reason why a file or directory is not imported.
fn find_omission(name: &str, path: &Path, is_top_level: bool) -> Option<&'static str> {
    let lower_case = name.to_ascii_lowercase();
    let is_readme = lower_case.split(['.', '_', '-']).next() == Some("readme");

    if name.starts_with('.')
        || name == "__MACOSX"
        || is_system_file(name)
        || is_top_level && is_readme
    {
        Some("it is not a configuration")
    } else if path.is_dir() {
        (!is_top_level).then_some("only DATA-ID and GROUP/DATA-ID are imported")
    } else if !path.is_file() {
        Some("it is not a regular file")
    } else if is_top_level && (lower_case.ends_with(".sql") || lower_case.ends_with(".zip")) {
        Some("import a dump or a zip file by its own name")
    } else {
        None
    }
}

/// Reads a directory. A subdirectory is a group, and the other files belong to `default_group`.
pub(super) fn read_directory(
    directory: &Path,
    namespace: &str,
    default_group: &str,
) -> Result<Source, SourceError> {
    let mut metadata = read_metadata(directory)?;
    let mut omissions = Vec::new();
    let mut files = Vec::new();

    for (name, path) in list_directory(directory)? {
        if [METADATA_FILE, OLD_METADATA_FILE].contains(&&*name) {
            continue;
        }

        if let Some(reason) = find_omission(&name, &path, true) {
            omissions.push(format!("file {name}: {reason}"));
        } else if path.is_dir() {
            for (data_id, path) in list_directory(&path)? {
                match find_omission(&data_id, &path, false) {
                    Some(reason) => omissions.push(format!("file {name}/{data_id}: {reason}")),
                    None => files.push((name.clone(), data_id, path)),
                }
            }
        } else if directory.join(default_group).join(&name).is_file() {
            omissions.push(format!(
                "file {name}: {default_group}/{name} has the same name"
            ));
        } else {
            files.push((default_group.to_owned(), name, path));
        }
    }

    if files.is_empty() {
        return Err(SourceError::NoConfigs);
    }

    let entries = Vec::from_iter(files.into_iter().map(|(group, data_id, path)| {
        let mut about = metadata.take(&group, &data_id);
        // Nacos and its clients know this format only as `yaml`.
        if about.kind.eq_ignore_ascii_case("yml") {
            "yaml".clone_into(&mut about.kind);
        }
        Entry {
            group,
            data_id,
            about,
            content: Content::File(path),
        }
    }));
    omissions.extend(metadata.describe_unused().map(not_a_config));
    into_source(namespace, entries, omissions)
}
