//! The lines of the public API, with one file for each crate, and their comparison.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::{fmt, fs, io};

use crate::Error;

/// Types with these suffixes tend to grow, so a new one must be `#[non_exhaustive]`.
const GROWING_TYPES: [&str; 3] = ["Error", "Event", "Status"];

#[derive(Default)]
pub(crate) struct Listing {
    lines_by_crate: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Violation<'a> {
    /// A released line has changed or disappeared.
    Broken {
        line: &'a str,
        replacement: Option<&'a str>,
    },
    /// A new type could never gain a variant or a field.
    Exhaustive { path: &'a str },
}

impl fmt::Display for Violation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broken { line, replacement } => {
                write!(f, "BROKEN: {line}")?;
                replacement.map_or(Ok(()), |line| write!(f, "\n   now: {line}"))
            }
            Self::Exhaustive { path } => write!(f, "WRONG: {path} needs #[non_exhaustive]"),
        }
    }
}

impl Listing {
    /// A directory that does not exist has an empty listing.
    pub(crate) fn read(directory: &Path) -> Result<Self, Error> {
        let mut listing = Self::default();
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(listing),
            entries => entries.map_err(Error::for_file(directory))?,
        };

        for entry in entries {
            let entry = entry.map_err(Error::for_file(directory))?;
            let file_name = entry.file_name().to_string_lossy().into_owned();
            let Some(crate_name) = file_name.strip_suffix(".txt") else {
                continue;
            };
            let text = fs::read_to_string(entry.path()).map_err(Error::for_file(entry.path()))?;
            for line in text.lines() {
                listing.add(crate_name, line.to_owned());
            }
        }
        Ok(listing)
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<(), Error> {
        fs::create_dir_all(directory).map_err(Error::for_file(directory))?;
        for (crate_name, lines) in &self.lines_by_crate {
            let mut lines = Vec::from_iter(lines.iter().map(String::as_str));
            lines.sort_by_key(|line| item_path(line));

            let path = directory.join(format!("{crate_name}.txt"));
            fs::write(&path, lines.join("\n") + "\n").map_err(Error::for_file(&path))?;
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, crate_name: &str, line: String) {
        let lines = self.lines_by_crate.entry(crate_name.to_owned());
        lines.or_default().insert(line);
    }

    pub(crate) fn len(&self) -> usize {
        self.lines().len()
    }

    fn lines(&self) -> BTreeSet<&str> {
        let lines = self.lines_by_crate.values().flatten();
        lines.map(String::as_str).collect()
    }

    /// Returns the names under which items are listed.
    pub(crate) fn paths(&self) -> HashSet<&str> {
        self.lines()
            .into_iter()
            .filter(|line| line.contains("pub ") && !line.starts_with("pub use "))
            .map(item_path)
            .collect()
    }

    pub(crate) fn violations_by<'a>(&'a self, current: &'a Self) -> Vec<Violation<'a>> {
        let recorded_lines = self.lines();
        let current_lines = current.lines();
        let added = Vec::from_iter(current_lines.difference(&recorded_lines).copied());

        let mut violations = Vec::new();
        for &line in recorded_lines.difference(&current_lines) {
            let replacement = added.iter().copied().find(|new| is_replacement(new, line));
            violations.push(Violation::Broken { line, replacement });
        }

        let recorded_paths = self.paths();
        for line in added.iter().filter(|line| line.starts_with("exhaustive ")) {
            let path = item_path(line);
            let is_new_type = !recorded_paths.is_empty()
                && !recorded_paths.contains(path)
                && added.iter().any(|line| declares_type(line, path));
            if is_new_type && GROWING_TYPES.iter().any(|suffix| path.ends_with(suffix)) {
                violations.push(Violation::Exhaustive { path });
            }
        }
        violations
    }
}

/// Returns the path of the item that a line is about.
fn item_path(line: &str) -> &str {
    let tail = if line.starts_with("pub use ") {
        line.rsplit_once(" as ")
    } else if line.starts_with("impl") {
        line.split_once(" for ")
    } else {
        None
    };

    tail.map_or(line, |(_, tail)| tail)
        .split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':')
        .find(|word| word.contains("::"))
        .map_or("", |path| path.trim_end_matches(':'))
}

fn is_replacement(new: &str, old: &str) -> bool {
    let keyword = old.split(' ').next().unwrap_or_default();
    let is_same_item = !item_path(old).is_empty() && item_path(new) == item_path(old);
    is_same_item && !old.starts_with("impl") && new.starts_with(keyword)
}

fn declares_type(line: &str, path: &str) -> bool {
    (line.starts_with("pub enum ") || line.starts_with("pub struct ")) && item_path(line) == path
}
