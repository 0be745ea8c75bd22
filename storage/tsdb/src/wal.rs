//! The records of the write-ahead log. One file holds everything that one head contains.
//!
//! A record starts with the format version and the time of its append. Each entry then starts with
//! its kind and the ID of its series.

use std::io;
use std::path::Path;

use diwan_storage_spool::{RecordReader, RecordWriter};
use diwan_wire_samples::{Exemplar, Sample};

use crate::coding::{Decoder, PutEncoded as _};
use crate::head::{Head, HeadSeries};

const VERSION: u64 = 1;
const KIND_SAMPLE: i64 = 0;
const KIND_SERIES: i64 = 1;
const KIND_EXEMPLAR: i64 = 2;
/// Maximum number of series definitions that one corrupt part of a log can have contained.
const LOST_SERIES_MAX: usize = 1 << 24;

/// A record that is being built. IDs and times are stored as differences from the previous entry.
#[derive(Default)]
pub(crate) struct RecordBuilder {
    pub(crate) bytes: Vec<u8>,
    id: i64,
    time_ms: i64,
}

impl RecordBuilder {
    pub(crate) fn new(now_ms: i64) -> Self {
        let mut bytes = Vec::new();
        bytes.put_varint(VERSION);
        bytes.put_signed(now_ms);
        Self {
            bytes,
            id: 0,
            time_ms: now_ms,
        }
    }

    fn start_entry(&mut self, kind: i64, id: u32) {
        self.bytes.put_signed((i64::from(id) - self.id) << 2 | kind);
        self.id = id.into();
    }

    fn put_sample(&mut self, sample: Sample) {
        self.bytes
            .put_signed(sample.time_ms.wrapping_sub(self.time_ms));
        self.bytes.put_float(sample.value);
        self.time_ms = sample.time_ms;
    }

    pub(crate) fn add_series(&mut self, id: u32, key: &str) {
        self.start_entry(KIND_SERIES, id);
        self.bytes.put_text(key);
    }

    pub(crate) fn add_sample(&mut self, id: u32, sample: Sample) {
        self.start_entry(KIND_SAMPLE, id);
        self.put_sample(sample);
    }

    pub(crate) fn add_exemplar(&mut self, id: u32, exemplar: &Exemplar) {
        self.start_entry(KIND_EXEMPLAR, id);
        self.put_sample(exemplar.sample);
        self.bytes.put_text(&exemplar.labels);
    }
}

/// Replays one record. Returns `None` if it is malformed.
fn apply_record(mut record: Decoder<'_>, head: &mut Head) -> Option<()> {
    let mut id = 0_i64;
    let mut time_ms = record.read_signed()?;
    head.started_ms.get_or_insert(time_ms);
    head.appended_ms = time_ms;

    while !record.is_empty() {
        // The lowest two bits of a tag are the kind of the entry. The rest is the change of the
        // series' ID.
        let tag = record.read_signed()?;
        id = id.checked_add(tag >> 2)?;
        let index = usize::try_from(id).ok()?;

        if tag & 3 == KIND_SERIES {
            // The series between the last one and this one were defined in a corrupt record.
            index
                .checked_sub(head.series.len())
                .filter(|lost| *lost < LOST_SERIES_MAX)?;
            head.series.resize_with(index, HeadSeries::default);
            head.create_series(record.read_text()?.into());
            continue;
        }

        time_ms = time_ms.wrapping_add(record.read_signed()?);
        let sample = Sample {
            time_ms,
            value: record.read_float()?,
        };

        // The samples of a series whose definition was lost are skipped.
        let is_known = head
            .series
            .get(index)
            .is_some_and(|series| !series.key.is_empty());
        if tag & 3 == KIND_EXEMPLAR {
            let labels = record.read_text()?.to_owned();
            is_known.then(|| head.push_exemplar(index as u32, &Exemplar { labels, sample }));
        } else if is_known {
            head.push(index as u32, sample);
        }
    }

    Some(())
}

/// Reads a log into `head`. Returns the log for appending, and the number of corrupt records.
pub(crate) fn replay_log(path: &Path, head: &mut Head) -> io::Result<(RecordWriter, u64)> {
    let mut records = RecordReader::open(path, 0)?;
    let mut malformed = 0;
    while let Some(record) = records.next_record()? {
        let mut record = Decoder(&record);
        if record.read_varint() != Some(VERSION) {
            return Err(crate::directory::newer_format_error(path));
        }
        malformed += u64::from(apply_record(record, head).is_none());
    }

    Ok((
        RecordWriter::open(path, records.position())?,
        records.corrupt_count() + malformed,
    ))
}
