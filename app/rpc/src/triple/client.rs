//! The consumer side of Triple.

use std::borrow::Cow;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_net::bolt::{CallError, ClientOptions, PeerState};
use diwan_core_net::{Socket, Workers};
use diwan_wire_hessian::Throwable;
use diwan_wire_sofarpc::names::{METHOD_NAME, TARGET_SERVICE, codec};
use diwan_wire_triple::{Code, Status, compress_message, format_timeout, names, read_status};
use h2::client::ResponseFuture;
use h2::{Reason, SendStream};
use http::{HeaderMap, StatusCode};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};

use super::encoding::{TripleVariant, frame_protobuf};
use super::key_case;
use super::status::exception_of;
use super::transport::{
    CONNECTION_WINDOW_BYTES, IncomingMessages, MemoryBudget, ReadError, STREAM_WINDOW_BYTES,
    write_with_flow_control,
};
use crate::client::{
    CallFuture, Channel, ClientMethod, Failure, Job, JobQueue, Link, PendingCall, Provider,
    Request, Response, ResponseBody, ServeFuture, TOKEN, shared_workers,
};
use crate::{ErrorKind, NoException, SetupError, Streaming, headers};

pub(crate) fn connect_triple(
    provider: &Provider,
    options: &ClientOptions,
) -> Result<Arc<dyn Channel>, SetupError> {
    let tls = options.tls.as_ref().map(|tls| tls.with_alpn(&[b"h2"]));
    let scheme = if tls.is_some() { "https" } else { "http" };

    Ok(Arc::new(TripleChannel {
        link: Link::start(
            provider.addr,
            &ClientOptions {
                tls,
                ..options.clone()
            },
            serve_connection,
        )?,
        workers: shared_workers(provider.addr)?,
        origin: format!("{scheme}://{}", provider.authority()),
        variant: if provider.is_sofa() {
            TripleVariant::Sofa
        } else {
            TripleVariant::Dubbo
        },
        message_bytes_max: options.session.frame_bytes_max,
    }))
}

pub(crate) struct TripleChannel {
    link: Link<QueuedCall>,
    workers: &'static Workers,
    origin: String,
    variant: TripleVariant,
    message_bytes_max: usize,
}

/// A call that has not been started.
struct QueuedCall(http::Request<()>, CallKind);

enum CallKind {
    Unary(Bytes, ResponseReader, PendingCall),
    Stream(oneshot::Sender<Result<Streams, Failure>>),
}

type Streams = (ResponseFuture, SendStream<Bytes>);

impl Job for QueuedCall {
    fn fail(self, failure: Failure) {
        match self.1 {
            CallKind::Unary(.., pending) => pending.complete(Err(failure)),
            CallKind::Stream(opened) => drop(opened.send(Err(failure))),
        }
    }
}

impl TripleChannel {
    /// Builds the HTTP/2 request head of a call, with its baggage, trace context and service
    /// headers.
    fn request_head(
        &self,
        request: &Request<'_>,
        timeout: Option<Duration>,
    ) -> Result<http::Request<()>, Failure> {
        let service = request.service;
        let method = request.call.method;
        let entries = request.entries;
        let head = http::Request::post(format!("{}/{}/{method}", self.origin, service.interface))
            .header("content-type", names::GRPC_PROTO)
            .header("te", "trailers");
        let mut head = head.body(()).map_err(|error| Failure::unsendable(&error))?;

        let fields = head.headers_mut();
        // Baggage must not be able to redirect the call.
        let is_reserved = |key: &str| {
            ["grpc-", "tri-service-", "sofa_head_", names::HEADER_CONVERT]
                .iter()
                .any(|start| key.to_ascii_lowercase().starts_with(start))
        };
        let attachments = || entries.attachments().filter(|(key, _)| !is_reserved(key));
        headers::insert_headers(fields, attachments());
        // HTTP/2 header names are lowercase, so Dubbo sends the original spelling separately.
        if self.variant == TripleVariant::Dubbo {
            key_case::record_key_case(fields, attachments().map(|(key, _)| key));
        }

        let application = entries.application().unwrap_or_default();
        headers::insert_headers(
            fields,
            entries
                .trace()
                .map(|trace| trace.to_triple(application))
                .unwrap_or_default(),
        );

        let unique_name = service.unique_name();
        let timeout = timeout.map(format_timeout).unwrap_or_default();
        let mut binding_headers = vec![
            (names::TIMEOUT, &*timeout),
            (names::APPLICATION, application),
            (
                names::ENCODING,
                if uses_gzip(request) { names::GZIP } else { "" },
            ),
            (TOKEN, request.provider.token().unwrap_or_default()),
        ];
        match self.variant {
            TripleVariant::Dubbo | TripleVariant::Fastjson2 => binding_headers.extend([
                (names::VERSION, service.version.unwrap_or_default()),
                (names::GROUP, service.group),
            ]),
            // SOFARPC puts the unique ID in the version header.
            TripleVariant::Sofa => binding_headers.extend([
                (names::VERSION, service.group),
                (TARGET_SERVICE, &unique_name),
                (METHOD_NAME, method),
            ]),
        }

        headers::insert_headers(
            fields,
            binding_headers
                .into_iter()
                .filter(|(_, value)| !value.is_empty()),
        );
        Ok(head)
    }

    fn response_reader(
        &self,
        request: &Request<'_>,
        is_protobuf: bool,
        is_stream: bool,
    ) -> ResponseReader {
        let variant = if request.uses_fastjson2() {
            TripleVariant::Fastjson2
        } else {
            self.variant
        };
        ResponseReader {
            addr: self.link.addr,
            wrapper: (!is_protobuf).then_some(variant),
            is_stream,
            message_bytes_max: self.message_bytes_max,
        }
    }

    /// Sends the headers of a streaming call.
    pub(crate) async fn open(
        &self,
        request: &Request<'_>,
        timeout: Option<Duration>,
        is_protobuf: bool,
    ) -> Result<OpenedStream, Failure> {
        let addr = self.link.addr;
        let permit = PendingCall::acquire_permit(addr, &self.link.permits)?;
        let (opened, streams) = oneshot::channel();
        self.link.send(QueuedCall(
            self.request_head(request, timeout)?,
            CallKind::Stream(opened),
        ));

        Ok(OpenedStream {
            streams: streams
                .await
                .map_err(|_| Failure::connection_closed(addr, &"the client has stopped"))??,
            reader: self.response_reader(request, is_protobuf, true),
            is_gzip: uses_gzip(request),
            timeout,
            workers: self.workers,
            permit,
        })
    }
}

impl Channel for TripleChannel {
    fn state(&self) -> PeerState {
        self.link.state()
    }

    fn call(&self, request: &Request<'_>) -> Result<(usize, CallFuture), Failure> {
        let call = request.call;
        let protobuf = (call.content)(codec::PROTOBUF);
        let reader = self.response_reader(request, protobuf.is_some(), false);
        let message = match protobuf {
            Some(message) => message.map(|message| frame_protobuf(&message)),
            None => {
                let variant = reader.wrapper.unwrap_or(self.variant);
                variant
                    .wrap_arguments(call.signatures, call.required_hessian()?)
                    .map_err(|error| error.to_string())
            }
        };

        let mut message = message.map_err(|reason| Failure::unsendable(&reason))?;
        if uses_gzip(request) {
            message = compress_message(&message);
        }

        let head = self.request_head(request, Some(request.timeout))?;
        let bytes = message.len();
        let (pending, response) = PendingCall::new(self.link.addr, &self.link.permits, request)?;
        self.link
            .send(QueuedCall(head, CallKind::Unary(message, reader, pending)));
        Ok((bytes, response))
    }

    fn as_triple(&self) -> Option<&TripleChannel> {
        Some(self)
    }
}

/// Returns whether the provider's URL asks for compression.
fn uses_gzip(request: &Request<'_>) -> bool {
    let compressor = request.provider.attributes.get("compressor");
    compressor.is_some_and(|compressor| compressor == names::GZIP)
}

/// Runs the HTTP/2 client on one connection, and starts the queued calls on it. The future yields
/// the reason why the connection has ended, or `None` if the queue is closed.
fn serve_connection(
    socket: Socket,
    jobs: Rc<JobQueue<QueuedCall>>,
    options: &ClientOptions,
) -> ServeFuture {
    // gRPC servers close a connection that sends frequent pings. A connection counts as dead
    // instead if a call times out and nothing has arrived for this long.
    let silence_max = options
        .heartbeat_interval
        .saturating_mul(options.heartbeat_failures_max);

    Box::pin(async move {
        let connection = socket.connection().clone();
        let handshake = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake::<_, Bytes>(socket);
        let (sender, http2) = match handshake.await {
            Ok(parts) => parts,
            Err(error) => return Some(error.to_string()),
        };

        // The task ends when the connection has no sender and no stream left.
        let mut driver = tokio::task::spawn_local(http2);
        let timed_out = Rc::new(Notify::new());
        loop {
            let job = tokio::select! {
                biased;
                _ = &mut driver => return Some("closed by the peer".to_owned()),
                () = timed_out.notified() => match connection.last_read().elapsed() {
                    silence if silence > silence_max => return Some(format!("no data for {silence:?}")),
                    _ => continue,
                },
                job = jobs.next() => job?,
            };

            // A new handle is ready immediately, unless the server has announced its shutdown.
            let mut sender = match sender.clone().ready().await {
                Ok(sender) => sender,
                Err(error) => {
                    jobs.put_back(job);
                    return Some(error.to_string());
                }
            };

            let mut open_stream = |head| {
                sender
                    .send_request(head, false)
                    .map_err(|error| Failure::unsendable(&error))
            };
            let QueuedCall(head, kind) = job;
            // The caller drives a streaming call itself. A unary call runs in a task, which reports
            // a timeout to this loop.
            match kind {
                CallKind::Stream(opened) => drop(opened.send(open_stream(head))),
                CallKind::Unary(.., pending) if pending.is_abandoned() => {}
                CallKind::Unary(message, reader, pending) => {
                    let streams = open_stream(head);
                    let timed_out = timed_out.clone();
                    tokio::task::spawn_local(async move {
                        if pending
                            .run(async { reader.run_unary(streams?, message).await })
                            .await
                        {
                            timed_out.notify_one();
                        }
                    });
                }
            }
        }
    })
}

/// Decodes the response of one call.
#[derive(Clone, Copy)]
struct ResponseReader {
    addr: SocketAddr,
    /// `None` for protobuf messages.
    wrapper: Option<TripleVariant>,
    is_stream: bool,
    message_bytes_max: usize,
}

impl ResponseReader {
    async fn run_unary(
        self,
        (response, mut stream): Streams,
        message: Bytes,
    ) -> Result<Response, Failure> {
        // If this fails, the response has the reason.
        let _ = stream.send_data(message, true);

        let mut response_body = None;
        let keep = async |body| match response_body.replace(body) {
            None => Ok(()),
            Some(_) => Err(Failure::unreadable(
                &"a unary call has several response messages",
            )),
        };

        let entries = self.read_messages(response, keep).await?;
        let body =
            response_body.ok_or_else(|| Failure::unreadable(&"the response has no message"))?;
        Ok(Response { body, entries })
    }

    /// Passes each message to `deliver`, followed by the exception if the status is one. Returns
    /// the headers and trailers.
    async fn read_messages(
        self,
        response: ResponseFuture,
        mut deliver: impl AsyncFnMut(ResponseBody) -> Result<(), Failure>,
    ) -> Result<Vec<(String, String)>, Failure> {
        let (head, body) = response
            .await
            .map_err(|error| self.classify_h2_error(&error))?
            .into_parts();
        let mut fields = head.headers;
        // Without a gRPC status, only the HTTP status describes the error.
        if head.status != StatusCode::OK && !fields.contains_key(names::STATUS) {
            let kind = if head.status == StatusCode::NOT_FOUND {
                ErrorKind::NotFound
            } else {
                ErrorKind::Server
            };
            return Err(Failure::new(kind, format!("HTTP status {}", head.status)));
        }

        let is_exception =
            headers::header_text(&fields, names::EXCEPTION_CODE).is_some_and(|code| code != "0");
        let mut messages =
            IncomingMessages::new(&fields, body, MemoryBudget::new(self.message_bytes_max));
        if self.is_stream {
            messages.body.read_ahead();
        }

        // A server that gives up in the middle of a message explains that in its status.
        let mut truncated = None;
        loop {
            match messages.next().await {
                Ok(Some(message)) => deliver(self.decode_body(&message, is_exception)?).await?,
                Ok(None) => break,
                // If the headers already have the status, a broken stream does not change the
                // result.
                Err(ReadError::Stream(_)) if fields.contains_key(names::STATUS) => break,
                Err(ReadError::Stream(error)) => return Err(self.classify_h2_error(&error)),
                Err(error @ ReadError::Framing(diwan_wire_triple::FramingError::Truncated(_))) => {
                    truncated = Some(Failure::unreadable(&error));
                    break;
                }
                Err(error) => return Err(Failure::unreadable(&error)),
            }
        }

        // The status is in the trailers, unless the response consists only of headers.
        if !fields.contains_key(names::STATUS) {
            let trailers = poll_fn(|cx| messages.body.poll_trailers(cx)).await;
            fields.extend(
                trailers
                    .map_err(|error| self.classify_h2_error(&error))?
                    .unwrap_or_default(),
            );
        }

        let status = read_status(&fields)
            .ok_or_else(|| Failure::unreadable(&"the response has no grpc-status"))?;
        if status.code != Code::OK {
            let exception = status_to_exception(status, &fields)?;
            deliver(ResponseBody::Thrown(Box::new(exception))).await?;
        } else if let Some(failure) = truncated {
            return Err(failure);
        }
        Ok(key_case::restore_key_case(&fields).collect())
    }

    fn decode_body(self, message: &[u8], is_exception: bool) -> Result<ResponseBody, Failure> {
        let Some(variant) = self.wrapper else {
            return Ok(ResponseBody::Content(codec::PROTOBUF, message.to_vec()));
        };

        let (form, value) = variant
            .unwrap_result(message)
            .map_err(|reason| Failure::unreadable(&reason))?;
        let body = if is_exception {
            ResponseBody::Exception
        } else {
            ResponseBody::Value
        };
        Ok(body(form, value))
    }

    fn classify_h2_error(self, error: &h2::Error) -> Failure {
        // In both cases HTTP/2 guarantees that the server has not processed the request.
        if error.is_remote()
            && (error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM))
        {
            let addr = self.addr;
            let reason = error.to_string();
            return CallError::NotConnected { addr, reason }.into();
        }
        Failure::connection_closed(self.addr, error)
    }
}

/// Converts an error status to the method's exception, or to a failure of the call.
fn status_to_exception(status: Status, fields: &HeaderMap) -> Result<Throwable, Failure> {
    if let Some(kind) = headers::marked_kind(fields) {
        return Err(Failure::new(kind, status.message));
    }

    let kind = match status.code {
        _ if headers::is_marked_exception(fields) => return Ok(exception_of(&status)),
        Code::UNIMPLEMENTED => ErrorKind::NotFound,
        Code::DEADLINE_EXCEEDED => ErrorKind::Timeout,
        Code::CANCELLED | Code::INTERNAL | Code::UNAVAILABLE | Code::RESOURCE_EXHAUSTED => {
            ErrorKind::Server
        }
        _ => return Ok(exception_of(&status)),
    };
    Err(Failure::new(kind, status.to_string()))
}

/// The response messages of a streaming call. Dropping the receiver cancels the call.
pub(crate) type Responses = mpsc::Receiver<Result<ResponseBody, Failure>>;

/// A streaming call whose headers have been sent.
pub(crate) struct OpenedStream {
    streams: Streams,
    reader: ResponseReader,
    is_gzip: bool,
    timeout: Option<Duration>,
    workers: &'static Workers,
    permit: OwnedSemaphorePermit,
}

impl OpenedStream {
    /// Starts sending `requests` and receiving the responses.
    pub(crate) fn start<A: Send + 'static, T>(
        self,
        requests: Streaming<A>,
        method: &ClientMethod<A, T, NoException>,
    ) -> Responses {
        let protobuf = method
            .codecs
            .protobuf
            .as_ref()
            .map(|protobuf| protobuf.encode_arguments);
        let hessian = method
            .codecs
            .hessian
            .as_ref()
            .map(|hessian| hessian.encode_arguments);

        // Encode each request as Protobuf if the method has that codec, and otherwise as wrapped
        // Hessian.
        let wrapper = self.reader.wrapper;
        let types: Vec<Cow<'static, str>> = method.signatures.clone();
        let messages = requests.map(move |request| match (protobuf, wrapper.zip(hessian)) {
            (Some(encode), _) => encode(&request).map(|message| frame_protobuf(&message)),
            (_, Some((variant, encode))) => variant
                .wrap_arguments(&types, &|encoder| encode(&request, encoder))
                .map_err(|error| error.to_string()),
            _ => Err("Triple needs the codec `hessian` or `protobuf`".to_owned()),
        });
        let messages = if self.is_gzip {
            messages.map(|message| message.map(|message| compress_message(&message)))
        } else {
            messages
        };

        // The call runs on a network worker, and is cancelled when the caller drops the responses.
        let (deliver, responses) = mpsc::channel(1);
        let workers = self.workers;
        workers.spawn_connection(move |_| async move {
            let outcome = tokio::select! {
                () = deliver.closed() => return,
                outcome = self.exchange(messages, &deliver) => outcome,
            };
            if let Err(failure) = outcome {
                let _ = deliver.send(Err(failure)).await;
            }
        });
        responses
    }

    /// Runs the call. Its streams are dropped afterwards, which resets them if they are still open.
    async fn exchange(
        self,
        mut messages: Streaming<Result<Bytes, String>>,
        deliver: &mpsc::Sender<Result<ResponseBody, Failure>>,
    ) -> Result<(), Failure> {
        let Self {
            streams: (response, mut stream),
            reader,
            timeout,
            permit: _permit,
            ..
        } = self;

        let send = async {
            // An error of the request stream cancels the call, so that the server does not mistake
            // a part of the requests for all of them.
            let cancelled = |reason: String| {
                Failure::new(
                    ErrorKind::Codec,
                    format!("the request stream failed: {reason}"),
                )
            };
            while let Some(message) = messages
                .message()
                .await
                .map_err(|error| cancelled(error.to_string()))?
            {
                if write_with_flow_control(&mut stream, message.map_err(cancelled)?, Duration::MAX)
                    .await
                    .is_err()
                {
                    break;
                }
            }
            // End the request stream. The call continues until the responses end or it times out.
            let _ = stream.send_data(Bytes::new(), true);
            drop(messages);
            std::future::pending().await
        };

        let receive = reader.read_messages(response, async |body| {
            // If the receiver is gone, the caller of this method notices it.
            let _ = deliver.send(Ok(body)).await;
            Ok(())
        });

        let addr = reader.addr;
        let timeout = timeout.unwrap_or(Duration::MAX);
        tokio::select! {
            failed = send => failed,
            received = receive => received.map(drop),
            () = tokio::time::sleep(timeout) => Err(CallError::Timeout { addr, timeout }.into()),
        }
    }
}
