//! The HTTP/2 server for gRPC clients.

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::admission::STREAM_MEMORY;
use diwan_core_net::admission::http2::{
    BodyWithSlot, HEADER_BYTES_MAX, PREFACE_TIMEOUT, PrefaceDeadline, STREAMS_MAX, StreamAdmission,
    StreamSlot, WINDOW_BYTES,
};
use diwan_core_net::{
    CloseReason, Connection, HandOver, Protocol, ProtocolWorker, Recognition, Serving, Session,
    Socket,
};
use diwan_wire_rocketmq::proto::{SERVICE, StatusResponse};
use diwan_wire_triple::Code as GrpcCode;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::time::timeout;

use super::body::{RequestReader, Responder, ResponseBody, response_channel};
use super::clients::{GrpcCaller, Lease};
use super::{dispatch_call, telemetry};
use crate::api::MessageLog;

/// Grace period for in-flight calls when the node shuts down.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Interval and timeout of HTTP/2 keepalive pings.
const KEEPALIVE: Duration = Duration::from_secs(30);

pub(super) struct GrpcProtocol(pub(super) MessageLog);

impl Protocol for GrpcProtocol {
    /// Recognises HTTP/2 by its connection preface.
    fn recognize(&self, first_bytes: &[u8]) -> Recognition {
        const PREFACE: &[u8] = b"PRI * HTTP/2.0";
        let compared_len = first_bytes.len().min(PREFACE.len());
        if first_bytes[..compared_len] != PREFACE[..compared_len] {
            Recognition::No
        } else if compared_len < PREFACE.len() {
            Recognition::More
        } else {
            Recognition::Yes
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(GrpcProtocol(self.0.clone()))
    }
}

impl ProtocolWorker for GrpcProtocol {
    fn open(&self, _: Rc<Connection>) -> Box<dyn Session> {
        let messages = self.0.clone();
        Box::new(HandOver::new(move |socket| {
            serve_connection(messages, socket)
        }))
    }
}

/// Executor that runs a connection's tasks on the connection's worker thread.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(async move { drop(future.await) });
    }
}

/// Serves one gRPC connection until the client closes it, or until this node drains it.
fn serve_connection(messages: MessageLog, socket: Socket) -> Serving {
    let connection = socket.connection().clone();
    connection.set_may_end_any_time();
    let peer = connection.remote();
    let lease = Lease::default();
    let streams = StreamAdmission::new(&STREAM_MEMORY);

    // Each call runs in its own task, and streams its response through a channel.
    let service = service_fn(move |request: Request<Incoming>| {
        let (responder, body) = response_channel(messages.0.error_responses.clone());
        let slot = match streams.admit(&request) {
            Ok(slot) => slot,
            Err(busy) => {
                responder.fail(GrpcCode::UNAVAILABLE, &busy.to_string());
                return std::future::ready(Ok::<_, Infallible>(grpc_response(body, None)));
            }
        };

        let mut client = GrpcCaller::from_headers(request.headers(), peer, lease.clone());
        if let Err(rejection) = client.authenticate(&messages, request.headers()) {
            // Every response type has its status in the first field, so this response is valid for
            // any method.
            responder.send(&StatusResponse {
                status: Some(rejection),
            });
            return std::future::ready(Ok(grpc_response(body, Some(slot))));
        }

        tokio::task::spawn_local(handle_call(messages.clone(), client, request, responder));
        std::future::ready(Ok(grpc_response(body, Some(slot))))
    });

    Box::pin(async move {
        let socket = PrefaceDeadline::new(socket, PREFACE_TIMEOUT);
        let serving = http2::Builder::new(LocalExecutor)
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .serve_connection(TokioIo::new(socket), service);
        let mut serving = pin!(serving);
        tokio::select! {
            _ = serving.as_mut() => return CloseReason::Peer,
            () = connection.closing() => {}
        }

        // This node is closing the connection. Calls in progress get a grace period.
        serving.as_mut().graceful_shutdown();
        let _ = timeout(SHUTDOWN_GRACE_PERIOD, serving).await;
        CloseReason::Drained
    })
}

fn grpc_response(
    body: ResponseBody,
    slot: Option<StreamSlot>,
) -> Response<BodyWithSlot<ResponseBody>> {
    let mut response = Response::new(BodyWithSlot::new(body, slot.map(Arc::new)));
    let content_type = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("content-type", content_type);
    response
}

async fn handle_call(
    messages: MessageLog,
    client: GrpcCaller,
    request: Request<Incoming>,
    responder: Responder,
) {
    let path = request.uri().path().to_owned();
    let method = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    let Some((SERVICE, method)) = method else {
        return responder.fail(GrpcCode::UNIMPLEMENTED, "unknown gRPC service");
    };

    let mut requests = RequestReader::new(request.into_body());
    if method == "Telemetry" {
        return telemetry::serve_telemetry_stream(&messages, &client, requests, responder).await;
    }

    requests.expect_message();
    match requests.next().await {
        Ok(Some(message)) => {
            tokio::select! {
                () = dispatch_call(&messages, &client, method, &message.bytes, &responder) => {}
                // The client cancelled the call. Any message popped for it is released.
                () = responder.cancelled() => {}
            }
        }
        Ok(None) => responder.fail(
            GrpcCode::INVALID_ARGUMENT,
            "the gRPC request contains no message",
        ),
        Err((code, reason)) => responder.fail(code, &reason),
    }
}
