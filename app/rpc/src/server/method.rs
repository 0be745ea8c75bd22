use std::cell::RefCell;
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll, Waker};

use diwan_wire_hessian::Decoder;
use diwan_wire_sofarpc::names::codec as code;

use super::blocking::{BlockingOutcome, BlockingPool};
use super::{Finish, Payload, Rejection};
use crate::Context;
use crate::codec::{Codecs, MethodInfo};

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

    #[doc(hidden)]
    fn info(&self) -> MethodInfo {
        MethodInfo::default()
    }
}

/// Output of a method's future. Using a trait avoids wrapping async methods in another future,
/// which would add a move of the arguments and the result.
trait MethodOutput<T, E> {
    /// Returns the method's result, or the reason why there is none.
    fn result(&self) -> Result<&Result<T, E>, NoResult>;
}

/// Reason why a method produced no result.
enum NoResult {
    Busy,
    Panicked,
}

impl<T, E> MethodOutput<T, E> for Result<T, E> {
    fn result(&self) -> Result<&Result<T, E>, NoResult> {
        Ok(self)
    }
}

impl<T, E> MethodOutput<T, E> for BlockingOutcome<Result<T, E>> {
    fn result(&self) -> Result<&Result<T, E>, NoResult> {
        match self {
            BlockingOutcome::Done(result) => Ok(result),
            BlockingOutcome::Busy => Err(NoResult::Busy),
            BlockingOutcome::Panicked => Err(NoResult::Panicked),
        }
    }
}

/// Storage for one call's future, which later calls reuse without reallocating.
type Slot<Fut> = Pin<Box<Option<Fut>>>;

struct TypedMethod<A, T, E, F, Fut> {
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
    Rc::new(TypedMethod {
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
        let run = run.clone();
        let pool = pool.clone();
        let context = Context::current();
        async move {
            let work = move || Context::scope(context.as_ref(), || run(arguments));
            pool.run(work).await
        }
    };

    Rc::new(TypedMethod {
        codecs,
        run,
        spare: RefCell::default(),
        arguments: PhantomData,
    })
}

impl<A, T, E, F, Fut> MethodWorker for TypedMethod<A, T, E, F, Fut>
where
    A: 'static,
    T: 'static,
    E: Display + 'static,
    F: Fn(A, &BlockingPool) -> Fut + 'static,
    Fut: Future<Output: MethodOutput<T, E>> + 'static,
{
    fn info(&self) -> MethodInfo {
        self.codecs.info()
    }

    /// Decodes the arguments, runs the method and sends its result.
    fn call(self: Rc<Self>, incoming: Incoming<'_, '_>) {
        let Incoming {
            arguments,
            mut finish,
            blocking,
            unmatched,
        } = incoming;

        // Reuse an allocation for the method's future.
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
        let mut decoded = Ok(());
        // A call that has to wait in a queue is not polled yet. Otherwise, `first_poll` keeps the
        // value `Ready(None)` if the method panics.
        let may_begin = finish.wait.is_none();
        let mut first_poll = if may_begin {
            Poll::Ready(None)
        } else {
            Poll::Pending
        };
        let _ = Context::scope_by_move(&mut finish.context, || {
            catch_unwind(AssertUnwindSafe(|| {
                decoded = self.decode_arguments_then(arguments, |arguments| {
                    finish
                        .timings
                        .end_phase(|details| &mut details.deserialization);
                    slot.set(Some((self.run)(arguments, blocking)));
                    if may_begin && let Some(future) = slot.as_mut().as_pin_mut() {
                        first_poll = future.poll(&mut cx).map(Some);
                    }
                });
            }))
        });

        // If the signature did not match exactly, a decoding error means that the method does not
        // exist.
        if let Err(reason) = decoded {
            self.recycle_slot(slot);
            return match unmatched {
                Some(message) => finish.reject(Rejection::NotFound, &message),
                None => finish.reject(Rejection::BadRequest, &reason),
            };
        }

        if let Poll::Ready(output) = &first_poll {
            self.recycle_slot(slot);
            return self.send_result(output.as_ref(), finish);
        }

        // The method is still pending, so a task finishes it.
        finish.reply().defer();
        tokio::task::spawn_local(async move {
            if !finish.wait_while_queued().await {
                return self.recycle_slot(slot);
            }
            let output = poll_fn(|cx| {
                Context::scope_by_move(&mut finish.context, || poll_slot(&mut slot, cx))
            })
            .await;
            self.recycle_slot(slot);
            self.send_result(output.as_ref(), finish);
        });
    }
}

/// Polls the future in a slot. A panic yields `Ready(None)`.
fn poll_slot<Fut: Future>(
    slot: &mut Slot<Fut>,
    cx: &mut TaskContext<'_>,
) -> Poll<Option<Fut::Output>> {
    let Some(future) = slot.as_mut().as_pin_mut() else {
        return Poll::Ready(None);
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| future.poll(cx).map(Some)));
    outcome.unwrap_or(Poll::Ready(None))
}

impl<A, T, E: Display + 'static, F, Fut> TypedMethod<A, T, E, F, Fut> {
    /// Decodes the arguments and passes them to `run`.
    fn decode_arguments_then(
        &self,
        arguments: Arguments<'_, '_>,
        run: impl FnOnce(A),
    ) -> Result<(), String> {
        match arguments {
            Arguments::Hessian(decoder) => match &self.codecs.hessian {
                Some(hessian) => match (hessian.decode_arguments)(decoder) {
                    Ok(arguments) => run(arguments),
                    Err(error) => return Err(error.to_string()),
                },
                None => return Err(unsupported_codec_message(code::HESSIAN2)),
            },
            Arguments::Other { codec, content } => match self.codecs.content_codec(codec) {
                Some(content_codec) => run((content_codec.decode_arguments)(content)?),
                None => return Err(unsupported_codec_message(codec)),
            },
        }
        Ok(())
    }

    fn recycle_slot(&self, mut slot: Slot<Fut>) {
        // A future that panics when dropped must not crash the worker.
        let emptied = catch_unwind(AssertUnwindSafe(|| slot.set(None)));
        let mut spare = self.spare.borrow_mut();
        if emptied.is_ok() && spare.len() < SPARE_SLOTS_MAX {
            spare.push(slot);
        }
    }

    /// Sends the method's result as the response. `output` is `None` if the method panicked.
    fn send_result<O: MethodOutput<T, E>>(&self, output: Option<&O>, mut finish: Finish) {
        let codec = finish.reply().codec();
        let hessian = self
            .codecs
            .hessian
            .as_ref()
            .filter(|_| codec == code::HESSIAN2);

        match output.map_or(Err(NoResult::Panicked), MethodOutput::result) {
            Err(NoResult::Busy) => {
                finish.reject(
                    Rejection::Busy,
                    "all threads for blocking methods are in use",
                );
            }
            Err(NoResult::Panicked) => {
                tracing::error!(remote = %finish.remote(), "a method panicked");
                finish.reject(Rejection::Panic, "the method panicked");
            }
            Ok(Ok(value)) => match (hessian, self.codecs.content_codec(codec)) {
                (Some(hessian), _) => {
                    finish.send_value(Payload::Hessian((hessian.encode_value)(value)))
                }
                (_, Some(content)) => match (content.encode_value)(value) {
                    Ok(bytes) => finish.send_value(Payload::Content(&bytes)),
                    Err(reason) => finish.reject(Rejection::Unencodable, &reason),
                },
                _ => finish.reject(Rejection::Unencodable, &unsupported_codec_message(codec)),
            },
            Ok(Err(exception)) => {
                #[cfg(feature = "triple")]
                if let Some(status) = crate::triple::status_of(exception) {
                    finish.reply().set_status(status);
                }

                let encoded = hessian.map(|hessian| (hessian.encode_exception)(exception));
                finish.send_exception(encoded, exception);
            }
        }
    }
}

fn unsupported_codec_message(codec: u8) -> String {
    format!("codec {codec} is not supported by this method")
}
