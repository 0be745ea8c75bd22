//! Locations in a saga definition: JSON paths and line numbers.

use std::fmt;

use super::lenient::{StrictJson, line_and_column};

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
        let strict = StrictJson::from_lenient(text).ok();
        let json = strict.as_ref().map_or(text, |strict| &strict.json);
        let mut cursor = JsonCursor {
            bytes: json.as_bytes(),
            offset: 0,
        };
        cursor.move_to(&self.0);
        let offset = strict.as_ref().map_or(cursor.offset, |converted| {
            converted.source_offset(cursor.offset)
        });
        line_and_column(text, offset)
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
struct JsonCursor<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> JsonCursor<'a> {
    /// Moves from the value at the cursor to its descendant at `path`, or to the last part of the
    /// path that exists.
    fn move_to(&mut self, path: &[Step]) {
        self.skip_whitespace();
        let Some((step, rest)) = path.split_first() else {
            return;
        };

        let start = self.offset;
        let mut child_offset = None;
        match (self.peek(), step) {
            (b'{', Step::Key(target)) => {
                self.offset += 1;
                while self.next_entry(b'}') {
                    let key = self.read_string();
                    self.skip_whitespace();
                    // Skip the colon.
                    self.offset += 1;
                    self.skip_whitespace();
                    if serde_json::from_slice::<String>(key).is_ok_and(|key| key == *target) {
                        // If a key is duplicated, the last one wins.
                        child_offset = Some(self.offset);
                    }
                    self.skip_value();
                }
            }
            (b'[', Step::Index(target)) => {
                self.offset += 1;
                let mut index = 0;
                while self.next_entry(b']') {
                    if index == *target {
                        child_offset = Some(self.offset);
                        break;
                    }
                    self.skip_value();
                    index += 1;
                }
            }
            _ => {}
        }

        self.offset = child_offset.unwrap_or(start);
        if child_offset.is_some() {
            self.move_to(rest);
        }
    }

    fn peek(&self) -> u8 {
        self.bytes.get(self.offset).copied().unwrap_or(0)
    }

    fn skip_whitespace(&mut self) {
        while self.peek().is_ascii_whitespace() {
            self.offset += 1;
        }
    }

    /// Advances to the next entry of an object or list. Returns false at the end.
    fn next_entry(&mut self, end: u8) -> bool {
        self.skip_whitespace();
        if self.peek() == b',' {
            self.offset += 1;
            self.skip_whitespace();
        }
        self.offset < self.bytes.len() && self.peek() != end
    }

    fn read_string(&mut self) -> &'a [u8] {
        let start = self.offset;
        self.offset += 1;
        while self.offset < self.bytes.len() && self.peek() != b'"' {
            self.offset += if self.peek() == b'\\' { 2 } else { 1 };
        }
        self.offset = (self.offset + 1).min(self.bytes.len());
        &self.bytes[start..self.offset]
    }

    fn skip_value(&mut self) {
        let mut depth = 0_usize;
        loop {
            self.skip_whitespace();
            match self.peek() {
                b'"' => {
                    self.read_string();
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.offset += 1;
                }
                b'}' | b']' => {
                    depth = depth.saturating_sub(1);
                    self.offset += 1;
                }
                b',' | b':' => self.offset += 1,
                _ => {
                    while !matches!(
                        self.peek(),
                        b',' | b'}' | b']' | b' ' | b'\n' | b'\r' | b'\t' | 0
                    ) {
                        self.offset += 1;
                    }
                }
            }

            if depth == 0 || self.offset >= self.bytes.len() {
                return;
            }
        }
    }
}

/// Returns the duplicate keys in the objects of a valid JSON document.
pub(super) fn duplicate_keys(text: &str) -> Vec<(Path, String)> {
    use std::collections::BTreeSet;
    enum OpenContainer {
        /// The keys so far, the object's path, and the key whose value is being read.
        Object(BTreeSet<String>, Path, Option<String>),
        /// The index of the current element, and the list's path.
        List(usize, Path),
    }
    fn child_path(stack: &[OpenContainer]) -> Path {
        match stack.last() {
            None => Path::root(),
            Some(OpenContainer::Object(_, path, key)) => {
                path.key(key.as_deref().unwrap_or_default())
            }
            Some(OpenContainer::List(index, path)) => path.index(*index),
        }
    }

    let mut cursor = JsonCursor {
        bytes: text.as_bytes(),
        offset: 0,
    };
    let mut stack: Vec<OpenContainer> = Vec::new();
    let mut duplicates = Vec::new();

    while cursor.offset < cursor.bytes.len() {
        cursor.skip_whitespace();
        match cursor.peek() {
            b'{' => {
                let path = child_path(&stack);
                stack.push(OpenContainer::Object(BTreeSet::new(), path, None));
                cursor.offset += 1;
            }
            b'[' => {
                let path = child_path(&stack);
                stack.push(OpenContainer::List(0, path));
                cursor.offset += 1;
            }
            b'}' | b']' => {
                stack.pop();
                cursor.offset += 1;
            }
            b',' => {
                match stack.last_mut() {
                    Some(OpenContainer::List(index, _)) => *index += 1,
                    Some(OpenContainer::Object(_, _, key)) => *key = None,
                    None => {}
                }
                cursor.offset += 1;
            }
            // A string is a key if it is in an object that has no current key.
            b'"' => {
                let text = cursor.read_string();
                if let Some(OpenContainer::Object(keys, path, key @ None)) = stack.last_mut()
                    && let Ok(name) = serde_json::from_slice::<String>(text)
                {
                    if !keys.insert(name.clone()) {
                        duplicates.push((path.clone(), name.clone()));
                    }
                    *key = Some(name);
                }
            }
            _ => cursor.offset += 1,
        }
    }

    duplicates
}
