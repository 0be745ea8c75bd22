//! Snapshot format of the broker state: a sequence of parts, each prefixed with its kind and
//! length. Queue indexes are binary, and most other parts are JSON.

use std::io::{self, Read, Write};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::broker::Broker;
use super::queue::{Queue, Record, take};
use super::recent::Recent;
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

pub(crate) fn write(state: &Broker, out: &mut dyn Write) -> io::Result<()> {
    json(HEAD, &state.head, out)?;
    let mut bytes = Vec::new();
    let mut queue = |kind, queue: &Queue, out: &mut dyn Write| {
        bytes.clear();
        queue.write(&mut bytes);
        part(kind, &bytes, out)?;
        bytes.clear();
        queue.write_sizes(&mut bytes);
        optional_part(SIZES, &bytes, out)?;
        queue
            .sealed_part()
            .map_or(Ok(()), |runs| json(RUNS, &runs, out))
    };
    for topic in state.topics.values() {
        json(TOPIC, &topic.config, out)?;
        for one in &topic.queues {
            queue(QUEUE, one, out)?;
        }
    }
    queue(KEYS, &state.keys, out)?;
    for group in state.groups.values() {
        json(GROUP, &**group, out)?;
    }
    json(WAITING, &state.waiting, out)?;
    json(COPIES, &state.copies, out)?;
    if !state.segments.is_empty() {
        json(SEGMENTS, &state.segments, out)?;
    }
    for (segment, runs) in state.unwritten.iter() {
        part(UNWRITTEN, &write_unwritten(*segment, runs), out)?;
    }
    part_header(RECENT, state.recent.bytes(), out)?;
    state.recent.write(out)?;
    part(END, &[], out)
}

fn write_unwritten(segment: u64, runs: &[RunRecords]) -> Vec<u8> {
    let mut out = segment.to_le_bytes().to_vec();
    for run in runs {
        let (name, count) = (run.topic.len() as u64, run.records.len() as u64);
        for number in [name, count, run.queue.into(), run.start] {
            out.extend(number.to_le_bytes());
        }
        out.extend(run.topic.as_bytes());
        out.extend(run.records.iter().flat_map(|record| record.encode()));
    }
    out
}

fn read_unwritten(mut bytes: &[u8]) -> Option<(u64, Vec<RunRecords>)> {
    let (segment, mut runs) = (take(&mut bytes)?, Vec::new());
    while !bytes.is_empty() {
        let (name, count) = (take(&mut bytes)? as usize, take(&mut bytes)? as usize);
        let (queue, start) = (take(&mut bytes)? as u32, take(&mut bytes)?);
        let (name, rest) = bytes.split_at_checked(name)?;
        let (records, rest) = rest.split_at_checked(count.checked_mul(Record::BYTES)?)?;
        bytes = rest;
        runs.push(RunRecords {
            topic: std::str::from_utf8(name).ok()?.into(),
            queue,
            start,
            records: records
                .chunks(Record::BYTES)
                .map(Record::decode)
                .collect::<Option<_>>()?,
        });
    }
    Some((segment, runs))
}

fn json(kind: u8, value: &impl Serialize, out: &mut dyn Write) -> io::Result<()> {
    part(kind, &serde_json::to_vec(value)?, out)
}

/// Omits an empty part, so that older releases can read the snapshots of older log versions.
fn optional_part(kind: u8, bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    if bytes.is_empty() {
        return Ok(());
    }
    part(kind, bytes, out)
}

fn part(kind: u8, bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
    part_header(kind, bytes.len(), out)?;
    out.write_all(bytes)
}

fn part_header(kind: u8, bytes: usize, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(&[kind])?;
    out.write_all(&(bytes as u64).to_le_bytes())
}

pub(crate) fn read(input: &mut dyn Read) -> io::Result<Broker> {
    let mut state = Broker::default();
    let mut topic: Option<Topic> = None;
    loop {
        let mut head = [0; 9];
        input.read_exact(&mut head)?;
        let (kind, length) = head.split_at(1);
        let length = u64::from_le_bytes(length.try_into().map_err(io::Error::other)?);
        let mut bytes = Vec::new();
        if input.take(length).read_to_end(&mut bytes)? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let queue =
            || Queue::read(&bytes).ok_or_else(|| wrong("corrupt snapshot: invalid queue index"));
        if !matches!(kind[0], QUEUE | SIZES | RUNS)
            && let Some(topic) = topic.take()
        {
            state
                .topics
                .insert(topic.config.name.clone(), Arc::new(topic));
        }
        match kind[0] {
            HEAD => state.head = parse(&bytes)?,
            TOPIC => {
                topic = Some(Topic {
                    config: parse(&bytes)?,
                    queues: Vec::new(),
                });
            }
            QUEUE => match &mut topic {
                Some(topic) => topic.queues.push(queue()?),
                None => return Err(wrong("corrupt snapshot: a queue index has no topic")),
            },
            SIZES => {
                let queue = topic.as_mut().and_then(|topic| topic.queues.last_mut());
                let read = queue.and_then(|queue| queue.read_sizes(&bytes));
                read.ok_or_else(|| wrong("corrupt snapshot: invalid message sizes"))?;
            }
            RUNS => {
                let (queue, runs) = (
                    topic.as_mut().and_then(|it| it.queues.last_mut()),
                    parse(&bytes)?,
                );
                let read = queue.and_then(|queue| queue.set_sealed_part(runs));
                read.ok_or_else(|| wrong("corrupt snapshot: invalid runs"))?;
            }
            SEGMENTS => state.segments = parse(&bytes)?,
            UNWRITTEN => {
                let read = read_unwritten(&bytes);
                let (segment, runs) =
                    read.ok_or_else(|| wrong("corrupt snapshot: invalid segment records"))?;
                state.unwritten.insert(segment, Arc::new(runs));
            }
            KEYS => state.keys = queue()?,
            GROUP => {
                let group: super::group::Group = parse(&bytes)?;
                state
                    .groups
                    .insert(group.config.name.clone(), Arc::new(group));
            }
            WAITING => state.waiting = parse(&bytes)?,
            COPIES => state.copies = parse(&bytes)?,
            RECENT => state.recent = Recent::read(&bytes),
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

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    serde_json::from_slice(bytes).map_err(io::Error::from)
}

fn wrong(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
