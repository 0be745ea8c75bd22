//! Decodes the framing of a body (RFC 9112, 6 and 7.1). It is strict, because a proxy and a host
//! that disagree about the end of a body let a caller smuggle requests.

use bytes::{Buf as _, BytesMut};

use super::{ParseError, head};
use crate::http::Chunk;

/// Maximum length of the line with a chunk's size and extensions, in bytes.
const LINE_BYTES_MAX: usize = 4096;

/// The state of a body's decoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    Done,
    /// This many bytes remain.
    Length(u64),
    UntilClose,
    ChunkSize,
    /// This many bytes of the chunk remain, followed by a line end.
    ChunkData(u64),
    Trailers(head::HeadSearch),
}

impl Framing {
    pub(super) fn from_length(length: u64) -> Self {
        if length == 0 {
            Self::Done
        } else {
            Self::Length(length)
        }
    }

    /// Returns the length of a body that has not been read yet, if it is declared.
    pub(super) fn length(self) -> Option<u64> {
        match self {
            Self::Done => Some(0),
            Self::Length(length) => Some(length),
            _ => None,
        }
    }

    /// Takes the next chunk from `input`. Returns `None` if the body has ended or more input is
    /// needed.
    pub(super) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Chunk>, ParseError> {
        while !input.is_empty() {
            // Takes up to `limit` bytes, and returns them with the number of bytes still expected.
            let mut take = |limit: u64| {
                let count = limit.min(input.len() as u64);
                (input.split_to(count as usize).freeze(), limit - count)
            };

            let (data, next_state) = match *self {
                Self::Done => break,
                Self::UntilClose => (take(u64::MAX).0, Self::UntilClose),
                Self::Length(remaining) => {
                    let (data, remaining) = take(remaining);
                    (data, Self::from_length(remaining))
                }
                Self::ChunkData(remaining @ 1..) => {
                    let (data, remaining) = take(remaining);
                    (data, Self::ChunkData(remaining))
                }
                // Both states expect a line: the empty one that ends a chunk, or the size of the
                // next chunk.
                Self::ChunkData(0) | Self::ChunkSize => {
                    let Some(line_end) = find_line_end(input)? else {
                        break;
                    };
                    *self = match (*self, &input[..line_end]) {
                        (Self::ChunkSize, line) => {
                            parse_chunk_size(line).ok_or(ParseError(400, "invalid chunk size"))?
                        }
                        (_, []) => Self::ChunkSize,
                        _ => return Err(ParseError(400, "a chunk is longer than its size")),
                    };
                    input.advance(line_end + 2);
                    continue;
                }
                Self::Trailers(ref mut search) => {
                    let Some(trailers) = search.try_parse(input, head::parse_trailers)? else {
                        break;
                    };
                    *self = Self::Done;
                    return Ok((trailers.len() > 0).then_some(Chunk::Trailers(trailers)));
                }
            };

            *self = next_state;
            return Ok(Some(Chunk::Data(data)));
        }
        Ok(None)
    }
}

/// Returns the length of the first line, without its CRLF.
fn find_line_end(input: &[u8]) -> Result<Option<usize>, ParseError> {
    let limited = &input[..input.len().min(LINE_BYTES_MAX)];
    match limited
        .iter()
        .position(|byte| byte.is_ascii_control() && *byte != b'\t')
    {
        Some(end) if input[end..].starts_with(b"\r\n") => Ok(Some(end)),
        Some(end) if &input[end..] == b"\r" => Ok(None),
        None if limited.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(ParseError(400, "invalid line in a chunked body")),
    }
}

fn parse_chunk_size(line: &[u8]) -> Option<Framing> {
    let (digits, extensions) = line.split_at(
        line.iter()
            .take_while(|byte| byte.is_ascii_hexdigit())
            .count(),
    );

    let size = u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
    let next = if size == 0 {
        Framing::Trailers(head::HeadSearch::default())
    } else {
        Framing::ChunkData(size)
    };
    matches!(extensions.trim_ascii_start(), [] | [b';', ..]).then_some(next)
}
