//! The HTTP/2 server for gRPC clients.

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use diwan_net::{
    CloseReason, Connection, HandOver, Protocol, ProtocolWorker, Recognition, Serving, Session,
    Socket,
};
use diwan_rocketmq::proto::{SERVICE, StatusResponse};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::time::timeout;

use super::body::{Requests, Responder, ResponseBody, UNIMPLEMENTED, answers};
use super::clients::{Client, Lease};
use super::{call, telemetry};
use crate::api::Messages;

/// Grace period for in-flight calls when the node shuts down.
const FINISH: Duration = Duration::from_secs(1);
/// Interval and timeout of HTTP/2 keepalive pings.
const KEEPALIVE: Duration = Duration::from_secs(30);

pub(super) struct Grpc(pub(super) Messages);

impl Protocol for Grpc {
    /// Recognises HTTP/2 by its connection preface.
    fn recognize(&self, first: &[u8]) -> Recognition {
        const PREFACE: &[u8] = b"PRI * HTTP/2.0";
        let known = first.len().min(PREFACE.len());
        if first[..known] != PREFACE[..known] {
            Recognition::No
        } else if known < PREFACE.len() {
            Recognition::More
        } else {
            Recognition::Yes
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(Grpc(self.0.clone()))
    }
}

impl ProtocolWorker for Grpc {
    fn open(&self, _: Rc<Connection>) -> Box<dyn Session> {
        let messages = self.0.clone();
        Box::new(HandOver::new(move |socket| serve(messages, socket)))
    }
}

/// Executor that runs a connection's tasks on the connection's worker thread.
#[derive(Clone, Copy)]
struct OnWorker;

impl<F: Future + 'static> hyper::rt::Executor<F> for OnWorker {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(async move { drop(future.await) });
    }
}

fn serve(messages: Messages, socket: Socket) -> Serving {
    let connection = socket.connection().clone();
    connection.set_may_end_any_time();
    let peer = connection.remote();
    let lease = Lease::default();
    let service = service_fn(move |request: Request<Incoming>| {
        let (answer, answers) = answers(messages.0.refused.clone());
        let mut client = Client::of(request.headers(), peer, lease.clone());
        if let Err(refused) = client.prove(&messages, request.headers()) {
            // Every response type has its status in the first field, so this response is valid for
            // any method.
            answer.send(&StatusResponse {
                status: Some(refused),
            });
            return std::future::ready(Ok::<_, Infallible>(response(answers)));
        }
        tokio::task::spawn_local(respond(messages.clone(), client, request, answer));
        std::future::ready(Ok::<_, Infallible>(response(answers)))
    });
    Box::pin(async move {
        let served = http2::Builder::new(OnWorker)
            .timer(TokioTimer::new())
            .max_concurrent_streams(10_000)
            .keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .serve_connection(TokioIo::new(socket), service);
        let mut served = pin!(served);
        tokio::select! {
            _ = served.as_mut() => return CloseReason::Peer,
            () = connection.closing() => {}
        }
        served.as_mut().graceful_shutdown();
        let _ = timeout(FINISH, served).await;
        CloseReason::Drained
    })
}

fn response(answers: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(answers);
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("content-type", kind);
    response
}

async fn respond(
    messages: Messages,
    client: Client,
    request: Request<Incoming>,
    answer: Responder,
) {
    let path = request.uri().path().to_owned();
    let method = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    let Some((SERVICE, method)) = method else {
        return answer.fail(UNIMPLEMENTED, "unknown gRPC service");
    };
    let mut requests = Requests::new(request.into_body());
    if method == "Telemetry" {
        return telemetry::attend(&messages, &client, requests, answer).await;
    }
    match requests.next().await {
        Ok(Some(message)) => {
            tokio::select! {
                () = call(&messages, &client, method, &message.bytes, &answer) => {}
                // The client cancelled the call. Any message popped for it is released.
                () = answer.given_up() => {}
            }
        }
        Ok(None) => answer.fail(
            super::body::INVALID_ARGUMENT,
            "the gRPC request contains no message",
        ),
        Err((code, why)) => answer.fail(code, &why),
    }
}
