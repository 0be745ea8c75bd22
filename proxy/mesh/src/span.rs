//! The proxy in the traces of others: a span for each request that it passes on, below that of its caller. What the host gets is as the caller
//! sent it, so its spans stand beside this one.

use std::sync::Arc;

use diwan_call::{Outcome, Record};
use diwan_random::random;
use diwan_trace::{ERROR_MESSAGE, Ended, Kind, ResultCode, SpanContext, Tracer};

use crate::failure::Failure;
use crate::request::Request;

/// The calls that a host makes meanwhile are numbered from 1 on, below the same span.
const FIRST_NUMBER: u32 = 1_000_000;

/// Several proxies on the way of one request have spans of their own, and so have several requests below one span.
fn number() -> u32 {
    FIRST_NUMBER + random() as u32 % 1_000_000_000
}

/// The place of a request in its trace; None if it is in none, or nobody wants to know.
pub(crate) fn of(request: &impl Request) -> Option<Arc<SpanContext>> {
    if !Tracer::global().is_on() {
        return None;
    }
    let headers = request.headers();
    let headers = headers.iter();
    let headers = headers.map(|(key, value)| (key.as_bytes(), value.as_bytes()));
    let attachment = || SpanContext::from_text(&request.header(SpanContext::DUBBO_ATTACHMENT)?);
    // Dubbo's attachments are not among the headers.
    let w3c = || {
        let parent = request.header("traceparent")?;
        SpanContext::from_http(|name| (name == "traceparent").then_some(&*parent))
    };
    let came = SpanContext::from_any_entries(headers)
        .or_else(attachment)
        .or_else(w3c)?;
    Some(came.after_children(number()).child().shared())
}

/// It has been answered; by the proxy itself if there is a failure. `service` is what its metrics are of.
pub(crate) fn ended(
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
