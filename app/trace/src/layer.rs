//! Integration with the `tracing` crate.

use std::fmt::Debug;
use std::sync::Arc;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

use crate::current::{enter_span, leave_span};
use crate::operation::RunningSpan;
use crate::{AttributeValue, SpanContext, Tracer};

/// A subscriber layer that records `tracing` spans as Diwan spans. Calls made inside such a span
/// become its children.
///
/// Add it with
/// `tracing_subscriber::registry().with(diwan::trace::TracingLayer)`. Span fields become attributes, and an `ERROR`
/// event marks its span as failed.
#[derive(Clone, Copy, Debug, Default)]
pub struct TracingLayer;

/// Visitor that records fields as span attributes.
struct AttributeVisitor<'c>(&'c SpanContext);

impl AttributeVisitor<'_> {
    fn set(&self, field: &Field, value: impl Into<AttributeValue>) {
        self.0.set(field.name(), value);
    }
}

impl Visit for AttributeVisitor<'_> {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match i64::try_from(value) {
            Ok(value) => self.set(field, value),
            Err(_) => self.set(field, value.to_string()),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field, value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.set(field, format!("{value:?}"));
    }
}

/// Visitor that records an event's message as the span's error message.
struct ErrorMessageVisitor<'c>(&'c SpanContext);

impl Visit for ErrorMessageVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            self.0
                .set(crate::context::ERROR_MESSAGE, format!("{value:?}"));
        }
    }
}

/// Returns the span's context, which is shared because several threads can be in the span at once.
fn context_of(running: &RunningSpan) -> Option<&Arc<SpanContext>> {
    running.context.as_ref()
}

impl<S: Subscriber + for<'s> LookupSpan<'s>> Layer<S> for TracingLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id).filter(|_| Tracer::global().is_on()) else {
            return;
        };

        let name = span.name().into();
        let child = span.parent().and_then(|parent| {
            let extensions = parent.extensions();
            Some(context_of(extensions.get()?)?.child())
        });
        let mut running = match child {
            Some(child) => RunningSpan::with_context(name, |_| child),
            None => RunningSpan::new(name),
        };

        running.has_failed = false;
        if let Some(context) = context_of(&running) {
            attributes.record(&mut AttributeVisitor(context));
        }
        span.extensions_mut().insert(running);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(context) = span.extensions().get().and_then(context_of)
        {
            values.record(&mut AttributeVisitor(context));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if *event.metadata().level() == Level::ERROR
            && let Some(span) = context.event_span(event)
            && let Some(running) = span.extensions_mut().get_mut::<RunningSpan>()
        {
            running.has_failed = true;
            if let Some(context) = context_of(running) {
                event.record(&mut ErrorMessageVisitor(context));
            }
        }
    }

    fn on_enter(&self, id: &Id, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(context) = span.extensions().get().and_then(context_of)
        {
            enter_span(context.clone());
        }
    }

    fn on_exit(&self, id: &Id, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(context) = span.extensions().get().and_then(context_of)
        {
            leave_span(Arc::as_ptr(context));
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        // Dropping `RunningSpan` reports the span.
        if let Some(span) = context.span(&id) {
            drop(span.extensions_mut().remove::<RunningSpan>());
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;
    use crate::current;
    use crate::ring::tests::lock_global_tracer;

    #[test]
    fn nested_tracing_spans_become_child_spans() {
        let _guard = lock_global_tracer();
        let current_span_id = || current().map(|context| context.span().to_owned());
        let subscriber = tracing_subscriber::registry().with(TracingLayer);

        tracing::subscriber::with_default(subscriber, || {
            tracing::info_span!("order", amount = 7).in_scope(|| {
                assert_eq!(current_span_id().as_deref(), Some("0"));
                tracing::info_span!("pay").in_scope(|| {
                    assert_eq!(current_span_id().as_deref(), Some("0.1"));
                    tracing::error!("no money");
                });
                assert_eq!(current_span_id().as_deref(), Some("0"));
            });
        });
        assert_eq!(current_span_id(), None);

        let (ended, _) = Tracer::global().0.take_ended_spans();
        let result_and_attributes = |name: &str| {
            let span = ended.iter().find(|span| &*span.method == name).unwrap();
            (span.result.as_str(), span.context.attributes().clone())
        };
        let error_attribute = (crate::ERROR_MESSAGE.into(), "no money".into());
        assert_eq!(result_and_attributes("pay"), ("01", vec![error_attribute]));
        let amount = ("amount".into(), AttributeValue::Int(7));
        assert_eq!(result_and_attributes("order"), ("00", vec![amount]));
    }
}
