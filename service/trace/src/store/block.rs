//! Columnar block format for spans. Shared values are stored once, and start times are
//! delta-encoded.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_wire_otlp::{AnyValue, InstrumentationScope, KeyValue, Resource, Span, Status, Value};
use diwan_wire_otlp::{kind, status};
use foldhash::quality::RandomState;
use prost::Message;

use super::batch::SpanBatch;
use super::builder::{BatchIndexMap, BlockBuilder};
use super::filter::{PreparedFilter, SpanRow};
use super::index::{BlockSummary, SummaryOperation, trace_fingerprint};
use super::links::{LinkSpan, ServiceLinks};
use super::{NanosecondRange, SpanField, SpanFilter, SpanQuery, TraceId, ValueTest, bloom};
use crate::SpanEntry;

/// Error from reading or decoding a block of spans.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the block is corrupt")]
    KnownCorrupt,
    #[error("corrupt block: checksum mismatch")]
    Checksum,
    #[error("corrupt block: the declared uncompressed size is too large")]
    DeclaredSize,
    #[error("{0}")]
    Decompress(lz4_flex::block::DecompressError),
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error("corrupt block: the columns differ in length")]
    ColumnLengths,
}

/// A distinct attribute (key and value) in a block.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AttributePair {
    /// Index of the key in `texts`.
    #[prost(uint32, tag = "1")]
    pub(super) key: u32,
    #[prost(message, optional, tag = "2")]
    pub(super) value: Option<AnyValue>,
}

/// Rarely used fields of a span, such as events, links and the status message.
#[derive(Clone, PartialEq, Message)]
pub(super) struct UncommonFields {
    #[prost(uint32, tag = "1")]
    pub(super) place: u32,
    #[prost(message, optional, tag = "2")]
    pub(super) span: Option<Span>,
}

/// A block of spans. Unless documented otherwise, a column has one value per span.
#[derive(Clone, PartialEq, Message)]
pub(super) struct BlockColumns {
    #[prost(string, repeated, tag = "1")]
    pub(super) texts: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub(super) resources: Vec<Resource>,
    #[prost(message, repeated, tag = "3")]
    pub(super) scopes: Vec<InstrumentationScope>,
    #[prost(message, repeated, tag = "4")]
    pub(super) pairs: Vec<AttributePair>,
    /// Distinct trace IDs, 16 bytes each.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) traces: Vec<u8>,
    #[prost(uint32, repeated, tag = "6")]
    pub(super) trace: Vec<u32>,
    /// Span IDs, 8 bytes each.
    #[prost(bytes = "vec", tag = "7")]
    pub(super) ids: Vec<u8>,
    /// Parent of each span: 0 for none, n for the span at index n - 1, and -1 for the next entry of
    /// `parents`.
    #[prost(sint32, repeated, tag = "8")]
    pub(super) parent: Vec<i32>,
    /// IDs of parents that are not in this block, 8 bytes each.
    #[prost(bytes = "vec", tag = "9")]
    pub(super) parents: Vec<u8>,
    /// Start time as the difference from the previous span's, in nanoseconds.
    #[prost(sint64, repeated, tag = "10")]
    pub(super) start: Vec<i64>,
    #[prost(uint64, repeated, tag = "11")]
    pub(super) duration: Vec<u64>,
    #[prost(uint32, repeated, tag = "12")]
    pub(super) name: Vec<u32>,
    #[prost(int32, repeated, tag = "13")]
    pub(super) kind: Vec<i32>,
    #[prost(int32, repeated, tag = "14")]
    pub(super) status: Vec<i32>,
    #[prost(uint32, repeated, tag = "15")]
    pub(super) flags: Vec<u32>,
    #[prost(uint32, repeated, tag = "16")]
    pub(super) resource: Vec<u32>,
    #[prost(uint32, repeated, tag = "17")]
    pub(super) scope: Vec<u32>,
    /// Number of entries in `attribute` that belong to each span.
    #[prost(uint32, repeated, tag = "18")]
    pub(super) attributes: Vec<u32>,
    /// Indexes into `pairs` for all spans, concatenated in span order.
    #[prost(uint32, repeated, tag = "19")]
    pub(super) attribute: Vec<u32>,
    #[prost(message, repeated, tag = "20")]
    pub(super) rest: Vec<UncommonFields>,
}

impl BlockColumns {
    /// Encodes the block and compresses it with LZ4.
    pub(super) fn to_compressed_bytes(&self) -> Vec<u8> {
        lz4_flex::block::compress_prepend_size(&self.encode_to_vec())
    }

    pub(super) fn from_compressed_bytes(bytes: &[u8]) -> Result<Self, BlockError> {
        let bytes = decompress_block(bytes)?;
        let columns = Self::decode(&*bytes)?;

        let spans = columns.duration.len();
        let lengths = [
            columns.trace.len(),
            columns.ids.len() / 8,
            columns.parent.len(),
            columns.start.len(),
            columns.name.len(),
            columns.kind.len(),
            columns.status.len(),
            columns.flags.len(),
            columns.resource.len(),
            columns.scope.len(),
            columns.attributes.len(),
        ];

        if lengths.iter().all(|length| *length == spans) {
            Ok(columns)
        } else {
            Err(BlockError::ColumnLengths)
        }
    }

    fn text_at(&self, index: u32) -> &str {
        self.texts.get(index as usize).map_or("", String::as_str)
    }

    fn trace_id(&self, trace: u32) -> TraceId {
        let at = trace as usize * 16;
        let id = self
            .traces
            .get(at..at + 16)
            .and_then(|id| id.try_into().ok());
        id.unwrap_or_default()
    }

    fn service_at(&self, index: usize) -> &str {
        let resource = self.resources.get(self.resource[index] as usize);
        resource.map_or("", Resource::service)
    }

    fn span_id_at(&self, index: usize) -> &[u8] {
        self.ids.get(index * 8..index * 8 + 8).unwrap_or_default()
    }

    fn start_times(&self) -> impl Iterator<Item = u64> {
        self.start.iter().scan(0_u64, |last, difference| {
            *last = last.wrapping_add(*difference as u64);
            Some(*last)
        })
    }

    /// Returns the attributes of each span, as indexes into `pairs`.
    fn attributes_by_span(&self) -> impl Iterator<Item = &[u32]> {
        let mut rest = &self.attribute[..];
        self.attributes.iter().map(move |count| {
            let (span_attributes, remaining) = rest.split_at((*count as usize).min(rest.len()));
            rest = remaining;
            span_attributes
        })
    }

    /// Returns the parent ID of each span, which is empty for a root span.
    fn parent_ids(&self) -> impl Iterator<Item = &[u8]> {
        let mut external_parents = self.parents.as_chunks::<8>().0.iter();
        self.parent.iter().map(move |index| match *index {
            0 => &[][..],
            -1 => external_parents.next().map_or(&[][..], |id| id),
            index => self.span_id_at(index.max(1) as usize - 1),
        })
    }

    fn key_value(&self, pair: u32) -> Option<KeyValue> {
        let pair = self.pairs.get(pair as usize)?;
        Some(KeyValue {
            key: self.text_at(pair.key).to_owned(),
            value: pair.value.clone(),
        })
    }

    /// Returns the spans of the traces that `is_wanted` accepts.
    pub(super) fn entries_of_traces(
        &self,
        is_wanted: impl Fn(&TraceId) -> bool,
    ) -> Vec<(TraceId, SpanEntry)> {
        // The block lists each trace once, and its spans refer to it by index.
        let traces: Vec<Option<TraceId>> = self
            .traces
            .as_chunks::<16>()
            .0
            .iter()
            .map(|id| is_wanted(id).then_some(*id))
            .collect();

        if traces.iter().all(Option::is_none) {
            return Vec::new();
        }

        let resources: Vec<Arc<Resource>> = self.resources.iter().cloned().map(Arc::new).collect();
        let scopes: Vec<Arc<InstrumentationScope>> =
            self.scopes.iter().cloned().map(Arc::new).collect();
        // Events, links and other uncommon fields are stored apart from the columns, by row.
        let rest: HashMap<u32, &Span> = self
            .rest
            .iter()
            .filter_map(|rest| Some((rest.place, rest.span.as_ref()?)))
            .collect();

        let mut entries = Vec::new();
        for (index, ((start, attributes), parent)) in self
            .start_times()
            .zip(self.attributes_by_span())
            .zip(self.parent_ids())
            .enumerate()
        {
            let Some(Some(trace)) = traces.get(self.trace[index] as usize) else {
                continue;
            };

            let rest = rest
                .get(&(index as u32))
                .copied()
                .cloned()
                .unwrap_or_default();
            let status = Some(self.status[index]).filter(|code| *code != 0);
            let span = Span {
                trace_id: Bytes::copy_from_slice(trace),
                span_id: Bytes::copy_from_slice(self.span_id_at(index)),
                parent_span_id: Bytes::copy_from_slice(parent),
                name: self.text_at(self.name[index]).to_owned(),
                kind: self.kind[index],
                flags: self.flags[index],
                start_time_unix_nano: start,
                end_time_unix_nano: start.saturating_add(self.duration[index]),
                attributes: attributes
                    .iter()
                    .filter_map(|pair| self.key_value(*pair))
                    .collect(),
                status: rest.status.or(status.map(|code| Status {
                    code,
                    ..Status::default()
                })),
                ..rest
            };

            let to_usize = |index: u32| index as usize;
            entries.push((
                *trace,
                SpanEntry {
                    resource: resources
                        .get(to_usize(self.resource[index]))
                        .cloned()
                        .unwrap_or_default(),
                    scope: scopes
                        .get(to_usize(self.scope[index]))
                        .cloned()
                        .unwrap_or_default(),
                    span,
                },
            ));
        }

        entries
    }

    /// Returns the trace ID and start time of each span that matches `query`.
    pub(super) fn matching_spans(&self, query: &SpanQuery) -> Vec<(TraceId, u64)> {
        let conditions = query.conditions.iter().cloned().map(SpanFilter::from);
        let filters = conditions.chain(query.filters.iter().cloned());
        let filters: Vec<PreparedFilter> = filters.map(|filter| filter.prepare(self)).collect();

        let mut matching = Vec::new();
        for (index, (start, attributes)) in self
            .start_times()
            .zip(self.attributes_by_span())
            .enumerate()
        {
            let row = SpanRow {
                index,
                start,
                duration: self.duration[index],
                resource: self.resource[index],
                name: self.name[index],
                kind: self.kind[index],
                status: self.status[index],
                attributes,
            };

            let is_error = row.status == status::ERROR;
            let name = &query.operation;
            let service = &query.service;
            let is_match = query.start.contains(start)
                && query.duration.contains(row.duration)
                && query.is_error.is_none_or(|wanted| wanted == is_error)
                && name
                    .as_ref()
                    .is_none_or(|name| *name == self.text_at(row.name))
                && service
                    .as_ref()
                    .is_none_or(|name| *name == self.service_at(index))
                && filters.iter().all(|filter| filter.accepts(&row));

            if is_match {
                matching.push((self.trace_id(self.trace[index]), start));
            }
        }

        matching
    }

    /// Returns the distinct attributes of the block's spans and resources.
    fn all_attributes(&self) -> impl Iterator<Item = (&str, &Value)> {
        let pairs = self.pairs.iter().filter_map(|pair| {
            let value = pair.value.as_ref()?.value.as_ref()?;
            Some((self.text_at(pair.key), value))
        });
        let resources = self
            .resources
            .iter()
            .flat_map(|resource| &resource.attributes);
        pairs.chain(resources.filter_map(bloom::key_and_value))
    }

    /// Estimates the bytes that each span takes in the block. The size of a shared value is divided
    /// among its spans.
    fn estimated_span_bytes(&self) -> Vec<f32> {
        const FIXED_SPAN_BYTES: f32 = 12.0;
        let mut uses = vec![0_u32; self.pairs.len()];
        for pair in &self.attribute {
            if let Some(uses) = uses.get_mut(*pair as usize) {
                *uses += 1;
            }
        }

        let pair_weights = self.pairs.iter().zip(&uses).map(|(pair, uses)| {
            let length = pair.value.as_ref().map_or(0, AnyValue::encoded_len);
            1.0 + length as f32 / (*uses).max(1) as f32
        });
        let pair_weights: Vec<f32> = pair_weights.collect();

        let span_weights = self.attributes_by_span().map(|pairs| {
            let shares = pairs
                .iter()
                .filter_map(|pair| pair_weights.get(*pair as usize));
            FIXED_SPAN_BYTES + shares.sum::<f32>()
        });
        let mut weights: Vec<f32> = span_weights.collect();

        for rest in &self.rest {
            if let Some(weight) = weights.get_mut(rest.place as usize) {
                *weight += rest.encoded_len() as f32;
            }
        }
        weights
    }

    /// Returns the summary by which a search skips this block, with each operation's share of its
    /// size.
    pub(super) fn summarize(&self, received_ms: u64) -> BlockSummary {
        let starts = || self.start_times();
        let weights = self.estimated_span_bytes();

        // Group by index first, which is cheaper than by string: there are many spans and few
        // names.
        let mut by_index: HashMap<(u32, u32, i32), (u32, f32), RandomState> = HashMap::default();
        for (index, weight) in weights.iter().enumerate() {
            let key = (self.resource[index], self.name[index], self.kind[index]);
            let count = by_index.entry(key).or_default();
            *count = (count.0 + 1, count.1 + weight);
        }

        let mut operations: HashMap<(&str, &str, i32), (u32, f32)> = HashMap::new();
        for ((resource, name, kind), (spans, weight)) in by_index {
            let resource = self.resources.get(resource as usize);
            let service = resource.map_or("", Resource::service);
            let count = operations
                .entry((service, self.text_at(name), kind))
                .or_default();
            *count = (count.0 + spans, count.1 + weight);
        }

        let total_weight: f32 = weights.iter().sum();
        let mut traces: Vec<u32> = self
            .traces
            .as_chunks::<16>()
            .0
            .iter()
            .map(trace_fingerprint)
            .collect();
        traces.sort_unstable();

        let operation =
            |((service, name, kind), (spans, weight)): ((&str, &str, i32), (u32, f32))| {
                SummaryOperation {
                    service: service.to_owned(),
                    name: name.to_owned(),
                    kind,
                    spans,
                    share: weight / total_weight,
                }
            };

        BlockSummary {
            spans: self.duration.len() as u32,
            received_ms,
            start_min: starts().min().unwrap_or(0),
            start_max: starts().max().unwrap_or(0),
            duration_max: self.duration.iter().copied().max().unwrap_or(0),
            errors: self
                .status
                .iter()
                .filter(|code| **code == status::ERROR)
                .count() as u32,
            operations: operations.into_iter().map(operation).collect(),
            traces,
            attributes: bloom::build_bloom_filter(self.all_attributes()),
        }
    }

    /// Counts the spans of `service` that started within `time`.
    pub(super) fn add_to_statistics(
        &self,
        service: &str,
        time: NanosecondRange,
        statistics: &mut super::ServiceStatistics,
    ) {
        for (index, start) in self.start_times().enumerate() {
            if time.contains(start) && self.service_at(index) == service {
                let is_error = self.status[index] == status::ERROR;
                statistics.count_span(
                    self.text_at(self.name[index]),
                    self.duration[index],
                    is_error,
                );
            }
        }
    }

    /// Adds the spans that overlap `time` to the dependency data in `links`.
    pub(super) fn add_to_links(&self, time: NanosecondRange, links: &mut ServiceLinks) {
        for (index, (parent, start)) in self.parent_ids().zip(self.start_times()).enumerate() {
            if start > time.max || start.saturating_add(self.duration[index]) < time.min {
                continue;
            }
            links.add_span(
                self.service_at(index),
                LinkSpan {
                    trace: self.trace_id(self.trace[index]),
                    id: self.span_id_at(index).try_into().unwrap_or_default(),
                    parent: parent.try_into().unwrap_or_default(),
                    is_server: self.kind[index] == kind::SERVER,
                    is_error: self.status[index] == status::ERROR,
                    service: 0,
                },
            );
        }
    }
}

/// Decompresses a size-prefixed LZ4 block. Rejects a declared size that exceeds LZ4's maximum
/// compression ratio.
pub(super) fn decompress_block(bytes: &[u8]) -> Result<Vec<u8>, BlockError> {
    let size = bytes
        .first_chunk()
        .map_or(0, |size| u32::from_le_bytes(*size) as usize);
    if size > bytes.len().saturating_mul(256) {
        return Err(BlockError::DeclaredSize);
    }
    lz4_flex::block::decompress_size_prepended(bytes).map_err(BlockError::Decompress)
}

/// Encodes spans as one block, for transfer to another node.
pub fn write_entries(entries: Vec<SpanEntry>) -> Vec<u8> {
    let mut builder = BlockBuilder::default();
    entries
        .into_iter()
        .for_each(|entry| builder.add_entry(entry));
    builder.finish().to_compressed_bytes()
}

/// Decodes a block from another node into its spans, each with its trace ID.
///
/// # Errors
///
/// Returns an error if `bytes` is not a valid block.
pub(crate) fn read_entries(bytes: &[u8]) -> Result<Vec<(TraceId, SpanEntry)>, BlockError> {
    Ok(BlockColumns::from_compressed_bytes(bytes)?.entries_of_traces(|_| true))
}

/// Fuzz entry point: decodes `data` as a compressed and as an uncompressed block, and runs every
/// kind of query on it.
pub fn fuzz_blocks(data: &[u8]) {
    let plain = lz4_flex::block::compress_prepend_size(data);
    for columns in [
        BlockColumns::from_compressed_bytes(data),
        BlockColumns::from_compressed_bytes(&plain),
    ]
    .into_iter()
    .flatten()
    {
        let mut builder = BlockBuilder::default();
        for (_, entry) in columns.entries_of_traces(|_| true) {
            if entry.span.trace_id.len() == 16 && entry.span.span_id.len() == 8 {
                builder.add_entry(entry);
            }
        }

        let _ = builder.finish().summarize(0);
        let _ = columns.summarize(0);
        let _ = columns.matching_spans(&SpanQuery {
            conditions: "a > 1".parse().into_iter().collect(),
            filters: vec![SpanFilter::Field(SpanField::Name, ValueTest::Exists)],
            ..SpanQuery::default()
        });

        let mut links = ServiceLinks::default();
        columns.add_to_links(NanosecondRange::default(), &mut links);
        assert_eq!(
            ServiceLinks::decode(&links.encode_with_errors())
                .ok()
                .as_ref(),
            Some(&links)
        );
        let _ = links.call_counts();
    }
}

/// Builds one block from all the given spans.
fn build_block(spans: Vec<diwan_wire_otlp::ResourceSpans>) -> BlockColumns {
    let mut batch = SpanBatch::new(spans);
    let mut builder = BlockBuilder::default();
    let spans = std::mem::take(&mut batch.spans);
    let mut mapping = BatchIndexMap::for_batch(&batch);
    let mut attributes = &batch.attributes[..];
    for span in spans {
        let (span_attributes, remaining) = attributes.split_at(span.attributes as usize);
        attributes = remaining;
        builder.add_from_batch(&batch, &mut mapping, span, span_attributes);
    }
    builder.finish()
}

/// Returns the seed corpus for the block fuzz target.
pub fn block_seeds() -> Vec<Vec<u8>> {
    let seeds = diwan_wire_otlp::fuzz::seeds().into_iter();
    let requests = seeds.filter_map(|seed| diwan_wire_otlp::read_json(&seed).ok());
    let columns = build_block(
        requests
            .flat_map(|request| request.resource_spans)
            .collect(),
    );
    vec![columns.encode_to_vec(), columns.to_compressed_bytes()]
}

#[cfg(test)]
mod tests {
    use diwan_wire_otlp::Event;

    use super::*;

    fn sample_span(trace: u8, id: u8, parent: u8) -> Span {
        let parent_span_id = if parent == 0 {
            Bytes::new()
        } else {
            vec![parent; 8].into()
        };
        Span {
            trace_id: vec![trace; 16].into(),
            span_id: vec![id; 8].into(),
            parent_span_id,
            name: format!("operation {}", id % 3),
            kind: kind::SERVER,
            start_time_unix_nano: 1_000_000 - u64::from(id),
            end_time_unix_nano: 2_000_000,
            attributes: vec![
                KeyValue::new("id", Value::Int(id.into())),
                KeyValue::text("same", "x"),
            ],
            ..Span::default()
        }
    }

    #[test]
    fn block_round_trips_spans_and_supports_summaries_and_queries() {
        let mut spans = vec![
            sample_span(1, 1, 0),
            sample_span(1, 2, 1),
            sample_span(2, 3, 9),
            sample_span(1, 4, 5),
            sample_span(1, 5, 2),
        ];

        spans[1].status = Some(Status {
            code: status::ERROR,
            message: "full".into(),
        });
        spans[2].status = Some(Status {
            code: status::ERROR,
            ..Status::default()
        });
        spans[3].events.push(Event {
            name: "sent".into(),
            ..Event::default()
        });
        spans[4].trace_state = "a=b".into();

        let resource = Resource::new(vec![KeyValue::text("service.name", "shop")]);
        let block = build_block(vec![diwan_wire_otlp::ResourceSpans::new(
            resource.clone(),
            spans.clone(),
        )]);

        let columns = BlockColumns::from_compressed_bytes(&block.to_compressed_bytes()).unwrap();
        let decoded: Vec<Span> = columns
            .entries_of_traces(|_| true)
            .into_iter()
            .map(|(_, entry)| entry.span)
            .collect();
        assert_eq!(decoded, spans);

        let second = columns.entries_of_traces(|trace| *trace == [2; 16]);
        assert!(second.len() == 1 && *second[0].1.resource == resource);

        let summary = columns.summarize(7);
        assert_eq!(
            (summary.spans, summary.errors, summary.traces.len()),
            (5, 2, 2)
        );
        assert_eq!(summary.operations.len(), 3);

        let query = SpanQuery {
            conditions: vec!["id > 4".parse().unwrap()],
            ..SpanQuery::default()
        };
        assert_eq!(columns.matching_spans(&query), [([1; 16], 999_995)]);
    }
}
