//! The provider side of Triple: connections, and the routing of their requests.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, Waker};

use bytes::Bytes;
use diwan_core_net::{
    CloseReason, Connection, HandOver, Instruction, Protocol, ProtocolWorker, Recognition, Serving,
    Session, Socket, Stats,
};
use diwan_wire_sofarpc::names::{TARGET_SERVICE, codec};
use diwan_wire_triple::{Code, FramingError, names, parse_timeout};
use h2::RecvStream;
use h2::server::SendResponse;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use tokio::time::{Instant, sleep, timeout};

use super::batch::BatchedSocket;
use super::encoding::TripleVariant;
use super::reply::{ResponseWriter, TripleReply};
use super::transport::{
    CONNECTION_WINDOW_BYTES, IncomingMessages, MemoryBudget, ReadError, STREAM_WINDOW_BYTES,
    is_gzip,
};
use super::{health, key_case};
use crate::Context;
use crate::binding::ServiceKey;
use crate::headers::{self, header_text};
use crate::server::{
    Dispatcher, Dispatchers, Finish, Invocation, MethodEntry, Rejection, RequestTarget,
    Respond as _, ServiceEntry,
};

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0";
/// Maximum number of calls on one connection. A client queues further calls.
const STREAMS_MAX: u32 = 1024;
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// The Triple protocol of a server's port.
pub(crate) struct Triple(pub(crate) Dispatchers);

impl Protocol for Triple {
    fn recognize(&self, first: &[u8]) -> Recognition {
        match (first.starts_with(PREFACE), PREFACE.starts_with(first)) {
            (true, _) => Recognition::Yes,
            (_, true) => Recognition::More,
            _ => Recognition::No,
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(TripleWorker((self.0)()))
    }
}

struct TripleWorker(Rc<Dispatcher>);

impl ProtocolWorker for TripleWorker {
    fn open(&self, _: Rc<Connection>) -> Box<dyn Session> {
        let dispatcher = self.0.clone();
        Box::new(HandOver::new(|socket| {
            Box::pin(serve_connection(socket, dispatcher)) as Serving
        }))
    }
}

fn close_reason(error: h2::Error, connection: &Connection) -> CloseReason {
    if error.is_remote() {
        return CloseReason::Peer;
    }
    let message = error.to_string();
    error.into_io().map(CloseReason::Io).unwrap_or_else(|| {
        Stats::add(&connection.stats().framing_lost, 1);
        CloseReason::Framing(message)
    })
}

/// Serves gRPC over HTTP/2 on one connection until it closes, and returns the reason.
async fn serve_connection(socket: Socket, dispatcher: Rc<Dispatcher>) -> CloseReason {
    let connection = socket.connection().clone();
    connection.set_not_releasable();
    let limits = connection.limits();

    let socket = BatchedSocket::new(socket);
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .handshake::<_, Bytes>(socket.clone());
    let mut http2 = match timeout(limits.frame_timeout, handshake).await {
        Ok(Ok(http2)) => http2,
        Ok(Err(error)) => return close_reason(error, &connection),
        Err(_) => return CloseReason::SlowFrame(limits.frame_timeout),
    };

    let budget = MemoryBudget::new(dispatcher.request_bytes_max);
    let mut idle_timer = pin!(sleep(limits.idle_timeout));
    let mut is_closing = false;

    poll_fn(|cx| {
        let instruction = connection.poll_instruction(cx);

        // The timer is not reset on each read. When it fires, check whether the connection has
        // really been idle, and set it again.
        let mut is_idle = false;
        while idle_timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            let idle_at = connection.last_read() + limits.idle_timeout;
            is_idle = now >= idle_at && connection.in_flight() == 0;
            idle_timer.as_mut().reset(if now < idle_at {
                idle_at
            } else {
                now + limits.idle_timeout
            });
        }

        if is_idle && is_closing {
            // The peer has not acknowledged the first notice.
            return Poll::Ready(CloseReason::Idle(limits.idle_timeout));
        }
        if (is_idle || instruction.is_some()) && !is_closing {
            // The calls that the client has already sent are still accepted.
            http2.graceful_shutdown();
            is_closing = true;
            Stats::add(&connection.stats().idle_closed, is_idle.into());
        }

        loop {
            match http2.poll_accept(cx) {
                Poll::Ready(Some(Ok((request, respond)))) => {
                    Stats::add(&connection.stats().frames_in, 1);
                    accept_request(request, respond, &dispatcher, &connection, &budget);
                }
                Poll::Ready(Some(Err(error))) => {
                    return Poll::Ready(close_reason(error, &connection));
                }
                Poll::Ready(None) => return Poll::Ready(CloseReason::Peer),
                Poll::Pending => break,
            }
        }

        // Send everything that this round has written in one batch.
        match socket.poll_send(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(CloseReason::Io(error)),
            _ if instruction == Some(Instruction::Close) => Poll::Ready(CloseReason::Drained),
            _ => Poll::Pending,
        }
    })
    .await
}

/// Starts handling a request, unless it is not gRPC or too many requests are in flight.
fn accept_request(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    dispatcher: &Rc<Dispatcher>,
    connection: &Rc<Connection>,
    budget: &MemoryBudget,
) {
    let (head, body) = request.into_parts();
    let content_type = head.headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    let subtype = content_type.and_then(|value| value.strip_prefix(names::GRPC.as_bytes()));
    if head.method != Method::POST || !matches!(subtype, Some(b"" | b"+proto" | b"+hessian2")) {
        Rejection::BadRequest.record_in_stats(connection, "not a gRPC request");
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let _ = respond.send_response(response, true);
        return;
    }

    // Check the capacity first, because the writer itself counts as a request in flight.
    let has_room = connection.has_capacity();
    let writer = ResponseWriter::new(respond, connection, is_gzip(&head.headers));
    if !has_room {
        return writer.reject(
            Rejection::Busy,
            Code::UNAVAILABLE,
            "too many requests are in flight",
        );
    }

    let messages = IncomingMessages::new(&head.headers, body, budget.clone());
    let mut handling: Pin<Box<dyn Future<Output = ()>>> =
        Box::pin(handle_request(head, messages, writer, dispatcher.clone()));
    // A request usually arrives with its message, and then needs no task.
    if handling
        .as_mut()
        .poll(&mut TaskContext::from_waker(Waker::noop()))
        .is_pending()
    {
        tokio::task::spawn_local(handling);
    }
}

/// Returns the variant of a request and the service that it calls.
fn requested_service<'h>(head: &'h Parts, interface: &'h str) -> (TripleVariant, ServiceKey<'h>) {
    let header = |name| header_text(&head.headers, name).unwrap_or_default();
    match header_text(&head.headers, TARGET_SERVICE) {
        // SOFARPC's Triple has no versions, and sends the unique ID in their place.
        Some(_) => (
            TripleVariant::Sofa,
            ServiceKey::new(interface, "", header(names::VERSION)),
        ),
        None => (
            TripleVariant::Dubbo,
            ServiceKey::new(interface, header(names::VERSION), header(names::GROUP)),
        ),
    }
}

/// Whether the client is built on a gRPC library, as dubbo-go is. Such a client ignores Dubbo's
/// exception header, and would decode an exception object as the result
/// (`apache/dubbo-go:protocol/triple/triple_protocol/codec.go`).
fn is_grpc_library(head: &Parts) -> bool {
    header_text(&head.headers, USER_AGENT.as_str()).is_some_and(|agent| agent.starts_with("grpc-"))
}

/// Finds a method. The name of a gRPC method usually starts with a capital, and a Java name does not.
fn find_grpc_method<'e>(entry: &'e ServiceEntry, name: &str) -> Option<&'e MethodEntry> {
    entry.find_by_name(name).or_else(|| {
        let (first, rest) = name.split_at_checked(1)?;
        entry.find_by_name(&(first.to_ascii_lowercase() + rest))
    })
}

/// Finds the method that a gRPC request calls, reads its message and dispatches it.
async fn handle_request(
    head: Parts,
    mut messages: IncomingMessages,
    writer: ResponseWriter,
    dispatcher: Rc<Dispatcher>,
) {
    let connection = writer.connection().clone();
    let path = head.uri.path().trim_start_matches('/');
    let (interface, name) = path.split_once('/').unwrap_or((path, ""));
    let (variant, key) = requested_service(&head, interface);

    let entry = find_service(&dispatcher, key);
    // The built-in health service responds unless the application provides its own.
    if entry.is_none() && interface == health::SERVICE {
        return health::serve_health_check(name, messages, writer, &dispatcher).await;
    }

    let method = entry.and_then(|entry| find_grpc_method(entry, name));
    let context = request_context(&head, &connection);

    let target = || RequestTarget::new(key, entry, name, method.map(|method| (method, true)));
    let info = method.map(|method| method.info).unwrap_or_default();
    let mut reply = TripleReply {
        connection,
        writer: None,
        messages: None,
        variant,
        status: None,
        has_fastjson2: entry.is_some_and(|entry| entry.has_fastjson2),
        is_protobuf: info.has_protobuf,
        reads_exceptions: variant == TripleVariant::Dubbo && !is_grpc_library(&head),
    };

    // A stream reads its messages later, and an unknown method is rejected without reading any.
    // Dubbo's built-in methods, such as `$invoke`, are not listed but have a message.
    let is_built_in = entry.is_some() && name.starts_with('$');
    if info.is_stream {
        messages.body.read_ahead();
    }
    if info.is_stream || method.is_none() && !is_built_in {
        (reply.writer, reply.messages) = (Some(writer), Some((messages, dispatcher.limits)));
        return dispatcher.dispatch_content(
            &target(),
            reply.codec(),
            &[],
            Finish::new(reply, context),
        );
    }

    let Some((message, writer)) = read_unary_message(&mut messages, writer).await else {
        return;
    };
    reply.writer = Some(writer);

    if info.has_protobuf {
        return dispatcher.dispatch_content(
            &target(),
            codec::PROTOBUF,
            &message,
            Finish::new(reply, context),
        );
    }

    // The message is Triple's wrapper around serialized arguments.
    let (wrapper, arguments) = match reply.variant.unwrap_arguments(&message, dispatcher.limits) {
        Ok(unwrapped) => unwrapped,
        Err(reason) => {
            reply.reject(Rejection::BadRequest, &reason.to_string());
            return;
        }
    };

    let call = Invocation {
        service: entry.map_or(key, |entry| ServiceKey::parse(&entry.name)),
        method: method.map_or(name, |method| method.descriptor.name),
        count: wrapper.arguments.len(),
        arguments: &arguments,
        form: reply.variant.form(),
    };
    // A request without parameter types matches any overload.
    let is_exact = |method: &MethodEntry| {
        wrapper.types.is_empty() || method.descriptor.signatures == wrapper.types
    };
    dispatcher.invoke(&call, is_exact, reply, context);
}

/// Finds the service that a request names.
fn find_service<'d>(dispatcher: &'d Dispatcher, key: ServiceKey<'_>) -> Option<&'d ServiceEntry> {
    dispatcher.find_by_key(key).or_else(|| {
        // Dubbo's default version stands for no version.
        let unversioned = ServiceKey {
            version: None,
            ..key
        };
        dispatcher.find_by_key(unversioned).filter(|entry| {
            key.version == Some("1.0.0") && ServiceKey::parse(&entry.name) == unversioned
        })
    })
}

/// Builds the context of a call from its headers. Restores the case of their names if the client
/// has recorded it.
fn request_context(head: &Parts, connection: &Connection) -> Arc<Context> {
    let call_timeout = head
        .headers
        .get(names::TIMEOUT)
        .and_then(|value| parse_timeout(value.as_bytes()));
    if head.headers.contains_key(names::HEADER_CONVERT) {
        headers::context_from_entries(
            key_case::restore_key_case(&head.headers),
            connection.now(),
            call_timeout,
        )
    } else {
        headers::context_from_headers(&head.headers, connection.now(), call_timeout)
    }
}

/// Reads the request of a unary call. Ends the call if it does not have exactly one message.
pub(super) async fn read_unary_message(
    messages: &mut IncomingMessages,
    writer: ResponseWriter,
) -> Option<(Bytes, ResponseWriter)> {
    let connection = writer.connection();
    let first_two_messages = async {
        let first = messages.next().await?;
        messages.keep_charged(first.as_ref().map_or(0, Bytes::len));
        Ok::<_, ReadError>((first, messages.next().await?))
    };

    let (code, message) = match timeout(connection.limits().frame_timeout, first_two_messages).await
    {
        Ok(Ok((Some(message), None))) => return Some((message, writer)),
        Ok(Ok(_)) => (
            Code::INVALID_ARGUMENT,
            "a unary call needs exactly one message".to_owned(),
        ),
        Ok(Err(ReadError::Stream(_))) => return None,
        Ok(Err(error)) => (status_code_for(&error, connection), error.to_string()),
        Err(_) => {
            Stats::add(&connection.stats().frame_slow, 1);
            (
                Code::DEADLINE_EXCEEDED,
                "the request did not arrive in time".to_owned(),
            )
        }
    };

    writer.reject(Rejection::BadRequest, code, &message);
    None
}

/// Returns the status code that gRPC specifies for an unreadable message.
fn status_code_for(error: &ReadError, connection: &Connection) -> Code {
    match error {
        ReadError::Framing(FramingError::TooLarge { .. }) | ReadError::Memory => {
            Stats::add(&connection.stats().frames_too_large, 1);
            Code::RESOURCE_EXHAUSTED
        }
        ReadError::Framing(FramingError::Compressed(_)) => Code::UNIMPLEMENTED,
        ReadError::Framing(FramingError::Truncated(_) | FramingError::Gzip)
        | ReadError::Stream(_) => Code::INTERNAL,
    }
}
