//! Decoded spans of one request, with shared names and attributes stored once.
//!
//! The decoder avoids allocating a string for every attribute of every span, which would dominate
//! the cost of ingestion.

use std::collections::HashMap;

use bytes::Bytes;
use diwan_wire_otlp::{
    ElementBudget, ExportTraceServiceRequest, Field, Fields, InstrumentationScope, KeyValue,
    MessageType, Resource, ResourceSpans, Span, status,
};
use foldhash::quality::RandomState;
use prost::Message as _;

use super::TraceId;
use super::limits::{
    ATTRIBUTES_MAX, Rejections, apply_span_limits, invalid_id_reason, shorten_attribute,
    shorten_resource, text_prefix,
};

pub(super) type SpanId = [u8; 8];

/// The accepted spans of a request, and a summary of the rejected ones.
#[derive(Clone, Debug, Default)]
pub struct SpanBatch {
    pub(super) resources: Vec<Resource>,
    /// Origins of spans, as an index into `resources` and an instrumentation scope.
    pub(super) sources: Vec<(usize, InstrumentationScope)>,
    pub(super) names: Vec<String>,
    pub(super) pairs: Vec<KeyValue>,
    pub(super) spans: Vec<BatchSpan>,
    /// Indexes into `pairs` for all spans, concatenated in span order.
    pub(super) attributes: Vec<u32>,
    /// Size of the encoded request, in bytes.
    pub(super) bytes: u64,
    /// The encoded request, until it has been taken for forwarding.
    pub(crate) request: Bytes,
    pub(super) shortened: u64,
    pub(super) rejections: Rejections,
}

/// A span in a batch. Rarely used fields are in `rest`.
#[derive(Clone, Debug)]
pub(super) struct BatchSpan {
    pub(super) trace: TraceId,
    pub(super) id: SpanId,
    pub(super) parent: Option<SpanId>,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) kind: i32,
    pub(super) status: i32,
    pub(super) flags: u32,
    /// Index into the batch's `sources`. Likewise, `name` is an index into its `names`.
    pub(super) source: u32,
    pub(super) name: u32,
    /// Number of entries in the batch's `attributes` that belong to this span.
    pub(super) attributes: u32,
    pub(super) rest: Option<Box<Span>>,
}

impl BatchSpan {
    pub(crate) fn duration_ns(&self) -> u64 {
        self.end.saturating_sub(self.start)
    }
}

/// The fields of a span that call statistics need.
pub(crate) struct CallSpan<'b> {
    pub(crate) trace: &'b TraceId,
    pub(crate) kind: i32,
    pub(crate) is_root: bool,
    pub(crate) is_error: bool,
    pub(crate) end: u64,
    pub(crate) duration_ns: u64,
}

impl SpanBatch {
    /// Decodes an OTLP request in the protobuf encoding.
    ///
    /// # Errors
    ///
    /// Returns an error if `request` is not a valid OTLP request.
    pub fn from_protobuf(request: &Bytes) -> Result<Self, diwan_wire_otlp::Error> {
        if let Some(batch) = FastDecoder::default().decode_request(request) {
            return Ok(Self {
                request: request.clone(),
                ..batch
            });
        }
        // Fall back to the general decoder for unusual input. It also produces the error message.
        let request = diwan_wire_otlp::read_protobuf(request.clone())?;
        Ok(Self::new(request.resource_spans))
    }

    /// Creates a batch from spans that are already decoded.
    pub fn new(resource_spans: Vec<ResourceSpans>) -> Self {
        let request = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        let reader = FastDecoder {
            budget: ElementBudget::UNLIMITED,
            ..FastDecoder::default()
        };
        let batch = reader.decode_request(&request).unwrap_or_default();
        Self {
            request: request.into(),
            ..batch
        }
    }

    /// Returns whether the batch has no valid span.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns each resource with its spans.
    pub(crate) fn calls_by_resource(&self) -> impl Iterator<Item = (&Resource, Vec<CallSpan<'_>>)> {
        let mut rest = &self.spans[..];
        std::iter::from_fn(move || {
            let resource_of = |span: &BatchSpan| self.sources[span.source as usize].0;
            let resource = resource_of(rest.first()?);
            let length = rest.partition_point(|span| resource_of(span) == resource);
            let (resource_spans, remaining) = rest.split_at(length);
            rest = remaining;

            let calls = resource_spans.iter().map(|span| CallSpan {
                trace: &span.trace,
                kind: span.kind,
                is_root: span.parent.is_none(),
                is_error: span.status == status::ERROR,
                end: span.end,
                duration_ns: span.duration_ns(),
            });
            Some((&self.resources[resource], calls.collect()))
        })
    }
}

/// Map from the encoded form of a value to its index in the batch.
type IndexByEncoding<'b> = HashMap<&'b [u8], u32, RandomState>;

#[derive(Default)]
struct FastDecoder<'b> {
    batch: SpanBatch,
    budget: ElementBudget,
    names: IndexByEncoding<'b>,
    pairs: IndexByEncoding<'b>,
    /// Number of truncated strings in each attribute pair.
    truncation_counts: Vec<u32>,
}

/// The optional field 1 of a message, its repeated field 2 and its schema URL.
type ContainerFields<'b> = (&'b [u8], Vec<&'b [u8]>, &'b str);

fn read_container<'b>(
    message: &'b [u8],
    budget: &mut ElementBudget,
) -> Option<ContainerFields<'b>> {
    let mut first_field = None;
    let mut list = Vec::new();
    let mut schema_url = "";
    for field in Fields(message) {
        match field? {
            (1, Field::Bytes(bytes)) if first_field.is_none() => first_field = Some(bytes),
            (2, Field::Bytes(bytes)) => {
                budget.count_span().ok()?;
                list.push(bytes);
            }
            (3, Field::Bytes(bytes)) => schema_url = str::from_utf8(bytes).ok()?,
            (1..=3, _) => return None,
            _ => {}
        }
    }
    Some((first_field.unwrap_or_default(), list, schema_url))
}

/// Fast decoder. Field numbers are those of the messages in `diwan_otlp`. `None` means that the
/// input needs the general decoder, not that it is invalid.
impl<'b> FastDecoder<'b> {
    fn decode_request(mut self, request: &'b [u8]) -> Option<SpanBatch> {
        self.batch.bytes = request.len() as u64;
        for field in Fields(request) {
            let (1, Field::Bytes(spans)) = field? else {
                return None;
            };

            self.budget.count_span().ok()?;
            let (resource, scopes, schema_url) = read_container(spans, &mut self.budget)?;
            self.budget
                .count_message(MessageType::Resource, resource)
                .ok()?;
            let mut resource = Resource::decode(resource).ok()?;
            schema_url.clone_into(&mut resource.stored_schema_url);
            self.batch.shortened += shorten_resource(&mut resource);
            self.batch.resources.push(resource);

            for spans in scopes {
                let (scope, spans, schema_url) = read_container(spans, &mut self.budget)?;
                self.budget.count_message(MessageType::Scope, scope).ok()?;
                let mut scope = InstrumentationScope::decode(scope).ok()?;
                schema_url.clone_into(&mut scope.stored_schema_url);
                self.batch.shortened += super::limits::shorten_scope(&mut scope);
                self.batch
                    .sources
                    .push((self.batch.resources.len() - 1, scope));
                spans
                    .into_iter()
                    .try_for_each(|span| self.decode_span(span))?;
            }
        }

        Some(self.batch)
    }

    /// Adds one OTLP span to the batch. Returns `None` if it needs the general decoder.
    fn decode_span(&mut self, bytes: &'b [u8]) -> Option<()> {
        let (mut trace, mut id, mut parent, mut name): (&[u8], &[u8], &[u8], &[u8]) =
            Default::default();
        let mut span = BatchSpan {
            trace: TraceId::default(),
            id: SpanId::default(),
            parent: None,
            start: 0,
            end: 0,
            kind: 0,
            status: 0,
            flags: 0,
            source: self.batch.sources.len() as u32 - 1,
            name: 0,
            attributes: 0,
            rest: None,
        };

        let first_attribute = self.batch.attributes.len();
        let mut has_status = false;
        let mut has_uncommon_fields = false;
        let mut truncation_count = 0;
        // The numbers are those of the fields of OTLP's `Span`.
        for field in Fields(bytes) {
            match field? {
                (1, Field::Bytes(bytes)) => trace = bytes,
                (2, Field::Bytes(bytes)) => id = bytes,
                (4, Field::Bytes(bytes)) => parent = bytes,
                (5, Field::Bytes(bytes)) => name = bytes,
                (6, Field::Varint(kind)) => span.kind = kind as i32,
                (7, Field::Fixed64(time)) => span.start = time,
                (8, Field::Fixed64(time)) => span.end = time,
                (9, Field::Bytes(bytes)) => {
                    let pair = self.intern_pair(bytes)?;
                    truncation_count += self.truncation_counts[pair as usize];
                    self.batch.attributes.push(pair);
                }
                (15, Field::Bytes(bytes)) if !has_status => {
                    has_status = true;
                    for field in Fields(bytes) {
                        // Field 2 of a status is its message, and field 3 its code.
                        match field? {
                            (2, Field::Bytes(message)) => {
                                has_uncommon_fields |= !message.is_empty()
                            }
                            (3, Field::Varint(code)) => span.status = code as i32,
                            (2 | 3, _) => return None,
                            _ => {}
                        }
                    }
                }
                (16, Field::Fixed32(flags)) => span.flags = flags,
                // Trace state, events, links and the sender's counts of dropped items.
                (3 | 11 | 13, Field::Bytes(_)) | (10 | 12 | 14, Field::Varint(_)) => {
                    has_uncommon_fields = true;
                }
                // A known field has an unexpected wire type, or the status is repeated.
                (1..=16, _) => return None,
                _ => {}
            }
        }

        let count = self.batch.attributes.len() - first_attribute;
        self.batch
            .attributes
            .truncate(first_attribute + ATTRIBUTES_MAX);
        let dropped_count =
            (count.saturating_sub(ATTRIBUTES_MAX) + truncation_count as usize) as u32;

        // Few spans have the other fields, so only those are decoded a second time, in full.
        if has_uncommon_fields || dropped_count > 0 {
            self.budget.count_message(MessageType::Span, bytes).ok()?;
            let mut full_span = Span::decode(bytes).ok()?;
            // The attributes are already stored in the batch.
            full_span.attributes.clear();
            self.batch.shortened += apply_span_limits(&mut full_span);
            full_span.dropped_attributes_count = full_span
                .dropped_attributes_count
                .saturating_add(dropped_count);
            self.batch.shortened += u64::from(dropped_count);
            span.rest = uncommon_fields(full_span);
        }

        span.name = self.intern_name(name)?;
        // A span with an invalid ID is rejected alone. The first one gives the reason.
        match invalid_id_reason(trace, id) {
            None => {
                span.trace = trace.try_into().unwrap_or_default();
                span.id = id.try_into().unwrap_or_default();
                // An all-zero parent ID means that there is no parent.
                let parent = parent.try_into().ok();
                span.parent = parent.filter(|parent| *parent != SpanId::default());
                span.attributes = (self.batch.attributes.len() - first_attribute) as u32;
                self.batch.spans.push(span);
            }
            Some(reason) => {
                self.batch.attributes.truncate(first_attribute);
                let rejections = &mut self.batch.rejections;
                if rejections.spans == 0 {
                    let name = &self.batch.names[span.name as usize];
                    rejections.reason = format!("span {:?}: {reason}", text_prefix(name, 100));
                }
                rejections.spans += 1;
            }
        }

        Some(())
    }

    fn intern_name(&mut self, bytes: &'b [u8]) -> Option<u32> {
        if let Some(index) = self.names.get(bytes) {
            return Some(*index);
        }
        let mut name = String::from_utf8(bytes.to_vec()).ok()?;
        self.batch.shortened += super::limits::truncate_text(&mut name);
        self.batch.names.push(name);
        let index = self.batch.names.len() as u32 - 1;
        self.names.insert(bytes, index);
        Some(index)
    }

    fn intern_pair(&mut self, bytes: &'b [u8]) -> Option<u32> {
        if let Some(index) = self.pairs.get(bytes) {
            return Some(*index);
        }
        self.budget
            .count_message(MessageType::KeyValue, bytes)
            .ok()?;
        let mut pair = KeyValue::decode(bytes).ok()?;
        self.truncation_counts
            .push(shorten_attribute(&mut pair) as u32);
        self.batch.pairs.push(pair);
        let index = self.batch.pairs.len() as u32 - 1;
        self.pairs.insert(bytes, index);
        Some(index)
    }
}

/// Returns the fields of a span that have no column, or `None` if they are all empty.
pub(super) fn uncommon_fields(span: Span) -> Option<Box<Span>> {
    let rest = Span {
        trace_id: Bytes::new(),
        span_id: Bytes::new(),
        parent_span_id: Bytes::new(),
        name: String::new(),
        kind: 0,
        start_time_unix_nano: 0,
        end_time_unix_nano: 0,
        attributes: Vec::new(),
        flags: 0,
        status: span.status.filter(|status| !status.message.is_empty()),
        ..span
    };
    (rest != Span::default()).then(|| Box::new(rest))
}

/// Checks that the fast decoder agrees with the general decoder on `data`.
pub(crate) fn fuzz_batches(data: &[u8]) {
    let Some(batch) = FastDecoder::default().decode_request(data) else {
        return;
    };

    if let Ok(request) = ExportTraceServiceRequest::decode(data) {
        let scopes = request
            .resource_spans
            .iter()
            .flat_map(|resource_spans| &resource_spans.scope_spans);
        let spans: usize = scopes.map(|scope| scope.spans.len()).sum();
        assert_eq!(
            batch.spans.len() as u64 + batch.rejections.spans,
            spans as u64
        );
        let reencoded = SpanBatch::new(request.resource_spans);
        assert_eq!(batch.spans.len(), reencoded.spans.len());
        assert_eq!(batch.attributes.len(), reencoded.attributes.len());
    }
}

#[cfg(test)]
mod tests {
    use diwan_wire_otlp::{Event, Value};

    use super::*;

    #[test]
    fn shared_values_are_interned_and_unusual_input_uses_the_general_decoder() {
        let span = |id: u8| Span {
            trace_id: vec![1; 16].into(),
            span_id: vec![id; 8].into(),
            name: "pay".into(),
            attributes: vec![
                KeyValue::text("same", "x"),
                KeyValue::new("id", Value::Int(id.into())),
            ],
            ..Span::default()
        };

        let mut spans: Vec<Span> = (0..5).map(span).collect();
        spans[4].events.push(Event::default());
        let request = ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans::new(Resource::default(), spans)],
        };

        let bytes = request.encode_to_vec();
        let batch = SpanBatch::from_protobuf(&bytes.clone().into()).unwrap();
        assert_eq!((batch.spans.len(), batch.rejections.spans), (4, 1));
        assert_eq!((batch.names.len(), batch.pairs.len()), (1, 6));
        assert_eq!(batch.attributes, [0, 2, 0, 3, 0, 4, 0, 5]);
        let events = batch.spans[3].rest.as_ref().map(|rest| rest.events.len());
        assert_eq!(events, Some(1));

        // A message split into two parts is merged, and an unknown field is skipped.
        let resource = Resource::new(vec![KeyValue::text("service.name", "shop")]);
        let part = ResourceSpans {
            resource: Some(resource),
            ..ResourceSpans::default()
        };
        let mut parts = [part.encode_to_vec(), part.encode_to_vec()].concat();
        parts.extend([0xa0, 0x06, 0x01]);
        let mut unusual = vec![0x0a, parts.len() as u8];
        unusual.extend(parts);
        assert!(FastDecoder::default().decode_request(&unusual).is_none());
        assert!(SpanBatch::from_protobuf(&unusual.into()).is_ok());

        for end in 0..bytes.len() {
            let truncated_request = Bytes::copy_from_slice(&bytes[..end]);
            let is_valid = diwan_wire_otlp::read_protobuf(truncated_request.clone()).is_ok();
            assert_eq!(
                SpanBatch::from_protobuf(&truncated_request).is_ok(),
                is_valid,
                "{end}"
            );
        }
    }
}
