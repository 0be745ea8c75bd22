//! The key of a series: its labels in the order of their names, with a NUL after each name and
//! after each value. Keys sort like the label sets that they represent.

use std::fmt::Write as _;

use crate::METRIC_NAME;

/// Maximum length of a key, in bytes.
pub const BYTES_MAX: usize = 16 << 10;
/// Maximum number of labels of a series, including its name.
pub const LABELS_MAX: usize = 128;

/// Appends the key of `labels` to `out`. Labels with empty values are omitted. A NUL and invalid
/// UTF-8 become U+FFFD.
///
/// # Errors
///
/// Returns the reason why the labels are invalid, and leaves `out` unchanged.
pub fn encode<T: AsRef<[u8]>>(labels: &mut [(T, T)], out: &mut String) -> Result<(), &'static str> {
    if labels.len() > LABELS_MAX {
        return Err("it has more than 128 labels");
    }

    labels.sort_unstable_by(|left, right| left.0.as_ref().cmp(right.0.as_ref()));
    let pairs = || {
        labels
            .iter()
            .map(|(name, value)| [name.as_ref(), value.as_ref()])
    };
    if pairs().flatten().map(|part| part.len() + 1).sum::<usize>() > BYTES_MAX {
        return Err("its labels exceed 16 KiB");
    }

    let start = out.len();
    let mut previous = &b""[..];
    for pair @ [name, value] in pairs() {
        let text = std::str::from_utf8(name).ok();
        let Some(text) = text.filter(|_| name != previous && !name.contains(&0)) else {
            out.truncate(start);
            return Err("a label name is empty, repeated or not valid text");
        };
        previous = pair[0];
        if value.is_empty() {
            continue;
        }

        out.push_str(text);
        out.push('\0');
        match std::str::from_utf8(value) {
            Ok(text) if !value.contains(&0) => out.push_str(text),
            _ => out.push_str(&String::from_utf8_lossy(value).replace('\0', "\u{fffd}")),
        }
        out.push('\0');
    }

    Ok(())
}

/// Returns the names and values of a key.
pub fn labels(mut key: &str) -> impl Iterator<Item = (&str, &str)> {
    // The parts are short, so a plain search is faster than `str::split`.
    let mut part = move || {
        let end = key.bytes().position(|byte| byte == 0)?;
        let part = &key[..end];
        key = &key[end + 1..];
        Some(part)
    };
    std::iter::from_fn(move || Some((part()?, part()?)))
}

/// Returns the value of a label, which is empty if the label is absent.
pub fn label<'a>(key: &'a str, name: &str) -> &'a str {
    let entry = labels(key).find(|(label_name, _)| *label_name == name);
    entry.map_or("", |(_, value)| value)
}

/// Formats a key as a selector, shortened for use in a message.
pub fn describe(key: &str) -> String {
    let mut text = format!("{:.100}{{", label(key, METRIC_NAME));
    let other_labels = labels(key).filter(|(name, _)| *name != METRIC_NAME);
    for (index, (name, value)) in other_labels.take(8).enumerate() {
        let separator = if index == 0 { "" } else { ", " };
        let _ = write!(text, "{separator}{name:.40}={:?}", format!("{value:.60}"));
    }
    text + "}"
}
