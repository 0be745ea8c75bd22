//! Tracing: `diwan::trace` and `#[diwan::traced]`.

use std::sync::Arc;

use diwan::boot::Result;
use diwan::trace::{self, SpanContext, Tracer};

use crate::expect;

/// `api-check` looks this trace up at the node.
const TRACE: &str = "4bc26297000000000000000000000001";

/// Fails, because a trace with a failed span is always kept.
#[diwan::traced("book")]
async fn book(amount: i64) -> std::result::Result<(), String> {
    trace::set("amount", amount);
    trace::traced("audit", async {}, |()| false).await;
    Err("insufficient funds".to_owned())
}

pub async fn check() -> Result<()> {
    expect("the setting trace.node", Tracer::global().is_on(), true)?;
    let parent = format!("00-{TRACE}-00000000000000aa-01");
    let context = SpanContext::from_http(|name| (name == "traceparent").then_some(&*parent));
    let context = context.ok_or("a traceparent header is not accepted")?;
    expect("the trace ID", context.trace(), TRACE)?;
    let copy = SpanContext::from_text(&context.to_text()).ok_or("the text form is invalid")?;
    expect("the text form", copy.trace(), TRACE)?;

    let (current, booked) = trace::in_span(Arc::new(context), async {
        let current = trace::current().map(|context| context.trace().to_owned());
        (current, book(1200).await)
    })
    .await;
    expect("the current trace", current.as_deref(), Some(TRACE))?;
    expect("the traced function", booked.is_err(), true)
}
