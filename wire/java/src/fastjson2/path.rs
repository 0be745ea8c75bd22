//! The paths with which JSONB refers to an earlier value, such as `$.lines[0].order`
//! (`alibaba/fastjson2:core/src/main/java/com/alibaba/fastjson2/JSONWriter.java`).

use std::fmt::Write as _;

const ESCAPED: &str = "/:;`.~!@#%^&*[]<>?()-+=\\\"',";

/// One step from a container to a value within it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Segment {
    Index(usize),
    Key(String),
}

/// Parses a path from the root. Returns `None` if it is invalid or has more than `segments_max`
/// segments.
pub(super) fn parse(path: &str, segments_max: usize) -> Option<Vec<Segment>> {
    let mut segments = Vec::new();
    let mut letters = path.strip_prefix('$')?.chars().peekable();

    while let Some(start) = letters.next() {
        let mut text = String::new();
        while let Some(letter) = letters.next_if(|letter| !".[".contains(*letter)) {
            text.push(if letter == '\\' {
                letters.next()?
            } else {
                letter
            });
        }

        segments.push(match start {
            _ if segments.len() == segments_max => return None,
            '.' => Segment::Key(text),
            '[' => Segment::Index(text.strip_suffix(']')?.parse().ok()?),
            _ => return None,
        });
    }
    Some(segments)
}

/// Appends a key to a path.
pub(super) fn push_key(path: &mut String, key: &str) {
    path.push('.');
    for letter in key.chars() {
        if ESCAPED.contains(letter) {
            path.push('\\');
        }
        path.push(letter);
    }
}

/// Appends an index to a path.
pub(super) fn push_index(path: &mut String, index: usize) {
    // Writing into a string cannot fail.
    let _ = write!(path, "[{index}]");
}
