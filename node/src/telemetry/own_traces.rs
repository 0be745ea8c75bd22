//! Connects the roles to the SDK's tracer.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use diwan_app_trace::{ERROR_MESSAGE, Ended, Kind, Options, ResultCode, SpanContext, Tracer};
use diwan_core_call::{Outcome, Record};
use diwan_service_role::{AttributeValue, FinishedSpan, OwnTraces};

const NS_PER_MS: u64 = 1_000_000;

pub(crate) struct GlobalTracer;

impl OwnTraces for GlobalTracer {
    fn set_token(&self, token: &str) {
        diwan_app_trace::set_token(token);
    }

    fn connect(&self, mut address: SocketAddr) {
        if address.ip().is_unspecified() {
            address.set_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
        }
        if let Err(error) = Tracer::global().connect(Options::new(address.to_string(), "diwan")) {
            tracing::warn!(%error, "failed to start tracing of the node's own calls");
        }
    }

    fn is_on(&self) -> bool {
        Tracer::global().is_on()
    }

    fn record(&self, span: FinishedSpan) {
        let header = |name: &str| (name == "traceparent").then_some(&*span.traceparent);
        let context = SpanContext::from_http(header).unwrap_or_default();

        for (key, value) in span.attributes {
            match value {
                AttributeValue::Integer(value) => context.set(key, value),
                AttributeValue::Text(value) => context.set(key, value),
            }
        }
        if let Some(message) = span.error_message {
            context.set(ERROR_MESSAGE, message);
        }

        let (outcome, result) = if span.failed {
            (Outcome::Failed, ResultCode::Exception)
        } else {
            (Outcome::Done, ResultCode::Success)
        };
        Tracer::global().ended(Ended {
            context: Arc::new(context),
            kind: Kind::Internal,
            service: span.name.clone(),
            method: span.name,
            record: Record {
                began_ns: span.start_ms * NS_PER_MS,
                ended_ns: span.end_ms * NS_PER_MS,
                outcome,
            },
            result,
            remote: None,
        });
    }
}
