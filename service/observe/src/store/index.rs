//! In-memory index of block summaries, used to select blocks without reading them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde::{Deserialize, Serialize};

use super::block::Columns;
use super::segment::{self, Segment};
use super::{Counters, Query, Size, TraceId, attributes};

/// Returns the 32-bit hash under which a summary records a trace ID.
pub(super) fn fingerprint(id: &TraceId) -> u32 {
    crc32c::crc32c(id)
}

/// Summary of a block's contents, stored in front of the block.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Summary {
    #[prost(uint32, tag = "1")]
    pub(super) spans: u32,
    #[prost(uint64, tag = "2")]
    pub(super) received_ms: u64,
    #[prost(fixed64, tag = "3")]
    pub(super) start_min: u64,
    #[prost(fixed64, tag = "4")]
    pub(super) start_max: u64,
    #[prost(uint64, tag = "5")]
    pub(super) duration_max: u64,
    #[prost(uint32, tag = "6")]
    pub(super) errors: u32,
    #[prost(message, repeated, tag = "7")]
    pub(super) operations: Vec<SummaryOperation>,
    /// Sorted fingerprints of the trace IDs.
    #[prost(fixed32, repeated, tag = "8")]
    pub(super) traces: Vec<u32>,
    /// Bloom filter over the attributes. Empty in blocks written by older versions.
    #[prost(bytes = "vec", tag = "9")]
    pub(super) attributes: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SummaryOperation {
    #[prost(string, tag = "1")]
    pub(super) service: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(int32, tag = "3")]
    pub(super) kind: i32,
    #[prost(uint32, tag = "4")]
    pub(super) spans: u32,
    /// Fraction of the block's bytes used by this operation. Zero in blocks written by older
    /// versions.
    #[prost(float, tag = "5")]
    pub(super) share: f32,
}

/// An operation of a service, with the size of its stored spans.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Operation {
    /// Service name.
    pub service: String,
    /// Span name.
    pub name: String,
    /// Span kind, as its OTLP number.
    pub kind: i32,
    /// Number of stored spans.
    pub spans: u64,
    /// Estimated size on disk, in bytes.
    pub bytes: u64,
}

/// Location and summary of a block on disk.
pub(super) struct BlockLocation {
    pub(super) segment: Arc<Segment>,
    /// Offset of the block's columns in the segment file.
    pub(super) offset: u64,
    pub(super) length: u32,
    pub(super) crc: u32,
    /// Summary of the block. Its list of operations has been moved to `operations`.
    pub(super) summary: Summary,
    /// Operations in the block, as (number in the index, span count, bytes).
    operations: Box<[(u32, u32, u32)]>,
    pub(super) is_damaged: AtomicBool,
}

impl BlockLocation {
    pub(super) fn read(&self) -> Result<Columns, String> {
        if self.is_damaged.load(Relaxed) {
            return Err("the block is corrupt".to_owned());
        }
        let mut bytes = vec![0; self.length as usize];
        let read = self.segment.file.read_exact_at(&mut bytes, self.offset);
        read.map_err(|error| error.to_string())?;
        if crc32c::crc32c(&bytes) == self.crc {
            Columns::read(&bytes)
        } else {
            Err("corrupt block: checksum mismatch".to_owned())
        }
    }
}

/// Index of all blocks, grouped by segment.
#[derive(Default)]
pub(super) struct Index {
    pub(super) segments: BTreeMap<u64, Vec<Arc<BlockLocation>>>,
    /// Number of the newest segment file, even if that file is unreadable.
    pub(super) last_number: u64,
    /// Service, operation name and span kind, indexed by operation number.
    operations: Vec<(String, String, i32)>,
    /// Operation numbers that no block refers to and that can be reused.
    unused: Vec<u32>,
    numbers: HashMap<(String, String, i32), u32>,
}

impl Index {
    pub(super) fn open(directory: &Path, counters: &Counters) -> io::Result<Self> {
        let mut index = Self::default();
        for (number, path) in segment::list(directory)? {
            index.last_number = number;
            let damaged_before = counters.damaged.load(Relaxed);
            let (segment, blocks) = match segment::open(number, path.clone(), counters) {
                Ok(opened) => opened,
                Err(error) => {
                    counters.damaged.fetch_add(1, Relaxed);
                    tracing::warn!(segment = %path.display(), %error, "cannot read a span segment: its spans are skipped and the file is kept");
                    continue;
                }
            };
            if blocks.is_empty() && counters.damaged.load(Relaxed) > damaged_before {
                diwan_spool::set_aside(&segment.path)?;
            } else if blocks.is_empty() {
                // The segment holds no acknowledged span.
                diwan_spool::remove_tracked(&segment.path)?;
            }
            for block in blocks {
                index.add(&segment, block);
            }
        }
        Ok(index)
    }

    pub(super) fn add(&mut self, segment: &Arc<Segment>, block: segment::Block) {
        let mut summary = block.summary;
        let (length, all) = (block.length as f32, summary.spans.max(1) as f32);
        let operations = std::mem::take(&mut summary.operations)
            .into_iter()
            .map(|one| {
                let share = if one.share > 0.0 {
                    one.share
                } else {
                    one.spans as f32 / all
                };
                let key = (one.service, one.name, one.kind);
                let number = match self.numbers.get(&key) {
                    Some(number) => *number,
                    None => {
                        let number = self.unused.pop().unwrap_or_else(|| {
                            self.operations.push(Default::default());
                            self.operations.len() as u32 - 1
                        });
                        self.operations[number as usize] = key.clone();
                        self.numbers.insert(key, number);
                        number
                    }
                };
                (number, one.spans, (length * share) as u32)
            });
        let place = BlockLocation {
            operations: operations.collect(),
            segment: segment.clone(),
            offset: block.offset,
            length: block.length,
            crc: block.crc,
            summary,
            is_damaged: AtomicBool::new(false),
        };
        self.segments
            .entry(segment.number)
            .or_default()
            .push(Arc::new(place));
    }

    /// Frees operation names that no block refers to. Otherwise, applications that put IDs in span
    /// names would grow the index without bound.
    pub(super) fn forget_operations(&mut self) {
        let mut is_used = vec![false; self.operations.len()];
        for (number, ..) in self.places().flat_map(|place| &place.operations) {
            is_used[*number as usize] = true;
        }
        for (_, number) in self
            .numbers
            .extract_if(|_, number| !is_used[*number as usize])
        {
            self.operations[number as usize] = Default::default();
            self.unused.push(number);
        }
    }

    fn places(&self) -> impl Iterator<Item = &Arc<BlockLocation>> {
        self.segments.values().flatten()
    }

    pub(super) fn size(&self) -> Size {
        Size {
            spans: self
                .places()
                .map(|place| u64::from(place.summary.spans))
                .sum(),
            bytes: self
                .segments
                .values()
                .filter_map(|places| places.last())
                .map(|last| last.end())
                .sum(),
            segments: self.segments.len() as u64,
        }
    }

    pub(super) fn operations(&self) -> Vec<Operation> {
        let mut counts = vec![(0, 0); self.operations.len()];
        for (number, spans, bytes) in self.places().flat_map(|place| &place.operations) {
            let count = &mut counts[*number as usize];
            *count = (count.0 + u64::from(*spans), count.1 + u64::from(*bytes));
        }
        let counted = self
            .operations
            .iter()
            .zip(counts)
            .filter(|(_, (spans, _))| *spans > 0);
        let mut operations: Vec<Operation> = counted
            .map(|((service, name, kind), (spans, bytes))| Operation {
                service: service.clone(),
                name: name.clone(),
                kind: *kind,
                spans,
                bytes,
            })
            .collect();
        operations.sort();
        operations
    }

    /// Returns the blocks that may contain a span that matches `query`.
    pub(super) fn matching(&self, query: &Query) -> Vec<Arc<BlockLocation>> {
        let is_wanted: Vec<bool> = self
            .operations
            .iter()
            .map(|(service, name, _)| {
                query
                    .service
                    .as_ref()
                    .is_none_or(|wanted| wanted == service)
                    && query.operation.as_ref().is_none_or(|wanted| wanted == name)
            })
            .collect();
        let came_ms = query
            .came_within_ms
            .map_or(0, |within| diwan_clock::unix_ms().saturating_sub(within));
        let fits = |place: &&Arc<BlockLocation>| {
            let summary = &place.summary;
            summary.start_min <= query.start.max
                && summary.start_max >= query.start.min
                && summary.received_ms >= came_ms
                && summary.duration_max >= query.duration.min
                && (query.is_error != Some(true) || summary.errors > 0)
                && query
                    .conditions
                    .iter()
                    .all(|condition| attributes::may_have(&summary.attributes, condition))
                && query
                    .filters
                    .iter()
                    .all(|filter| filter.may_hold(summary.errors > 0, &summary.attributes))
                && place
                    .operations
                    .iter()
                    .any(|(number, ..)| is_wanted[*number as usize])
        };
        self.places().filter(fits).cloned().collect()
    }

    /// Returns the blocks that may contain spans of the traces with these fingerprints.
    pub(super) fn with_traces(&self, prints: &[u32]) -> Vec<Arc<BlockLocation>> {
        let has = |place: &&Arc<BlockLocation>| {
            let traces = &place.summary.traces;
            prints
                .iter()
                .any(|print| traces.binary_search(print).is_ok())
        };
        self.places().filter(has).cloned().collect()
    }
}

impl BlockLocation {
    /// Returns the file offset at which the block ends.
    pub(super) fn end(&self) -> u64 {
        self.offset + u64::from(self.length)
    }
}
