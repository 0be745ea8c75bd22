//! Reading and writing the zip format that the Nacos console uses to export configurations.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/ConfigController.java
//! (`exportConfigV2`, `importAndPublishConfig`).

use std::collections::BTreeMap;

use diwan_admin::config::{ConfigItem, ReleaseMetadata};
use serde_json::Value;

use diwan_zip::{self as zip, ZipError};

/// Name of the metadata file in the current Nacos export format.
const METADATA: &str = ".metadata.yml";
/// Name of the metadata file in the older Nacos export format. It lists only application names and
/// is ignored on import.
const OLD_METADATA: &str = ".meta.yml";
/// Maximum decompressed size of one zip entry, in bytes. It exceeds the maximum size of a
/// configuration.
const ENTRY_BYTES_MAX: usize = 16 << 20;
const METADATA_KEYS: [&str; 6] = ["group", "dataId", "type", "desc", "appName", "configTags"];
/// Maximum total decompressed size of a file that an operator imports, in bytes.
pub const BYTES_MAX: usize = 1 << 30;

/// Error from reading a Nacos export file.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    Zip(#[from] ZipError),
    #[error("the decompressed file exceeds the limit of {0} bytes")]
    TooLarge(usize),
    #[error("zip entry {0} is not UTF-8")]
    NotUtf8(String),
    #[error("zip entry {0} has an invalid name: expected GROUP/DATA-ID")]
    Name(String),
}

/// A configuration read from an export file.
#[derive(Debug, PartialEq)]
pub struct Entry {
    pub group: String,
    pub data_id: String,
    pub content: String,
    pub about: ReleaseMetadata,
}

/// Returns the size of a file's entries after decompression, which must not exceed `bytes_max`.
pub fn unpacked_size(file: &[u8], bytes_max: usize) -> Result<usize, ImportError> {
    let size = zip::entries(file)?.iter().map(|entry| entry.size).sum();
    if size > bytes_max {
        return Err(ImportError::TooLarge(bytes_max));
    }
    Ok(size)
}

/// Reads the configurations in a Nacos export file.
///
/// # Errors
///
/// Fails if the file is not a valid zip file, if its entries exceed `bytes_max` in total, or if an
/// entry is not a configuration.
pub fn read(file: &[u8], bytes_max: usize) -> Result<Vec<Entry>, ImportError> {
    unpacked_size(file, bytes_max)?;
    let mut contents = BTreeMap::new();
    for entry in zip::entries(file)? {
        if entry.name.ends_with('/') || entry.name == OLD_METADATA {
            continue;
        }
        let content = entry.content(ENTRY_BYTES_MAX)?;
        let text = String::from_utf8(content);
        let text = text.map_err(|_| ImportError::NotUtf8(entry.name.clone()))?;
        contents.insert(entry.name, text);
    }
    let about = contents
        .remove(METADATA)
        .map(|text| metadata(&text))
        .unwrap_or_default();
    let entries = contents.into_iter().map(|(name, content)| {
        let parts: Vec<&str> = name.split('/').collect();
        let [group, data_id] = parts[..] else {
            return Err(ImportError::Name(name));
        };
        let about = about.get(&(group.to_owned(), data_id.to_owned()));
        let said = |key: &str| {
            about
                .and_then(|about| about.get(key))
                .cloned()
                .unwrap_or_default()
        };
        let ending = data_id
            .rsplit_once('.')
            .map_or("text", |(_, ending)| ending);
        let kind = match said("type") {
            kind if kind.is_empty() => ending.to_owned(),
            kind => kind,
        };
        Ok(Entry {
            group: group.to_owned(),
            data_id: data_id.to_owned(),
            content,
            about: ReleaseMetadata {
                kind,
                description: said("desc"),
                application: said("appName"),
                tags: said("configTags"),
                ..ReleaseMetadata::default()
            },
        })
    });
    entries.collect()
}

/// Parses the metadata file and returns each entry's fields by group and data ID. The Nacos console
/// writes the file as a YAML list of flat maps.
fn metadata(text: &str) -> BTreeMap<(String, String), BTreeMap<String, String>> {
    let mut all: Vec<BTreeMap<String, String>> = Vec::new();
    for line in text.lines() {
        let line = line.trim_start();
        let (begins, pair) = match line.strip_prefix("- ") {
            Some(pair) => (true, pair),
            None => (false, line),
        };
        if begins {
            // A zip file has at most 65,535 entries, so further metadata cannot refer to one.
            if all.len() == usize::from(u16::MAX) {
                break;
            }
            all.push(BTreeMap::new());
        }
        if let (Some(about), Some((key, value))) = (all.last_mut(), pair.split_once(':'))
            && METADATA_KEYS.contains(&key.trim())
        {
            about.insert(key.trim().to_owned(), scalar(value.trim()));
        }
    }
    let named = all.into_iter().map(|about| {
        let part = |key: &str| about.get(key).cloned().unwrap_or_default();
        ((part("group"), part("dataId")), about)
    });
    named.collect()
}

fn scalar(text: &str) -> String {
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    match (quoted('\''), quoted('"')) {
        (Some(inner), _) => inner.replace("''", "'"),
        (_, Some(_)) => serde_json::from_str(text).unwrap_or_else(|_| text.to_owned()),
        _ if text == "null" => String::new(),
        _ => text.to_owned(),
    }
}

/// Writes the live releases of `items`, which must include their content.
pub fn write(items: Vec<ConfigItem>) -> Result<Vec<u8>, ZipError> {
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
    files.push((METADATA.to_owned(), metadata.into_bytes()));
    zip::write(&files)
}

#[cfg(test)]
mod tests {
    use diwan_admin::config::Release;

    use super::*;

    #[test]
    fn content_and_metadata_survive_a_round_trip() {
        let entry = Entry {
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
            read(&write(vec![item]).unwrap(), BYTES_MAX).unwrap(),
            [entry]
        );
    }

    #[test]
    fn what_is_no_configuration_is_named() {
        let file = |name: &str| {
            read(
                &zip::write(&[(name.to_owned(), b"x".to_vec())]).unwrap(),
                BYTES_MAX,
            )
        };
        assert!(
            file("/etc/passwd")
                .unwrap_err()
                .to_string()
                .contains("/etc/passwd")
        );
        assert!(
            file("alone")
                .unwrap_err()
                .to_string()
                .contains("GROUP/DATA-ID")
        );
        assert_eq!(file("g/a.json").unwrap()[0].about.kind, "json");
        assert!(read(b"PK nothing", BYTES_MAX).is_err());
        let too_much = zip::write(&[("g/a".to_owned(), b"xx".to_vec())]).unwrap();
        assert!(
            read(&too_much, 1)
                .unwrap_err()
                .to_string()
                .contains("exceeds the limit of 1 bytes")
        );
    }
}
