//! In-memory index of block summaries, used to select blocks without reading them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use serde::{Deserialize, Serialize};

use super::block::BlockColumns;
use super::block::BlockError;
use super::segment::{self, Segment};
use super::{SpanQuery, SpanStoreSize, StoreCounters, TraceId, bloom};

/// Returns the 32-bit hash under which a summary records a trace ID.
pub(super) fn trace_fingerprint(id: &TraceId) -> u32 {
    crc32c::crc32c(id)
}

/// Summary of a block's contents, stored in front of the block.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct BlockSummary {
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
    pub(super) summary: BlockSummary,
    /// Operations in the block, as (number in the index, span count, bytes).
    operations: Box<[(u32, u32, u32)]>,
    pub(super) is_corrupt: AtomicBool,
}

impl BlockLocation {
    pub(super) fn read_columns(&self) -> Result<BlockColumns, BlockError> {
        if self.is_corrupt.load(Relaxed) {
            return Err(BlockError::KnownCorrupt);
        }
        let mut bytes = vec![0; self.length as usize];
        self.segment.file.read_exact_at(&mut bytes, self.offset)?;
        if crc32c::crc32c(&bytes) == self.crc {
            BlockColumns::from_compressed_bytes(&bytes)
        } else {
            Err(BlockError::Checksum)
        }
    }
}

/// Index of all blocks, grouped by segment.
#[derive(Default)]
pub(super) struct BlockIndex {
    pub(super) segments: BTreeMap<u64, Vec<Arc<BlockLocation>>>,
    /// Number of the newest segment file, even if that file is unreadable.
    pub(super) last_number: u64,
    /// Service, operation name and span kind, indexed by operation number.
    operations: Vec<(String, String, i32)>,
    /// Operation numbers that no block refers to and that can be reused.
    unused: Vec<u32>,
    numbers: HashMap<(String, String, i32), u32>,
}

impl BlockIndex {
    pub(super) fn open(directory: &Path, counters: &StoreCounters) -> io::Result<Self> {
        let mut index = Self::default();
        for (number, path) in segment::list_segments(directory)? {
            index.last_number = number;
            let corrupt_before = counters.corrupt.load(Relaxed);
            let (segment, blocks) = match segment::open_segment(number, path.clone(), counters) {
                Ok(opened) => opened,
                Err(error) => {
                    counters.corrupt.fetch_add(1, Relaxed);
                    tracing::warn!(segment = %path.display(), %error, "cannot read a span segment: its spans are skipped and the file is kept");
                    continue;
                }
            };

            if blocks.is_empty() && counters.corrupt.load(Relaxed) > corrupt_before {
                diwan_storage_spool::quarantine_file(&segment.path)?;
            } else if blocks.is_empty() {
                // The segment holds no acknowledged span.
                diwan_storage_spool::remove_tracked(&segment.path)?;
            }

            for block in blocks {
                index.add_block(&segment, block);
            }
        }

        Ok(index)
    }

    /// Adds a block, and replaces the names of its operations with numbers to save memory.
    pub(super) fn add_block(&mut self, segment: &Arc<Segment>, block: segment::StoredBlock) {
        let mut summary = block.summary;
        let length = block.length as f32;
        let span_count = summary.spans.max(1) as f32;
        let operations = std::mem::take(&mut summary.operations)
            .into_iter()
            .map(|operation| {
                // A summary without shares divides the block's size by the numbers of spans.
                let share = if operation.share > 0.0 {
                    operation.share
                } else {
                    operation.spans as f32 / span_count
                };

                let key = (operation.service, operation.name, operation.kind);
                let number = match self.numbers.get(&key) {
                    Some(number) => *number,
                    // The number of an operation that has expired is used again.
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
                (number, operation.spans, (length * share) as u32)
            });

        let location = BlockLocation {
            operations: operations.collect(),
            segment: segment.clone(),
            offset: block.offset,
            length: block.length,
            crc: block.crc,
            summary,
            is_corrupt: AtomicBool::new(false),
        };
        self.segments
            .entry(segment.number)
            .or_default()
            .push(Arc::new(location));
    }

    /// Frees operation names that no block refers to. Otherwise, applications that put IDs in span
    /// names would grow the index without bound.
    pub(super) fn free_unused_operations(&mut self) {
        let mut is_used = vec![false; self.operations.len()];
        for (number, ..) in self.blocks().flat_map(|location| &location.operations) {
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

    fn blocks(&self) -> impl Iterator<Item = &Arc<BlockLocation>> {
        self.segments.values().flatten()
    }

    pub(super) fn size(&self) -> SpanStoreSize {
        SpanStoreSize {
            spans: self
                .blocks()
                .map(|location| u64::from(location.summary.spans))
                .sum(),
            bytes: self
                .segments
                .values()
                .filter_map(|locations| locations.last())
                .map(|last| last.end_offset())
                .sum(),
            segments: self.segments.len() as u64,
        }
    }

    pub(super) fn operations(&self) -> Vec<Operation> {
        let mut counts = vec![(0, 0); self.operations.len()];
        for (number, spans, bytes) in self.blocks().flat_map(|location| &location.operations) {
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
    pub(super) fn candidate_blocks(&self, query: &SpanQuery) -> Vec<Arc<BlockLocation>> {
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

        let received_after_ms = query.came_within_ms.map_or(0, |within_ms| {
            diwan_core_clock::unix_ms().saturating_sub(within_ms)
        });

        let may_match = |location: &&Arc<BlockLocation>| {
            let summary = &location.summary;
            summary.start_min <= query.start.max
                && summary.start_max >= query.start.min
                && summary.received_ms >= received_after_ms
                && summary.duration_max >= query.duration.min
                && (query.is_error != Some(true) || summary.errors > 0)
                && query
                    .conditions
                    .iter()
                    .all(|condition| bloom::may_contain(&summary.attributes, condition))
                && query
                    .filters
                    .iter()
                    .all(|filter| filter.may_match_block(summary.errors > 0, &summary.attributes))
                && location
                    .operations
                    .iter()
                    .any(|(number, ..)| is_wanted[*number as usize])
        };

        self.blocks().filter(may_match).cloned().collect()
    }

    /// Returns the blocks that may contain spans of the traces with these fingerprints.
    pub(super) fn blocks_with_traces(&self, fingerprints: &[u32]) -> Vec<Arc<BlockLocation>> {
        let has_trace = |location: &&Arc<BlockLocation>| {
            let traces = &location.summary.traces;
            fingerprints
                .iter()
                .any(|fingerprint| traces.binary_search(fingerprint).is_ok())
        };
        self.blocks().filter(has_trace).cloned().collect()
    }
}

impl BlockLocation {
    /// Returns the file offset at which the block ends.
    pub(super) fn end_offset(&self) -> u64 {
        self.offset + u64::from(self.length)
    }
}
