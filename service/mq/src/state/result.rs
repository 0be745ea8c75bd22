//! Encoding of command results. The frequent `StoredLocation` result has a compact binary form, and
//! all others are JSON.

use super::command::{CommandResult, StoredLocation};
use super::position::Position;

const KIND_JSON: u8 = 0;
const KIND_STORED: u8 = 1;
const KIND_REPEATED: u8 = 2;
const STORED_BYTES: usize = 20;

pub(super) fn encode_results(results: &[CommandResult]) -> Vec<u8> {
    let mut out = Vec::new();
    write_results(results, &mut out);
    out
}

fn write_results(results: &[CommandResult], out: &mut Vec<u8>) {
    out.reserve(results.len() * (1 + STORED_BYTES));
    for result in results {
        match result {
            CommandResult::Stored(stored) => write_stored(stored, out),
            CommandResult::Appended(results) => write_results(results, out),
            other => write_json(other, out),
        }
    }
}

fn write_stored(stored: &StoredLocation, out: &mut Vec<u8>) {
    out.push(if stored.is_repeated {
        KIND_REPEATED
    } else {
        KIND_STORED
    });
    out.extend_from_slice(&stored.queue.to_le_bytes());
    out.extend_from_slice(&stored.offset.to_le_bytes());
    out.extend_from_slice(&stored.place.0.to_le_bytes());
}

fn write_json(result: &CommandResult, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend([KIND_JSON, 0, 0, 0, 0]);

    // Writing to a `Vec` cannot fail, and results are always serialisable.
    let _ = serde_json::to_writer(&mut *out, result);
    let bytes = (out.len() - start - 5) as u32;
    out[start + 1..start + 5].copy_from_slice(&bytes.to_le_bytes());
}

pub(super) fn decode_results(mut content: &[u8]) -> Vec<CommandResult> {
    let mut results = Vec::new();
    while let Some((kind, rest)) = content.split_first() {
        let result = match *kind {
            KIND_JSON => read_json(rest),
            kind => read_stored(rest, kind == KIND_REPEATED),
        };
        let Some((result, bytes)) = result else {
            break;
        };

        results.push(result);
        content = &rest[bytes..];
    }

    results
}

fn read_json(rest: &[u8]) -> Option<(CommandResult, usize)> {
    let (bytes, rest) = rest.split_first_chunk::<4>()?;
    let bytes = u32::from_le_bytes(*bytes) as usize;
    let result = serde_json::from_slice(rest.get(..bytes)?).ok()?;
    Some((result, 4 + bytes))
}

fn read_stored(rest: &[u8], is_repeated: bool) -> Option<(CommandResult, usize)> {
    let (queue, rest) = rest.split_first_chunk::<4>()?;
    let (offset, rest) = rest.split_first_chunk::<8>()?;
    let (position, _) = rest.split_first_chunk::<8>()?;
    let stored = StoredLocation {
        queue: u32::from_le_bytes(*queue),
        offset: u64::from_le_bytes(*offset),
        place: Position(u64::from_le_bytes(*position)),
        is_repeated,
    };
    Some((CommandResult::Stored(stored), STORED_BYTES))
}
