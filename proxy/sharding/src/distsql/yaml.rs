//! Editing and writing of a configuration's YAML tree.

use diwan_document::{Entry, Node, TAG, Value};

pub(super) fn node(value: Value) -> Node {
    Node { line: 1, value }
}

pub(super) fn entries(node: Option<&Node>) -> &[Entry] {
    match node.map(|node| &node.value) {
        Some(Value::Map(entries)) => entries,
        _ => &[],
    }
}

/// Returns a scalar as text. Anything else is empty.
pub(super) fn text(node: Option<&Node>) -> String {
    match node.map(|node| &node.value) {
        Some(Value::Text(text) | Value::Number(text)) => text.clone(),
        Some(Value::Bool(value)) => value.to_string(),
        _ => String::new(),
    }
}

/// Returns the value of a key in a mapping, and creates both if necessary.
pub(super) fn entry_mut<'a>(map: &'a mut Node, key: &str) -> &'a mut Node {
    if !matches!(map.value, Value::Map(_)) {
        map.value = Value::Map(Vec::new());
    }
    let Value::Map(entries) = &mut map.value else {
        unreachable!("the value is a mapping");
    };

    let position = entries
        .iter()
        .rposition(|entry| entry.key.eq_ignore_ascii_case(key));
    let position = position.unwrap_or_else(|| {
        entries.push(Entry {
            key: key.to_owned(),
            line: 1,
            node: node(Value::Null),
        });
        entries.len() - 1
    });
    &mut entries[position].node
}

pub(super) fn set(map: &mut Node, key: &str, text: &str) {
    entry_mut(map, key).value = Value::Text(text.to_owned());
}

pub(super) fn remove(map: &mut Node, key: &str) {
    if let Value::Map(entries) = &mut map.value {
        entries.retain(|entry| !entry.key.eq_ignore_ascii_case(key));
    }
}

/// Writes a tree as YAML in block style, with the tags of its rules.
pub fn write_yaml(root: &Node) -> String {
    let mut yaml = String::new();
    write_value(root, 0, &mut yaml);
    format!("{}\n", yaml.trim_start())
}

/// Writes a value after its key or dash. `indent` applies to the items of a collection.
fn write_value(node: &Node, indent: usize, yaml: &mut String) {
    match &node.value {
        Value::Null => yaml.push_str(" null"),
        Value::Bool(_) | Value::Number(_) => yaml.extend([" ", &text(Some(node))]),
        Value::Text(text) => yaml.extend([" ", &scalar(text)]),
        Value::List(items) if items.is_empty() => yaml.push_str(" []"),
        Value::List(items) => {
            for item in items {
                yaml.extend(["\n", &" ".repeat(indent), "-"]);
                write_value(item, indent + 2, yaml);
            }
        }
        Value::Map(entries) => {
            let mut entries = &entries[..];
            if let [tag, others @ ..] = entries
                && tag.key == TAG
                && is_plain(&text(Some(&tag.node)))
            {
                yaml.extend([" !", &text(Some(&tag.node))]);
                entries = others;
            }

            if entries.is_empty() {
                yaml.push_str(" {}");
            }
            for entry in entries {
                yaml.extend(["\n", &" ".repeat(indent), &scalar(&entry.key), ":"]);
                write_value(&entry.node, indent + 2, yaml);
            }
        }
    }
}

/// Returns whether YAML 1.1 and 1.2 both read the text as a string without quotes.
fn is_plain(text: &str) -> bool {
    let reserved = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter))
        && !reserved.iter().any(|word| word.eq_ignore_ascii_case(text))
}

fn scalar(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }

    let escape = |letter: char| match letter {
        '"' | '\\' => format!("\\{letter}"),
        _ if letter.is_control() || "\u{2028}\u{2029}\u{feff}".contains(letter) => {
            format!("\\u{:04x}", u32::from(letter))
        }
        _ => letter.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
