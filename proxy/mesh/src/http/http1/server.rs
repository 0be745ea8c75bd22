//! HTTP/1 connections of callers.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use diwan_core_net::{CloseReason, Instruction, Socket};
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::ParseError;
use super::framing::Framing;
use super::head::{self, BodyEncoding, HeadSearch, ParsedRequest};
use super::wire::{Wire, allocate_output};
use crate::failure::Cause;
use crate::http::exchange::{Caller, Exchange};
use crate::http::message::has_body;
use crate::http::{Body, BodySource, FINISH_TIMEOUT, NextChunk, local};

/// Time for which unwanted input is discarded. Closing a socket with unread input resets it, and
/// the caller could then lose the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// Size of the pipelined input above which the proxy stops reading ahead, in bytes.
const READ_AHEAD_BYTES: usize = 16 << 10;
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

struct Connection {
    wire: Wire,
    /// The unsent part of the interim response for which the caller waits before it sends its body.
    interim: Cell<Option<&'static [u8]>>,
    /// Whether a [`RequestBody`] exists. Only it may read from the socket in the meantime.
    is_body_reading: Cell<bool>,
    /// The connection's own task, while it waits for the end of the loan.
    connection_waker: Cell<Option<Waker>>,
}

/// A request body that is still arriving.
struct RequestBody(Rc<Connection>);

impl BodySource for RequestBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<NextChunk> {
        let Connection { wire, interim, .. } = &*self.0;
        if let Some(mut unsent) = interim.take()
            && wire.poll_write(cx, &mut unsent).is_pending()
        {
            interim.set(Some(unsent));
        }
        wire.poll_body(cx, Cause::Cancelled, Cause::Codec)
    }

    fn is_finished(&self) -> bool {
        self.0.wire.framing.get() == Framing::Done
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.0.is_body_reading.set(false);
        self.0
            .connection_waker
            .take()
            .into_iter()
            .for_each(Waker::wake);
    }
}

/// The reason why no further request is read.
enum StopReason {
    Close(CloseReason),
    Reject(ParseError),
}

pub(in crate::http) async fn serve_connection(caller: Rc<Caller>, socket: Socket) -> CloseReason {
    socket.set_releasable();
    let connection = Rc::new(Connection {
        wire: Wire::new(socket),
        interim: Cell::new(None),
        is_body_reading: Cell::new(false),
        connection_waker: Cell::new(None),
    });

    let mut timer = pin!(sleep(caller.listener.idle_timeout));
    let reason = loop {
        let deadline = Instant::now() + caller.listener.idle_timeout;
        let mut search = HeadSearch::default();
        let request = match poll_fn(|cx| {
            connection.poll_request(cx, &caller, &mut search, timer.as_mut(), deadline)
        })
        .await
        {
            Ok(request) => request,
            Err(StopReason::Close(CloseReason::Released)) => {
                return Rc::into_inner(connection)
                    .map_or(CloseReason::Drained, |unshared| unshared.wire.release());
            }
            Err(StopReason::Close(reason)) => {
                let _ = timeout(LINGER_TIMEOUT, connection.wire.shutdown()).await;
                return reason;
            }
            Err(StopReason::Reject(error)) => break connection.reject(&caller, error).await,
        };
        // The future is boxed so that an idle connection stays small. Unlike `Box::pin`, this
        // builds it in place, which saves copying 5 KiB.
        let serving = Box::write(
            Box::new_uninit(),
            connection.serve_request(&caller, request),
        );
        if !Box::into_pin(serving).await {
            break CloseReason::Peer;
        }
    };

    // A connection in the middle of a message cannot move to another process.
    caller.connection.set_not_releasable();
    let discard = async {
        connection.wire.shutdown().await;
        poll_fn(|cx| connection.poll_body_dropped(cx)).await;
        while let Ok(1..) = poll_fn(|cx| connection.wire.poll_fill(cx)).await {
            connection.wire.input.take();
        }
    };
    let _ = timeout(LINGER_TIMEOUT, discard).await;
    reason
}

impl Connection {
    /// Polls for the next request head. Stops if the server closes or releases the connection, if
    /// the peer disconnects, or if no complete head has arrived by `deadline`.
    fn poll_request(
        &self,
        cx: &mut Context<'_>,
        caller: &Caller,
        search: &mut HeadSearch,
        mut timer: Pin<&mut Sleep>,
        deadline: Instant,
    ) -> Poll<Result<ParsedRequest, StopReason>> {
        match caller.connection.poll_instruction(cx) {
            Some(Instruction::Close) => {
                return Poll::Ready(Err(StopReason::Close(CloseReason::Drained)));
            }
            Some(Instruction::Release) => {
                return Poll::Ready(Err(StopReason::Close(CloseReason::Released)));
            }
            Some(Instruction::Drain) | None => {}
        }

        loop {
            if let Some(request) = search
                .try_parse(&mut self.wire.input.borrow_mut(), head::parse_request)
                .map_err(StopReason::Reject)?
            {
                return Poll::Ready(Ok(request));
            }
            match self.wire.poll_fill(cx) {
                Poll::Ready(Ok(1..)) => {}
                Poll::Ready(_) => return Poll::Ready(Err(StopReason::Close(CloseReason::Peer))),
                Poll::Pending => break,
            }
        }

        // The timer is moved only when it fires, which saves resetting it for each request.
        while timer.as_mut().poll(cx).is_ready() {
            if timer.deadline() < deadline {
                timer.as_mut().reset(deadline);
            } else if self.wire.input.borrow().is_empty() {
                // Without input the connection is merely idle. An incomplete head gets status 408.
                return Poll::Ready(Err(StopReason::Close(CloseReason::Idle(
                    caller.listener.idle_timeout,
                ))));
            } else {
                return Poll::Ready(Err(StopReason::Reject(ParseError(
                    408,
                    "the headers did not arrive in time",
                ))));
            }
        }
        Poll::Pending
    }

    async fn reject(&self, caller: &Caller, error: ParseError) -> CloseReason {
        let mut response = local::text_response(error.0, format!("{error}\n"));
        let mut out = Vec::new();
        let encoding = response
            .body
            .length()
            .map_or(BodyEncoding::UntilClose, BodyEncoding::Length);
        head::write_response(&mut out, &response, encoding, Some("close"));
        let _ = timeout(
            LINGER_TIMEOUT,
            self.wire.send(out, &mut response.body, encoding),
        )
        .await;
        match error.0 {
            408 => CloseReason::SlowFrame(caller.listener.idle_timeout),
            _ => CloseReason::Framing(error.to_string()),
        }
    }

    /// Serves one request, and returns whether the connection can carry another.
    async fn serve_request(self: &Rc<Self>, caller: &Rc<Caller>, request: ParsedRequest) -> bool {
        let is_websocket = request.head.is_websocket;
        let framing = if is_websocket {
            Framing::UntilClose
        } else {
            request.framing
        };

        let body = self.wire.start_body(framing).unwrap_or_else(|| {
            self.is_body_reading.set(true);
            let expects_continue = !request.is_http_1_0
                && !is_websocket
                && request.head.headers.list_contains("expect", "100-continue");
            self.interim.set(expects_continue.then_some(CONTINUE));
            Body::streaming(RequestBody(self.clone()), framing.length())
        });

        let forced_close = async {
            caller.connection.closing().await;
            sleep(FINISH_TIMEOUT).await;
        };
        let keep_alive = tokio::select! {
            biased;
            keep_alive = self.respond(caller, request, body) => keep_alive,
            () = poll_fn(|cx| self.poll_disconnect(cx)) => false,
            () = forced_close => false,
        };

        if self.is_body_reading.get() {
            // A mirror may still be reading the body.
            let _ = timeout(FINISH_TIMEOUT, poll_fn(|cx| self.poll_body_dropped(cx))).await;
        }
        keep_alive
            && !self.is_body_reading.get()
            && (self.wire.framing.get() == Framing::Done || self.skip_body().await)
    }

    /// Handles one request and writes its response. Returns whether the connection can serve
    /// another request.
    async fn respond(&self, caller: &Rc<Caller>, request: ParsedRequest, body: Body) -> bool {
        let ParsedRequest {
            head,
            is_http_1_0,
            mut keep_alive,
            ..
        } = request;

        let method = head.method.clone();
        let is_websocket = head.is_websocket;
        let mut exchange = Exchange::begin(caller);
        let response = exchange.run(head, body).await;

        // Status 101 hands the connection over to WebSocket. HTTP/1.0 has no chunked encoding.
        let encoding = match response.body.length() {
            _ if response.status == 101 => BodyEncoding::UntilClose,
            _ if !has_body(&method, response.status) => BodyEncoding::Absent,
            Some(length) => BodyEncoding::Length(length),
            None if is_http_1_0 => BodyEncoding::UntilClose,
            None => BodyEncoding::Chunked,
        };

        let mut out = allocate_output(&response.headers, &response.body);
        // A partly written `100 Continue` must be completed, while one that has not started is
        // dropped. In both cases the caller may not send its body, so the connection is closed.
        let interim = self.interim.take();
        out.extend_from_slice(
            interim
                .filter(|unsent| *unsent != CONTINUE)
                .unwrap_or_default(),
        );

        keep_alive &= encoding != BodyEncoding::UntilClose
            && !is_websocket
            && interim.is_none()
            && !caller.connection.is_draining();
        // Keep-alive is the default in HTTP/1.1, so only HTTP/1.0 needs the header.
        let connection = if keep_alive {
            is_http_1_0.then_some("keep-alive")
        } else {
            Some("close")
        };

        head::write_response(&mut out, &response, encoding, connection);
        self.wire
            .send(out, &mut exchange.deliver(response.body), encoding)
            .await
            .is_ok()
            && keep_alive
    }

    /// Becomes ready when no [`RequestBody`] exists.
    fn poll_body_dropped(&self, cx: &Context<'_>) -> Poll<()> {
        if self.is_body_reading.get() {
            self.connection_waker.set(Some(cx.waker().clone()));
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Becomes ready when the caller closes the connection after a complete request.
    fn poll_disconnect(&self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.poll_body_dropped(cx));
        while self.wire.framing.get() == Framing::Done
            && self.wire.input.borrow().len() < READ_AHEAD_BYTES
        {
            if !matches!(ready!(self.wire.poll_fill(cx)), Ok(1..)) {
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }

    /// Discards the rest of a body that no host wanted, and returns whether its end was reached.
    async fn skip_body(&self) -> bool {
        let skip = async {
            while let Ok(Some(_)) =
                poll_fn(|cx| self.wire.poll_body(cx, Cause::Cancelled, Cause::Codec)).await
            {
            }
        };
        let _ = timeout(LINGER_TIMEOUT, skip).await;
        self.wire.framing.get() == Framing::Done
    }
}
