//! Validation and size limits for incoming spans.

use diwan_wire_otlp::{AnyValue, InstrumentationScope, KeyValue, Resource, Span, Value};
use prost::Message as _;

pub(crate) const ATTRIBUTES_MAX: usize = 256;
pub(crate) const EVENTS_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Maximum total size of the attributes of a resource, scope, event or link. Resources and scopes
/// are repeated in every block that holds one of their spans.
const ATTRIBUTES_BYTES_MAX: usize = 256 << 10;
/// Maximum nesting depth of attribute values. A value is nested more deeply in a block than in its
/// request and must still be decodable there.
const DEPTH_MAX: usize = 16;

/// Spans of a request that were rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejections {
    /// Number of rejected spans.
    pub spans: u64,
    /// Reason why the first span was rejected.
    pub reason: String,
}

/// Returns the reason for rejecting a span with these IDs, or `None` if they are valid.
pub(super) fn invalid_id_reason(trace: &[u8], span: &[u8]) -> Option<&'static str> {
    let is_id = |id: &[u8], length| id.len() == length && id.iter().any(|byte| *byte != 0);
    match () {
        () if !is_id(trace, 16) => Some("the trace ID must be 16 bytes long and not all zeros"),
        () if !is_id(span, 8) => Some("the span ID must be 8 bytes long and not all zeros"),
        () => None,
    }
}

/// Truncates the parts of a span that exceed a limit, except its own attributes. Returns the number
/// of dropped or truncated items.
pub(super) fn apply_span_limits(span: &mut Span) -> u64 {
    let events = span.events.len().saturating_sub(EVENTS_MAX);
    span.events.truncate(EVENTS_MAX);
    let links = span.links.len().saturating_sub(EVENTS_MAX);
    span.links.truncate(EVENTS_MAX);

    let add = |count: &mut u32, dropped: usize| *count = count.saturating_add(dropped as u32);
    add(&mut span.dropped_events_count, events);
    add(&mut span.dropped_links_count, links);

    let mut shortened = (events + links) as u64;
    for event in &mut span.events {
        shortened += shorten_attributes(&mut event.attributes) + truncate_text(&mut event.name);
    }
    for link in &mut span.links {
        shortened +=
            shorten_attributes(&mut link.attributes) + truncate_text(&mut link.trace_state);
    }
    if let Some(status) = &mut span.status {
        shortened += truncate_text(&mut status.message);
    }

    shortened + truncate_text(&mut span.trace_state)
}

pub(super) fn shorten_resource(resource: &mut Resource) -> u64 {
    let entities = &mut resource.entity_refs;
    let is_too_large = entities
        .iter()
        .map(|entity| entity.encoded_len() + 1)
        .sum::<usize>()
        > TEXT_BYTES_MAX;
    if is_too_large {
        entities.clear();
    }
    let shortened = shorten_attributes(&mut resource.attributes)
        + truncate_text(&mut resource.stored_schema_url);
    shortened + u64::from(is_too_large)
}

pub(super) fn shorten_scope(scope: &mut InstrumentationScope) -> u64 {
    let strings = [
        &mut scope.name,
        &mut scope.version,
        &mut scope.stored_schema_url,
    ];
    strings.map(truncate_text).iter().sum::<u64>() + shorten_attributes(&mut scope.attributes)
}

/// Applies the limits to a list of attributes. Returns the number of dropped or truncated items.
fn shorten_attributes(attributes: &mut Vec<KeyValue>) -> u64 {
    let count = attributes.len();
    attributes.truncate(ATTRIBUTES_MAX);
    let shortened: u64 = attributes.iter_mut().map(shorten_attribute).sum();
    let mut remaining_bytes = ATTRIBUTES_BYTES_MAX;
    attributes.retain(|attribute| {
        let after = remaining_bytes.checked_sub(attribute.encoded_len());
        remaining_bytes = after.unwrap_or(remaining_bytes);
        after.is_some()
    });
    shortened + (count - attributes.len()) as u64
}

/// Returns the nesting depth of a value.
fn nesting_depth(value: &Value) -> usize {
    let deepest = match value {
        Value::Array(array) => array
            .values
            .iter()
            .flat_map(|any| &any.value)
            .map(nesting_depth)
            .max(),
        Value::List(list) => list
            .values
            .iter()
            .filter_map(KeyValue::value)
            .map(nesting_depth)
            .max(),
        _ => return 0,
    };

    1 + deepest.unwrap_or(0)
}

/// Truncates the key and value of an attribute. Returns how many of the two were too long.
pub(super) fn shorten_attribute(attribute: &mut KeyValue) -> u64 {
    let length = attribute.value.as_ref().map_or(0, AnyValue::encoded_len);
    let value = match attribute.value.as_mut().and_then(|any| any.value.as_mut()) {
        Some(Value::String(text)) => truncate_text(text),
        Some(value) if length > TEXT_BYTES_MAX || nesting_depth(value) > DEPTH_MAX => {
            *value = Value::String("(left out: too large)".to_owned());
            1
        }
        _ => 0,
    };
    truncate_text(&mut attribute.key) + value
}

pub(super) fn truncate_text(text: &mut String) -> u64 {
    if text.len() <= TEXT_BYTES_MAX {
        return 0;
    }
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    1
}

pub(super) fn text_prefix(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
