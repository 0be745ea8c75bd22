//! Builds columnar blocks from spans and deduplicates shared values.

use std::collections::HashMap;
use std::hash::Hash;

use diwan_otlp::{InstrumentationScope, KeyValue, Resource, Span};
use foldhash::quality::RandomState;
use prost::Message as _;

use super::TraceId;
use super::batch::{Batch, BatchSpan, SpanId, rest_of};
use super::block::{Columns, Pair, Rest};
use crate::Entry;

/// Builder for one block of spans.
#[derive(Default)]
pub(super) struct Builder {
    columns: Columns,
    texts: Known<String>,
    resources: Known<Vec<u8>>,
    scopes: Known<Vec<u8>>,
    /// Known attributes, keyed by the index of the name followed by the encoded value.
    pairs: Known<Vec<u8>>,
    pair: Vec<u8>,
    traces: Known<TraceId>,
    places: HashMap<(u32, SpanId), i32, RandomState>,
    /// Parent of each span, if any, as trace index and span ID.
    parents: Vec<Option<(u32, SpanId)>>,
    last_start: u64,
}

/// Maps indexes in a batch to indexes in a block. [`UNKNOWN`] marks values that are not yet in the
/// block.
pub(super) struct Places {
    resources: Vec<u32>,
    scopes: Vec<u32>,
    names: Vec<u32>,
    pairs: Vec<u32>,
}

const UNKNOWN: u32 = u32::MAX;

impl Places {
    pub(super) fn of(batch: &Batch) -> Self {
        Self {
            resources: vec![UNKNOWN; batch.resources.len()],
            scopes: vec![UNKNOWN; batch.sources.len()],
            names: vec![UNKNOWN; batch.names.len()],
            pairs: vec![UNKNOWN; batch.pairs.len()],
        }
    }
}

/// A span whose strings and attributes have already been added to the block.
struct Row {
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
type Known<K> = HashMap<K, u32, RandomState>;

/// Returns the index for `key`. Appends a new value to `all` if the key is unknown.
fn place<K: Hash + Eq, T>(
    known: &mut Known<K>,
    all: &mut Vec<T>,
    key: K,
    new: impl FnOnce() -> T,
) -> u32 {
    *known.entry(key).or_insert_with(|| {
        all.push(new());
        all.len() as u32 - 1
    })
}

impl Builder {
    pub(super) fn len(&self) -> usize {
        self.columns.duration.len()
    }

    /// Adds a span from `batch`. `places` caches the lookups of values that several spans share.
    pub(super) fn add_from(
        &mut self,
        batch: &Batch,
        places: &mut Places,
        span: BatchSpan,
        attributes: &[u32],
    ) {
        let (own, library) = &batch.sources[span.source as usize];
        let resource = &mut places.resources[*own];
        if *resource == UNKNOWN {
            *resource = self.resource(&batch.resources[*own]);
        }
        let scope = &mut places.scopes[span.source as usize];
        if *scope == UNKNOWN {
            *scope = self.scope(library);
        }
        let (resource, scope) = (*resource, *scope);
        let name = &mut places.names[span.name as usize];
        if *name == UNKNOWN {
            *name = self.text(&batch.names[span.name as usize]);
        }
        for pair in attributes {
            let place = &mut places.pairs[*pair as usize];
            if *place == UNKNOWN {
                *place = self.pair(&batch.pairs[*pair as usize]);
            }
            self.columns.attribute.push(*place);
        }
        let row = Row {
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
        self.row(&row, span.rest.map(|rest| *rest));
    }

    pub(super) fn add_entry(&mut self, entry: Entry) {
        let (resource, scope) = (self.resource(&entry.resource), self.scope(&entry.scope));
        let span = entry.span;
        for pair in &span.attributes {
            let pair = self.pair(pair);
            self.columns.attribute.push(pair);
        }
        let row = Row {
            trace: TraceId::try_from(&*span.trace_id).unwrap_or_default(),
            id: SpanId::try_from(&*span.span_id).unwrap_or_default(),
            parent: SpanId::try_from(&*span.parent_span_id).ok(),
            start: span.start_time_unix_nano,
            duration: span.duration_ns(),
            name: self.text(&span.name),
            kind: span.kind,
            status: span.status.as_ref().map_or(0, |status| status.code),
            flags: span.flags,
            resource,
            scope,
            attributes: span.attributes.len() as u32,
        };
        self.row(&row, rest_of(span).map(|rest| *rest));
    }

    fn resource(&mut self, resource: &Resource) -> u32 {
        let all = &mut self.columns.resources;
        place(&mut self.resources, all, resource.encode_to_vec(), || {
            resource.clone()
        })
    }

    fn scope(&mut self, scope: &InstrumentationScope) -> u32 {
        let all = &mut self.columns.scopes;
        place(&mut self.scopes, all, scope.encode_to_vec(), || {
            scope.clone()
        })
    }

    fn text(&mut self, text: &str) -> u32 {
        if let Some(place) = self.texts.get(text) {
            return *place;
        }
        let all = &mut self.columns.texts;
        place(&mut self.texts, all, text.to_owned(), || text.to_owned())
    }

    /// Returns the index of an attribute in the block, and adds the attribute if it is new.
    fn pair(&mut self, KeyValue { key, value }: &KeyValue) -> u32 {
        let key = self.text(key);
        self.pair.clear();
        self.pair.extend(key.to_le_bytes());
        if let Some(value) = value {
            value.encode_raw(&mut self.pair);
        }
        if let Some(pair) = self.pairs.get(&self.pair) {
            return *pair;
        }
        let all = &mut self.columns.pairs;
        let value = value.clone();
        place(&mut self.pairs, all, self.pair.clone(), || Pair {
            key,
            value,
        })
    }

    fn row(&mut self, row: &Row, rest: Option<Span>) {
        let columns = &mut self.columns;
        let next = self.traces.len() as u32;
        let trace = *self.traces.entry(row.trace).or_insert_with(|| {
            columns.traces.extend(row.trace);
            next
        });
        let place = columns.duration.len();
        columns.trace.push(trace);
        columns.ids.extend(row.id);
        self.places.insert((trace, row.id), place as i32 + 1);
        self.parents.push(row.parent.map(|parent| (trace, parent)));
        let since = row.start.wrapping_sub(self.last_start);
        self.last_start = row.start;
        columns.start.push(since as i64);
        columns.duration.push(row.duration);
        columns.name.push(row.name);
        columns.kind.push(row.kind);
        columns.status.push(row.status);
        columns.flags.push(row.flags);
        columns.resource.push(row.resource);
        columns.scope.push(row.scope);
        columns.attributes.push(row.attributes);
        if rest.is_some() {
            let place = place as u32;
            columns.rest.push(Rest { place, span: rest });
        }
    }

    pub(super) fn finish(mut self) -> Columns {
        for parent in self.parents {
            let known = parent.and_then(|parent| self.places.get(&parent));
            let place = match (parent, known) {
                (None, _) => 0,
                (_, Some(place)) => *place,
                (Some((_, id)), None) => {
                    self.columns.parents.extend(id);
                    -1
                }
            };
            self.columns.parent.push(place);
        }
        self.columns
    }
}
