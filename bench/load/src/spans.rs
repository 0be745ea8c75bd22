//! Generates benchmark spans like those that OpenTelemetry's libraries send.

use std::ops::Range;

use diwan_wire_otlp::{
    ExportTraceServiceRequest, KeyValue, Resource, ResourceSpans, Span, Value, kind,
};

/// The services that every trace passes through.
pub const SERVICES: [&str; 5] = ["gateway", "shop", "stock", "bank", "ledger"];

/// Derives a trace ID deterministically from `number`.
pub fn trace_id(number: u64) -> [u8; 16] {
    let mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (u128::from(mixed) << 64 | u128::from(mixed.rotate_left(32) ^ number)).to_be_bytes()
}

/// Builds an export request for `traces`, which start at `now`. Each trace has one span with 8
/// attributes per service.
pub fn export_request(traces: Range<u64>, now: u64) -> ExportTraceServiceRequest {
    let resource_spans_for = |service_index: usize, service: &str| {
        let spans = traces
            .clone()
            .map(|trace| build_span(trace, service_index as u64, now));
        ResourceSpans::new(
            Resource::new(vec![
                KeyValue::text("service.name", service),
                KeyValue::text("host.name", "a"),
            ]),
            spans.collect(),
        )
    };

    let services = SERVICES.iter().enumerate();
    ExportTraceServiceRequest {
        resource_spans: services
            .map(|(service_index, service)| resource_spans_for(service_index, service))
            .collect(),
    }
}

fn build_span(trace: u64, service_index: u64, now: u64) -> Span {
    let id = |service_index: u64| {
        let id = (trace * 8 + service_index + 1).wrapping_mul(0xd6e8_feb8_6659_fd93);
        id.to_be_bytes().to_vec()
    };
    let duration_ns = 1_000_000 * (SERVICES.len() as u64 - service_index) + trace % 100_000;

    Span {
        trace_id: trace_id(trace).to_vec().into(),
        span_id: id(service_index).into(),
        parent_span_id: match service_index {
            0 => Vec::new().into(),
            service_index => id(service_index - 1).into(),
        },
        name: ["POST /orders", "order", "take", "pay", "book"][service_index as usize].to_owned(),
        kind: kind::SERVER,
        start_time_unix_nano: now + service_index * 100_000,
        end_time_unix_nano: now + service_index * 100_000 + duration_ns,
        attributes: vec![
            KeyValue::text("rpc.system", "sofarpc"),
            KeyValue::text("rpc.service", "com.x.Orders:1.0"),
            KeyValue::text("network.peer.address", format!("10.0.0.{}", trace % 50)),
            KeyValue::new("network.peer.port", Value::Int((trace % 500) as i64)),
            KeyValue::text("http.route", "/orders/{id}"),
            KeyValue::new("http.response.status_code", Value::Int(200)),
            KeyValue::new("amount", Value::Int((trace % 1_000) as i64)),
            KeyValue::text("customer", format!("C{}", trace % 10_000)),
        ],
        ..Span::default()
    }
}
