//! Editing and writing of a configuration's YAML tree.

use diwan_core_document::{Entry, Node, TAG, Value};

pub(super) fn new_node(value: Value) -> Node {
    Node { line: 1, value }
}

/// Returns a scalar as text. Anything else is empty.
pub(super) fn scalar_text(node: Option<&Node>) -> String {
    node.and_then(crate::rules::read::scalar_str)
        .unwrap_or_default()
        .to_owned()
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
            node: new_node(Value::Null),
        });
        entries.len() - 1
    });
    &mut entries[position].node
}

pub(super) fn set_text(map: &mut Node, key: &str, text: &str) {
    entry_mut(map, key).value = Value::Text(text.to_owned());
}

pub(super) fn remove_key(map: &mut Node, key: &str) {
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
        Value::Bool(_) | Value::Number(_) => yaml.extend([" ", &scalar_text(Some(node))]),
        Value::Text(text) => yaml.extend([" ", &quote_if_needed(text)]),
        Value::List(items) if items.is_empty() => yaml.push_str(" []"),
        Value::List(items) => {
            for item in items {
                yaml.extend(["\n", &" ".repeat(indent), "-"]);
                write_value(item, indent + 2, yaml);
            }
        }
        Value::Map(entries) => {
            let mut entries = &entries[..];
            if let [tag, other_entries @ ..] = entries
                && tag.key == TAG
                && is_plain_scalar(&scalar_text(Some(&tag.node)))
            {
                yaml.extend([" !", &scalar_text(Some(&tag.node))]);
                entries = other_entries;
            }

            if entries.is_empty() {
                yaml.push_str(" {}");
            }
            for entry in entries {
                yaml.extend(["\n", &" ".repeat(indent), &quote_if_needed(&entry.key), ":"]);
                write_value(&entry.node, indent + 2, yaml);
            }
        }
    }
}

/// Returns whether YAML 1.1 and 1.2 both read the text as a string without quotes.
fn is_plain_scalar(text: &str) -> bool {
    let reserved = ["null", "true", "false", "yes", "no", "on", "off", "y", "n"];
    text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter))
        && !reserved.iter().any(|word| word.eq_ignore_ascii_case(text))
}

fn quote_if_needed(text: &str) -> String {
    if is_plain_scalar(text) {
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
