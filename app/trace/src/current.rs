//! The current span of each thread. Calls made while a span is current become its children.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use crate::attributes::Attribute;
use crate::packed::pack_small_value;
use crate::ring::report_small_attribute;
use crate::{AttributeValue, SpanContext};

thread_local! {
    /// Stack of entered spans, with the innermost last.
    static OPEN: RefCell<Vec<Arc<SpanContext>>> = const { RefCell::new(Vec::new()) };
    /// Number of the innermost span, or 0 if there is none.
    static NUMBER: Cell<u64> = const { Cell::new(0) };
}

/// A function that returns the span context of the request that this thread is handling.
type RequestSpanFinder = fn() -> Option<Arc<SpanContext>>;

static REQUEST_SPAN_FINDER: OnceLock<RequestSpanFinder> = OnceLock::new();

/// Registers the function that returns the current request's span context, for protocols that track
/// requests themselves. Only the first registration takes effect.
pub fn set_request_span_finder(find: RequestSpanFinder) {
    let _ = REQUEST_SPAN_FINDER.set(find);
}

/// Returns the current span: the innermost entered span, or else that of the request being handled.
pub fn current() -> Option<Arc<SpanContext>> {
    entered().or_else(|| REQUEST_SPAN_FINDER.get().and_then(|find| find()))
}

/// Returns the innermost entered span, ignoring the request being handled.
pub fn entered() -> Option<Arc<SpanContext>> {
    OPEN.with_borrow(|open| open.last().cloned())
}

/// Like [`current`], but passes a reference to `inspect`, which must not enter or leave a span.
pub(crate) fn with_current<R>(inspect: impl FnOnce(Option<&SpanContext>) -> R) -> R {
    OPEN.with_borrow(|open| match open.last() {
        Some(entered) => inspect(Some(entered)),
        None => inspect(REQUEST_SPAN_FINDER.get().and_then(|find| find()).as_deref()),
    })
}

pub(crate) fn enter_span(context: Arc<SpanContext>) {
    NUMBER.set(context.number);
    OPEN.with_borrow_mut(|open| open.push(context));
}

/// Removes a span from the stack. Spans of the `tracing` crate can be exited in any order.
pub(crate) fn leave_span(context: *const SpanContext) -> Option<Arc<SpanContext>> {
    OPEN.with_borrow_mut(|open| {
        let removed = if open.last().is_some_and(|last| Arc::as_ptr(last) == context) {
            open.pop()
        } else {
            let index = open
                .iter()
                .rposition(|entered| Arc::as_ptr(entered) == context)?;
            Some(open.remove(index))
        };
        NUMBER.set(open.last().map_or(0, |last| last.number));
        removed
    })
}

/// Like [`within`], but moves the context in and out to avoid reference counting.
pub(crate) fn within_by_move<R>(
    context: &mut Option<Arc<SpanContext>>,
    work: impl FnOnce() -> R,
) -> R {
    struct Leave<'c>(&'c mut Option<Arc<SpanContext>>, *const SpanContext);
    impl Drop for Leave<'_> {
        fn drop(&mut self) {
            *self.0 = leave_span(self.1);
        }
    }

    let Some(entered) = context.take() else {
        return work();
    };

    let pointer = Arc::as_ptr(&entered);
    enter_span(entered);
    let _leave = Leave(context, pointer);
    work()
}

/// Runs `work` with `context` as the current span.
pub fn within<R>(context: &Arc<SpanContext>, work: impl FnOnce() -> R) -> R {
    within_by_move(&mut Some(context.clone()), work)
}

/// Runs a future with `context` as the current span during every poll. Tasks that the future spawns
/// do not inherit the span.
pub async fn in_span<F: Future>(context: Arc<SpanContext>, work: F) -> F::Output {
    let mut work = pin!(work);
    poll_fn(|cx| within(&context, || work.as_mut().poll(cx))).await
}

/// Sets a searchable attribute on the current span. Does nothing if there is no current span.
#[inline]
pub fn set(key: impl Into<Cow<'static, str>>, value: impl Into<AttributeValue>) {
    let key = key.into();
    let value = value.into();
    // The compiler can select the branch for each call site from the argument types.
    match (&key, pack_small_value(&value)) {
        (Cow::Borrowed(key), Some(small)) if report_small_attribute(NUMBER.get(), (key, small)) => {
        }
        _ => set_on_current_span((key, value)),
    }
}

fn set_on_current_span(attribute: Attribute) {
    with_current(|current| {
        if let Some(current) = current {
            current.record_attribute(attribute);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_span_is_the_innermost_entered_one() {
        let outer = Arc::new(SpanContext::root(1));
        let span = || current().map(|context| context.span().to_owned());
        assert_eq!(span(), None);
        within(&outer, || {
            let inner = Arc::new(outer.child());
            assert_eq!(span().as_deref(), Some("0"));
            within(&inner, || assert_eq!(span().as_deref(), Some("0.1")));
            enter_span(inner.clone());
            leave_span(Arc::as_ptr(&outer));
            assert_eq!(span().as_deref(), Some("0.1"));
            leave_span(Arc::as_ptr(&inner));
            assert_eq!(span(), None);
        });
        assert_eq!(span(), None);
    }
}
