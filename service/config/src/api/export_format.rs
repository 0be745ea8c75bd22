//! Reading and writing the zip format that the Nacos console uses to export configurations.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/ConfigController.java
//! (`exportConfigV2`, `importAndPublishConfig`).

use std::collections::BTreeMap;

use diwan_core_cold::ColdCollect as _;
use diwan_wire_admin::config::{ConfigItem, ReleaseMetadata};
use diwan_wire_zip::{self as zip, ZipError};
use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::Value;

/// Name of the metadata file in the current Nacos export format.
pub const METADATA_FILE: &str = ".metadata.yml";
/// Name of the metadata file in the older Nacos export format. It lists only application names.
pub const OLD_METADATA_FILE: &str = ".meta.yml";
/// Maximum decompressed size of one zip entry, in bytes. It exceeds the maximum size of a
/// configuration.
const ENTRY_BYTES_MAX: usize = 16 << 20;
/// Maximum number of entries in a zip file. Further metadata cannot refer to one.
const ENTRIES_MAX: usize = u16::MAX as usize;
/// Maximum total decompressed size of a file that an operator imports, in bytes.
pub const BYTES_MAX: usize = 1 << 30;
/// Maximum total decompressed size of a file that is uploaded to a node, in bytes.
pub(super) const UPLOAD_BYTES_MAX: usize = 128 << 20;

/// Error from reading a Nacos export file.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    Zip(#[from] ZipError),
    #[error("the decompressed file exceeds the limit of {0} bytes")]
    TooLarge(usize),
    #[error("invalid metadata: {0}")]
    Metadata(String),
}

/// The reason why an entry in [`Export::not_utf8`] is rejected.
pub const NOT_UTF8: &str = "the content is not UTF-8";

/// The content of an export file.
#[derive(Debug, Default, PartialEq)]
pub struct Export {
    pub entries: Vec<ExportEntry>,
    /// Group and data ID of each configuration whose content is not text.
    pub not_utf8: Vec<(String, String)>,
    /// Names of the files that are not configurations.
    pub skipped: Vec<String>,
}

/// A configuration read from an export file.
#[derive(Debug, PartialEq)]
pub struct ExportEntry {
    pub group: String,
    pub data_id: String,
    pub content: String,
    pub about: ReleaseMetadata,
}

/// Returns the size of a file's entries after decompression, which must not exceed `bytes_max`.
pub fn unpacked_size(file: &[u8], bytes_max: usize) -> Result<usize, ImportError> {
    let size = zip::list_entries(file)?
        .iter()
        .map(|entry| entry.size)
        .sum();
    if size > bytes_max {
        return Err(ImportError::TooLarge(bytes_max));
    }
    Ok(size)
}

/// Returns whether an operating system has added this file to the archive.
pub fn is_system_file(name: &str) -> bool {
    let file = name.rsplit('/').next().unwrap_or(name);
    name.starts_with("__MACOSX/")
        || file.starts_with("._")
        || [".DS_Store", "Thumbs.db", "desktop.ini"].contains(&file)
}

/// Returns the directory, with its slash, that encloses an export that was unpacked and packed
/// again. Returns an empty string if there is none.
fn enclosing_directory<'a>(mut names: impl Iterator<Item = &'a str> + Clone) -> &'a str {
    let nested_name = names.clone().find(|name| name.matches('/').count() == 2);
    let directory = nested_name.and_then(|name| name.split_inclusive('/').next());
    let encloses = |directory: &&str| {
        names.all(|name| match name.strip_prefix(directory) {
            Some(rest) => rest.contains('/') || [METADATA_FILE, OLD_METADATA_FILE].contains(&rest),
            None => false,
        })
    };
    directory.filter(encloses).unwrap_or_default()
}

/// Reads the configurations in a Nacos export file.
///
/// # Errors
///
/// Fails if the file is not a valid zip file, if its entries exceed `bytes_max` in total, or if its
/// metadata is malformed.
pub fn read_export(file: &[u8], bytes_max: usize) -> Result<Export, ImportError> {
    // Check the total size before anything is unpacked.
    unpacked_size(file, bytes_max)?;

    let mut export = Export::default();
    let mut files = BTreeMap::new();
    for entry in zip::list_entries(file)? {
        // Some Windows tools write backslashes.
        let name = entry.name.replace('\\', "/");
        if is_system_file(&name) {
            export.skipped.push(name);
        } else if !name.ends_with('/') {
            files.insert(name, entry);
        }
    }

    // The export may be wrapped in a directory, which is then stripped from every name.
    let root = enclosing_directory(files.keys().map(String::as_str)).to_owned();
    let mut take_metadata_file = |name: &str| match files.remove(&format!("{root}{name}")) {
        None => Ok(String::new()),
        Some(entry) => String::from_utf8(entry.content(ENTRY_BYTES_MAX)?)
            .map_err(|_| ImportError::Metadata(format!("{name} is not UTF-8"))),
    };

    let mut metadata = ExportMetadata::parse(
        &take_metadata_file(METADATA_FILE)?,
        &take_metadata_file(OLD_METADATA_FILE)?,
    )?;

    // Every remaining file must be named `group/dataId`.
    for (name, entry) in files {
        let parts = name[root.len()..].split_once('/');
        let Some((group, data_id)) = parts.filter(|(_, data_id)| !data_id.contains('/')) else {
            export.skipped.push(name);
            continue;
        };

        let key = (group.to_owned(), data_id.to_owned());
        let about = metadata.take(group, data_id);
        let Ok(content) = String::from_utf8(entry.content(ENTRY_BYTES_MAX)?) else {
            export.not_utf8.push(key);
            continue;
        };

        export.entries.push(ExportEntry {
            group: key.0,
            data_id: key.1,
            content,
            about,
        });
    }

    export.skipped.extend(metadata.describe_unused());
    Ok(export)
}

/// The contents of the metadata files of an export.
pub struct ExportMetadata {
    by_key: BTreeMap<(String, String), ReleaseMetadata>,
    /// The old format has only lines of `name=application`.
    application_by_old_name: BTreeMap<String, String>,
}

impl ExportMetadata {
    /// Parses [`METADATA_FILE`] and [`OLD_METADATA_FILE`]. A missing file is an empty string.
    ///
    /// # Errors
    ///
    /// Fails if the first file is malformed.
    pub fn parse(text: &str, old_text: &str) -> Result<Self, ImportError> {
        let lines = old_text.lines().take(ENTRIES_MAX);
        let pairs = lines.filter_map(|line| line.split_once('='));
        Ok(Self {
            by_key: parse_metadata(text)?,
            application_by_old_name: pairs
                .map(|(name, value)| (name.into(), value.into()))
                .cold_collect(),
        })
    }

    /// Removes and returns the metadata of a configuration.
    pub fn take(&mut self, group: &str, data_id: &str) -> ReleaseMetadata {
        let key = (group.to_owned(), data_id.to_owned());
        let mut about = self.by_key.remove(&key).unwrap_or_default();

        // The old metadata writes the data ID's last dot as `~`. The extension is also the default
        // format.
        let (old_name, extension) = match data_id.rsplit_once('.') {
            Some((stem, extension)) => (format!("{group}.{stem}~{extension}.app"), extension),
            None => (format!("{group}.{data_id}.app"), "text"),
        };
        if about.kind.is_empty() {
            extension.clone_into(&mut about.kind);
        }
        if let Some(application) = self.application_by_old_name.remove(&old_name) {
            about.application = application;
        }
        about
    }

    /// Describes the entries that no file has taken.
    pub fn describe_unused(self) -> impl Iterator<Item = String> {
        let keys = self.by_key.into_keys();
        keys.map(|(group, id)| format!("{group}/{id} (only in {METADATA_FILE})"))
    }
}

/// Parses the metadata file, which has a list of flat maps under the key `metadata`. Returns each
/// entry's metadata by group and data ID.
fn parse_metadata(text: &str) -> Result<BTreeMap<(String, String), ReleaseMetadata>, ImportError> {
    /// Nesting depth of an entry's fields.
    const FIELD_DEPTH: usize = 3;
    if crate::format::is_too_large_for_yaml(text) {
        return Err(ImportError::Metadata(format!(
            "{METADATA_FILE} is too large"
        )));
    }

    let mut entries = BTreeMap::new();
    let mut depth = 0_usize;
    let (mut entry_key, mut metadata) = <((String, String), ReleaseMetadata)>::default();
    // Scalars alternate between a field's name and its value. This holds the pending name.
    let mut field: Option<String> = None;

    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let invalid = |error| ImportError::Metadata(format!("{METADATA_FILE}: {error}"));
        match event.map_err(invalid)?.0 {
            // A nested collection or an alias as a field's value is ignored, with the field's name.
            Event::MappingStart(..) | Event::SequenceStart(..) => {
                (depth, field) = (depth + 1, None)
            }
            Event::MappingEnd if depth == FIELD_DEPTH && entries.len() < ENTRIES_MAX => {
                entries.insert(
                    std::mem::take(&mut entry_key),
                    std::mem::take(&mut metadata),
                );
                depth -= 1;
            }
            Event::MappingEnd | Event::SequenceEnd => depth = depth.saturating_sub(1),
            Event::Alias(_) => field = None,
            Event::Scalar(text, style, ..) if depth == FIELD_DEPTH => {
                let Some(field) = field.take() else {
                    field = Some(text.into_owned());
                    continue;
                };
                let target = match &*field {
                    _ if style == ScalarStyle::Plain && matches!(&*text, "null" | "~") => continue,
                    "group" => &mut entry_key.0,
                    "dataId" => &mut entry_key.1,
                    "type" => &mut metadata.kind,
                    "desc" => &mut metadata.description,
                    "appName" => &mut metadata.application,
                    "configTags" => &mut metadata.tags,
                    _ => continue,
                };
                *target = text.into_owned();
            }
            _ => {}
        }
    }

    Ok(entries)
}

/// Writes the live releases of `items`, which must include their content.
pub fn write_export(items: Vec<ConfigItem>) -> Result<Vec<u8>, ZipError> {
    let mut files = Vec::new();
    let mut metadata = String::from("metadata:\n");

    for item in items {
        let Some(live) = item.live else { continue };
        let fields = [
            ("- appName", &live.about.application),
            ("  configTags", &live.about.tags),
            ("  dataId", &item.data_id),
            ("  desc", &live.about.description),
            ("  group", &item.group),
            ("  type", &live.about.kind),
        ];
        for (key, value) in fields {
            // A JSON string is also a YAML string.
            metadata += &format!("{key}: {}\n", Value::from(value.as_str()));
        }
        let content = live.content.unwrap_or_default().into_bytes();
        files.push((format!("{}/{}", item.group, item.data_id), content));
    }

    files.push((METADATA_FILE.to_owned(), metadata.into_bytes()));
    zip::write(&files)
}

#[cfg(test)]
mod tests {
    use diwan_wire_admin::config::Release;

    use super::*;

    #[test]
    fn content_and_metadata_survive_a_round_trip() {
        let entry = ExportEntry {
            group: "g".into(),
            data_id: "limits.yaml".into(),
            content: "a: 1\n".into(),
            about: ReleaseMetadata {
                kind: "yaml".into(),
                description: "it's: \"new\"".into(),
                tags: "a,b".into(),
                ..ReleaseMetadata::default()
            },
        };

        let item = ConfigItem {
            group: entry.group.clone(),
            data_id: entry.data_id.clone(),
            live: Some(Release {
                content: Some(entry.content.clone()),
                about: entry.about.clone(),
                ..Release::default()
            }),
            ..ConfigItem::default()
        };

        assert_eq!(
            read_export(&write_export(vec![item]).unwrap(), BYTES_MAX)
                .unwrap()
                .entries,
            [entry]
        );
    }

    fn read_zip_of(files: &[(&str, &[u8])]) -> Result<Export, ImportError> {
        let files = files
            .iter()
            .map(|(name, content)| (name.to_string(), content.to_vec()));
        read_export(&zip::write(&Vec::from_iter(files)).unwrap(), BYTES_MAX)
    }

    #[test]
    fn metadata_is_read_in_both_formats() {
        // SnakeYAML folds a long description.
        let new = b"metadata:\n- appName: null\n  dataId: a\n  desc: one\n    two\n  group: g\n  \
            type: yaml\n- {dataId: gone, group: g}\n";
        let export = read_zip_of(&[("g/a", b"x"), (METADATA_FILE, new)]).unwrap();
        let about = &export.entries[0].about;
        assert_eq!(
            [&about.description, &about.kind, &about.application],
            ["one two", "yaml", ""]
        );
        assert_eq!(export.skipped, ["g/gone (only in .metadata.yml)"]);

        let old = b"g.a~json.app=shop\r\n";
        let export = read_zip_of(&[("g/a.json", b"1"), (OLD_METADATA_FILE, old)]).unwrap();
        let about = &export.entries[0].about;
        assert_eq!([&about.application, &about.kind], ["shop", "json"]);

        let error = read_zip_of(&[(METADATA_FILE, b"metadata: [")]).unwrap_err();
        assert!(matches!(error, ImportError::Metadata(_)), "{error}");
    }

    #[test]
    fn stray_files_are_skipped_and_an_enclosing_directory_is_removed() {
        for (names, skipped) in [
            (&["g/a", "g/.DS_Store", "__MACOSX/g/._a"][..], 2),
            (&["g/a", "README", "/etc/passwd", "g/old/a"], 3),
            (&["g/a", "g/old/a"], 1),
            (&["export/g/a", "export/.meta.yml", ".DS_Store"], 1),
            (&["g\\a"], 0),
        ] {
            let files = Vec::from_iter(names.iter().map(|name| (*name, &b"x"[..])));
            let export = read_zip_of(&files).unwrap();
            let keys = export
                .entries
                .iter()
                .map(|entry| (&*entry.group, &*entry.data_id));
            assert!(keys.eq([("g", "a")]), "{names:?}");
            assert_eq!(export.skipped.len(), skipped, "{names:?}");
        }

        let export = read_zip_of(&[("g/a", b"\xff")]).unwrap();
        assert_eq!(export.not_utf8, [("g".to_owned(), "a".to_owned())]);
    }

    #[test]
    fn an_invalid_or_oversized_file_is_rejected() {
        assert!(read_export(b"PK nothing", BYTES_MAX).is_err());
        let oversized = zip::write(&[("g/a".to_owned(), b"xx".to_vec())]).unwrap();
        assert!(
            read_export(&oversized, 1)
                .unwrap_err()
                .to_string()
                .contains("exceeds the limit of 1 bytes")
        );
    }
}
