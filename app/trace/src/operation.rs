//! Spans of a program's own work.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use diwan_call::{Outcome, Record, now_ns};

use crate::context::SpanIdentity;
use crate::current::{lend, with_current};
use crate::ring::{Names, SpanEnd};
use crate::{Kind, ResultCode, SpanContext, Tracer};

/// Work that is a span each time it is done; `#[diwan::traced]` makes one of a function.
#[derive(Debug)]
pub struct Operation {
    name: &'static str,
}

impl Operation {
    /// By the name of its spans.
    pub const fn new(name: &'static str) -> Self {
        Self { name }
    }

    /// Does the work. What it gives says whether it has failed; so has work that panics or is no longer awaited.
    pub async fn run<T>(
        &self,
        work: impl Future<Output = T>,
        has_failed: impl FnOnce(&T) -> bool,
    ) -> T {
        // Where it stays: each function that it is given to would have room for it once more.
        let work = pin!(work);
        if Tracer::global().is_on() {
            Running::new(self.name.into()).run(work, has_failed).await
        } else {
            work.await
        }
    }

    /// Does work of which somebody else has the record: it began at `began_ns`, and gives the rest at its end.
    pub async fn run_recorded<T>(
        &self,
        began_ns: u64,
        work: impl Future<Output = (T, Record)>,
    ) -> T {
        recorded(|| self.name.into(), began_ns, pin!(work)).await
    }

    /// The same for work that blocks.
    pub fn run_recorded_blocking<T>(&self, began_ns: u64, work: impl FnOnce() -> (T, Record)) -> T {
        if !Tracer::global().is_on() {
            return work().0;
        }
        let mut running = Running::begun(self.name.into(), began_ns);
        let (done, record) = lend(&mut running.context, work);
        running.tell(record);
        done
    }

    /// [`run`](Self::run) for work that blocks.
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

/// Does work as a span whose name is known only now; see [`Operation::run`].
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

/// The same for work of which somebody else has the record; see [`Operation::run_recorded`].
pub async fn traced_recorded<T>(
    name: &str,
    began_ns: u64,
    work: impl Future<Output = (T, Record)>,
) -> T {
    recorded(|| Names::Shared(name.into()), began_ns, pin!(work)).await
}

/// The same as [`traced`] at a place in a trace that was set aside for it, such as one that waited in a message.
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

/// A span that has begun; it is told to the process's tracer when this is dropped.
pub(crate) struct Running {
    /// None only while a thread works on it.
    pub(crate) context: Option<Arc<SpanContext>>,
    /// Made here, since moving it takes as long as reading the clock does.
    end: SpanEnd,
    pub(crate) has_failed: bool,
}

impl Running {
    /// Below the current span.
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

    /// Where it is in its trace may depend on when it began.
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

    /// Does work as part of it, wherever that is polled.
    pub(crate) async fn during<F: Future>(&mut self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| lend(&mut self.context, || work.as_mut().poll(cx))).await
    }

    /// Ends it now.
    #[inline]
    pub(crate) fn end(&mut self, has_failed: bool) {
        self.tell(Record::until_now(self.end.record.began_ns, has_failed));
    }

    /// Ends it as somebody else has seen it.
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
