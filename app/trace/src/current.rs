//! The current span of each thread. Calls made while a span is current become its children.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use crate::attributes::Attribute;
use crate::packed::small;
use crate::ring::say_small;
use crate::{AttributeValue, SpanContext};

thread_local! {
    /// Stack of entered spans, with the innermost last.
    static OPEN: RefCell<Vec<Arc<SpanContext>>> = const { RefCell::new(Vec::new()) };
    /// Number of the innermost span, or 0 if there is none.
    static NUMBER: Cell<u64> = const { Cell::new(0) };
}

/// A function that returns the span context of the request that this thread is handling.
type OfRequest = fn() -> Option<Arc<SpanContext>>;

static OF_REQUEST: OnceLock<OfRequest> = OnceLock::new();

/// Registers the function that returns the current request's span context, for protocols that track
/// requests themselves. Only the first registration takes effect.
pub fn requests_are_found_by(find: OfRequest) {
    let _ = OF_REQUEST.set(find);
}

/// Returns the current span: the innermost entered span, or else that of the request being handled.
pub fn current() -> Option<Arc<SpanContext>> {
    entered().or_else(|| OF_REQUEST.get().and_then(|find| find()))
}

/// Returns the innermost entered span, ignoring the request being handled.
pub fn entered() -> Option<Arc<SpanContext>> {
    OPEN.with_borrow(|open| open.last().cloned())
}

/// Like [`current`], but passes a reference to `look`, which must not enter or leave a span.
pub(crate) fn with_current<R>(look: impl FnOnce(Option<&SpanContext>) -> R) -> R {
    OPEN.with_borrow(|open| match open.last() {
        Some(entered) => look(Some(entered)),
        None => look(OF_REQUEST.get().and_then(|find| find()).as_deref()),
    })
}

pub(crate) fn enter(context: Arc<SpanContext>) {
    NUMBER.set(context.number);
    OPEN.with_borrow_mut(|open| open.push(context));
}

/// Removes a span from the stack. Spans of the `tracing` crate can be exited in any order.
pub(crate) fn leave(context: *const SpanContext) -> Option<Arc<SpanContext>> {
    OPEN.with_borrow_mut(|open| {
        let left = if open.last().is_some_and(|last| Arc::as_ptr(last) == context) {
            open.pop()
        } else {
            let place = open.iter().rposition(|one| Arc::as_ptr(one) == context)?;
            Some(open.remove(place))
        };
        NUMBER.set(open.last().map_or(0, |last| last.number));
        left
    })
}

/// Like [`within`], but moves the context in and out to avoid reference counting.
pub(crate) fn lend<R>(context: &mut Option<Arc<SpanContext>>, work: impl FnOnce() -> R) -> R {
    struct Leave<'c>(&'c mut Option<Arc<SpanContext>>, *const SpanContext);
    impl Drop for Leave<'_> {
        fn drop(&mut self) {
            *self.0 = leave(self.1);
        }
    }
    let Some(entered) = context.take() else {
        return work();
    };
    let place = Arc::as_ptr(&entered);
    enter(entered);
    let _leave = Leave(context, place);
    work()
}

/// Runs `work` with `context` as the current span.
pub fn within<R>(context: &Arc<SpanContext>, work: impl FnOnce() -> R) -> R {
    lend(&mut Some(context.clone()), work)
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
    let (key, value) = (key.into(), value.into());
    // The compiler can select the branch for each call site from the argument types.
    match (&key, small(&value)) {
        (Cow::Borrowed(key), Some(small)) if say_small(NUMBER.get(), (key, small)) => {}
        _ => set_any((key, value)),
    }
}

fn set_any(attribute: Attribute) {
    with_current(|current| {
        if let Some(current) = current {
            current.say(attribute);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_span_counts() {
        let outer = Arc::new(SpanContext::root(1));
        let span = || current().map(|context| context.span().to_owned());
        assert_eq!(span(), None);
        within(&outer, || {
            let inner = Arc::new(outer.child());
            assert_eq!(span().as_deref(), Some("0"));
            within(&inner, || assert_eq!(span().as_deref(), Some("0.1")));
            enter(inner.clone());
            leave(Arc::as_ptr(&outer));
            assert_eq!(span().as_deref(), Some("0.1"));
            leave(Arc::as_ptr(&inner));
            assert_eq!(span(), None);
        });
        assert_eq!(span(), None);
    }
}
