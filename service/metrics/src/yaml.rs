//! Reads the objects of Prometheus' YAML files, with the line of each error.

use std::collections::BTreeMap;
use std::fmt::Display;

use diwan_core_document::{Entry, Node, Value};
use diwan_core_promql::parse_duration_ms;

/// The first error in a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct FileError {
    pub line: u32,
    pub message: String,
}

pub(crate) type ParseResult<T> = Result<T, FileError>;

pub(crate) fn error_at_line(line: u32, message: impl Display) -> FileError {
    FileError {
        line,
        message: message.to_string(),
    }
}

/// The entries of a YAML object.
pub(crate) struct ObjectFields<'a> {
    pub(crate) line: u32,
    pub(crate) entries: BTreeMap<&'a str, &'a Entry>,
}

impl<'a> ObjectFields<'a> {
    pub(crate) fn new(node: &'a Node, description: &str) -> ParseResult<Self> {
        let list = match &node.value {
            Value::Map(entries) => &entries[..],
            Value::Null => &[],
            _ => {
                return Err(error_at_line(
                    node.line,
                    format_args!("{description} must be an object, not {}", node.kind()),
                ));
            }
        };

        let mut entries = BTreeMap::new();
        for entry in list {
            // An entry from an earlier line was merged with `<<`, and may be overridden.
            if entries
                .insert(&*entry.key, entry)
                .is_some_and(|old| old.line >= node.line)
            {
                return Err(error_at_line(
                    entry.line,
                    format_args!("the key `{:.100}` is repeated", entry.key),
                ));
            }
        }

        Ok(Self {
            line: node.line,
            entries,
        })
    }

    /// Reads an object that may have only the given keys.
    pub(crate) fn with_keys(node: &'a Node, description: &str, keys: &[&str]) -> ParseResult<Self> {
        let fields = Self::new(node, description)?;
        if let Some(Entry { key, line, .. }) = fields
            .entries
            .values()
            .find(|entry| !keys.contains(&&*entry.key))
        {
            return Err(error_at_line(
                *line,
                format_args!(
                    "unknown key `{key:.100}` in {description}: expected {}",
                    keys.join(", ")
                ),
            ));
        }

        Ok(fields)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&'a Entry> {
        self.entries
            .get(key)
            .copied()
            .filter(|entry| entry.node.value != Value::Null)
    }

    pub(crate) fn get_list(&self, key: &str) -> ParseResult<&'a [Node]> {
        match self.get(key).map(|entry| (entry.line, &entry.node)) {
            Some((line, node)) if !matches!(node.value, Value::List(_)) => Err(error_at_line(
                line,
                format_args!("`{key}` must be a list, not {}", node.kind()),
            )),
            present => Ok(present.map_or(&[], |(_, node)| node.items())),
        }
    }

    pub(crate) fn get_text(&self, key: &str) -> ParseResult<Option<&'a str>> {
        self.get(key).map(scalar_text).transpose()
    }

    pub(crate) fn get_texts(&self, key: &str) -> ParseResult<Vec<String>> {
        let items = self.get_list(key)?.iter();
        items.map(|item| Ok(item_text(item)?.to_owned())).collect()
    }

    pub(crate) fn get_flag(&self, key: &str) -> ParseResult<Option<bool>> {
        // Prometheus reads YAML 1.1, which has more words for these values.
        match self.get_text(key)?.map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("true" | "yes" | "on") => Ok(Some(true)),
            Some("false" | "no" | "off") => Ok(Some(false)),
            Some(_) => Err(self.error_at(key, "expected true or false")),
        }
    }

    pub(crate) fn get_number<T: std::str::FromStr>(&self, key: &str) -> ParseResult<Option<T>> {
        let number = self.get_text(key)?.map(str::parse).transpose();
        number.map_err(|_| self.error_at(key, "the value is not an integer in the permitted range"))
    }

    /// Returns an error about `key`, at its line if the object has it.
    pub(crate) fn error_at(&self, key: &str, message: impl Display) -> FileError {
        let line = self.entries.get(key).map_or(self.line, |entry| entry.line);
        error_at_line(line, format_args!("`{key:.100}`: {message}"))
    }

    pub(crate) fn duration_ms(&self, key: &str) -> ParseResult<i64> {
        let Some(entry) = self.get(key) else {
            return Ok(0);
        };
        let text = scalar_text(entry)?;
        let has_unit =
            text == "0" || text.ends_with(|character: char| character.is_ascii_lowercase());
        let message = || {
            format!("`{key}`: expected a duration such as 30s or 1h30m instead of `{text:.100}`")
        };
        parse_duration_ms(text)
            .filter(|_| has_unit)
            .ok_or_else(|| error_at_line(entry.line, message()))
    }
}

pub(crate) fn scalar_text(entry: &Entry) -> ParseResult<&str> {
    match (&entry.node.value, item_text(&entry.node)) {
        (Value::Null, _) => Ok(""),
        (_, Ok(text)) => Ok(text),
        _ => Err(error_at_line(
            entry.line,
            format_args!(
                "`{:.100}` must be a string, not {}: put it in quotes",
                entry.key,
                entry.node.kind()
            ),
        )),
    }
}

pub(crate) fn parse_yaml(text: &str) -> ParseResult<Node> {
    diwan_core_document::parse_yaml_without_booleans(&text.replace("\r\n", "\n"))
        .map_err(|error| error_at_line(error.line, error.problem))
}

/// Returns the text of an item in a list of strings.
pub(crate) fn item_text(node: &Node) -> ParseResult<&str> {
    match &node.value {
        Value::Text(text) | Value::Number(text) => Ok(text),
        Value::Bool(true) => Ok("true"),
        Value::Bool(false) => Ok("false"),
        _ => Err(error_at_line(
            node.line,
            format_args!("expected a string instead of {}", node.kind()),
        )),
    }
}
