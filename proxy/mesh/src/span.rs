//! Tracing of proxied requests. Each request gets a child span of its caller's span. The trace
//! context is forwarded unchanged, so the host's spans are siblings of the proxy's span.

use std::sync::Arc;

use diwan_app_trace::{ERROR_MESSAGE, Ended, Kind, ResultCode, SpanContext, Tracer};
use diwan_core_call::{Outcome, Record};
use diwan_core_random::random;

use crate::failure::Failure;
use crate::request::Request;

/// Lowest child number of the proxy's spans. It avoids the host's calls, which are numbered from 1
/// under the same parent.
const CHILD_NUMBER_MIN: u32 = 1_000_000;

/// Returns a random child number, so that several proxies or requests under one span are unlikely
/// to collide.
fn random_child_number() -> u32 {
    CHILD_NUMBER_MIN + random() as u32 % 1_000_000_000
}

/// Returns a span for a request, or `None` if it has no trace context or tracing is disabled.
pub(crate) fn start_for_request(request: &impl Request) -> Option<Arc<SpanContext>> {
    if !Tracer::global().is_on() {
        return None;
    }

    let headers = request.headers();
    let headers = headers
        .iter()
        .map(|(key, value)| (key.as_bytes(), value.as_bytes()));
    let attachment = || SpanContext::from_text(&request.header(SpanContext::DUBBO_ATTACHMENT)?);
    // Dubbo's attachments are not among the headers.
    let w3c = || {
        let parent = request.header("traceparent")?;
        SpanContext::from_http(|name| (name == "traceparent").then_some(&*parent))
    };

    let parent_context = SpanContext::from_any_entries(headers)
        .or_else(attachment)
        .or_else(w3c)?;
    Some(
        parent_context
            .after_children(random_child_number())
            .child()
            .shared(),
    )
}

/// Finishes a request's span. `failure` is set if the proxy generated the response, and `service`
/// is the label of its metrics.
pub(crate) fn finish_span(
    context: Arc<SpanContext>,
    [service, name]: [&str; 2],
    record: Record,
    failure: Option<&Failure>,
) {
    if let Some(failure) = failure {
        context.set(ERROR_MESSAGE, failure.text.to_string());
    }

    Tracer::global().ended(Ended {
        context,
        kind: Kind::Internal,
        method: name.into(),
        service: service.into(),
        record,
        result: match record.outcome {
            Outcome::Done => ResultCode::Success,
            Outcome::Failed | Outcome::Refused => ResultCode::RpcError,
        },
        remote: None,
    });
}
