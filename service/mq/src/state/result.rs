//! Encoding of command results. The frequent `Stored` result has a compact binary form, and all
//! others are JSON.

use super::command::{CommandResult, Stored};
use super::position::Position;

const JSON: u8 = 0;
const STORED: u8 = 1;
const REPEATED: u8 = 2;
const STORED_BYTES: usize = 20;

pub(super) fn encode(answers: &[CommandResult]) -> Vec<u8> {
    let mut out = Vec::with_capacity(answers.len() * (1 + STORED_BYTES));
    for answer in answers {
        if let CommandResult::Stored(stored) = answer {
            out.push(if stored.is_repeated { REPEATED } else { STORED });
            out.extend(stored.queue.to_le_bytes());
            out.extend(stored.offset.to_le_bytes());
            out.extend(stored.place.0.to_le_bytes());
            continue;
        }
        let start = out.len();
        out.extend([JSON, 0, 0, 0, 0]);
        // Writing to a `Vec` cannot fail, and results are always serialisable.
        let _ = serde_json::to_writer(&mut out, answer);
        let bytes = (out.len() - start - 5) as u32;
        out[start + 1..start + 5].copy_from_slice(&bytes.to_le_bytes());
    }
    out
}

pub(super) fn decode(mut content: &[u8]) -> Vec<CommandResult> {
    let mut answers = Vec::new();
    while let Some((kind, rest)) = content.split_first() {
        let answer = match *kind {
            JSON => read_json(rest),
            kind => read_stored(rest, kind == REPEATED),
        };
        let Some((answer, bytes)) = answer else {
            break;
        };
        answers.push(answer);
        content = &rest[bytes..];
    }
    answers
}

fn read_json(rest: &[u8]) -> Option<(CommandResult, usize)> {
    let (bytes, rest) = rest.split_first_chunk::<4>()?;
    let bytes = u32::from_le_bytes(*bytes) as usize;
    let answer = serde_json::from_slice(rest.get(..bytes)?).ok()?;
    Some((answer, 4 + bytes))
}

fn read_stored(rest: &[u8], is_repeated: bool) -> Option<(CommandResult, usize)> {
    let (queue, rest) = rest.split_first_chunk::<4>()?;
    let (offset, rest) = rest.split_first_chunk::<8>()?;
    let (place, _) = rest.split_first_chunk::<8>()?;
    let stored = Stored {
        queue: u32::from_le_bytes(*queue),
        offset: u64::from_le_bytes(*offset),
        place: Position(u64::from_le_bytes(*place)),
        is_repeated,
    };
    Some((CommandResult::Stored(stored), STORED_BYTES))
}
