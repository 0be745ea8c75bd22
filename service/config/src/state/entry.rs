//! Encoding of commands in log entries.
//!
//! An entry holds the commands as JSON, followed by the raw content of each published value. JSON
//! escaping could make the content six times as large.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;

use super::Command;

pub(super) fn encode_commands(commands: &[Command]) -> Bytes {
    let mut out = Vec::new();
    // Writing to a `Vec` cannot fail.
    let _ = write_part(&mut out, &serde_json::to_vec(commands).unwrap_or_default());
    for content in commands.iter().flat_map(Command::contents) {
        let _ = write_part(&mut out, content.as_bytes());
    }
    out.into()
}

/// Decodes the commands in a log entry. Every replica treats an undecodable entry as an empty
/// batch.
pub(super) fn decode_commands(mut entry: &[u8]) -> io::Result<Vec<Command>> {
    let json = read_part(&mut entry)?.unwrap_or_default();
    let mut commands: Vec<Command> = serde_json::from_slice(&json)?;
    for content in commands.iter_mut().flat_map(Command::contents_mut) {
        *content = read_text(&mut entry)?;
    }
    Ok(commands)
}

pub(super) fn write_part(out: &mut dyn Write, part: &[u8]) -> io::Result<()> {
    out.write_all(&(part.len() as u64).to_be_bytes())?;
    out.write_all(part)
}

/// Reads the next length-prefixed part. Returns `None` at the end of the input.
pub(super) fn read_part(input: &mut dyn Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 8];
    if input.read(&mut length[..1])? == 0 {
        return Ok(None);
    }

    input.read_exact(&mut length[1..])?;
    let length = u64::from_be_bytes(length);

    let mut part = Vec::new();
    if input.take(length).read_to_end(&mut part)? as u64 == length {
        Ok(Some(part))
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

pub(super) fn read_text(input: &mut dyn Read) -> io::Result<Arc<str>> {
    let part = read_part(input)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let text = String::from_utf8(part).map_err(|_| io::ErrorKind::InvalidData)?;
    Ok(text.into())
}
