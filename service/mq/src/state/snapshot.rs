//! Snapshot format of the broker state: a sequence of parts, each prefixed with its kind and
//! length. Queue indexes are binary, and most other parts are JSON.

use std::io::{self, Read, Write};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::broker::Broker;
use super::deduplication::DeduplicationWindow;
use super::queue::{IndexRecord, Queue, take_u64};
use super::sealing::RunRecords;
use super::topic::Topic;

const HEAD: u8 = 0;
/// Part kind for a topic's configuration. The topic's queues follow it.
const TOPIC: u8 = 1;
const QUEUE: u8 = 2;
const GROUP: u8 = 3;
const WAITING: u8 = 4;
const COPIES: u8 = 5;
const KEYS: u8 = 6;
const RECENT: u8 = 7;
const END: u8 = 8;
/// Part kind for the record sizes of the preceding queue. Written from log version 4 on.
const SIZES: u8 = 9;
/// Part kind for the runs of the preceding queue. This and the following kinds are written only
/// after a segment has been sealed.
const RUNS: u8 = 11;
const SEGMENTS: u8 = 12;
/// Part kind for the records of a segment whose file is not written yet.
const UNWRITTEN: u8 = 13;

/// Writes the state as a sequence of parts, each with its kind and its length.
pub(crate) fn write(state: &Broker, out: &mut dyn Write) -> io::Result<()> {
    write_json_part(HEAD, &state.head, out)?;

    let mut bytes = Vec::new();
    // A queue is up to three parts: its records, their sizes, and its sealed runs.
    let mut write_queue = |kind, queue: &Queue, out: &mut dyn Write| {
        bytes.clear();
        queue.write_snapshot(&mut bytes);
        write_part(kind, &bytes, out)?;
        bytes.clear();
        queue.write_sizes(&mut bytes);
        write_part_unless_empty(SIZES, &bytes, out)?;
        queue
            .sealed_part()
            .map_or(Ok(()), |runs| write_json_part(RUNS, &runs, out))
    };

    for topic in state.topics.values() {
        write_json_part(TOPIC, &topic.config, out)?;
        for topic_queue in &topic.queues {
            write_queue(QUEUE, topic_queue, out)?;
        }
    }

    write_queue(KEYS, &state.keys, out)?;
    for group in state.groups.values() {
        write_json_part(GROUP, &**group, out)?;
    }

    write_json_part(WAITING, &state.waiting, out)?;
    write_json_part(COPIES, &state.copies, out)?;
    if !state.segments.is_empty() {
        write_json_part(SEGMENTS, &state.segments, out)?;
    }
    for (segment, runs) in state.unwritten.iter() {
        write_part(UNWRITTEN, &write_unwritten(*segment, runs), out)?;
    }

    write_part_header(RECENT, state.recent.snapshot_bytes(), out)?;
    state.recent.write(out)?;
    write_part(END, &[], out)
}

fn write_unwritten(segment: u64, runs: &[RunRecords]) -> Vec<u8> {
    let mut out = segment.to_le_bytes().to_vec();
    for run in runs {
        let name = run.topic.len() as u64;
        let count = run.records.len() as u64;
        for number in [name, count, run.queue.into(), run.start] {
            out.extend(number.to_le_bytes());
        }
        out.extend(run.topic.as_bytes());
        out.extend(run.records.iter().flat_map(|record| record.encode()));
    }
    out
}

fn read_unwritten(mut bytes: &[u8]) -> Option<(u64, Vec<RunRecords>)> {
    let segment = take_u64(&mut bytes)?;
    let mut runs = Vec::new();
    while !bytes.is_empty() {
        let name = take_u64(&mut bytes)? as usize;
        let count = take_u64(&mut bytes)? as usize;
        let queue = take_u64(&mut bytes)? as u32;
        let start = take_u64(&mut bytes)?;
        let (name, rest) = bytes.split_at_checked(name)?;
        let (records, rest) = rest.split_at_checked(count.checked_mul(IndexRecord::BYTES)?)?;
        bytes = rest;

        runs.push(RunRecords {
            topic: std::str::from_utf8(name).ok()?.into(),
            queue,
            start,
            records: records
                .chunks(IndexRecord::BYTES)
                .map(IndexRecord::decode)
                .collect::<Option<_>>()?,
        });
    }
    Some((segment, runs))
}

fn write_json_part(kind: u8, value: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    write_part(kind, &serde_json::to_vec(value)?, out)
}

/// Omits an empty part, so that older releases can read the snapshots of older log versions.
fn write_part_unless_empty(kind: u8, bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    write_part(kind, bytes, out)
}

fn write_part(kind: u8, bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    write_part_header(kind, bytes.len(), out)?;
    out.write_all(bytes)
}

fn write_part_header(kind: u8, bytes: usize, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&[kind])?;
    out.write_all(&(bytes as u64).to_le_bytes())
}

/// Reads the parts of a snapshot up to its end marker.
pub(crate) fn read(input: &mut dyn Read) -> io::Result<Broker> {
    let mut state = Broker::default();
    let mut topic: Option<Topic> = None;
    loop {
        let (kind, bytes) = read_part(input)?;
        let queue = || {
            Queue::read_snapshot(&bytes)
                .ok_or_else(|| invalid_data("corrupt snapshot: invalid queue index"))
        };

        // A topic is complete when a part follows that does not belong to its queues.
        if !matches!(kind, QUEUE | SIZES | RUNS)
            && let Some(topic) = topic.take()
        {
            state
                .topics
                .insert(topic.config.name.clone(), Arc::new(topic));
        }

        match kind {
            HEAD => state.head = parse_json(&bytes)?,
            TOPIC => {
                topic = Some(Topic {
                    config: parse_json(&bytes)?,
                    queues: Vec::new(),
                });
            }
            QUEUE => match &mut topic {
                Some(topic) => topic.queues.push(queue()?),
                None => return Err(invalid_data("corrupt snapshot: a queue index has no topic")),
            },
            // Sizes and runs belong to the queue that precedes them.
            SIZES => {
                let queue = topic.as_mut().and_then(|topic| topic.queues.last_mut());
                let parsed = queue.and_then(|queue| queue.read_sizes(&bytes));
                parsed.ok_or_else(|| invalid_data("corrupt snapshot: invalid message sizes"))?;
            }
            RUNS => {
                let queue = topic.as_mut().and_then(|topic| topic.queues.last_mut());
                let runs = parse_json(&bytes)?;
                let parsed = queue.and_then(|queue| queue.set_sealed_part(runs));
                parsed.ok_or_else(|| invalid_data("corrupt snapshot: invalid runs"))?;
            }
            SEGMENTS => state.segments = parse_json(&bytes)?,
            UNWRITTEN => {
                let parsed = read_unwritten(&bytes);
                let (segment, runs) = parsed
                    .ok_or_else(|| invalid_data("corrupt snapshot: invalid segment records"))?;
                state.unwritten.insert(segment, Arc::new(runs));
            }
            KEYS => state.keys = queue()?,
            GROUP => {
                let group: super::group::Group = parse_json(&bytes)?;
                state
                    .groups
                    .insert(group.config.name.clone(), Arc::new(group));
            }
            WAITING => state.waiting = parse_json(&bytes)?,
            COPIES => state.copies = parse_json(&bytes)?,
            RECENT => state.recent = DeduplicationWindow::read(&bytes),
            END => return Ok(state),
            _ => {
                return Err(io::Error::new(
                    io::ErrorKind::Unsupported,
                    "the snapshot has an unknown part: it was written by a newer release",
                ));
            }
        }
    }
}

/// Reads the kind and the content of the next part.
fn read_part(input: &mut dyn Read) -> io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 9];
    input.read_exact(&mut header)?;
    let [kind, length @ ..] = header;
    let length = u64::from_le_bytes(length);

    let mut bytes = Vec::new();
    if input.take(length).read_to_end(&mut bytes)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((kind, bytes))
}

fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(io::Error::from)
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
