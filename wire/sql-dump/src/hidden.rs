//! Finds an `INSERT` that an unclosed quote or comment has hidden.

/// The start of a line, which contains the name of a statement's table.
const LINE_BYTES_KEPT: usize = 256;
const INSERT_STARTS: [&[u8]; 3] = [b"insert into", b"insert ignore", b"replace into"];

/// Searches the lines of a string or comment, apart from its first one.
#[derive(Default)]
pub(crate) struct HiddenInsertSearch {
    /// The start of the current line. `None` on the first line.
    line: Option<Vec<u8>>,
    is_found: bool,
}

impl HiddenInsertSearch {
    /// Adds the next byte. `is_wanted` selects the statements that matter by their start.
    pub(crate) fn push(&mut self, byte: u8, is_wanted: &dyn Fn(&[u8]) -> bool) {
        if byte == b'\n' {
            self.is_found = self.has_found_insert(is_wanted);
            self.line.get_or_insert_default().clear();
        } else if let Some(line) = &mut self.line
            && line.len() < LINE_BYTES_KEPT
        {
            line.push(byte);
        }
    }

    /// Returns whether a line so far starts a wanted `INSERT`.
    pub(crate) fn has_found_insert(&self, is_wanted: &dyn Fn(&[u8]) -> bool) -> bool {
        let line = self.line.as_deref().unwrap_or_default();
        let starts_with = |start: &&[u8]| {
            let prefix = line.get(..start.len());
            prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(start))
        };
        self.is_found || INSERT_STARTS.iter().any(starts_with) && is_wanted(line)
    }
}
