//! Conversion of spans to OTLP.

use bytes::Bytes;
use diwan_core_call::Outcome;
use diwan_wire_otlp::{
    ExportTraceServiceRequest, KeyValue, Resource, ResourceSpans, Span, Status, Value, kind, status,
};

use crate::AttributeValue;
use crate::attributes::to_key_value;
use crate::context::ERROR_MESSAGE;
use crate::tracer::{Ended, Kind};

/// Returns the OTLP resource that describes this process.
pub(crate) fn process_resource(application: &str) -> Resource {
    Resource::new(vec![
        KeyValue::text("service.name", application),
        KeyValue::new("process.pid", Value::Int(std::process::id().into())),
        KeyValue::text("telemetry.sdk.name", "diwan"),
    ])
}

/// Builds an OTLP export request from one process's spans.
pub(crate) fn export_request<'e>(
    resource: &Resource,
    ended: impl Iterator<Item = &'e Ended>,
) -> ExportTraceServiceRequest {
    let spans = ended.map(to_otlp_span).collect();
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans::new(resource.clone(), spans)],
    }
}

/// Converts an ended span to its OTLP form.
fn to_otlp_span(ended: &Ended) -> Span {
    let context = &ended.context;
    let method = ended.method_name();

    let mut attributes = vec![
        // Keep SOFATracer's IDs, for correlation with other logs.
        KeyValue::text("sofa.trace.id", context.trace()),
        KeyValue::text("sofa.span.id", context.span()),
    ];
    if ended.kind != Kind::Internal {
        attributes.extend([
            KeyValue::text("rpc.system", "sofarpc"),
            KeyValue::text("rpc.service", &*ended.service),
            KeyValue::text("rpc.method", method),
            KeyValue::text("result.code", ended.result.as_str()),
        ]);
    }
    attributes.extend(
        ended
            .remote
            .map(|addr| KeyValue::text("network.peer.address", addr.to_string())),
    );

    // Add the application's attributes. One of them may hold the message of a failed span.
    let span_attributes = context.attributes();
    attributes.extend(span_attributes.iter().map(to_key_value));
    let error_message = span_attributes.iter().find_map(|(key, value)| match value {
        AttributeValue::Text(text) if key == ERROR_MESSAGE => Some(text.clone().into_owned()),
        _ => None,
    });
    drop(span_attributes);

    if context.is_load_test() {
        attributes.push(KeyValue::new("sofa.load_test", Value::Bool(true)));
    }
    let message = match ended.record.outcome {
        Outcome::Done => None,
        Outcome::Failed => Some(error_message.unwrap_or_else(|| "failed".to_owned())),
        Outcome::Refused => Some("blocked by a rate limit or a circuit breaker".to_owned()),
    };

    Span {
        trace_id: Bytes::copy_from_slice(&context.trace_bytes()),
        span_id: Bytes::copy_from_slice(&context.span_bytes()),
        parent_span_id: context
            .parent_bytes()
            .map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id)),
        name: method.to_owned(),
        kind: match ended.kind {
            Kind::Client => kind::CLIENT,
            Kind::Server => kind::SERVER,
            Kind::Internal if context.is_request() => kind::SERVER,
            Kind::Internal => kind::INTERNAL,
        },
        start_time_unix_nano: ended.record.began_ns,
        end_time_unix_nano: ended.record.ended_ns,
        attributes,
        status: message.map(|message| Status {
            message,
            code: status::ERROR,
        }),
        ..Span::default()
    }
}
