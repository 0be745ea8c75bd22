//! The paths with which JSONB refers to an earlier value, such as `$.lines[0].order`
//! (`alibaba/fastjson2:core/src/main/java/com/alibaba/fastjson2/JSONWriter.java`).

use std::fmt::Write as _;

const ESCAPED_CHARS: &str = "/:;`.~!@#%^&*[]<>?()-+=\\\"',";

/// One step from a container to a value within it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum PathSegment {
    Index(usize),
    Key(String),
}

/// Parses a path from the root. Returns `None` if it is invalid or has more than `segments_max`
/// segments.
pub(super) fn parse_path(path: &str, segments_max: usize) -> Option<Vec<PathSegment>> {
    let mut segments = Vec::new();
    let mut chars = path.strip_prefix('$')?.chars().peekable();

    while let Some(separator) = chars.next() {
        let mut text = String::new();
        while let Some(character) = chars.next_if(|character| !".[".contains(*character)) {
            text.push(if character == '\\' {
                chars.next()?
            } else {
                character
            });
        }

        segments.push(match separator {
            _ if segments.len() == segments_max => return None,
            '.' => PathSegment::Key(text),
            '[' => PathSegment::Index(text.strip_suffix(']')?.parse().ok()?),
            _ => return None,
        });
    }
    Some(segments)
}

/// Appends a key to a path.
pub(super) fn push_key(path: &mut String, key: &str) {
    path.push('.');
    for character in key.chars() {
        if ESCAPED_CHARS.contains(character) {
            path.push('\\');
        }
        path.push(character);
    }
}

/// Appends an index to a path.
pub(super) fn push_index(path: &mut String, index: usize) {
    // Writing into a string cannot fail.
    let _ = write!(path, "[{index}]");
}
