//! A Tower layer that traces HTTP requests.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Method, Request, Response};
use tower::{Layer, Service};

use crate::current::{in_span, within_by_move};
use crate::operation::RunningSpan;
use crate::ring::SpanName;
use crate::{SpanContext, Tracer};

/// Records each HTTP request as a span. The span joins the trace in the request's headers or starts
/// a new one. A 5xx status marks it as failed.
///
/// With axum: `Router::new().route(..).layer(diwan::trace::TraceLayer)`.
#[derive(Clone, Copy, Debug, Default)]
pub struct TraceLayer;

impl<S> Layer<S> for TraceLayer {
    type Service = TracedService<S>;

    fn layer(&self, inner: S) -> TracedService<S> {
        TracedService(inner)
    }
}

/// The service that [`TraceLayer`] produces.
#[derive(Clone, Debug)]
pub struct TracedService<S>(S);

impl<S, Body, Answer> Service<Request<Body>> for TracedService<S>
where
    S: Service<Request<Body>, Response = Response<Answer>>,
    S::Future: Send + 'static,
    S::Error: 'static,
    Answer: 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let incoming = SpanContext::from_headers(request.headers());
        if !Tracer::global().is_on() {
            // Even with tracing off, propagate the incoming context to downstream calls.
            let handled = self.0.call(request);
            return match incoming {
                Some(incoming) => Box::pin(in_span(Arc::new(incoming), handled)),
                None => Box::pin(handled),
            };
        }

        let mut running =
            RunningSpan::with_context(span_name(request.method()), |began_ns| match incoming {
                Some(incoming) => incoming.child(),
                None => SpanContext::root(began_ns).into_request_span(),
            });
        running.set("url.path", request.uri().path().to_owned());
        let handled = within_by_move(&mut running.context, || self.0.call(request));

        Box::pin(async move {
            let result = running.run_in_span(handled).await;

            let has_failed = match &result {
                Ok(response) => {
                    let status = response.status();
                    let code = i64::from(status.as_u16());
                    running.set("http.response.status_code", code);
                    status.is_server_error()
                }
                Err(_) => true,
            };
            running.end(has_failed);
            result
        })
    }
}

/// Returns the span name for an HTTP method. Only uncommon methods need an allocation.
fn span_name(method: &Method) -> SpanName {
    const KNOWN: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"];
    match KNOWN.into_iter().find(|standard| method == standard) {
        Some(standard) => standard.into(),
        None => SpanName::Shared(method.as_str().into()),
    }
}

#[cfg(test)]
mod tests {
    use tower::{ServiceExt as _, service_fn};

    use super::*;

    #[test]
    fn handler_continues_the_incoming_trace() {
        let handler = async |_: Request<()>| {
            let trace_id = crate::current().map(|context| context.trace().to_owned());
            Ok::<_, ()>(Response::new(trace_id))
        };

        let service = TraceLayer.layer(service_fn(handler));
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let request = Request::builder()
            .header("traceparent", format!("00-{trace}-00f067aa0ba902b7-01"))
            .body(());

        let mut handled = std::pin::pin!(service.oneshot(request.unwrap()));
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let Poll::Ready(response) = handled.as_mut().poll(&mut cx) else {
            panic!("it waits for nothing");
        };
        assert_eq!(response.unwrap().into_body().as_deref(), Some(trace));
    }
}
