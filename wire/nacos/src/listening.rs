//! Key lists of HTTP long polls: `dataId^2group^2md5[^2tenant]^1`, where ^1 and ^2 are the control
//! characters 1 and 2.
//!
//! Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/utils/MD5Util.java

const KEY_SEPARATOR: char = '\u{1}';
const PART_SEPARATOR: char = '\u{2}';
/// Maximum number of keys in a list, the same as in Nacos.
const KEYS_MAX: usize = 10_000;

/// A configuration that a client listens to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenedKey {
    /// Data ID of the configuration.
    pub data_id: String,
    /// Group of the configuration.
    pub group: String,
    /// MD5 of the client's content, or empty if it has none.
    pub md5: String,
    /// Namespace of the configuration, if the client sent one.
    pub tenant: Option<String>,
}

/// Error from parsing a key list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListeningError {
    /// A key does not have three or four parts.
    #[error("key {number} has {parts} parts; expected dataId, group, md5 and an optional tenant")]
    Parts {
        /// Position of the key in the list, starting at 1.
        number: usize,
        /// Number of parts found.
        parts: usize,
    },
    /// Too many keys.
    #[error("more than {KEYS_MAX} keys")]
    TooMany,
}

/// Parses a key list, skipping empty entries.
///
/// # Errors
///
/// Returns an error if a key is malformed or there are too many keys.
pub fn read_listening(text: &str) -> Result<Vec<ListenedKey>, ListeningError> {
    let mut keys = Vec::new();
    for (number, line) in text.split(KEY_SEPARATOR).enumerate() {
        if line.is_empty() {
            continue;
        }
        if keys.len() == KEYS_MAX {
            return Err(ListeningError::TooMany);
        }

        let mut parts = line.split(PART_SEPARATOR).map(str::to_owned);
        let (Some(data_id), Some(group), Some(md5), tenant, None) = (
            parts.next(),
            parts.next(),
            parts.next(),
            parts.next(),
            parts.next(),
        ) else {
            return Err(ListeningError::Parts {
                number: number + 1,
                parts: line.split(PART_SEPARATOR).count(),
            });
        };

        keys.push(ListenedKey {
            data_id,
            group,
            md5,
            tenant,
        });
    }
    Ok(keys)
}

/// Encodes the list of changed keys. A key includes its tenant only if the request did.
pub fn write_changed<'a>(changed: impl IntoIterator<Item = &'a ListenedKey>) -> String {
    let mut text = String::new();
    for key in changed {
        text += &key.data_id;
        text.push(PART_SEPARATOR);
        text += &key.group;
        if let Some(tenant) = &key.tenant {
            text.push(PART_SEPARATOR);
            text += tenant;
        }
        text.push(KEY_SEPARATOR);
    }
    text
}
