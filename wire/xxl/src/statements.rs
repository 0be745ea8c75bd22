//! Cuts an SQL file into pieces for the SQL parser.
//!
//! A dump can contain gigabytes of logs. A piece is therefore one statement or one row of an
//! `INSERT`, and only its start is kept if the caller does not want it.

use std::io::BufRead;

use crate::ImportError;

/// The start of a statement, which contains the name of its table.
const HEAD_BYTES: usize = 256;
/// A script is a `MEDIUMTEXT` of up to 16 MiB, and escapes can double it.
const CHUNK_BYTES_MAX: usize = 33 << 20;
/// Maximum size of a piece without its strings and indentation.
const SYNTAX_BYTES_MAX: usize = 4_000;

/// A statement, or a row of an `INSERT` with several rows. Comments are removed.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    pub(crate) line: usize,
    pub(crate) bytes: Vec<u8>,
    /// Whether the piece is a further row of the previous statement.
    pub(crate) is_row: bool,
}

pub(crate) struct ChunkReader<R> {
    input: R,
    line: usize,
    /// The caller's decision about the current statement, once it is made.
    is_wanted: Option<bool>,
    is_in_rows: bool,
    /// Whether the file has the header of mysqldump, but its footer has not appeared yet.
    awaits_footer: bool,
}

impl<R: BufRead> ChunkReader<R> {
    pub(crate) fn new(mut input: R) -> Result<Self, ImportError> {
        match input.fill_buf()? {
            [0xef, 0xbb, 0xbf, ..] => input.consume(3),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..] => {
                return Err(ImportError::Utf16);
            }
            [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] => return Err(ImportError::Compressed),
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

    fn peek(&mut self) -> Result<Option<u8>, ImportError> {
        Ok(self.input.fill_buf()?.first().copied())
    }

    fn read_byte(&mut self) -> Result<Option<u8>, ImportError> {
        let byte = self.peek()?;
        self.input.consume(usize::from(byte.is_some()));
        self.line += usize::from(byte == Some(b'\n'));
        Ok(byte)
    }

    fn skip_line_comment(&mut self) -> Result<(), ImportError> {
        let mut start = Vec::new();
        while let Some(byte) = self.read_byte()?.filter(|byte| *byte != b'\n') {
            start.extend((start.len() < HEAD_BYTES).then_some(byte));
        }
        let start = String::from_utf8_lossy(&start);
        if start.contains(" dump 1") && start.contains("Distrib") {
            self.awaits_footer = true;
        } else if start.contains("Dump completed") {
            self.awaits_footer = false;
        }
        Ok(())
    }

    fn skip_block_comment(&mut self) -> Result<(), ImportError> {
        let line = self.line;
        self.read_byte()?;
        while let Some(byte) = self.read_byte()? {
            if byte == b'*' && self.peek()? == Some(b'/') {
                return self.read_byte().map(drop);
            }
        }
        Err(truncated_error(line, "this comment"))
    }

    /// Appends the rest of a quoted string or name, up to a total of `bytes_max`.
    fn read_quoted(
        &mut self,
        quote: u8,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<(), ImportError> {
        let line = self.line;
        let mut is_escaped = false;
        while let Some(byte) = self.read_byte()? {
            out.extend((out.len() <= bytes_max).then_some(byte));
            if byte == quote && !is_escaped {
                return Ok(());
            }
            is_escaped = byte == b'\\' && quote != b'`' && !is_escaped;
        }
        Err(truncated_error(line, "this quoted string"))
    }

    /// Returns the next piece. `is_wanted` receives the start of each statement, and the piece is
    /// complete only if it returns true.
    pub(crate) fn next_chunk(
        &mut self,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Chunk>, ImportError> {
        let mut chunk = Chunk {
            is_row: std::mem::take(&mut self.is_in_rows),
            ..Chunk::default()
        };
        if !chunk.is_row {
            self.is_wanted = None;
        }

        let mut depth = 0_usize;
        let mut syntax_bytes = 0;
        while let Some(byte) = self.read_byte()? {
            let line = self.line;
            // Comments become white space. A chunk ends at a semicolon, or between the rows of an
            // INSERT.
            let byte = match (byte, self.peek()?) {
                (b'#', _) | (b'-', Some(b'-')) => self.skip_line_comment().map(|()| b'\n')?,
                (b'/', Some(b'*')) => self.skip_block_comment().map(|()| b' ')?,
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

            // Of an unwanted statement, only the start is kept.
            let is_repeated_blank = matches!(byte, b' ' | b'\t') && chunk.bytes.ends_with(&[byte]);
            let bytes_max = match self.is_wanted {
                Some(false) => HEAD_BYTES,
                _ => CHUNK_BYTES_MAX,
            };
            if chunk.bytes.len() <= bytes_max && !is_repeated_blank {
                chunk.bytes.push(byte);
                syntax_bytes += 1;
            }

            match byte {
                b'\'' | b'"' | b'`' => self.read_quoted(byte, &mut chunk.bytes, bytes_max)?,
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
                let reason = "this statement or row is too long for a table of XXL-JOB";
                return Err(ImportError::Dump(chunk.line, reason.to_owned()));
            }
        }

        // The file has ended, which must not happen inside a wanted statement.
        if chunk.is_row || !chunk.bytes.is_empty() && is_wanted(&chunk.bytes) {
            return Err(truncated_error(self.line, "a statement"));
        }
        if self.awaits_footer {
            let reason =
                "the file is truncated: mysqldump's last line \"Dump completed\" is missing";
            return Err(ImportError::Dump(self.line, reason.to_owned()));
        }
        Ok(None)
    }
}

fn is_insert(statement: &[u8]) -> bool {
    let start = statement.get(..6).unwrap_or_default();
    start.eq_ignore_ascii_case(b"insert") || start.eq_ignore_ascii_case(b"replac")
}

fn truncated_error(line: usize, location: &str) -> ImportError {
    ImportError::Dump(
        line,
        format!("the file ends inside {location}; it may be truncated"),
    )
}
