use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use diwan_net::{CloseReason, Connection, Instruction, Serving, Socket};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::time::{Instant, sleep_until, timeout};

use super::OnWorker;
use super::exchange::Exchange;
use crate::config::{Http, Listener};
use crate::worker::Worker;

/// Timeout for receiving a request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that a closing connection gets to finish its in-flight requests.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves an HTTP connection until it closes.
pub(crate) fn serve(
    worker: Rc<Worker>,
    listener: Arc<Listener>,
    http: Http,
    socket: Socket,
) -> Serving {
    let is_two = match http {
        Http::One => false,
        Http::Two => true,
        Http::Any => socket.alpn() == Some(b"h2") || socket.unread().starts_with(b"PRI"),
    };
    let connection = socket.connection().clone();
    let idle_timeout = listener.idle_timeout;
    let service = {
        let connection = connection.clone();
        service_fn(move |request: hyper::Request<Incoming>| {
            let exchange = Exchange::begin(&worker, &listener, &connection);
            async move { Ok::<_, Infallible>(exchange.run(request).await) }
        })
    };
    if !is_two {
        socket.set_releasable();
    }
    let socket = TokioIo::new(socket);
    Box::pin(async move {
        if is_two {
            let served = http2::Builder::new(OnWorker)
                .timer(TokioTimer::new())
                .max_concurrent_streams(1000)
                .adaptive_window(true)
                .serve_connection(socket, service);
            let mut served = pin!(served);
            let mut reason = run(served.as_mut(), &connection, idle_timeout, true).await;
            if matches!(reason, Err(CloseReason::Drained)) {
                // GOAWAY tells the caller to reconnect, while in-flight requests still complete.
                served.as_mut().graceful_shutdown();
                reason = run(served.as_mut(), &connection, idle_timeout, false).await;
            }
            if let Err(reason) = reason {
                served.as_mut().graceful_shutdown();
                let _ = timeout(FINISH_TIMEOUT, served).await;
                return reason;
            }
            return CloseReason::Peer;
        }
        let mut served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT.max(idle_timeout))
            .serve_connection(socket, service);
        match run(Pin::new(&mut served), &connection, idle_timeout, false).await {
            Ok(ended) => reason_of(ended),
            // No request is in flight. Hand over any bytes of the next request that hyper has
            // buffered.
            Err(CloseReason::Released) => {
                let parts = served.into_parts();
                parts.io.into_inner().release(parts.read_buf.to_vec())
            }
            Err(reason) => {
                Pin::new(&mut served).graceful_shutdown();
                // Let the in-flight request finish.
                let _ = timeout(FINISH_TIMEOUT, served).await;
                reason
            }
        }
    })
}

/// Drives a connection until it closes. Returns early with a reason if it must be drained or
/// released, or is idle for too long.
async fn run<C: Future<Output = hyper::Result<()>>>(
    mut served: Pin<&mut C>,
    connection: &Connection,
    idle_timeout: Duration,
    can_go_away: bool,
) -> Result<hyper::Result<()>, CloseReason> {
    let mut wake = pin!(sleep_until(Instant::now() + idle_timeout));
    poll_fn(|cx| {
        if let Poll::Ready(ended) = served.as_mut().poll(cx) {
            return Poll::Ready(Ok(ended));
        }
        match connection.poll_instruction(cx) {
            Some(Instruction::Close) => return Poll::Ready(Err(CloseReason::Drained)),
            Some(Instruction::Drain) if can_go_away => {
                return Poll::Ready(Err(CloseReason::Drained));
            }
            Some(Instruction::Release)
                if connection.in_flight() == 0 && connection.is_flushed() =>
            {
                return Poll::Ready(Err(CloseReason::Released));
            }
            _ => {}
        }
        while wake.as_mut().poll(cx).is_ready() {
            let idle_at = connection.last_read() + idle_timeout;
            let now = Instant::now();
            if connection.in_flight() == 0 && idle_at <= now {
                return Poll::Ready(Err(CloseReason::Requested));
            }
            wake.as_mut()
                .reset(idle_at.max(now + Duration::from_secs(1)));
        }
        Poll::Pending
    })
    .await
}

fn reason_of(ended: hyper::Result<()>) -> CloseReason {
    match ended {
        Ok(()) => CloseReason::Peer,
        Err(error) if error.is_parse() => CloseReason::Framing(error.to_string()),
        Err(error) if error.is_timeout() => CloseReason::SlowFrame(HEAD_TIMEOUT),
        Err(_) => CloseReason::Peer,
    }
}
