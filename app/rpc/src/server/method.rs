use std::cell::RefCell;
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, Waker};
use std::time::Duration;

use diwan_bolt::{FrameTooLarge, FrameWriter, Status};
use diwan_guard::Refused;
use diwan_hessian::Decoder;
use diwan_net::bolt::Responder;
use diwan_sofarpc::names::{RESPONSE_CLASS, SERVER_EXCEPTION_CLASS, codec as code};
use diwan_sofarpc::{
    write_entries, write_error, write_exception, write_failure, write_message, write_value,
};
use tokio::time::Instant;

use super::blocking::{BlockingPool, Ran};
use super::{Outcome, RequestInfo, ServerFilter};
use crate::Context;
use crate::codec::Codecs;
use crate::guard::{self, Guarded, Resources, Shared, message};
use crate::phase_timings::PhaseTimings;
use crate::trace;

/// Size of the fixed header of a Bolt response frame.
const RESPONSE_HEAD_BYTES: usize = 20;
/// Maximum number of future allocations kept for reuse, per method and worker.
const SPARE_SLOTS_MAX: usize = 256;

/// A request that is being dispatched to a method.
pub struct Incoming<'r, 'a> {
    /// The encoded arguments.
    pub arguments: Arguments<'r, 'a>,
    /// Handle that sends the response.
    pub finish: Finish,
    pub(super) blocking: &'r BlockingPool,
    /// Set if the method matched only by name and argument count. Holds the error to send if the
    /// arguments then fail to decode.
    pub(super) unmatched: Option<String>,
}

/// The arguments of a request, not yet decoded.
pub enum Arguments<'r, 'a> {
    /// A Hessian decoder positioned at the first argument.
    Hessian(&'r mut Decoder<'a>),
    /// The content of a request in another codec.
    Other {
        /// Codec number.
        codec: u8,
        /// The encoded arguments.
        content: &'a [u8],
    },
}

/// Handler of one method on one worker thread.
pub trait MethodWorker {
    /// Decodes the arguments, runs the method and sends the response.
    fn call(self: Rc<Self>, incoming: Incoming<'_, '_>);
}

/// Sends the response to a request and notifies the filters.
pub struct Finish {
    pub(super) responder: Responder,
    pub(super) context: Option<Arc<Context>>,
    pub(super) timings: PhaseTimings,
    pub(super) watched: Option<Box<Watched>>,
    /// The call's state in the rate limits and circuit breakers.
    pub(super) guarded: Option<Guarded<Shared<Rc<Resources>>>>,
    /// Queueing delay before the method may start.
    pub(super) wait: Option<Duration>,
}

/// Request details for the filters' `after` hooks. Allocated only if there are filters.
pub(super) struct Watched {
    pub(super) filters: Arc<[Arc<dyn ServerFilter>]>,
    pub(super) service: String,
    pub(super) method: String,
    pub(super) remote: SocketAddr,
    pub(super) began: Instant,
}

impl Finish {
    /// Checks the request against the rate limits and circuit breakers.
    pub(super) fn enter(
        &mut self,
        resources: Rc<Resources>,
        arguments: guard::Arguments,
        now: Instant,
    ) -> Result<(), Refused> {
        // Most resources have no rules.
        let context = self.context.as_ref().filter(|_| resources.have_rules());
        let caller = context.and_then(|context| context.caller());
        let began_ns = diwan_call::at_ns(now.into_std());
        let guarded = Guarded::new(Shared(resources), true, caller, began_ns);
        let mut guarded = guarded.with_arguments(arguments);
        match guarded.ask(began_ns) {
            Ok(wait) => self.wait = wait,
            Err(refused) => {
                let remote = self.responder.connection().remote();
                trace::refused_by_server(self.context.as_deref(), &guarded, remote);
                return Err(refused);
            }
        }
        self.guarded = Some(guarded);
        Ok(())
    }

    /// Waits while a guard rule queues the call.
    async fn until_it_may_begin(&mut self) -> Result<(), Refused> {
        while let Some(wait) = self.wait.take() {
            tokio::time::sleep(wait).await;
            if let Some(guarded) = &mut self.guarded {
                self.wait = guarded.ask(diwan_call::now_ns())?;
            }
        }
        Ok(())
    }

    fn answer(
        &mut self,
        outcome: Outcome,
        write: impl FnOnce(&mut FrameWriter<'_>) -> Result<(), String>,
    ) {
        let mut problem = None;
        let (class, timings) = (RESPONSE_CLASS.as_bytes(), &mut self.timings);
        timings.end(|details| &mut details.method);
        let sent = self.responder.send(Status::Success, class, |writer| {
            let before = writer.content().len();
            problem = write(writer).err();
            let bytes = writer.content().len() - before + class.len() + RESPONSE_HEAD_BYTES;
            timings.end(|details| &mut details.serialization);
            timings.tell(|details| details.response_bytes = Some(bytes));
        });
        match sent {
            Ok(()) if problem.is_none() => self.report(outcome),
            Ok(()) => self.report(Outcome::Failed),
            Err(FrameTooLarge { part, bytes, .. }) => {
                self.fail(
                    Status::ServerSerialException,
                    &format!("the response's {part} of {bytes} bytes is too large"),
                );
            }
        }
    }

    /// Responds with a framework error, which sets `isError` instead of carrying an exception.
    pub(super) fn error(&mut self, message: &str) {
        log_refusal(&self.responder, message);
        let codec = self.responder.head().codec;
        self.answer(Outcome::Failed, |writer| {
            match codec {
                code::HESSIAN2 => write_error(writer, message),
                code::JSON => write_message(writer, &serde_json::Value::from(message).to_string()),
                _ => write_message(writer, message),
            }
            Ok(())
        });
    }

    /// Responds with a Bolt error status and an `RpcServerException`. The exception is always
    /// Hessian, regardless of the request's codec.
    pub(super) fn fail(&mut self, status: Status, message: &str) {
        send_failure(&mut self.responder, status, message);
        self.report(Outcome::Failed);
    }

    fn busy(&mut self) {
        self.responder.send_busy();
        self.report(Outcome::Failed);
    }

    fn report(&mut self, outcome: Outcome) {
        if let Some(mut guarded) = self.guarded.take() {
            guarded.has_failed = outcome != Outcome::Value;
            let remote = self.responder.connection().remote();
            let timings = std::mem::take(&mut self.timings);
            trace::ended_at_server(self.context.as_deref(), guarded, outcome, remote, timings);
        }
        let (Some(watched), Some(context)) = (self.watched.take(), &self.context) else {
            return;
        };
        let request = RequestInfo {
            service: &watched.service,
            method: &watched.method,
            remote: watched.remote,
            context,
        };
        for filter in watched.filters.iter() {
            filter.after(&request, outcome, watched.began.elapsed());
        }
    }
}

/// Responds with an `RpcServerException`, which is always Hessian, regardless of the request's
/// codec.
pub(super) fn send_failure(responder: &mut Responder, status: Status, message: &str) {
    log_refusal(responder, message);
    responder.use_codec(code::HESSIAN2);
    let sent = responder.send(status, SERVER_EXCEPTION_CLASS.as_bytes(), |writer| {
        write_failure(writer, message)
    });
    if sent.is_err() {
        responder.send_status(status);
    }
}

fn log_refusal(responder: &Responder, message: &str) {
    let (remote, id) = (responder.connection().remote(), responder.head().id);
    tracing::debug!(%remote, id, message, "rejected a request");
}

/// Output of a method's future. Using a trait avoids wrapping async methods in another future,
/// which would add a move of the arguments and the result.
trait Ended<T, E> {
    /// Returns the method's result, or the reason why there is none.
    fn result(&self) -> Result<&Result<T, E>, NoResult>;
}

/// Reason why a method produced no result.
enum NoResult {
    Busy,
    Panicked,
}

impl<T, E> Ended<T, E> for Result<T, E> {
    fn result(&self) -> Result<&Result<T, E>, NoResult> {
        Ok(self)
    }
}

impl<T, E> Ended<T, E> for Ran<Result<T, E>> {
    fn result(&self) -> Result<&Result<T, E>, NoResult> {
        match self {
            Ran::Done(result) => Ok(result),
            Ran::Busy => Err(NoResult::Busy),
            Ran::Panicked => Err(NoResult::Panicked),
        }
    }
}

/// Storage for one call's future, which later calls reuse without reallocating.
type Slot<Fut> = Pin<Box<Option<Fut>>>;

struct Method<A, T, E, F, Fut> {
    codecs: Codecs<A, T, E>,
    run: F,
    spare: RefCell<Vec<Slot<Fut>>>,
    arguments: PhantomData<fn(A)>,
}

/// Creates the per-worker handler of an async method. `run` starts the method.
pub fn method<A, T, E, F, Fut>(codecs: Codecs<A, T, E>, run: F) -> Rc<dyn MethodWorker>
where
    A: 'static,
    T: 'static,
    E: Display + 'static,
    F: Fn(A) -> Fut + 'static,
    Fut: Future<Output = Result<T, E>> + Send + 'static,
{
    Rc::new(Method {
        codecs,
        run: move |arguments, _: &BlockingPool| run(arguments),
        spare: RefCell::default(),
        arguments: PhantomData,
    })
}

/// Creates the per-worker handler of a blocking method, which runs on a bounded thread pool.
pub fn blocking_method<A, T, E, F>(codecs: Codecs<A, T, E>, run: F) -> Rc<dyn MethodWorker>
where
    A: Send + 'static,
    T: Send + 'static,
    E: Display + Send + 'static,
    F: Fn(A) -> Result<T, E> + Clone + Send + 'static,
{
    let run = move |arguments, pool: &BlockingPool| {
        let (run, pool) = (run.clone(), pool.clone());
        let context = Context::current();
        async move {
            let work = move || Context::scope(context.as_ref(), || run(arguments));
            pool.run(work).await
        }
    };
    Rc::new(Method {
        codecs,
        run,
        spare: RefCell::default(),
        arguments: PhantomData,
    })
}

impl<A, T, E, F, Fut> MethodWorker for Method<A, T, E, F, Fut>
where
    A: 'static,
    T: 'static,
    E: Display + 'static,
    F: Fn(A, &BlockingPool) -> Fut + 'static,
    Fut: Future<Output: Ended<T, E>> + 'static,
{
    fn call(self: Rc<Self>, incoming: Incoming<'_, '_>) {
        let Incoming {
            arguments,
            mut finish,
            blocking,
            unmatched,
        } = incoming;
        let mut slot = self
            .spare
            .borrow_mut()
            .pop()
            .unwrap_or_else(|| Box::pin(None));
        // Most methods complete on the first poll, so no task is spawned for them. A no-op waker
        // suffices, because a pending future is polled again by the task that takes it over.
        let mut cx = TaskContext::from_waker(Waker::noop());
        // Decode and start in one place, because every closure that the arguments pass through
        // moves them, and they may be large.
        let mut read = Ok(());
        let may_begin = finish.wait.is_none();
        let mut first = if may_begin {
            Poll::Ready(None)
        } else {
            Poll::Pending
        };
        let _ = Context::lend(&mut finish.context, || {
            catch_unwind(AssertUnwindSafe(|| {
                read = self.read(arguments, |arguments| {
                    finish.timings.end(|details| &mut details.deserialization);
                    slot.set(Some((self.run)(arguments, blocking)));
                    if may_begin && let Some(future) = slot.as_mut().as_pin_mut() {
                        first = future.poll(&mut cx).map(Some);
                    }
                });
            }))
        });
        if let Err(problem) = read {
            self.keep(slot);
            return match unmatched {
                Some(message) => finish.error(&message),
                None => finish.fail(
                    Status::ServerDeserialException,
                    &deserialization_failed(&problem),
                ),
            };
        }
        if let Poll::Ready(output) = &first {
            self.keep(slot);
            return self.finish(output.as_ref(), finish);
        }
        finish.responder.defer();
        tokio::task::spawn_local(async move {
            if let Err(refused) = finish.until_it_may_begin().await {
                self.keep(slot);
                return finish.error(&message(&refused));
            }
            let output =
                poll_fn(|cx| Context::lend(&mut finish.context, || poll(&mut slot, cx))).await;
            self.keep(slot);
            self.finish(output.as_ref(), finish);
        });
    }
}

/// Polls the future in a slot. A panic yields `Ready(None)`.
fn poll<Fut: Future>(slot: &mut Slot<Fut>, cx: &mut TaskContext<'_>) -> Poll<Option<Fut::Output>> {
    let Some(future) = slot.as_mut().as_pin_mut() else {
        return Poll::Ready(None);
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| future.poll(cx).map(Some)));
    outcome.unwrap_or(Poll::Ready(None))
}

impl<A, T, E: Display, F, Fut> Method<A, T, E, F, Fut> {
    /// Decodes the arguments and passes them to `run`.
    fn read(&self, arguments: Arguments<'_, '_>, run: impl FnOnce(A)) -> Result<(), String> {
        match arguments {
            Arguments::Hessian(decoder) => match &self.codecs.hessian {
                Some(hessian) => match (hessian.decode_arguments)(decoder) {
                    Ok(arguments) => run(arguments),
                    Err(error) => return Err(error.to_string()),
                },
                None => return Err(unsupported(code::HESSIAN2)),
            },
            Arguments::Other { codec, content } => match self.codecs.content(codec) {
                Some(content_codec) => run((content_codec.decode_arguments)(content)?),
                None => return Err(unsupported(codec)),
            },
        }
        Ok(())
    }

    fn keep(&self, mut slot: Slot<Fut>) {
        // A future that panics when dropped must not crash the worker.
        let emptied = catch_unwind(AssertUnwindSafe(|| slot.set(None)));
        let mut spare = self.spare.borrow_mut();
        if emptied.is_ok() && spare.len() < SPARE_SLOTS_MAX {
            spare.push(slot);
        }
    }

    /// Sends the method's result as the response. `output` is `None` if the method panicked.
    fn finish<O: Ended<T, E>>(&self, output: Option<&O>, mut finish: Finish) {
        let codec = finish.responder.head().codec;
        let entries = finish
            .context
            .as_ref()
            .map(|context| context.take_answered())
            .unwrap_or_default();
        match output.map_or(Err(NoResult::Panicked), Ended::result) {
            Err(NoResult::Busy) => finish.busy(),
            Err(NoResult::Panicked) => {
                let (remote, id) = (
                    finish.responder.connection().remote(),
                    finish.responder.head().id,
                );
                tracing::error!(%remote, id, "a method panicked");
                finish.error("the method panicked");
            }
            Ok(Ok(value)) => match (&self.codecs.hessian, self.codecs.content(codec)) {
                (Some(hessian), _) if codec == code::HESSIAN2 => {
                    finish.answer(Outcome::Value, |writer| {
                        write_value(writer, (hessian.encode_value)(value), &entries);
                        Ok(())
                    })
                }
                (_, Some(content)) => match (content.encode_value)(value) {
                    Ok(bytes) => finish.answer(Outcome::Value, |writer| {
                        write_entries(writer, &entries);
                        writer.content().extend_from_slice(&bytes);
                        Ok(())
                    }),
                    Err(problem) => finish.fail(Status::ServerSerialException, &problem),
                },
                _ => finish.fail(Status::ServerSerialException, &unsupported(codec)),
            },
            Ok(Err(exception)) => {
                trace::has_thrown(finish.context.as_deref(), exception);
                match &self.codecs.hessian {
                    Some(hessian) if codec == code::HESSIAN2 => {
                        finish.answer(Outcome::Exception, |writer| {
                            let exception = (hessian.encode_exception)(exception);
                            write_exception(writer, exception, &entries);
                            Ok(())
                        })
                    }
                    _ => finish.error(&exception.to_string()),
                }
            }
        }
    }
}

fn unsupported(codec: u8) -> String {
    format!("codec {codec} is not supported by this method")
}

/// Formats a deserialization error in SOFABolt's wording
/// (`sofastack/sofa-bolt:com/alipay/remoting/rpc/RpcCommandFactory.java`).
pub(super) fn deserialization_failed(problem: &str) -> String {
    format!(
        "[Server]OriginErrorMsg: com.alipay.remoting.exception.DeserializationException: {problem}. \
         AdditionalErrorMsg: null"
    )
}
