//! Configuration keys and their validation.

use std::fmt;

use diwan_core_auth::{ItemKind, Items, Resource, Scope};
use serde::{Deserialize, Serialize};

/// The identifier of a configuration: namespace, group and data ID.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// Nacos namespace (tenant) or Apollo application. Empty for the public namespace.
    pub namespace: String,
    /// Nacos group or Apollo cluster.
    pub group: String,
    /// Nacos data ID or Apollo namespace.
    pub data_id: String,
}

/// Error for an invalid configuration key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The group or the data ID is empty.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// The namespace, group or data ID exceeds its maximum length.
    #[error("{part} is too long: {length} characters, maximum {length_max}")]
    TooLong {
        /// Name of the key part that is too long.
        part: &'static str,
        /// Actual length, in characters.
        length: usize,
        /// Maximum length, in characters.
        length_max: usize,
    },
    /// The namespace, group or data ID contains a character that is not allowed.
    #[error("{part} contains the invalid character {character:?}: use letters, digits and - _ . :")]
    Character {
        /// Name of the key part that contains the character.
        part: &'static str,
        character: char,
    },
}

impl Key {
    /// Validates and creates a key, using the same limits as Nacos. Nacos 2.2 accepts letters of
    /// every script and namespaces of 128 characters, so migrated data can have such names.
    ///
    /// Sources:
    /// alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/utils/ParamUtils.java,
    /// alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/paramcheck/ParamCheckRule.java
    ///
    /// # Errors
    ///
    /// Fails if a part is missing, is too long or contains an invalid character.
    pub fn new(namespace: &str, group: &str, data_id: &str) -> Result<Self, KeyError> {
        // Clients spell the public namespace as either `public` or an empty string.
        let namespace = if namespace == "public" { "" } else { namespace };

        validate_key_part("the namespace", namespace, 128)?;
        for (part, text, length_max) in [("the group", group, 128), ("the data id", data_id, 256)] {
            match text {
                "" => return Err(KeyError::Missing(part)),
                "." | ".." => {
                    return Err(KeyError::Character {
                        part,
                        character: '.',
                    });
                }
                _ => validate_key_part(part, text, length_max)?,
            }
        }

        Ok(Self {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            data_id: data_id.to_owned(),
        })
    }

    /// Returns a key that sorts before all keys of a group. With an empty group, it sorts before all
    /// keys of the namespace.
    pub fn start_of(namespace: &str, group: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            data_id: String::new(),
        }
    }

    /// Returns the namespace as users name it.
    pub fn namespace_id(&self) -> &str {
        diwan_core_auth::displayed_namespace(&self.namespace)
    }
}

impl Resource for Key {
    fn scope(&self) -> Scope<'_> {
        Scope::Items(Items {
            namespace: &self.namespace,
            group: &self.group,
            kind: ItemKind::Config,
            name: &self.data_id,
        })
    }
}

fn validate_key_part(part: &'static str, text: &str, length_max: usize) -> Result<(), KeyError> {
    let is_allowed = |character: char| character.is_alphanumeric() || "-_.:".contains(character);
    if let Some(character) = text.chars().find(|character| !is_allowed(*character)) {
        return Err(KeyError::Character { part, character });
    }

    let length = text.chars().count();
    if length > length_max {
        Err(KeyError::TooLong {
            part,
            length,
            length_max,
        })
    } else {
        Ok(())
    }
}

/// Formats the key as `namespace/group/data-id`, the form that `diwan config` and the archive use.
impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.namespace_id();
        write!(out, "{namespace}/{}/{}", self.group, self.data_id)
    }
}
