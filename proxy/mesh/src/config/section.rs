use std::cell::{Cell, RefCell};
use std::fmt;
use std::time::Duration;

use diwan_document::{Entry, Node, Value};

/// Something in a configuration that its author should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The file.
    pub file: String,
    /// The line in it, from 1.
    pub line: u32,
    /// The way to the key: `servers[0].listeners[1].address`.
    pub path: String,
    /// What is wrong, and what to do.
    pub text: String,
    /// Whether nothing runs with it.
    pub fatal: bool,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: ", self.file, self.line)?;
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.text)
    }
}

/// Where everything that is wrong with a configuration is gathered: its author wants to know all of it at once.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) problems: RefCell<Vec<Diagnostic>>,
}

/// An object of a configuration. Keys are found in any case, as Go finds them; one that nobody asked for is reported when
/// the section is dropped, because it has no effect.
pub(crate) struct Section<'a> {
    report: &'a Report,
    file: &'a str,
    path: String,
    line: u32,
    entries: &'a [Entry],
    used: Vec<Cell<bool>>,
}

impl<'a> Section<'a> {
    /// The object of a whole file; a reported problem if it is none.
    pub(crate) fn root(report: &'a Report, file: &'a str, node: &'a Node) -> Option<Self> {
        Self::new(report, file, String::new(), node)
    }

    fn new(report: &'a Report, file: &'a str, path: String, node: &'a Node) -> Option<Self> {
        let entries = match &node.value {
            Value::Map(entries) => entries.as_slice(),
            Value::Null => &[],
            _ => {
                report.problems.borrow_mut().push(Diagnostic {
                    file: file.to_owned(),
                    line: node.line,
                    path,
                    text: format!("{} where an object was expected", node.kind()),
                    fatal: true,
                });
                return None;
            }
        };
        Some(Self {
            report,
            file,
            path,
            line: node.line,
            entries,
            used: vec![Cell::new(false); entries.len()],
        })
    }

    fn say(&self, key: &str, line: u32, text: String, fatal: bool) {
        let mut path = self.path.clone();
        if !path.is_empty() && !key.is_empty() && !key.starts_with('[') {
            path.push('.');
        }
        path.push_str(key);
        self.report.problems.borrow_mut().push(Diagnostic {
            file: self.file.to_owned(),
            line,
            path,
            text,
            fatal,
        });
    }

    fn line_of(&self, key: &str) -> u32 {
        let found = self.entries.iter().rfind(|entry| same(&entry.key, key));
        found.map_or(self.line, |entry| entry.line)
    }

    /// Nothing runs with what `key` says.
    pub(crate) fn error(&self, key: &str, text: impl Into<String>) {
        self.say(key, self.line_of(key), text.into(), true);
    }

    /// `key` does not have the effect that its author expects.
    pub(crate) fn warn(&self, key: &str, text: impl Into<String>) {
        self.say(key, self.line_of(key), text.into(), false);
    }

    /// Keys that tune the insides of MOSN: nothing is lost without them.
    pub(crate) fn not_needed(&self, keys: &[&str]) {
        for (entry, used) in self.entries.iter().zip(&self.used) {
            used.set(used.get() || keys.iter().any(|key| same(&entry.key, key)));
        }
    }

    /// The value of `key`; null is none.
    pub(crate) fn node(&self, key: &str) -> Option<&'a Node> {
        let index = self.entries.iter().rposition(|e| same(&e.key, key))?;
        self.used[index].set(true);
        let node = &self.entries[index].node;
        (node.value != Value::Null).then_some(node)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|entry| same(&entry.key, key) && !entry.node.is_empty())
    }

    fn wrong<T>(&self, key: &str, node: &Node, expected: &str) -> Option<T> {
        self.error(
            key,
            format!("{} where {expected} was expected", node.kind()),
        );
        None
    }

    /// A text that is not empty.
    pub(crate) fn text(&self, key: &str) -> Option<&'a str> {
        let node = self.node(key)?;
        match &node.value {
            Value::Text(text) => Some(text.as_str()).filter(|text| !text.is_empty()),
            _ => self.wrong(key, node, "a text"),
        }
    }

    /// A text that has to be there.
    pub(crate) fn required(&self, key: &str) -> Option<&'a str> {
        let text = self.text(key);
        if text.is_none()
            && self
                .node(key)
                .is_none_or(|node| matches!(node.value, Value::Text(_)))
        {
            self.error(key, "is missing");
        }
        text
    }

    pub(crate) fn flag(&self, key: &str) -> bool {
        match self.node(key) {
            None => false,
            Some(Node {
                value: Value::Bool(value),
                ..
            }) => *value,
            Some(node) => self.wrong(key, node, "true or false").unwrap_or(false),
        }
    }

    pub(crate) fn number<N: TryFrom<i64>>(&self, key: &str) -> Option<N> {
        let node = self.node(key)?;
        let Value::Number(text) = &node.value else {
            return self.wrong(key, node, "a number");
        };
        let number = text.parse::<i64>().ok().and_then(|n| N::try_from(n).ok());
        if number.is_none() {
            self.error(key, format!("{text} is out of range"));
        }
        number
    }

    /// A number that may have a fraction.
    pub(crate) fn decimal(&self, key: &str) -> Option<f64> {
        let node = self.node(key)?;
        let Value::Number(text) = &node.value else {
            return self.wrong(key, node, "a number");
        };
        text.parse().ok().filter(|number: &f64| number.is_finite())
    }

    /// A share in percent.
    pub(crate) fn percent(&self, key: &str) -> Option<f64> {
        let node = self.node(key)?;
        let Value::Number(text) = &node.value else {
            return self.wrong(key, node, "a number");
        };
        let share = text
            .parse()
            .ok()
            .filter(|share| (0.0..=100.0).contains(share));
        if share.is_none() {
            self.error(key, format!("{text} is not between 0 and 100"));
        }
        share
    }

    /// A time as Go writes it, `1m30s`; a number is nanoseconds. Zero is none.
    pub(crate) fn duration(&self, key: &str) -> Option<Duration> {
        let node = self.node(key)?;
        let duration = match &node.value {
            Value::Text(text) if text.is_empty() => return None,
            Value::Text(text) => parse_duration(text),
            Value::Number(text) => text.parse().ok().map(Duration::from_nanos),
            _ => return self.wrong(key, node, "a time such as \"1.5s\""),
        };
        if duration.is_none() {
            self.error(
                key,
                "is no time: write it as \"500ms\", \"1.5s\" or \"1m30s\"",
            );
        }
        duration.filter(|duration| !duration.is_zero())
    }

    fn list(&self, key: &str) -> &'a [Node] {
        match self.node(key) {
            None => &[],
            Some(Node {
                value: Value::List(items),
                ..
            }) => items,
            Some(node) => self.wrong(key, node, "a list").unwrap_or_default(),
        }
    }

    pub(crate) fn texts(&self, key: &str) -> Vec<&'a str> {
        let mut texts = Vec::new();
        for (index, node) in self.list(key).iter().enumerate() {
            match &node.value {
                Value::Text(text) => texts.push(text.as_str()),
                _ => {
                    let text = format!("{} where a text was expected", node.kind());
                    self.say(&format!("{key}[{index}]"), node.line, text, true);
                }
            }
        }
        texts
    }

    pub(crate) fn numbers(&self, key: &str) -> Vec<i64> {
        let mut numbers = Vec::new();
        for (index, node) in self.list(key).iter().enumerate() {
            match &node.value {
                Value::Number(text) if text.parse::<i64>().is_ok() => {
                    numbers.extend(text.parse::<i64>());
                }
                _ => {
                    let text = format!("{} where a whole number was expected", node.kind());
                    self.say(&format!("{key}[{index}]"), node.line, text, true);
                }
            }
        }
        numbers
    }

    /// Lists of texts in a list.
    pub(crate) fn text_lists(&self, key: &str) -> Vec<Vec<&'a str>> {
        let mut lists = Vec::new();
        for (index, node) in self.list(key).iter().enumerate() {
            let texts = match &node.value {
                Value::List(items) => items
                    .iter()
                    .map(|item| match &item.value {
                        Value::Text(text) => Some(text.as_str()),
                        _ => None,
                    })
                    .collect::<Option<Vec<_>>>(),
                _ => None,
            };
            match texts {
                Some(texts) => lists.push(texts),
                None => self.say(
                    &format!("{key}[{index}]"),
                    node.line,
                    "a list of texts was expected".to_owned(),
                    true,
                ),
            }
        }
        lists
    }

    fn way(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }

    pub(crate) fn section(&self, key: &str) -> Option<Section<'a>> {
        let node = self.node(key)?;
        Self::new(self.report, self.file, self.way(key), node)
    }

    pub(crate) fn sections(&self, key: &str) -> Vec<Section<'a>> {
        let sections = self
            .list(key)
            .iter()
            .enumerate()
            .filter_map(|(index, node)| {
                let path = format!("{}[{index}]", self.way(key));
                Self::new(self.report, self.file, path, node)
            });
        sections.collect()
    }

    /// Keys and texts of an object whose keys are the user's own.
    pub(crate) fn pairs(&self) -> Vec<(&'a str, &'a str)> {
        let mut pairs = Vec::new();
        for (entry, used) in self.entries.iter().zip(&self.used) {
            used.set(true);
            match &entry.node.value {
                Value::Text(text) | Value::Number(text) => pairs.push((&*entry.key, &**text)),
                Value::Bool(value) => {
                    pairs.push((&entry.key, if *value { "true" } else { "false" }))
                }
                Value::Null => {}
                _ => {
                    let text = format!("{} where a text was expected", entry.node.kind());
                    self.say(&entry.key, entry.line, text, true);
                }
            }
        }
        pairs
    }

    /// Sections under keys of the user's own.
    pub(crate) fn named_sections(&self) -> Vec<(&'a str, Section<'a>)> {
        let mut sections = Vec::new();
        for (entry, used) in self.entries.iter().zip(&self.used) {
            used.set(true);
            let path = self.way(&entry.key);
            if let Some(section) = Self::new(self.report, self.file, path, &entry.node) {
                sections.push((entry.key.as_str(), section));
            }
        }
        sections
    }

    /// Everything in it is somebody else's.
    pub(crate) fn take_all(&self) -> &'a [Entry] {
        for used in &self.used {
            used.set(true);
        }
        self.entries
    }
}

impl Drop for Section<'_> {
    fn drop(&mut self) {
        for (entry, used) in self.entries.iter().zip(&self.used) {
            // What Go reads as if it were not there is not missed.
            if !used.get() && !entry.node.is_empty() {
                self.say(&entry.key, entry.line, "has no effect".to_owned(), false);
            }
        }
    }
}

fn same(key: &str, wanted: &str) -> bool {
    key.eq_ignore_ascii_case(wanted)
}

/// A time as Go's `time.ParseDuration` reads it.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut nanos = 0.0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let value: f64 = rest[..digits].parse().ok()?;
        rest = &rest[digits..];
        let letters = rest.find(|c: char| c.is_ascii_digit() || c == '.');
        let (unit, behind) = rest.split_at(letters.unwrap_or(rest.len()));
        nanos += value
            * match unit {
                "ns" => 1.0,
                "us" | "µs" | "μs" => 1e3,
                "ms" => 1e6,
                "s" => 1e9,
                "m" => 60e9,
                "h" => 3600e9,
                _ => return None,
            };
        rest = behind;
    }
    (!text.is_empty() && nanos < i64::MAX as f64).then(|| Duration::from_nanos(nanos as u64))
}
