//! Locations in a saga definition: JSON paths and line numbers.

use std::fmt;

use super::lenient::{Strict, line_and_column};

/// One step of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A key of an object.
    Key(String),
    /// An index into a list.
    Index(usize),
}

/// Path from the root of a JSON document to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(Vec<Step>);

impl Path {
    /// Returns the empty path, which refers to the root.
    #[must_use]
    pub fn root() -> Self {
        Self::default()
    }

    /// Returns this path extended by an object key.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        let mut steps = self.0.clone();
        steps.push(Step::Key(key.into()));
        Self(steps)
    }

    /// Returns this path extended by a list index.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        let mut steps = self.0.clone();
        steps.push(Step::Index(index));
        Self(steps)
    }

    /// Returns the key at `depth`, if that step is a key.
    pub(super) fn key_at(&self, depth: usize) -> Option<&str> {
        match self.0.get(depth) {
            Some(Step::Key(key)) => Some(key),
            _ => None,
        }
    }

    /// Replaces the step at `depth` with `key`.
    pub(super) fn with_key_at(mut self, depth: usize, key: &str) -> Self {
        if let Some(step) = self.0.get_mut(depth) {
            *step = Step::Key(key.into());
        }
        self
    }

    /// Returns the 1-based line and column of this path in a definition's source. If the path does
    /// not exist, returns those of its nearest existing ancestor.
    #[must_use]
    pub fn find(&self, text: &str) -> (usize, usize) {
        let strict = Strict::of(text).ok();
        let json = strict.as_ref().map_or(text, |strict| &strict.json);
        let mut walk = Walk {
            bytes: json.as_bytes(),
            at: 0,
        };
        walk.to(&self.0);
        let at = strict.as_ref().map_or(walk.at, |it| it.place(walk.at));
        line_and_column(text, at)
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("/");
        }
        for step in &self.0 {
            match step {
                Step::Key(key) => write!(f, "/{key}")?,
                Step::Index(index) => write!(f, "/{index}")?,
            }
        }
        Ok(())
    }
}

/// Location in a saga definition: the JSON path, and the file, line and column if known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// Name of the source file.
    pub file: Option<String>,
    /// Line and column, starting at 1.
    pub line: Option<(usize, usize)>,
    /// JSON path. For a designer file, the path in the equivalent plain definition.
    pub path: Path,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{file}:")?;
        }
        if let Some((line, column)) = self.line {
            write!(f, "{line}:{column}: ")?;
        } else if self.file.is_some() {
            f.write_str(" ")?;
        }
        write!(f, "{}", self.path)
    }
}

/// Cursor over JSON that `serde_json` has accepted, so its nesting depth is already bounded.
struct Walk<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Walk<'a> {
    fn to(&mut self, path: &[Step]) {
        self.space();
        let Some((step, rest)) = path.split_first() else {
            return;
        };
        let start = self.at;
        let mut found = None;
        match (self.peek(), step) {
            (b'{', Step::Key(wanted)) => {
                self.at += 1;
                while self.entry(b'}') {
                    let key = self.string();
                    self.space();
                    self.at += 1;
                    self.space();
                    if serde_json::from_slice::<String>(key).is_ok_and(|key| key == *wanted) {
                        // If a key is duplicated, the last one wins.
                        found = Some(self.at);
                    }
                    self.skip();
                }
            }
            (b'[', Step::Index(wanted)) => {
                self.at += 1;
                let mut index = 0;
                while self.entry(b']') {
                    if index == *wanted {
                        found = Some(self.at);
                        break;
                    }
                    self.skip();
                    index += 1;
                }
            }
            _ => {}
        }
        self.at = found.unwrap_or(start);
        if found.is_some() {
            self.to(rest);
        }
    }

    fn peek(&self) -> u8 {
        self.bytes.get(self.at).copied().unwrap_or(0)
    }

    fn space(&mut self) {
        while self.peek().is_ascii_whitespace() {
            self.at += 1;
        }
    }

    /// Advances to the next entry of an object or list. Returns false at the end.
    fn entry(&mut self, end: u8) -> bool {
        self.space();
        if self.peek() == b',' {
            self.at += 1;
            self.space();
        }
        self.at < self.bytes.len() && self.peek() != end
    }

    fn string(&mut self) -> &'a [u8] {
        let start = self.at;
        self.at += 1;
        while self.at < self.bytes.len() && self.peek() != b'"' {
            self.at += if self.peek() == b'\\' { 2 } else { 1 };
        }
        self.at = (self.at + 1).min(self.bytes.len());
        &self.bytes[start..self.at]
    }

    fn skip(&mut self) {
        let mut depth = 0_usize;
        loop {
            self.space();
            match self.peek() {
                b'"' => {
                    self.string();
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                }
                b'}' | b']' => {
                    depth = depth.saturating_sub(1);
                    self.at += 1;
                }
                b',' | b':' => self.at += 1,
                _ => {
                    while !matches!(
                        self.peek(),
                        b',' | b'}' | b']' | b' ' | b'\n' | b'\r' | b'\t' | 0
                    ) {
                        self.at += 1;
                    }
                }
            }
            if depth == 0 || self.at >= self.bytes.len() {
                return;
            }
        }
    }
}

/// Returns the duplicate keys in the objects of a valid JSON document.
pub(super) fn duplicate_keys(text: &str) -> Vec<(Path, String)> {
    use std::collections::BTreeSet;
    enum Open {
        Object(BTreeSet<String>, Path, Option<String>),
        List(usize, Path),
    }
    fn child(open: &[Open]) -> Path {
        match open.last() {
            None => Path::root(),
            Some(Open::Object(_, path, key)) => path.key(key.as_deref().unwrap_or_default()),
            Some(Open::List(index, path)) => path.index(*index),
        }
    }
    let mut walk = Walk {
        bytes: text.as_bytes(),
        at: 0,
    };
    let mut open: Vec<Open> = Vec::new();
    let mut found = Vec::new();
    while walk.at < walk.bytes.len() {
        walk.space();
        match walk.peek() {
            b'{' => {
                let path = child(&open);
                open.push(Open::Object(BTreeSet::new(), path, None));
                walk.at += 1;
            }
            b'[' => {
                let path = child(&open);
                open.push(Open::List(0, path));
                walk.at += 1;
            }
            b'}' | b']' => {
                open.pop();
                walk.at += 1;
            }
            b',' => {
                match open.last_mut() {
                    Some(Open::List(index, _)) => *index += 1,
                    Some(Open::Object(_, _, key)) => *key = None,
                    None => {}
                }
                walk.at += 1;
            }
            b'"' => {
                let text = walk.string();
                if let Some(Open::Object(seen, path, key @ None)) = open.last_mut()
                    && let Ok(name) = serde_json::from_slice::<String>(text)
                {
                    if !seen.insert(name.clone()) {
                        found.push((path.clone(), name.clone()));
                    }
                    *key = Some(name);
                }
            }
            _ => walk.at += 1,
        }
    }
    found
}
