//! Assembles the spans from several applications into one trace tree.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use diwan_wire_otlp::{INFERRED_START, Span, Value, kind, to_hex};

use crate::store::{ATTRIBUTES_MAX, EVENTS_MAX};
use crate::{SpanEntry, anomalies};

/// A span and its position in the trace tree.
#[derive(Clone, Debug)]
pub struct TraceNode {
    /// The span. Its ID and parent ID may differ from those that were sent.
    pub entry: SpanEntry,
    /// Number of ancestors.
    pub depth: u32,
    /// Whether the span's parent is missing or is one of its own descendants.
    pub is_orphan: bool,
}

/// Sorts spans in waterfall order: each span follows its parent, and siblings are ordered by start
/// time.
///
/// Duplicates are merged. A client span and a server span that share an ID get distinct IDs. A
/// cycle is broken at its oldest span.
pub fn arrange_as_tree(mut entries: Vec<SpanEntry>) -> Vec<TraceNode> {
    infer_missing_start_times(&mut entries);
    // Of two spans that start together, the client's is first.
    entries.sort_by(|a, b| {
        let key = |entry: &SpanEntry| {
            (
                entry.span.start_time_unix_nano,
                entry.span.kind != kind::CLIENT,
            )
        };
        key(a)
            .cmp(&key(b))
            .then_with(|| a.span.span_id.cmp(&b.span.span_id))
    });

    let mut entries = merge_duplicate_spans(entries);
    split_shared_span_ids(&mut entries);

    let indexes: HashMap<Bytes, usize> = entries
        .iter()
        .enumerate()
        .map(|(index, entry)| (entry.span.span_id.clone(), index))
        .collect();
    let parents: Vec<Option<usize>> = entries
        .iter()
        .map(|entry| indexes.get(&entry.span.parent_span_id).copied())
        .collect();

    let mut children: Vec<Vec<usize>> = vec![Vec::new(); entries.len()];
    for (index, parent) in parents.iter().enumerate() {
        if let Some(parent) = parent {
            children[*parent].push(index);
        }
    }

    let mut entries: Vec<Option<SpanEntry>> = entries.into_iter().map(Some).collect();
    let mut nodes = Vec::with_capacity(entries.len());
    let mut walk = |root: usize, entries: &mut Vec<Option<SpanEntry>>| {
        // Avoid recursion, because a trace may be as deep as it has spans.
        let mut stack = vec![(root, 0)];
        while let Some((index, depth)) = stack.pop() {
            let Some(mut entry) = entries[index].take() else {
                continue;
            };
            let is_orphan = depth == 0 && !entry.span.parent_span_id.is_empty();
            if is_orphan && parents[index].is_some() {
                // Break the cycle, or a viewer would loop forever.
                entry.span.parent_span_id.clear();
                anomalies::CYCLIC_SPANS.add(1);
            } else if is_orphan {
                anomalies::ORPHAN_SPANS.add(1);
            }
            nodes.push(TraceNode {
                is_orphan,
                entry,
                depth,
            });
            stack.extend(
                children[index]
                    .iter()
                    .rev()
                    .map(|child| (*child, depth + 1)),
            );
        }
    };

    let roots = (0..parents.len()).filter(|index| parents[*index].is_none());
    // Spans that no root reaches are in a cycle or below one.
    for index in roots.chain(0..parents.len()) {
        walk(index, &mut entries);
    }
    nodes
}

/// Infers missing start times. Zipkin libraries may omit the time of a late part of a span, or of a
/// server span that shares its client's ID.
fn infer_missing_start_times(entries: &mut [SpanEntry]) {
    let is_dated = |entry: &SpanEntry| {
        entry.span.start_time_unix_nano > 0 && entry.span.flags & INFERRED_START == 0
    };
    if entries.iter().all(is_dated) {
        return;
    }

    let mut starts = HashMap::new();
    let mut kinds = HashMap::new();
    for SpanEntry { span, resource, .. } in entries.iter().filter(|entry| is_dated(entry)) {
        starts.insert(span.span_id.clone(), span.start_time_unix_nano);
        let span_key = (span.span_id.clone(), resource.service().to_owned());
        kinds.insert(span_key, (span.kind, span.start_time_unix_nano));
    }

    for SpanEntry { span, resource, .. } in entries.iter_mut().filter(|entry| !is_dated(entry)) {
        let complete = kinds.get(&(span.span_id.clone(), resource.service().to_owned()));
        let related_start = starts
            .get(&span.span_id)
            .or(starts.get(&span.parent_span_id));
        let (kind, start) = match complete {
            Some(complete) if [kind::INTERNAL, complete.0].contains(&span.kind) => *complete,
            _ if span.start_time_unix_nano > 0 => (span.kind, span.start_time_unix_nano),
            _ => (span.kind, related_start.copied().unwrap_or(0)),
        };

        span.end_time_unix_nano = start.saturating_add(span.duration_ns());
        (span.kind, span.start_time_unix_nano) = (kind, start);
        span.flags &= !INFERRED_START;
    }
}

/// Merges duplicates and partial reports of the same span.
fn merge_duplicate_spans(entries: Vec<SpanEntry>) -> Vec<SpanEntry> {
    let mut indexes = HashMap::new();
    let mut merged = Vec::<SpanEntry>::with_capacity(entries.len());
    for entry in entries {
        let span = &entry.span;
        let service = entry.resource.service().to_owned();
        // Include the start time in the key, because a retried call may have two server spans.
        let key = (
            span.span_id.clone(),
            span.kind,
            span.start_time_unix_nano,
            service,
        );

        let index = *indexes.entry(key).or_insert(merged.len());
        let Some(SpanEntry { span, .. }) = merged.get_mut(index) else {
            merged.push(entry);
            continue;
        };

        anomalies::DUPLICATE_SPANS.add(1);
        merge_span(span, entry.span);
    }
    merged
}

/// Adds the items of `additions` that `existing` does not have, up to `limit` in total.
fn add_missing<T>(
    existing: &mut Vec<T>,
    additions: Vec<T>,
    limit: usize,
    is_same: fn(&T, &T) -> bool,
) {
    let earlier = existing.len();
    for item in additions {
        if existing.len() < limit
            && !existing[..earlier]
                .iter()
                .any(|present| is_same(present, &item))
        {
            existing.push(item);
        }
    }
}

/// Completes a span with a later report of it.
fn merge_span(span: &mut Span, later: Span) {
    span.end_time_unix_nano = span.end_time_unix_nano.max(later.end_time_unix_nano);
    if later.is_error() || span.status.as_ref().is_none_or(|status| status.code == 0) {
        span.status = later.status;
    }

    if span.name.is_empty() {
        span.name = later.name;
    }
    if span.parent_span_id.is_empty() {
        span.parent_span_id = later.parent_span_id;
    }

    add_missing(
        &mut span.attributes,
        later.attributes,
        ATTRIBUTES_MAX,
        |a, b| a.key == b.key,
    );
    add_missing(&mut span.links, later.links, EVENTS_MAX, |a, b| {
        a.span_id == b.span_id
    });
    add_missing(&mut span.events, later.events, EVENTS_MAX, |a, b| {
        (a.time_unix_nano, &a.name) == (b.time_unix_nano, &b.name)
    });
    span.events.sort_by_key(|event| event.time_unix_nano);
}

/// Splits span IDs that a client and a server share, as in SOFATracer and Zipkin. The server span
/// gets a new ID and becomes a child of the client span. The server's own child spans are moved
/// under it.
fn split_shared_span_ids(entries: &mut [SpanEntry]) {
    let clients = entries
        .iter()
        .filter(|entry| entry.span.kind == kind::CLIENT);
    let clients: HashSet<Bytes> = clients.map(|entry| entry.span.span_id.clone()).collect();
    let mut servers: HashMap<Bytes, (Bytes, String)> = HashMap::new();
    let mut attempts: HashMap<Bytes, u64> = HashMap::new();
    let mut server_ids = HashSet::new();

    for entry in &mut *entries {
        if entry.span.kind == kind::SERVER && clients.contains(&entry.span.span_id) {
            let shared = entry.span.span_id.clone();
            let number = attempts.entry(shared.clone()).or_default();
            // Derive the new ID from the old one, so that it is stable across reads.
            let id = shared.as_ref().try_into().map_or(0, u64::from_be_bytes);
            let server_id = (!id).wrapping_sub(*number).to_be_bytes();
            let server_id = Bytes::copy_from_slice(&server_id);
            *number += 1;

            server_ids.insert(server_id.clone());
            entry.span.span_id = server_id.clone();
            entry.span.parent_span_id = shared.clone();
            let server = (server_id, entry.resource.service().to_owned());
            servers.entry(shared).or_insert(server);
        }
    }

    for entry in entries {
        let Some((server_id, server)) = servers.get(&entry.span.parent_span_id) else {
            continue;
        };
        // Move only the server's spans. The client may have its own children, such as a wait for a
        // connection, and so may a proxy.
        let belongs_to_server =
            entry.resource.service() == server || entry.span.kind == kind::SERVER;
        if !server_ids.contains(&entry.span.span_id) && belongs_to_server {
            entry.span.parent_span_id = server_id.clone();
        }
    }
}

/// Summary of a trace, for lists of search results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceOverview {
    /// Service of the root span, or of the first span if the root is missing.
    pub service: String,
    /// Name of the root span.
    pub operation: String,
    /// Earliest start time, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// Latest end time, in nanoseconds since the Unix epoch.
    pub end_ns: u64,
    /// Number of spans.
    pub spans: u32,
    /// Number of failed spans.
    pub errors: u32,
    /// Number of spans whose parent is missing.
    pub orphans: u32,
    /// Number of spans and of errors, by service.
    pub services: BTreeMap<String, (u32, u32)>,
}

/// Summarizes a trace that [`arrange_as_tree`] has sorted.
pub fn summarize_trace(nodes: &[TraceNode]) -> TraceOverview {
    let mut summary = TraceOverview {
        start_ns: u64::MAX,
        ..TraceOverview::default()
    };

    // Prefer a real root to a span whose parent is missing.
    let root = nodes
        .iter()
        .find(|node| node.depth == 0 && !node.is_orphan)
        .or(nodes.first());
    if let Some(root) = root {
        root.entry
            .resource
            .service()
            .clone_into(&mut summary.service);
        summary.operation.clone_from(&root.entry.span.name);
    }

    for node in nodes {
        let span = &node.entry.span;
        let is_error = u32::from(span.is_error());
        summary.start_ns = summary.start_ns.min(span.start_time_unix_nano);
        summary.end_ns = summary.end_ns.max(span.end_time_unix_nano);
        summary.spans += 1;
        summary.errors += is_error;
        summary.orphans += u32::from(node.is_orphan);
        let service = summary
            .services
            .entry(node.entry.resource.service().to_owned())
            .or_default();
        *service = (service.0 + 1, service.1 + is_error);
    }

    summary
}

/// Returns the lower-case name of an OTLP span kind.
pub fn kind_name(kind: i32) -> &'static str {
    match kind {
        kind::SERVER => "server",
        kind::CLIENT => "client",
        kind::PRODUCER => "producer",
        kind::CONSUMER => "consumer",
        _ => "internal",
    }
}

/// Formats an attribute value for display.
pub fn value_to_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Int(int) => int.to_string(),
        Value::Double(double) => double.to_string(),
        Value::Bytes(bytes) => to_hex(bytes),
        Value::Array(_) | Value::List(_) => value_to_json(value).to_string(),
    }
}

/// Converts an attribute value to plain JSON.
pub fn value_to_json(value: &Value) -> serde_json::Value {
    let any = |any: &diwan_wire_otlp::AnyValue| {
        any.value
            .as_ref()
            .map_or(serde_json::Value::Null, value_to_json)
    };
    match value {
        Value::String(text) => text.as_str().into(),
        Value::Bool(flag) => (*flag).into(),
        Value::Int(int) => (*int).into(),
        Value::Double(double) if double.is_finite() => (*double).into(),
        // JSON has no such numbers. These are the spellings of Go, and so of Jaeger.
        Value::Double(double) if double.is_nan() => "NaN".into(),
        Value::Double(double) => if *double > 0.0 { "+Inf" } else { "-Inf" }.into(),
        Value::Bytes(bytes) => to_hex(bytes).into(),
        Value::Array(array) => array.values.iter().map(any).collect(),
        Value::List(list) => {
            let pairs = list.values.iter().map(|attribute| {
                (
                    attribute.key.clone(),
                    attribute
                        .value()
                        .map_or(serde_json::Value::Null, value_to_json),
                )
            });
            serde_json::Value::Object(pairs.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use diwan_wire_otlp::{KeyValue, Resource};

    use super::*;

    fn sample_entry(service: &str, kind: i32, id: u8, parent: u8, start: u64) -> SpanEntry {
        let id_of = |id: u8| {
            if id == 0 {
                Bytes::new()
            } else {
                vec![id; 8].into()
            }
        };
        SpanEntry {
            resource: Arc::new(Resource::new(vec![KeyValue::text("service.name", service)])),
            scope: Arc::default(),
            span: Span {
                span_id: id_of(id),
                parent_span_id: id_of(parent),
                name: format!("{service}{id}"),
                kind,
                start_time_unix_nano: start,
                ..Span::default()
            },
        }
    }

    /// Renders the arranged trace as span names, each prefixed with one dot per level.
    fn render_tree(entries: Vec<SpanEntry>) -> String {
        let lines = arrange_as_tree(entries).into_iter().map(|node| {
            let mark = if node.is_orphan { "?" } else { "" };
            format!(
                "{}{mark}{}",
                ".".repeat(node.depth as usize),
                node.entry.span.name
            )
        });
        lines.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn shared_span_id_is_split_into_client_and_server_spans() {
        let entries = vec![
            sample_entry("shop", kind::INTERNAL, 1, 0, 0),
            sample_entry("bank", kind::SERVER, 2, 1, 2),
            sample_entry("shop", kind::CLIENT, 2, 1, 1),
            sample_entry("bank", kind::CLIENT, 3, 2, 3),
            sample_entry("shop", kind::INTERNAL, 4, 2, 4),
            sample_entry("mesh", kind::INTERNAL, 5, 2, 5),
            // A retry of the call.
            sample_entry("bank", kind::SERVER, 2, 1, 9),
            // A duplicate of an earlier span.
            sample_entry("shop", kind::CLIENT, 2, 1, 1),
        ];
        assert_eq!(
            render_tree(entries),
            "shop1 .shop2 ..bank2 ...bank3 ..shop4 ..mesh5 ..bank2"
        );
    }

    #[test]
    fn orphans_and_cycles_are_shown_as_roots() {
        let entries = vec![
            sample_entry("a", kind::INTERNAL, 1, 9, 5),
            sample_entry("a", kind::INTERNAL, 2, 4, 1),
            sample_entry("a", kind::INTERNAL, 3, 2, 2),
            sample_entry("a", kind::INTERNAL, 4, 3, 3),
            sample_entry("a", kind::INTERNAL, 5, 5, 4),
        ];

        let roots = arrange_as_tree(entries.clone())
            .into_iter()
            .filter(|node| node.depth == 0);
        let parents: Vec<usize> = roots
            .map(|node| node.entry.span.parent_span_id.len())
            .collect();
        assert_eq!(parents, [8, 0, 0]);
        assert!(anomalies::CYCLIC_SPANS.get() >= 2 && anomalies::ORPHAN_SPANS.get() >= 1);
        assert_eq!(render_tree(entries), "?a1 ?a2 .a3 ..a4 ?a5");
    }

    #[test]
    fn very_deep_trace_is_arranged_without_recursion() {
        let numbered = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
        let entries = (1..=100_000).map(|number| {
            let mut entry = sample_entry("a", kind::INTERNAL, 1, 0, number);
            entry.span.span_id = numbered(number);
            entry.span.parent_span_id = numbered(number - 1);
            entry
        });
        let nodes = arrange_as_tree(entries.collect());
        assert_eq!(nodes.last().unwrap().depth, 99_999);
    }
}
