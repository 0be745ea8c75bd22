//! Spans for an application's own functions.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use diwan_core_call::{Outcome, Record, now_ns};

use crate::context::SpanIdentity;
use crate::current::{with_current, within_by_move};
use crate::ring::{SpanEnd, SpanName};
use crate::{Kind, ResultCode, SpanContext, Tracer};

/// A named operation that is recorded as a span each time it runs. `#[diwan::traced]` creates one
/// for a function.
#[derive(Debug)]
pub struct Operation {
    name: &'static str,
}

impl Operation {
    /// Creates an operation whose spans are called `name`.
    pub const fn new(name: &'static str) -> Self {
        Self { name }
    }

    /// Runs `work` in a new span. `has_failed` decides from the result whether the span failed. A
    /// panic or cancellation also counts as a failure.
    pub async fn run<T>(
        &self,
        work: impl Future<Output = T>,
        has_failed: impl FnOnce(&T) -> bool,
    ) -> T {
        // Pin the future here. Passing it by value would make every inner future reserve space for
        // another copy.
        let work = pin!(work);
        if Tracer::global().is_on() {
            RunningSpan::new(self.name.into())
                .run(work, has_failed)
                .await
        } else {
            work.await
        }
    }

    /// Runs `work` in a new span that starts at `began_ns`. The end time and outcome come from the
    /// record that `work` returns.
    pub async fn run_recorded<T>(
        &self,
        began_ns: u64,
        work: impl Future<Output = (T, Record)>,
    ) -> T {
        run_with_record(|| self.name.into(), began_ns, pin!(work)).await
    }

    /// Like `run_recorded`, but for a blocking function.
    pub fn run_recorded_blocking<T>(&self, began_ns: u64, work: impl FnOnce() -> (T, Record)) -> T {
        if !Tracer::global().is_on() {
            return work().0;
        }
        let mut running = RunningSpan::started_at(self.name.into(), began_ns);
        let (output, record) = within_by_move(&mut running.context, work);
        running.end_with_record(record);
        output
    }

    /// Like [`run`](Self::run), but for a blocking function.
    pub fn run_blocking<T>(
        &self,
        work: impl FnOnce() -> T,
        has_failed: impl FnOnce(&T) -> bool,
    ) -> T {
        if !Tracer::global().is_on() {
            return work();
        }
        let mut running = RunningSpan::new(self.name.into());
        let output = within_by_move(&mut running.context, work);
        running.end(has_failed(&output));
        output
    }
}

/// Runs `work` in a span whose name is determined at run time. See [`Operation::run`].
pub async fn traced<T>(
    name: impl Into<Arc<str>>,
    work: impl Future<Output = T>,
    has_failed: impl FnOnce(&T) -> bool,
) -> T {
    let work = pin!(work);
    if !Tracer::global().is_on() {
        return work.await;
    }
    let running = RunningSpan::new(SpanName::Shared(name.into()));
    running.run(work, has_failed).await
}

/// Like [`Operation::run_recorded`], but with a span name that is determined at run time.
pub async fn traced_recorded<T>(
    name: &str,
    began_ns: u64,
    work: impl Future<Output = (T, Record)>,
) -> T {
    run_with_record(|| SpanName::Shared(name.into()), began_ns, pin!(work)).await
}

/// Like [`traced`], but uses a span context that was reserved earlier, such as one carried in a
/// message.
pub async fn traced_at<T>(
    context: SpanContext,
    name: impl Into<Arc<str>>,
    work: impl Future<Output = T>,
    has_failed: impl FnOnce(&T) -> bool,
) -> T {
    let work = pin!(work);
    if !Tracer::global().is_on() {
        return work.await;
    }
    let running = RunningSpan::with_context(SpanName::Shared(name.into()), |_| context);
    running.run(work, has_failed).await
}

async fn run_with_record<T>(
    names: impl FnOnce() -> SpanName,
    began_ns: u64,
    work: impl Future<Output = (T, Record)>,
) -> T {
    if !Tracer::global().is_on() {
        return work.await.0;
    }
    let mut running = RunningSpan::started_at(names(), began_ns);
    let (output, record) = running.run_in_span(work).await;
    running.end_with_record(record);
    output
}

impl From<&'static str> for SpanName {
    fn from(name: &'static str) -> Self {
        Self::Static(name)
    }
}

/// A span in progress. Dropping it reports the span to the global tracer.
pub(crate) struct RunningSpan {
    /// `None` while the context is lent to a thread, and after the span has been reported.
    pub(crate) context: Option<Arc<SpanContext>>,
    /// Built in place, because moving it costs as much as a clock reading.
    end: SpanEnd,
    pub(crate) has_failed: bool,
}

impl RunningSpan {
    /// Starts a child of the current span, or a new trace if there is none.
    #[inline]
    pub(crate) fn new(names: SpanName) -> Self {
        Self::started_at(names, now_ns())
    }

    #[inline]
    fn started_at(names: SpanName, began_ns: u64) -> Self {
        let context = with_current(|parent| {
            let make = |identity: &mut SpanIdentity| match parent {
                Some(parent) => identity.become_child_of(parent),
                None => identity.begin_trace(began_ns),
            };
            SpanContext::begin(make, AtomicU32::new(0))
        });
        Self::from_parts(names, began_ns, context)
    }

    /// Starts a span with the context that `make_context` creates from the start time.
    pub(crate) fn with_context(
        names: SpanName,
        make_context: impl FnOnce(u64) -> SpanContext,
    ) -> Self {
        let began_ns = now_ns();
        Self::from_parts(names, began_ns, make_context(began_ns).shared())
    }

    #[inline]
    fn from_parts(names: SpanName, began_ns: u64, context: Arc<SpanContext>) -> Self {
        Self {
            context: Some(context),
            end: SpanEnd {
                names,
                kind: Kind::Internal,
                record: Record {
                    began_ns,
                    ended_ns: began_ns,
                    outcome: Outcome::Failed,
                },
                result: ResultCode::Exception,
                remote: None,
                details: None,
            },
            has_failed: true,
        }
    }

    pub(crate) fn set(&self, key: &'static str, value: impl Into<crate::AttributeValue>) {
        if let Some(context) = &self.context {
            context.set(key, value);
        }
    }

    async fn run<T>(
        mut self,
        work: impl Future<Output = T>,
        has_failed: impl FnOnce(&T) -> bool,
    ) -> T {
        let output = self.run_in_span(work).await;
        self.end(has_failed(&output));
        output
    }

    /// Runs `work` with this span as the current span during every poll.
    pub(crate) async fn run_in_span<F: Future>(&mut self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| within_by_move(&mut self.context, || work.as_mut().poll(cx))).await
    }

    /// Ends the span at the current time.
    #[inline]
    pub(crate) fn end(&mut self, has_failed: bool) {
        self.end_with_record(Record::until_now(self.end.record.began_ns, has_failed));
    }

    /// Ends the span with the given times and outcome.
    #[inline]
    fn end_with_record(&mut self, record: Record) {
        if let Some(context) = self.context.take() {
            self.end.record = record;
            self.end.result = match record.outcome {
                Outcome::Done => ResultCode::Success,
                Outcome::Failed => ResultCode::Exception,
                Outcome::Refused => ResultCode::RpcError,
            };
            Tracer::global().end(context, &mut self.end);
        }
    }
}

impl Drop for RunningSpan {
    #[inline]
    fn drop(&mut self) {
        if self.context.is_some() {
            self.end(self.has_failed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::tests::lock_global_tracer;

    #[test]
    fn span_uses_the_record_that_the_work_returns() {
        let _guard = lock_global_tracer();
        let record = Record {
            began_ns: 5_000,
            ended_ns: 9_000,
            outcome: Outcome::Refused,
        };

        let operation = Operation::new("recorded");
        let output = operation.run_recorded_blocking(record.began_ns, || (7, record));
        assert_eq!(output, 7);

        let (ended, _) = Tracer::global().0.take_ended_spans();
        let span = ended
            .iter()
            .find(|candidate| &*candidate.method == "recorded")
            .unwrap();
        assert_eq!((span.record, span.result), (record, ResultCode::RpcError));
    }
}
