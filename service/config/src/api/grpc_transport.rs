//! Nacos' gRPC methods on HTTP/2 connections.
//!
//! A change makes every listener send three calls, so the cost of a call decides how long a push
//! takes. This module therefore uses `h2` directly instead of tonic's server, and runs a connection's
//! calls on the connection's own task. A call that is ready immediately causes one write and no task.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use diwan_core_net::admission::STREAM_MEMORY;
use diwan_core_net::admission::http2::{
    HEADER_BYTES_MAX, PREFACE_TIMEOUT, STREAMS_MAX, StreamAdmission, StreamSlot, WINDOW_BYTES,
};
use diwan_wire_nacos::Payload;
use diwan_wire_triple::{names, success_trailers};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use h2::server::{Builder, SendResponse};
use h2::{Ping, RecvStream, SendStream};
use http::{HeaderValue, Request, Response, header};
use http_body::{Body, Frame};
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::grpc::{Connection, GrpcService};

/// Maximum number of pushes queued for a client. When the queue is full, the sending task waits.
const PUSHES_MAX: usize = 64;
/// Idle time after which a connection is pinged, and the timeout of that ping. With the registry's
/// grace period, a provider that loses power leaves the lists within 15 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(6);

/// The body of a request. It reopens the receive window as it is read.
pub(super) struct RequestBody(RecvStream);

impl Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let chunk = ready!(self.0.poll_data(cx));
        Poll::Ready(chunk.map(|chunk| {
            let chunk = chunk?;
            self.0.flow_control().release_capacity(chunk.len())?;
            Ok(Frame::data(chunk))
        }))
    }
}

/// Serves one connection until it closes or stops responding.
pub(super) async fn serve_connection(
    service: GrpcService,
    connection: Arc<Connection>,
    socket: impl AsyncRead + AsyncWrite + Unpin,
) {
    let handshake = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        .handshake(socket);

    // Boxed, so that the handshake's state does not stay part of this task.
    let Ok(Ok(mut http2)) = Box::pin(timeout(PREFACE_TIMEOUT, handshake)).await else {
        return;
    };
    let Some(mut pings) = http2.ping_pong() else {
        return;
    };

    let streams = StreamAdmission::new(&STREAM_MEMORY);
    let mut calls = FuturesUnordered::new();
    let mut idle = pin!(sleep(KEEPALIVE_INTERVAL));
    let mut last_active = Instant::now();
    let mut is_pinging = false;

    // This one task drives the running calls, accepts new streams and sends keepalive pings.
    poll_fn(|cx| {
        loop {
            while let Poll::Ready(Some(_)) = calls.poll_next_unpin(cx) {}
            // Accepting also writes the responses that the calls have just queued.
            match http2.poll_accept(cx) {
                Poll::Ready(Some(Ok((request, mut respond)))) => {
                    last_active = Instant::now();
                    match streams.admit(&request) {
                        Ok(slot) => {
                            calls.push(handle_stream(&service, &connection, request, respond, slot))
                        }
                        Err(busy) => {
                            let status = Status::unavailable(busy.to_string());
                            // An error means that the client has reset the stream.
                            let _ = respond.send_response(status.into_http(), true);
                        }
                    }
                    continue;
                }
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => {}
            }

            if is_pinging && pings.poll_pong(cx).is_ready() {
                (last_active, is_pinging) = (Instant::now(), false);
            }

            // The timer is not reset on every request, so check for activity when it fires. An idle
            // connection gets one ping, and is closed if that has no response after another
            // interval.
            ready!(idle.as_mut().poll(cx));
            if last_active.elapsed() < KEEPALIVE_INTERVAL {
                idle.as_mut().reset(last_active + KEEPALIVE_INTERVAL);
            } else if is_pinging || pings.send_ping(Ping::opaque()).is_err() {
                connection.mark_silent();
                return Poll::Ready(());
            } else {
                is_pinging = true;
                idle.as_mut().reset(Instant::now() + KEEPALIVE_INTERVAL);
            }
        }
    })
    .await;
}

/// Handles one HTTP/2 stream. An error means that the client has reset it.
async fn handle_stream(
    service: &GrpcService,
    connection: &Arc<Connection>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    _slot: StreamSlot,
) -> Result<(), h2::Error> {
    let (head, body) = request.into_parts();
    let payloads = service.payloads(RequestBody(body));

    let result = match head.uri.path() {
        "/Request/request" => tokio::select! {
            biased;
            result = service.handle_unary_call(connection, payloads) => result,
            reset = poll_fn(|cx| respond.poll_reset(cx)) => return reset.map(drop),
        },
        "/BiRequestStream/requestBiStream" => {
            let (pushes, queue) = mpsc::channel(PUSHES_MAX);
            // The session has its own task, because it must clean up after the connection has closed.
            tokio::spawn(
                service
                    .clone()
                    .run_session(connection.clone(), payloads, pushes),
            );
            return forward_pushes(queue, respond.send_response(response_head(), false)?).await;
        }
        _ => Err(Status::unimplemented("unknown gRPC method")),
    };

    match result {
        Ok(response) => {
            let mut stream = respond.send_response(response_head(), false)?;
            stream.send_data(encode_grpc_message(&response), false)?;
            stream.send_trailers(success_trailers())
        }
        Err(status) => respond.send_response(status.into_http(), true).map(drop),
    }
}

/// Sends a session's pushes. It takes the next one only when the client's window is open, so that
/// a client that does not read fills the queue instead of the node's memory.
async fn forward_pushes(
    mut queue: mpsc::Receiver<Result<Payload, Status>>,
    mut stream: SendStream<Bytes>,
) -> Result<(), h2::Error> {
    let status = loop {
        let next = tokio::select! {
            biased;
            next = queue.recv() => next,
            reset = poll_fn(|cx| stream.poll_reset(cx)) => return reset.map(drop),
        };

        let push = match next {
            Some(Ok(push)) => push,
            Some(Err(status)) => break status,
            None => break Status::ok(""),
        };

        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            let closed = Err(h2::Reason::STREAM_CLOSED.into());
            poll_fn(|cx| stream.poll_capacity(cx))
                .await
                .unwrap_or(closed)?;
        }
        stream.send_data(encode_grpc_message(&push), false)?;
    };

    stream.send_trailers(status.into_http::<()>().into_parts().0.headers)
}

fn response_head() -> Response<()> {
    let mut head = Response::new(());
    let kind = HeaderValue::from_static(names::GRPC);
    head.headers_mut().insert(header::CONTENT_TYPE, kind);
    head
}

/// Returns an uncompressed gRPC message.
fn encode_grpc_message(payload: &Payload) -> Bytes {
    let length = payload.encoded_len();
    let mut message = Vec::with_capacity(5 + length);
    message.put_u8(0);
    message.put_u32(length as u32);
    // Encoding fails only if the buffer cannot grow.
    let _ = payload.encode(&mut message);
    message.into()
}
