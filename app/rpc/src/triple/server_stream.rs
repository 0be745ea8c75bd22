//! Streaming methods on the server. Every kind of streaming method is handled as a function from a
//! request stream to a response stream.

use std::borrow::Cow;
use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use bytes::Bytes;
use diwan_wire_hessian::Limits;
use diwan_wire_triple::{Code, Status};
use futures_util::stream::unfold;

use super::encoding::{TripleVariant, frame_protobuf};
use super::reply::{ResponseWriter, baggage_trailers};
use super::status::status_of;
use super::streaming::stream_failure;
use super::transport::{IncomingMessages, ReadError};
use crate::codec::{Codecs, MethodInfo};
use crate::server::{Finish, Incoming, MethodWorker, Outcome, Rejection};
use crate::{Context, ErrorKind, NoException, RpcError, Streaming, headers};

/// Both directions of a streaming call.
pub(crate) struct ServerStreams {
    pub(super) messages: IncomingMessages,
    pub(super) writer: ResponseWriter,
    pub(super) variant: TripleVariant,
    pub(super) has_fastjson2: bool,
    pub(super) is_protobuf: bool,
    pub(super) limits: Limits,
}

struct StreamMethod<A, T, F> {
    codecs: Arc<Codecs<A, T, NoException>>,
    /// The Java class of a response message, which SOFARPC's client loads.
    java_type: Cow<'static, str>,
    run: F,
}

/// Creates the per-worker handler of a streaming method, whose request messages are `A` and whose
/// response messages are `T`.
#[doc(hidden)]
pub fn stream_method<A, T, F, Fut>(
    codecs: Codecs<A, T, NoException>,
    java_type: Cow<'static, str>,
    run: F,
) -> Rc<dyn MethodWorker>
where
    A: Send + 'static,
    T: Send + 'static,
    F: Fn(Streaming<A>) -> Fut + 'static,
    Fut: Future<Output = Result<Streaming<T>, RpcError>> + Send + 'static,
{
    Rc::new(StreamMethod {
        codecs: Arc::new(codecs),
        java_type,
        run,
    })
}

impl<A, T, F, Fut> MethodWorker for StreamMethod<A, T, F>
where
    A: Send + 'static,
    T: Send + 'static,
    F: Fn(Streaming<A>) -> Fut + 'static,
    Fut: Future<Output = Result<Streaming<T>, RpcError>> + 'static,
{
    fn info(&self) -> MethodInfo {
        MethodInfo {
            is_stream: true,
            ..self.codecs.info()
        }
    }

    fn call(self: Rc<Self>, incoming: Incoming<'_, '_>) {
        let mut finish = incoming.finish;
        finish.reply().defer();
        tokio::task::spawn_local(async move {
            if !finish.wait_while_queued().await {
                return;
            }
            match finish.reply().take_streams() {
                Some(streams) => self.serve(streams, finish).await,
                None => finish.reject(
                    Rejection::BadRequest,
                    "a streaming method can only be called over Triple",
                ),
            }
        });
    }
}

impl<A, T, F, Fut> StreamMethod<A, T, F>
where
    A: Send + 'static,
    T: Send + 'static,
    F: Fn(Streaming<A>) -> Fut,
    Fut: Future<Output = Result<Streaming<T>, RpcError>>,
{
    /// Runs a streaming method: passes it the decoded requests, writes its responses, and ends the
    /// call with a status.
    async fn serve(&self, streams: ServerStreams, mut finish: Finish) {
        let ServerStreams {
            messages,
            mut writer,
            variant,
            has_fastjson2,
            is_protobuf,
            limits,
        } = streams;

        let codecs = self.codecs.clone();
        // The responses have the serialization of the first request.
        let first_variant = Arc::new(OnceLock::new());
        let request_variant = first_variant.clone();
        let requests = request_stream(messages, move |message| {
            match (&codecs.protobuf, &codecs.hessian) {
                (Some(protobuf), _) => (protobuf.decode_arguments)(message),
                (_, Some(hessian)) => {
                    let mut variant = variant;
                    let (_, arguments) = variant
                        .unwrap_arguments(message, limits)
                        .map_err(|error| error.to_string())?;
                    if variant == TripleVariant::Fastjson2 && !has_fastjson2 {
                        return Err("this service lacks the codec fastjson2".to_owned());
                    }

                    request_variant.get_or_init(|| variant);
                    let mut decoder = variant.form().decoder(&arguments, limits);
                    (hessian.decode_arguments)(&mut decoder).map_err(|error| error.to_string())
                }
                _ => Err("Triple needs the codec `hessian` or `protobuf`".to_owned()),
            }
        });

        // Set if the final status is an error of the method itself, rather than of the transport.
        let is_method_status = Cell::new(false);
        let respond = async {
            let mut responses =
                until_cancelled((self.run)(requests), &mut writer, &is_method_status).await?;
            writer.begin_stream();
            while let Some(item) =
                until_cancelled(responses.message(), &mut writer, &is_method_status).await?
            {
                let message =
                    self.encode(&item, *first_variant.get().unwrap_or(&variant), is_protobuf);
                writer
                    .write(message.map_err(|reason| Status::new(Code::INTERNAL, reason))?)
                    .await?;
            }
            Ok(())
        };

        let status = run_supervised(respond, finish.context.as_ref()).await;
        let outcome = match status.code {
            Code::OK => Outcome::Value,
            code if code == Code::UNKNOWN || is_method_status.get() => Outcome::Exception,
            _ => Outcome::Failed,
        };

        let mut trailers = baggage_trailers(variant, &finish.take_baggage());
        if is_method_status.get() {
            headers::mark_exception(&mut trailers);
        }
        writer.finish(&status, trailers);
        finish.report_outcome(outcome);
    }

    fn encode(&self, item: &T, variant: TripleVariant, is_protobuf: bool) -> Result<Bytes, String> {
        match (&self.codecs.protobuf, &self.codecs.hessian) {
            (Some(protobuf), _) if is_protobuf => {
                Ok(frame_protobuf(&(protobuf.encode_value)(item)?))
            }
            (_, Some(hessian)) => variant
                .wrap_result((hessian.encode_value)(item), &self.java_type)
                .map_err(|error| error.to_string()),
            _ => Err("Triple needs the codec `hessian` or `protobuf`".to_owned()),
        }
    }
}

/// Returns the request stream. The client can send more only as it is polled.
fn request_stream<A: Send + 'static>(
    messages: IncomingMessages,
    decode: impl Fn(&[u8]) -> Result<A, String> + Send + 'static,
) -> Streaming<A> {
    Streaming::new(unfold(Some((messages, decode)), |state| async move {
        let (mut messages, decode) = state?;
        let item = match messages.next().await.transpose()? {
            Ok(message) => {
                decode(&message).map_err(|reason| stream_failure(ErrorKind::Codec, reason))
            }
            Err(ReadError::Stream(error)) => Err(stream_failure(
                ErrorKind::ConnectionClosed,
                error.to_string(),
            )),
            Err(error) => Err(stream_failure(ErrorKind::Codec, error.to_string())),
        };
        let rest = item.is_ok().then_some((messages, decode));
        Some((item, rest))
    }))
}

/// Runs a step of the method, and drops it if the client cancels the call. Sets `is_method_status`
/// if the step fails with a status.
async fn until_cancelled<R>(
    step: impl Future<Output = Result<R, RpcError>>,
    writer: &mut ResponseWriter,
    is_method_status: &Cell<bool>,
) -> Result<R, Status> {
    let outcome = tokio::select! {
        biased;
        status = writer.wait_for_cancellation() => return Err(status),
        outcome = step => outcome,
    };
    if let Some(status) = outcome.as_ref().err().and_then(|error| status_of(error)) {
        is_method_status.set(true);
        return Err(status);
    }

    outcome.map_err(|error| match error {
        RpcError::Thrown(thrown) => {
            Status::new(Code::UNKNOWN, thrown.message.unwrap_or(thrown.class))
        }
        error if error.kind() == Some(ErrorKind::Codec) => {
            Status::new(Code::INVALID_ARGUMENT, error.to_string())
        }
        error => Status::new(Code::UNKNOWN, error.to_string()),
    })
}

/// Runs a call in its context until it finishes, panics or reaches its deadline.
async fn run_supervised(
    call: impl Future<Output = Result<(), Status>>,
    context: Option<&Arc<Context>>,
) -> Status {
    let mut call = pin!(call);
    let guarded = poll_fn(|cx| {
        let poll = AssertUnwindSafe(|| Context::scope(context, || call.as_mut().poll(cx)));
        catch_unwind(poll).unwrap_or_else(|_| {
            Poll::Ready(Err(Status::new(Code::INTERNAL, "the method panicked")))
        })
    });

    let deadline_exceeded = |_| {
        Err(Status::new(
            Code::DEADLINE_EXCEEDED,
            "the deadline has expired",
        ))
    };

    let outcome = match context.and_then(|context| context.deadline()) {
        Some(deadline) => tokio::time::timeout_at(deadline, guarded)
            .await
            .unwrap_or_else(deadline_exceeded),
        None => guarded.await,
    };
    outcome.err().unwrap_or(Status::new(Code::OK, ""))
}
