//! The names of configurations.

use std::fmt;

use diwan_auth::{Resource, Scope};
use serde::{Deserialize, Serialize};

/// A configuration's name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// Nacos' namespace (tenant), Apollo's application; empty for everybody's.
    pub namespace: String,
    /// Nacos' group, Apollo's cluster.
    pub group: String,
    /// Nacos' data id, Apollo's namespace.
    pub data_id: String,
}

/// Why a name is none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// A part is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A part is too long.
    #[error("{part} has {bytes} bytes, more than {bytes_max}")]
    TooLong {
        /// Which one.
        part: &'static str,
        /// How long it is.
        bytes: usize,
        /// How long it may be.
        bytes_max: usize,
    },
    /// A character is not one of those that names have.
    #[error("{part} has {character:?}: names have letters, digits and - _ . :")]
    Character {
        /// Which one.
        part: &'static str,
        /// What it has.
        character: char,
    },
}

impl Key {
    /// The limits are Nacos'.
    /// Source: alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/paramcheck/ParamCheckRule.java
    /// # Errors
    /// It is none.
    pub fn new(namespace: &str, group: &str, data_id: &str) -> Result<Self, KeyError> {
        // Two names of everybody's namespace.
        let namespace = if namespace == "public" { "" } else { namespace };
        check("the namespace", namespace, 64)?;
        for (part, text, bytes_max) in [("the group", group, 128), ("the data id", data_id, 256)] {
            match text {
                "" => return Err(KeyError::Missing(part)),
                "." | ".." => {
                    return Err(KeyError::Character {
                        part,
                        character: '.',
                    });
                }
                _ => check(part, text, bytes_max)?,
            }
        }
        Ok(Self {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            data_id: data_id.to_owned(),
        })
    }
}

impl Resource for Key {
    fn scope(&self) -> Scope<'_> {
        Scope::Group {
            namespace: &self.namespace,
            group: &self.group,
        }
    }
}

fn check(part: &'static str, text: &str, bytes_max: usize) -> Result<(), KeyError> {
    let is_usual = |it: char| it.is_ascii_alphanumeric() || "-_.:".contains(it);
    if let Some(character) = text.chars().find(|it| !is_usual(*it)) {
        return Err(KeyError::Character { part, character });
    }
    if text.len() > bytes_max {
        Err(KeyError::TooLong {
            part,
            bytes: text.len(),
            bytes_max,
        })
    } else {
        Ok(())
    }
}

/// `namespace/group/data-id`, as `diwan config` and the archive have it.
impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = match &*self.namespace {
            "" => "public",
            namespace => namespace,
        };
        write!(out, "{namespace}/{}/{}", self.group, self.data_id)
    }
}
