//! Names of topics and groups.
//! Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java

/// Longer topics are refused.
pub const TOPIC_BYTES_MAX: usize = 127;
/// Longer groups are refused.
pub const GROUP_BYTES_MAX: usize = 120;

/// Why a name is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// There is none.
    #[error("a {0} without a name")]
    Empty(&'static str),
    /// It is too long.
    #[error("the name of a {what} has {bytes} bytes, {limit} are the most")]
    TooLong {
        /// Whose name.
        what: &'static str,
        /// Its length.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// It has a character that none may have.
    #[error("the {what} {name:?} has other characters than letters, digits, %, |, _ and -")]
    Characters {
        /// Whose name.
        what: &'static str,
        /// The name.
        name: String,
    },
}

/// Looks at the name of a topic.
/// # Errors
/// It is none.
pub fn check_topic(name: &str) -> Result<(), NameError> {
    // Those of retries and dead letters have their group's name behind a prefix.
    let is_groups = name.starts_with("%RETRY%") || name.starts_with("%DLQ%");
    let limit = TOPIC_BYTES_MAX + if is_groups { 7 + GROUP_BYTES_MAX } else { 0 };
    check("topic", name, limit)
}

/// Looks at the name of a group.
/// # Errors
/// It is none.
pub fn check_group(name: &str) -> Result<(), NameError> {
    check("group", name, GROUP_BYTES_MAX)
}

fn check(what: &'static str, name: &str, limit: usize) -> Result<(), NameError> {
    let known = |byte: u8| byte.is_ascii_alphanumeric() || b"%|_-".contains(&byte);
    if name.is_empty() {
        return Err(NameError::Empty(what));
    }
    if name.len() > limit {
        let bytes = name.len();
        return Err(NameError::TooLong { what, bytes, limit });
    }
    if name.bytes().all(known) {
        Ok(())
    } else {
        Err(NameError::Characters {
            what,
            name: name.to_owned(),
        })
    }
}
