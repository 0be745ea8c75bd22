//! Builds columnar blocks from spans and deduplicates shared values.

use std::collections::HashMap;
use std::hash::Hash;

use diwan_wire_otlp::{InstrumentationScope, KeyValue, Resource, Span};
use foldhash::quality::RandomState;
use prost::Message as _;

use super::TraceId;
use super::batch::{BatchSpan, SpanBatch, SpanId, uncommon_fields};
use super::block::{AttributePair, BlockColumns, UncommonFields};
use crate::SpanEntry;

/// Builder for one block of spans.
#[derive(Default)]
pub(super) struct BlockBuilder {
    columns: BlockColumns,
    texts: InternTable<String>,
    resources: InternTable<Vec<u8>>,
    scopes: InternTable<Vec<u8>>,
    /// Known attributes, keyed by the index of the name followed by the encoded value.
    pairs: InternTable<Vec<u8>>,
    pair_key_buffer: Vec<u8>,
    traces: InternTable<TraceId>,
    span_numbers: HashMap<(u32, SpanId), i32, RandomState>,
    /// Parent of each span, if any, as trace index and span ID.
    parents: Vec<Option<(u32, SpanId)>>,
    last_start: u64,
}

/// Maps indexes in a batch to indexes in a block. [`UNKNOWN`] marks values that are not yet in the
/// block.
pub(super) struct BatchIndexMap {
    resources: Vec<u32>,
    scopes: Vec<u32>,
    names: Vec<u32>,
    pairs: Vec<u32>,
}

const UNKNOWN: u32 = u32::MAX;

impl BatchIndexMap {
    pub(super) fn for_batch(batch: &SpanBatch) -> Self {
        Self {
            resources: vec![UNKNOWN; batch.resources.len()],
            scopes: vec![UNKNOWN; batch.sources.len()],
            names: vec![UNKNOWN; batch.names.len()],
            pairs: vec![UNKNOWN; batch.pairs.len()],
        }
    }
}

/// A span whose strings and attributes have already been added to the block.
struct InternedSpan {
    trace: TraceId,
    id: SpanId,
    parent: Option<SpanId>,
    start: u64,
    duration: u64,
    name: u32,
    kind: i32,
    status: i32,
    flags: u32,
    resource: u32,
    scope: u32,
    attributes: u32,
}

/// Map from a value to its index in the block, for deduplication.
type InternTable<K> = HashMap<K, u32, RandomState>;

/// Returns the index for `key`. Appends a new value to `values` if the key is unknown.
fn intern<K: Hash + Eq, T>(
    table: &mut InternTable<K>,
    values: &mut Vec<T>,
    key: K,
    create: impl FnOnce() -> T,
) -> u32 {
    *table.entry(key).or_insert_with(|| {
        values.push(create());
        values.len() as u32 - 1
    })
}

impl BlockBuilder {
    pub(super) fn len(&self) -> usize {
        self.columns.duration.len()
    }

    /// Adds a span from `batch`. `mapping` caches the lookups of values that several spans share.
    pub(super) fn add_from_batch(
        &mut self,
        batch: &SpanBatch,
        mapping: &mut BatchIndexMap,
        span: BatchSpan,
        attributes: &[u32],
    ) {
        let (resource_index, library) = &batch.sources[span.source as usize];
        let resource = &mut mapping.resources[*resource_index];
        if *resource == UNKNOWN {
            *resource = self.intern_resource(&batch.resources[*resource_index]);
        }

        let scope = &mut mapping.scopes[span.source as usize];
        if *scope == UNKNOWN {
            *scope = self.intern_scope(library);
        }
        let resource = *resource;
        let scope = *scope;

        let name = &mut mapping.names[span.name as usize];
        if *name == UNKNOWN {
            *name = self.intern_text(&batch.names[span.name as usize]);
        }

        for pair in attributes {
            let index = &mut mapping.pairs[*pair as usize];
            if *index == UNKNOWN {
                *index = self.intern_pair(&batch.pairs[*pair as usize]);
            }
            self.columns.attribute.push(*index);
        }

        let row = InternedSpan {
            trace: span.trace,
            id: span.id,
            parent: span.parent,
            start: span.start,
            duration: span.duration_ns(),
            name: *name,
            kind: span.kind,
            status: span.status,
            flags: span.flags,
            resource,
            scope,
            attributes: attributes.len() as u32,
        };
        self.push_row(&row, span.rest.map(|rest| *rest));
    }

    pub(super) fn add_entry(&mut self, entry: SpanEntry) {
        let resource = self.intern_resource(&entry.resource);
        let scope = self.intern_scope(&entry.scope);
        let span = entry.span;

        for pair in &span.attributes {
            let pair = self.intern_pair(pair);
            self.columns.attribute.push(pair);
        }

        let row = InternedSpan {
            trace: TraceId::try_from(&*span.trace_id).unwrap_or_default(),
            id: SpanId::try_from(&*span.span_id).unwrap_or_default(),
            parent: SpanId::try_from(&*span.parent_span_id).ok(),
            start: span.start_time_unix_nano,
            duration: span.duration_ns(),
            name: self.intern_text(&span.name),
            kind: span.kind,
            status: span.status.as_ref().map_or(0, |status| status.code),
            flags: span.flags,
            resource,
            scope,
            attributes: span.attributes.len() as u32,
        };
        self.push_row(&row, uncommon_fields(span).map(|rest| *rest));
    }

    fn intern_resource(&mut self, resource: &Resource) -> u32 {
        let values = &mut self.columns.resources;
        intern(
            &mut self.resources,
            values,
            resource.encode_to_vec(),
            || resource.clone(),
        )
    }

    fn intern_scope(&mut self, scope: &InstrumentationScope) -> u32 {
        let values = &mut self.columns.scopes;
        intern(&mut self.scopes, values, scope.encode_to_vec(), || {
            scope.clone()
        })
    }

    fn intern_text(&mut self, text: &str) -> u32 {
        if let Some(index) = self.texts.get(text) {
            return *index;
        }
        let values = &mut self.columns.texts;
        intern(&mut self.texts, values, text.to_owned(), || text.to_owned())
    }

    /// Returns the index of an attribute in the block, and adds the attribute if it is new.
    fn intern_pair(&mut self, KeyValue { key, value }: &KeyValue) -> u32 {
        let key = self.intern_text(key);

        self.pair_key_buffer.clear();
        self.pair_key_buffer.extend(key.to_le_bytes());
        if let Some(value) = value {
            value.encode_raw(&mut self.pair_key_buffer);
        }

        if let Some(pair) = self.pairs.get(&self.pair_key_buffer) {
            return *pair;
        }
        let values = &mut self.columns.pairs;
        let value = value.clone();
        intern(
            &mut self.pairs,
            values,
            self.pair_key_buffer.clone(),
            || AttributePair { key, value },
        )
    }

    fn push_row(&mut self, row: &InternedSpan, rest: Option<Span>) {
        let columns = &mut self.columns;
        let next = self.traces.len() as u32;
        let trace = *self.traces.entry(row.trace).or_insert_with(|| {
            columns.traces.extend(row.trace);
            next
        });

        let index = columns.duration.len();
        columns.trace.push(trace);
        columns.ids.extend(row.id);
        self.span_numbers.insert((trace, row.id), index as i32 + 1);
        self.parents.push(row.parent.map(|parent| (trace, parent)));

        let start_delta = row.start.wrapping_sub(self.last_start);
        self.last_start = row.start;
        columns.start.push(start_delta as i64);
        columns.duration.push(row.duration);
        columns.name.push(row.name);
        columns.kind.push(row.kind);
        columns.status.push(row.status);
        columns.flags.push(row.flags);
        columns.resource.push(row.resource);
        columns.scope.push(row.scope);
        columns.attributes.push(row.attributes);

        if rest.is_some() {
            let index = index as u32;
            columns.rest.push(UncommonFields {
                place: index,
                span: rest,
            });
        }
    }

    pub(super) fn finish(mut self) -> BlockColumns {
        for parent in self.parents {
            let parent_number = parent.and_then(|parent| self.span_numbers.get(&parent));
            let index = match (parent, parent_number) {
                (None, _) => 0,
                (_, Some(index)) => *index,
                (Some((_, id)), None) => {
                    self.columns.parents.extend(id);
                    -1
                }
            };

            self.columns.parent.push(index);
        }
        self.columns
    }
}
