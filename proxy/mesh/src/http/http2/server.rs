//! HTTP/2 connections of callers.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use base64::Engine as _;
use bytes::Bytes;
use diwan_core_http2::Receiver;
use diwan_core_net::{CloseReason, Instruction, Socket};
use diwan_core_random::random;
use h2::ext::Protocol;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::time::{Instant, sleep, timeout};

use super::WEBSOCKET;
use super::stream::{
    IncomingBody, SMALL_FRAME_BYTES_MAX, allocate_headers, append_fields, send_body, to_header_map,
};
use crate::config::HttpVersion;
use crate::failure::Cause;
use crate::http::exchange::{Caller, Exchange};
use crate::http::message::has_body;
use crate::http::{Body, BodySource, FINISH_TIMEOUT, HEAD_BYTES_MAX, RequestHead, local};

const STREAMS_MAX: u32 = 1000;
/// Maximum unforwarded data of one request and of all requests of a connection, in bytes.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 24 << 20;

pub(in crate::http) async fn serve_connection(caller: Rc<Caller>, socket: Socket) -> CloseReason {
    let idle_timeout = caller.listener.idle_timeout;
    let handshake = Builder::new()
        .max_concurrent_streams(STREAMS_MAX)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .data_frame_budget(SMALL_FRAME_BYTES_MAX)
        .enable_connect_protocol()
        .handshake::<_, Bytes>(socket);
    let mut connection = match timeout(idle_timeout, handshake).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return close_reason(&error),
        Err(_) => return CloseReason::Idle(idle_timeout),
    };

    let mut timer = pin!(sleep(idle_timeout));
    // `closing` is set once the timer counts down to a forced close.
    let mut is_draining = false;
    let mut closing = None;
    poll_fn(|cx| {
        let instruction = caller.connection.poll_instruction(cx);
        while closing.is_none() {
            let is_due = timer.as_mut().poll(cx).is_ready();
            let now = Instant::now;
            let idle_at = || caller.connection.last_read() + idle_timeout;
            if instruction == Some(Instruction::Close) {
                closing = Some(CloseReason::Drained);
            } else if !is_due {
                break;
            } else if caller.connection.in_flight() == 0 && idle_at() <= now() {
                closing = Some(CloseReason::Idle(idle_timeout));
            }
            let next_deadline = if closing.is_some() {
                now() + FINISH_TIMEOUT
            } else {
                idle_at().max(now() + idle_timeout / 4)
            };
            timer.as_mut().reset(next_deadline);
        }

        if (instruction.is_some() || closing.is_some())
            && !std::mem::replace(&mut is_draining, true)
        {
            // GOAWAY makes the caller reconnect, while in-flight requests still complete.
            connection.graceful_shutdown();
        }

        while let Poll::Ready(accepted) = connection.poll_accept(cx) {
            match accepted {
                Some(Ok((request, respond))) => {
                    let (parts, stream) = request.into_parts();
                    tokio::task::spawn_local(serve_stream(
                        Exchange::begin(&caller),
                        parts,
                        stream,
                        respond,
                    ));
                }
                Some(Err(error)) => return Poll::Ready(close_reason(&error)),
                None => return Poll::Ready(closing.take().unwrap_or(CloseReason::Peer)),
            }
        }

        closing
            .take_if(|_| timer.as_mut().poll(cx).is_ready())
            .map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

fn close_reason(error: &h2::Error) -> CloseReason {
    if error.is_io() || error.is_remote() {
        CloseReason::Peer
    } else {
        CloseReason::Framing(error.to_string())
    }
}

/// Converts a request to the proxy's form. Returns `None` if it has no path.
fn to_request_head(parts: Parts) -> Option<RequestHead> {
    let mut headers = allocate_headers(&parts.headers);
    append_fields(&mut headers, &parts.headers);
    match parts.uri.authority() {
        Some(authority) => headers.set("host", authority.as_str()),
        None if headers.get_all("host").count() > 1 => return None,
        None => {}
    }

    let is_websocket = parts
        .extensions
        .get::<Protocol>()
        .is_some_and(|protocol| protocol.as_str() == WEBSOCKET);
    if is_websocket {
        let nonce = [random().to_le_bytes(), random().to_le_bytes()].concat();
        headers.push("upgrade", WEBSOCKET);
        headers.set(
            "sec-websocket-key",
            base64::engine::general_purpose::STANDARD.encode(nonce),
        );
    }

    let method = if is_websocket {
        Method::GET
    } else {
        parts.method
    };
    let target = parts.uri.path_and_query()?.as_str().to_owned();
    let is_valid = method != Method::CONNECT && (target.starts_with('/') || target == "*");
    is_valid.then_some(RequestHead {
        method,
        target,
        version: HttpVersion::Two,
        headers,
        is_websocket,
    })
}

/// Handles the request of one HTTP/2 stream and sends its response. A reset by the caller cancels
/// the request.
async fn serve_stream(
    mut exchange: Exchange,
    parts: Parts,
    stream: RecvStream,
    mut respond: SendResponse<Bytes>,
) {
    let Some(head) = to_request_head(parts) else {
        exchange.reject(Cause::Codec);
        return respond.send_reset(Reason::PROTOCOL_ERROR);
    };

    let method = head.method.clone();
    let is_websocket = head.is_websocket;
    let mut body = Body::streaming(
        IncomingBody {
            stream: Receiver::new(stream),
            cause: Cause::Cancelled,
        },
        head.headers.number("content-length"),
    );

    // A small body has usually arrived with the headers, and is then handled as one piece.
    if let Poll::Ready(Err(failure)) = poll_fn(|cx| Poll::Ready(body.poll_first(cx))).await {
        return exchange.reject(failure.cause);
    }

    let mut response = tokio::select! {
        biased;
        response = exchange.run(head, body) => response,
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
    };
    if is_websocket && (200..300).contains(&response.status) {
        // In HTTP/2, this status would accept the handshake.
        response = local::text_response(502, "the host did not accept the WebSocket\n".to_owned());
    }

    let mut length = response.body.length();
    // HTTP/2 accepts a WebSocket with 200 instead of 101 (RFC 8441). A response without a body,
    // such as one to HEAD, keeps its declared length.
    if response.status == 101 {
        (response.status, length) = (200, None);
    } else if !has_body(&method, response.status) {
        (response.body, length) = (Body::default(), response.headers.number("content-length"));
    }

    let mut head = hyper::Response::new(());
    *head.status_mut() = StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    // `sec-websocket-accept` belongs only to the handshake of HTTP/1.1.
    *head.headers_mut() = to_header_map(&response.headers, length, &["sec-websocket-accept"]);

    let mut body = exchange.deliver(response.body);
    let has_ended = body.is_finished();
    if let Ok(stream) = respond.send_response(head, has_ended)
        && !has_ended
    {
        // The exchange records a failure itself.
        let _ = send_body(stream, &mut body, Reason::INTERNAL_ERROR).await;
    }
}
