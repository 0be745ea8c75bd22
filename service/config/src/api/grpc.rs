//! The two methods that all of Nacos' messages travel through. Calls carry no session: they belong to the stream of their connection.
//! Source: alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/remote/grpc/{GrpcRequestAcceptor,GrpcBiStreamRequestAcceptor}.java

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use diwan_auth::Principal;
use diwan_nacos::{Code, Failure, Payload, Request, RequestError, push, response};
use diwan_net::Listener;
use diwan_net::admission::CLIENT_CONNECTIONS;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;
use tonic::server::NamedService;
use tonic::transport::server::Connected;

use super::payloads::{Payloads, respond};
use super::{Configuration, Watcher, nacos};
use crate::state::Client;

/// Pushes that wait for a client that does not read; further ones wait for it where they are made.
const PUSHES_MAX: usize = 64;
/// A connection without a sign of life for twice as long ends.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// A client that says nothing for so long is asked whether it is there, and given up after as long again.
/// Source: alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/remote/NacosRuntimeConnectionEjector.java
const SILENCE: Duration = Duration::from_secs(20);

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Who answers what is said of services on these connections.
pub trait Naming: Send + Sync + 'static {
    /// Answers a request.
    fn answer(
        &self,
        connection: Arc<Connection>,
        caller: Principal,
        request: Request,
    ) -> Boxed<Result<Payload, Failure>>;
    /// A connection has ended.
    fn ended(&self, connection: &Connection);
}

/// A client's connection.
pub struct Connection {
    /// Another one for each connection of this node.
    pub id: u64,
    /// Where it comes from.
    pub peer: SocketAddr,
    /// Set once the client has opened its stream.
    pub session: OnceLock<Session>,
    /// Whether it has asked something since that was last looked at.
    has_spoken: AtomicBool,
    /// Whether its stream has ended, and nobody tells it anything any more.
    has_ended: AtomicBool,
}

impl Connection {
    fn said_something(&self) {
        self.has_spoken.store(true, Relaxed);
    }

    fn has_said_something(&self) -> bool {
        self.has_spoken.swap(false, Relaxed)
    }
}

/// What a client has said of itself on its stream, and the way back.
pub struct Session {
    /// Who it is.
    pub client: Client,
    /// Requests of the server.
    pub pushes: mpsc::Sender<Result<Payload, Status>>,
    pub(super) watcher: Watcher,
    next_push: AtomicU64,
}

impl Session {
    pub(super) fn new(
        client: Client,
        pushes: mpsc::Sender<Result<Payload, Status>>,
        watcher: Watcher,
    ) -> Self {
        Self {
            client,
            pushes,
            watcher,
            next_push: AtomicU64::new(1),
        }
    }

    /// The id of the next request to the client.
    pub fn next_push(&self) -> u64 {
        self.next_push.fetch_add(1, Relaxed)
    }
}

#[derive(Clone)]
struct Service {
    configuration: Configuration,
    naming: Option<Arc<dyn Naming>>,
}

/// Serves Nacos' clients; `naming` answers what is said of services.
/// # Errors
/// The listener fails.
pub async fn serve(
    listener: impl Into<Listener>,
    configuration: Configuration,
    naming: Option<Arc<dyn Naming>>,
) -> Result<(), tonic::transport::Error> {
    let listener = listener.into();
    let (admitted, accepted) = mpsc::channel(1);
    tokio::spawn(async move {
        while !admitted.is_closed() {
            let incoming = listener.accept(&CLIENT_CONNECTIONS).await;
            let admitted = admitted.clone();
            tokio::spawn(async move {
                if let Some(connection) = incoming.negotiate().await {
                    // The send fails only after the server has stopped.
                    let _ = admitted.send(Ok(connection)).await;
                }
            });
        }
    });
    serve_streams(ReceiverStream::new(accepted), configuration, naming).await
}

/// The same for clients that come over anything that carries bytes; each with its address.
/// # Errors
/// No more of them are to be had.
pub async fn serve_streams<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    accepted: impl Stream<Item = io::Result<(S, SocketAddr)>> + Send,
    configuration: Configuration,
    naming: Option<Arc<dyn Naming>>,
) -> Result<(), tonic::transport::Error> {
    let next = AtomicU64::new(1);
    let incoming = accepted.map(move |accepted| {
        let (stream, peer) = accepted?;
        let connection = Connection {
            id: next.fetch_add(1, Relaxed),
            peer,
            session: OnceLock::new(),
            has_spoken: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        };
        Ok::<_, io::Error>(Linked {
            stream,
            connection: Arc::new(connection),
        })
    });
    let service = Service {
        configuration,
        naming,
    };
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .add_service(Calls(service.clone()))
        .add_service(Streams(service))
        .serve_with_incoming(incoming)
        .await
}

/// A stream that knows which connection it is.
struct Linked<S> {
    stream: S,
    connection: Arc<Connection>,
}

impl<S> Connected for Linked<S> {
    type ConnectInfo = Arc<Connection>;

    fn connect_info(&self) -> Arc<Connection> {
        self.connection.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Linked<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Linked<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// `Request/request`: a question and its answer.
#[derive(Clone)]
struct Calls(Service);

/// `BiRequestStream/requestBiStream`: the client's presence, and the way to it.
#[derive(Clone)]
struct Streams(Service);

impl NamedService for Calls {
    const NAME: &'static str = "Request";
}

impl NamedService for Streams {
    const NAME: &'static str = "BiRequestStream";
}

type HttpRequest = http::Request<tonic::body::Body>;
type HttpResponse = http::Response<tonic::body::Body>;

impl tower::Service<HttpRequest> for Calls {
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = Boxed<Result<HttpResponse, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: HttpRequest) -> Self::Future {
        let service = self.0.clone();
        Box::pin(async move {
            Ok(service
                .call(request)
                .await
                .unwrap_or_else(Status::into_http))
        })
    }
}

impl tower::Service<HttpRequest> for Streams {
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = Boxed<Result<HttpResponse, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: HttpRequest) -> Self::Future {
        let response = connection_of(&request).map(|connection| {
            let (pushes, stream) = mpsc::channel(PUSHES_MAX);
            let payloads = self.0.payloads(request);
            tokio::spawn(self.0.clone().attend(connection, payloads, pushes));
            respond(ReceiverStream::new(stream))
        });
        Box::pin(async move { Ok(response.unwrap_or_else(Status::into_http)) })
    }
}

fn connection_of(request: &HttpRequest) -> Result<Arc<Connection>, Status> {
    let connection = request.extensions().get::<Arc<Connection>>().cloned();
    connection.ok_or_else(|| Status::internal("a request without a connection"))
}

/// Why a message is none that can be answered.
fn unread(error: &RequestError) -> Failure {
    let code = match error {
        RequestError::Unknown(_) => Code::NoHandler,
        RequestError::NoClass | RequestError::Malformed { .. } => Code::BadParameter,
    };
    Failure::new(code, error)
}

impl Service {
    fn payloads(&self, request: HttpRequest) -> Payloads {
        Payloads::new(request.into_body(), self.configuration.refusals.clone())
    }

    /// Handles a unary call.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, Status> {
        let connection = connection_of(&request)?;
        let mut payloads = self.payloads(request);
        let message = payloads.next().await?;
        let missing = || Status::invalid_argument("a request without a message");
        let (payload, _reservation) = message.ok_or_else(missing)?;
        let response = self.answer(connection, payload).await;
        Ok(respond(tokio_stream::once(Ok(response))))
    }

    /// Answers a request. A refusal is counted, and is of the class that the client expects.
    async fn answer(&self, connection: Arc<Connection>, payload: Payload) -> Payload {
        let mut class = "ErrorResponse";
        let answer = self.carry_out(&connection, payload, &mut class).await;
        answer.unwrap_or_else(|failure| {
            let why = &failure.message;
            tracing::debug!(peer = %connection.peer, why, "a request of a Nacos client is refused");
            self.configuration.refusals.count(failure.code);
            response::<()>(class, Err(failure))
        })
    }

    async fn carry_out(
        &self,
        connection: &Arc<Connection>,
        payload: Payload,
        class: &mut &'static str,
    ) -> Result<Payload, Failure> {
        let request = Request::read(&payload).map_err(|error| unread(&error))?;
        if let Request::ServerCheck = request {
            return Ok(nacos::server_check(connection));
        }
        let unregistered = || Failure::new(Code::Unregistered, "Connection is unregistered.");
        let session = connection.session.get();
        let session = session.filter(|_| !connection.has_ended.load(Relaxed));
        let session = session.ok_or_else(unregistered)?;
        let configuration = &self.configuration;
        connection.said_something();
        *class = nacos::response_class(&request);
        if let Request::HealthCheck = request {
            return Ok(response("HealthCheckResponse", Ok(())));
        }
        let caller = &configuration.nacos_caller(payload.header("accessToken"))?;
        let change = nacos::change(&request);
        let answer = match request {
            Request::ConfigQuery(query) => {
                nacos::query(configuration, caller, session, &payload, &query).await
            }
            Request::ConfigPublish(publish) => {
                nacos::publish(configuration, caller, session, publish).await
            }
            Request::ConfigRemove(remove) => nacos::remove(configuration, caller, &remove).await,
            Request::ConfigListen(listen) => {
                nacos::listen(configuration, caller, session, listen).await
            }
            naming => match &self.naming {
                Some(services) => {
                    services
                        .answer(connection.clone(), caller.clone(), naming)
                        .await
                }
                None => Err(Failure::new(
                    Code::NoHandler,
                    "this server keeps no services",
                )),
            },
        };
        if let Some(tell) = configuration.on_change.get()
            && let Some(what) = change
        {
            tell(connection.peer, caller.name(), &what, answer.is_ok());
        }
        answer
    }
}

impl Service {
    /// Reads a client's stream to its end.
    async fn attend(
        self,
        connection: Arc<Connection>,
        mut stream: Payloads,
        pushes: mpsc::Sender<Result<Payload, Status>>,
    ) {
        let (mut notifier, mut was_asked) = (None, false);
        loop {
            let (payload, _reservation) = match timeout(SILENCE, stream.next()).await {
                Ok(Ok(Some(message))) => message,
                Ok(_) => break,
                // It may have nothing to say here, and ask elsewhere on its connection.
                Err(_) if connection.has_said_something() => continue,
                Err(_) if was_asked => {
                    self.configuration.refusals.silent.fetch_add(1, Relaxed);
                    break;
                }
                Err(_) => {
                    was_asked = true;
                    let id = connection.session.get().map_or(0, Session::next_push);
                    let question = push("ClientDetectionRequest", id, json!({}));
                    let _ = pushes.try_send(Ok(question));
                    continue;
                }
            };
            was_asked = false;
            match Request::read(&payload) {
                Ok(Request::Setup(setup)) if connection.session.get().is_none() => {
                    let configuration = &self.configuration;
                    let pushes = pushes.clone();
                    let setup = nacos::setup(configuration, &connection, &payload, setup, pushes);
                    setup.await;
                    let task = nacos::notify(configuration.clone(), connection.clone());
                    notifier = Some(tokio::spawn(task));
                }
                // The first one counts: whoever is told something is who he was.
                Ok(Request::Setup(_)) => self.configuration.refusals.count(Code::BadParameter),
                // The answer to a push.
                Ok(_) => {}
                Err(error) => {
                    self.configuration.refusals.count(unread(&error).code);
                    tracing::debug!(peer = %connection.peer, %error, "a message of a Nacos client is ignored");
                }
            }
        }
        connection.has_ended.store(true, Relaxed);
        if let Some(notifier) = notifier {
            notifier.abort();
        }
        if let Some(session) = connection.session.get() {
            session.watcher.end();
        }
        if let Some(naming) = &self.naming {
            naming.ended(&connection);
        }
        // One that is there all the same comes back: it has to know.
        let end = Status::unavailable("the node has given this connection up");
        let _ = pushes.send(Err(end)).await;
    }
}
