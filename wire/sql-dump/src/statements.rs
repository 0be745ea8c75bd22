//! Cuts an SQL file into pieces for the SQL parser.
//!
//! A dump can contain gigabytes of logs. A piece is therefore one statement or one row of an
//! `INSERT`, and only its start is kept if the caller does not want it.

use std::io::BufRead;

use crate::hidden::HiddenInsertSearch;

/// The start of a statement, which contains the name of its table.
const HEAD_BYTES: usize = 256;
/// A script is a `MEDIUMTEXT` of up to 16 MiB, and escapes can double it.
const CHUNK_BYTES_MAX: usize = 33 << 20;
/// Maximum size of a piece without its strings and indentation, if each word counts as one byte.
const SYNTAX_BYTES_MAX: usize = 4_000;

/// The reason why a dump cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the file is UTF-16; save it as UTF-8")]
    Utf16,
    #[error("the file is compressed; unpack it first")]
    Compressed,
    /// The line number and the reason.
    #[error("line {0}: {1}")]
    Invalid(usize, String),
}

/// A statement, or a row of an `INSERT` with several rows. Comments are removed.
#[derive(Debug, Default)]
pub struct Chunk {
    pub line: usize,
    pub bytes: Vec<u8>,
    /// Whether the piece is a further row of the previous statement.
    pub is_row: bool,
    /// Whether another `INSERT` starts inside the piece, also in a part that was not kept.
    pub has_inner_insert: bool,
}

impl Chunk {
    /// Returns the text.
    ///
    /// # Errors
    /// The piece is not UTF-8.
    pub fn text(&self) -> Result<&str, DumpError> {
        str::from_utf8(&self.bytes).map_err(|error| {
            let valid_prefix = &self.bytes[..error.valid_up_to()];
            let line = self.line + valid_prefix.split(|byte| *byte == b'\n').count() - 1;
            let reason = "the file is not UTF-8; convert it, or dump the database again with \
                          --default-character-set=utf8mb4";
            DumpError::Invalid(line, reason.to_owned())
        })
    }
}

pub struct ChunkReader<R> {
    input: R,
    line: usize,
    /// The caller's decision about the current statement, once it is made.
    is_wanted: Option<bool>,
    is_in_rows: bool,
    /// Whether the file has the header of mysqldump, but its footer has not appeared yet.
    awaits_footer: bool,
}

impl<R: BufRead> ChunkReader<R> {
    pub fn new(mut input: R) -> Result<Self, DumpError> {
        match input.fill_buf()? {
            [0xef, 0xbb, 0xbf, ..] => input.consume(3),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..] => {
                return Err(DumpError::Utf16);
            }
            [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] => return Err(DumpError::Compressed),
            _ => {}
        }

        Ok(Self {
            input,
            line: 1,
            is_wanted: None,
            is_in_rows: false,
            awaits_footer: false,
        })
    }

    fn peek(&mut self) -> Result<Option<u8>, DumpError> {
        Ok(self.input.fill_buf()?.first().copied())
    }

    fn read_byte(&mut self) -> Result<Option<u8>, DumpError> {
        let byte = self.peek()?;
        self.input.consume(usize::from(byte.is_some()));
        self.line += usize::from(byte == Some(b'\n'));
        Ok(byte)
    }

    fn skip_line_comment(&mut self) -> Result<(), DumpError> {
        let mut start = Vec::new();
        while let Some(byte) = self.read_byte()?.filter(|byte| *byte != b'\n') {
            start.extend((start.len() < HEAD_BYTES).then_some(byte));
        }
        let start = String::from_utf8_lossy(&start);
        if start.contains(" dump 1") && (start.contains("Distrib") || start.contains("-MariaDB,")) {
            self.awaits_footer = true;
        } else if start.contains("Dump completed") {
            self.awaits_footer = false;
        }
        Ok(())
    }

    /// Skips a comment. If it contains a wanted `INSERT` and the start of another comment, it has
    /// lost its own end.
    fn skip_block_comment(&mut self, is_wanted: &dyn Fn(&[u8]) -> bool) -> Result<(), DumpError> {
        let line = self.line;
        let mut search = HiddenInsertSearch::default();
        self.read_byte()?;

        while let Some(byte) = self.read_byte()? {
            match (byte, self.peek()?) {
                (b'*', Some(b'/')) => return self.read_byte().map(drop),
                (b'/', Some(b'*')) if search.has_found_insert(is_wanted) => {
                    return Err(unclosed_error(line, "comment"));
                }
                _ => search.push(byte, is_wanted),
            }
        }
        Err(truncated_error(line, "this comment"))
    }

    /// Appends the rest of a quoted string or name, up to a total of `bytes_max`. Returns whether
    /// one of its lines starts a wanted `INSERT`.
    fn read_quoted(
        &mut self,
        quote: u8,
        out: &mut Vec<u8>,
        bytes_max: usize,
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<bool, DumpError> {
        let line = self.line;
        let mut search = HiddenInsertSearch::default();
        let mut is_escaped = false;
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                return Err(truncated_error(line, "this quoted string"));
            }

            let mut length = 0;
            let mut is_closed = false;
            while length < buffer.len() && !is_closed {
                let byte = buffer[length];
                length += 1;
                self.line += usize::from(byte == b'\n');
                search.push(byte, is_wanted);
                is_closed = byte == quote && !is_escaped;
                is_escaped = byte == b'\\' && quote != b'`' && !is_escaped;
            }

            let free_bytes = (bytes_max + 1).saturating_sub(out.len());
            out.extend_from_slice(&buffer[..length.min(free_bytes)]);
            self.input.consume(length);
            if is_closed {
                return Ok(search.has_found_insert(is_wanted));
            }
        }
    }

    /// Returns the next piece. `is_wanted` receives the start of each statement, and the piece is
    /// complete only if it returns true.
    pub fn next_chunk(
        &mut self,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Chunk>, DumpError> {
        let mut chunk = Chunk {
            is_row: std::mem::take(&mut self.is_in_rows),
            ..Chunk::default()
        };
        if !chunk.is_row {
            self.is_wanted = None;
        }

        let mut depth = 0_usize;
        let mut syntax_bytes = 0;
        let mut recent_words = RecentWords::default();
        while let Some(byte) = self.read_byte()? {
            let line = self.line;
            // Comments become white space. A chunk ends at a semicolon, or between the rows of an
            // INSERT.
            let byte = match (byte, self.peek()?) {
                (b'#', _) | (b'-', Some(b'-')) => self.skip_line_comment().map(|()| b'\n')?,
                (b'/', Some(b'*')) => {
                    self.skip_block_comment(&is_wanted)?;
                    // Errors count the line breaks in the piece.
                    if !chunk.bytes.is_empty() && self.is_wanted != Some(false) {
                        let line_breaks = (self.line - line).min(SYNTAX_BYTES_MAX);
                        chunk.bytes.extend(std::iter::repeat_n(b'\n', line_breaks));
                    }
                    b' '
                }
                (b';', _) if chunk.bytes.is_empty() && !chunk.is_row => continue,
                (b';', _) => return Ok(Some(chunk)),
                (b',', _) if depth == 0 && (chunk.is_row || is_insert(&chunk.bytes)) => {
                    self.is_wanted
                        .get_or_insert_with(|| is_wanted(&chunk.bytes));
                    self.is_in_rows = true;
                    return Ok(Some(chunk));
                }
                _ => byte,
            };

            if chunk.bytes.is_empty() {
                chunk.line = line;
                if byte.is_ascii_whitespace() {
                    continue;
                }
            }

            recent_words.push(byte);
            chunk.has_inner_insert |= recent_words.start_an_insert();

            // Of an unwanted statement, only the start is kept.
            let is_repeated_blank = matches!(byte, b' ' | b'\t') && chunk.bytes.ends_with(&[byte]);
            let bytes_max = match self.is_wanted {
                Some(false) => HEAD_BYTES,
                _ => CHUNK_BYTES_MAX,
            };
            if chunk.bytes.len() <= bytes_max && !is_repeated_blank {
                // A hexadecimal literal is one word, and can be as long as a string.
                let continues_word = byte.is_ascii_alphanumeric()
                    && chunk.bytes.last().is_some_and(u8::is_ascii_alphanumeric);
                chunk.bytes.push(byte);
                syntax_bytes += usize::from(!continues_word);
            }

            match byte {
                b'\'' | b'"' | b'`' => {
                    let hides_insert =
                        self.read_quoted(byte, &mut chunk.bytes, bytes_max, &is_wanted)?;
                    // A wanted value can itself be an SQL script, and the caller parses its row.
                    let is_value = || {
                        (chunk.is_row || is_insert(&chunk.bytes) || is_update(&chunk.bytes))
                            && self.is_wanted.unwrap_or_else(|| is_wanted(&chunk.bytes))
                    };
                    if hides_insert && !is_value() {
                        return Err(unclosed_error(line, "quote"));
                    }
                }
                b'(' => depth += 1,
                b')' => depth = depth.saturating_sub(1),
                _ => {}
            }

            // Once the start is complete, decide whether the statement is wanted.
            let is_too_long =
                syntax_bytes > SYNTAX_BYTES_MAX || chunk.bytes.len() > CHUNK_BYTES_MAX;
            if chunk.bytes.len() >= HEAD_BYTES
                && *self
                    .is_wanted
                    .get_or_insert_with(|| is_wanted(&chunk.bytes))
                && is_too_long
            {
                let reason = "this statement or row is too long";
                return Err(DumpError::Invalid(chunk.line, reason.to_owned()));
            }
        }

        // The file has ended, which must not happen inside an INSERT or a wanted statement.
        if chunk.is_row
            || is_insert(&chunk.bytes)
            || !chunk.bytes.is_empty() && is_wanted(&chunk.bytes)
        {
            return Err(truncated_error(self.line, "a statement"));
        }
        if self.awaits_footer {
            let reason =
                "the file is truncated: mysqldump's last line \"Dump completed\" is missing";
            return Err(DumpError::Invalid(self.line, reason.to_owned()));
        }
        Ok(None)
    }
}

/// The last 16 bytes outside strings, in lower case and with one space between words.
#[derive(Default)]
struct RecentWords(u128);

impl RecentWords {
    fn push(&mut self, byte: u8) {
        let is_in_word = byte.is_ascii_alphanumeric() || byte == b'_';
        let byte = if is_in_word { byte } else { b' ' };
        if is_in_word || self.0 & 0xff != u128::from(b' ') {
            self.0 = self.0 << 8 | u128::from(byte.to_ascii_lowercase());
        }
    }

    /// The leading space excludes the first word of a piece.
    fn start_an_insert(&self) -> bool {
        const STARTS: [&[u8]; 3] = [b" insert into ", b" insert ignore ", b" replace into "];
        let bytes = self.0.to_be_bytes();
        bytes[15] == b' ' && STARTS.iter().any(|start| bytes.ends_with(start))
    }
}

fn is_insert(statement: &[u8]) -> bool {
    let start = statement.get(..6).unwrap_or_default();
    start.eq_ignore_ascii_case(b"insert") || start.eq_ignore_ascii_case(b"replac")
}

fn is_update(statement: &[u8]) -> bool {
    let start = statement.get(..6).unwrap_or_default();
    start.eq_ignore_ascii_case(b"update")
}

fn unclosed_error(line: usize, construct: &str) -> DumpError {
    let reason = format!("a {construct} on this line is not closed before the next INSERT");
    DumpError::Invalid(line, reason)
}

fn truncated_error(line: usize, location: &str) -> DumpError {
    DumpError::Invalid(
        line,
        format!("the file ends inside {location}; it may be truncated"),
    )
}
