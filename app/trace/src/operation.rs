//! Spans for an application's own functions.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use diwan_call::{Outcome, Record, now_ns};

use crate::context::SpanIdentity;
use crate::current::{lend, with_current};
use crate::ring::{Names, SpanEnd};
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
            Running::new(self.name.into()).run(work, has_failed).await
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
        recorded(|| self.name.into(), began_ns, pin!(work)).await
    }

    /// Like `run_recorded`, but for a blocking function.
    pub fn run_recorded_blocking<T>(&self, began_ns: u64, work: impl FnOnce() -> (T, Record)) -> T {
        if !Tracer::global().is_on() {
            return work().0;
        }
        let mut running = Running::begun(self.name.into(), began_ns);
        let (done, record) = lend(&mut running.context, work);
        running.tell(record);
        done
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
        let mut running = Running::new(self.name.into());
        let done = lend(&mut running.context, work);
        running.end(has_failed(&done));
        done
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
    let running = Running::new(Names::Shared(name.into()));
    running.run(work, has_failed).await
}

/// Like [`Operation::run_recorded`], but with a span name that is determined at run time.
pub async fn traced_recorded<T>(
    name: &str,
    began_ns: u64,
    work: impl Future<Output = (T, Record)>,
) -> T {
    recorded(|| Names::Shared(name.into()), began_ns, pin!(work)).await
}

/// Like [`traced`], but uses a span context that was reserved earlier, such as one carried in a
/// message.
pub async fn traced_at<T>(
    place: SpanContext,
    name: impl Into<Arc<str>>,
    work: impl Future<Output = T>,
    has_failed: impl FnOnce(&T) -> bool,
) -> T {
    let work = pin!(work);
    if !Tracer::global().is_on() {
        return work.await;
    }
    let running = Running::of(Names::Shared(name.into()), |_| place);
    running.run(work, has_failed).await
}

async fn recorded<T>(
    names: impl FnOnce() -> Names,
    began_ns: u64,
    work: impl Future<Output = (T, Record)>,
) -> T {
    if !Tracer::global().is_on() {
        return work.await.0;
    }
    let mut running = Running::begun(names(), began_ns);
    let (done, record) = running.during(work).await;
    running.tell(record);
    done
}

impl From<&'static str> for Names {
    fn from(name: &'static str) -> Self {
        Self::Static(name)
    }
}

/// A span in progress. Dropping it reports the span to the global tracer.
pub(crate) struct Running {
    /// `None` while the context is lent to a thread, and after the span has been reported.
    pub(crate) context: Option<Arc<SpanContext>>,
    /// Built in place, because moving it costs as much as a clock reading.
    end: SpanEnd,
    pub(crate) has_failed: bool,
}

impl Running {
    /// Starts a child of the current span, or a new trace if there is none.
    #[inline]
    pub(crate) fn new(names: Names) -> Self {
        Self::begun(names, now_ns())
    }

    #[inline]
    fn begun(names: Names, began_ns: u64) -> Self {
        let context = with_current(|above| {
            let make = |place: &mut SpanIdentity| match above {
                Some(above) => place.go_below(above),
                None => place.begin_trace(began_ns),
            };
            SpanContext::begin(make, AtomicU32::new(0))
        });
        Self::at(names, began_ns, context)
    }

    /// Starts a span with the context that `place` creates from the start time.
    pub(crate) fn of(names: Names, place: impl FnOnce(u64) -> SpanContext) -> Self {
        let began_ns = now_ns();
        Self::at(names, began_ns, place(began_ns).shared())
    }

    #[inline]
    fn at(names: Names, began_ns: u64, context: Arc<SpanContext>) -> Self {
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
        let done = self.during(work).await;
        self.end(has_failed(&done));
        done
    }

    /// Runs `work` with this span as the current span during every poll.
    pub(crate) async fn during<F: Future>(&mut self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| lend(&mut self.context, || work.as_mut().poll(cx))).await
    }

    /// Ends the span at the current time.
    #[inline]
    pub(crate) fn end(&mut self, has_failed: bool) {
        self.tell(Record::until_now(self.end.record.began_ns, has_failed));
    }

    /// Ends the span with the given times and outcome.
    #[inline]
    fn tell(&mut self, record: Record) {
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

impl Drop for Running {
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
    use crate::ring::tests::alone;

    #[test]
    fn a_span_has_the_record_that_others_have_made() {
        let _alone = alone();
        let record = Record {
            began_ns: 5_000,
            ended_ns: 9_000,
            outcome: Outcome::Refused,
        };
        let operation = Operation::new("recorded");
        let done = operation.run_recorded_blocking(record.began_ns, || (7, record));
        assert_eq!(done, 7);
        let (ended, _) = Tracer::global().0.take();
        let span = ended.iter().find(|one| &*one.method == "recorded").unwrap();
        assert_eq!((span.record, span.result), (record, ResultCode::RpcError));
    }
}
