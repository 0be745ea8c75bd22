//! Names of topics and groups.
//! Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java

/// Maximum length of a topic name in bytes.
pub const TOPIC_BYTES_MAX: usize = 127;
/// Maximum length of a group name in bytes.
pub const GROUP_BYTES_MAX: usize = 120;

/// Error for an invalid topic or group name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("the {0} name is empty")]
    Empty(&'static str),
    /// The name is too long.
    #[error("the {what} name has {bytes} bytes, which exceeds the maximum of {limit}")]
    TooLong {
        /// Kind of name: topic or group.
        what: &'static str,
        /// Length of the name in bytes.
        bytes: usize,
        /// Maximum length in bytes.
        limit: usize,
    },
    /// The name contains an invalid character.
    #[error("invalid {what} name {name:?}: only letters, digits, %, |, _ and - are allowed")]
    Characters {
        /// Kind of name: topic or group.
        what: &'static str,
        /// The invalid name.
        name: String,
    },
}

/// Validates a topic name.
///
/// # Errors
///
/// Returns an error if the name is empty, exceeds the limit or has invalid characters.
pub fn check_topic(name: &str) -> Result<(), NameError> {
    // Retry and dead-letter topics contain a group name after their prefix, so they may be longer.
    let is_group_topic = name.starts_with("%RETRY%") || name.starts_with("%DLQ%");
    let limit = TOPIC_BYTES_MAX
        + if is_group_topic {
            7 + GROUP_BYTES_MAX
        } else {
            0
        };
    check_name("topic", name, limit)
}

/// Validates a group name.
///
/// # Errors
///
/// Returns an error if the name is empty, exceeds the limit or has invalid characters.
pub fn check_group(name: &str) -> Result<(), NameError> {
    check_name("group", name, GROUP_BYTES_MAX)
}

fn check_name(kind: &'static str, name: &str, limit: usize) -> Result<(), NameError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"%|_-".contains(&byte);
    if name.is_empty() {
        return Err(NameError::Empty(kind));
    }
    if name.len() > limit {
        let bytes = name.len();
        return Err(NameError::TooLong {
            what: kind,
            bytes,
            limit,
        });
    }

    if name.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(NameError::Characters {
            what: kind,
            name: name.to_owned(),
        })
    }
}
