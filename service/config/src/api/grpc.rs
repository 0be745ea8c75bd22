//! The two gRPC methods that carry all Nacos messages.
//!
//! Unary calls carry no session ID. They belong to the session of the stream on the same
//! connection.
//!
//! Source:
//! alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/remote/grpc/{GrpcRequestAcceptor,GrpcBiStreamRequestAcceptor}.java

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use diwan_core_auth::{Principal, random_bytes};
use diwan_core_net::Listener;
use diwan_core_net::admission::CLIENT_CONNECTIONS;
use diwan_service_role::CloseCause;
use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_nacos::{
    Code, Failure, FuzzyKind, Payload, Request, RequestError, push_payload, response_payload,
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Map, Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;

use super::fuzzy::FuzzyTasks;
use super::grpc_transport::{RequestBody, serve_connection};
use super::lanes::client_identity;
use super::payloads::PayloadReader;
use super::{Configuration, SharedConfiguration, Watcher, lost_registrations, nacos};
use crate::state::Client;

/// Idle time after which the server probes a client. The stream is closed if the client stays idle
/// for the same time again.
///
/// Source:
/// alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/remote/NacosRuntimeConnectionEjector.java
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Handler for the Nacos naming (service discovery) requests that arrive on the configuration
/// service's gRPC connections.
pub trait NamingHandler: Send + Sync + 'static {
    /// Handles a naming request and returns its response.
    fn handle_request(
        &self,
        connection: Arc<Connection>,
        caller: Principal,
        request: Request,
    ) -> BoxFuture<Result<Payload, Failure>>;
    /// Notifies the handler that a client's stream has closed.
    fn on_stream_closed(&self, connection: &Connection);
}

/// A Nacos client's gRPC connection.
pub struct Connection {
    /// Connection ID, unique on this node.
    pub id: u64,
    /// Remote address of the client.
    pub peer: SocketAddr,
    /// Set once the client has opened its stream.
    pub session: OnceLock<Session>,
    /// Whether the client has made a unary call since the last idle check.
    is_active: AtomicBool,
    /// Whether the client's stream has closed. Later calls on the connection are rejected as
    /// unregistered.
    is_closed: AtomicBool,
    is_silent: AtomicBool,
}

impl Connection {
    /// Returns the connection ID that the client receives and that the Open API lists.
    pub fn name(&self) -> String {
        format!("{}_{}", self.id, self.peer)
    }

    pub fn close_cause(&self) -> CloseCause {
        if self.is_silent.load(Relaxed) {
            CloseCause::Silence
        } else if self
            .session
            .get()
            .is_some_and(|it| it.is_moved.load(Relaxed))
        {
            CloseCause::Moved
        } else {
            CloseCause::Client
        }
    }

    pub(super) fn mark_silent(&self) {
        self.is_silent.store(true, Relaxed);
    }

    fn mark_active(&self) {
        self.is_active.store(true, Relaxed);
    }

    fn take_activity(&self) -> bool {
        self.is_active.swap(false, Relaxed)
    }
}

/// State of a client's open stream: the client's identity and the channel for pushes.
pub struct Session {
    /// A random ID, which is unique in the cluster.
    pub(super) id: u64,
    /// The client's address, application name and labels.
    pub client: Client,
    /// Name and version of the client library, such as `Nacos-Java-Client:v2.4.2`.
    pub client_version: String,
    /// The client as the routing sees it.
    pub(crate) identity: Arc<InstanceConnection>,
    pub(super) started: tokio::time::Instant,
    /// The lane whose configurations the client received when it connected.
    pub(super) first_lane: Option<Arc<str>>,
    /// Whether the node has asked the client to connect to another node.
    pub(super) is_moved: AtomicBool,
    /// The time of the client's last request to register or deregister an instance.
    registered_at: Mutex<Option<tokio::time::Instant>>,
    /// Channel for the requests that the server pushes to the client.
    pub pushes: mpsc::Sender<Result<Payload, Status>>,
    pub(super) watcher: Watcher,
    pub(super) fuzzy_tasks: Mutex<FuzzyTasks>,
    next_push_id: AtomicU64,
    pending_responses: Mutex<PendingResponses>,
}

/// The receivers of the responses that a client still has to send, by request ID.
type PendingResponses = BTreeMap<u64, oneshot::Sender<Map<String, Value>>>;

impl Session {
    pub(super) fn registered_at(&self) -> Option<tokio::time::Instant> {
        *self.registered_at.lock()
    }

    pub(super) fn new(
        client: Client,
        client_version: String,
        pushes: mpsc::Sender<Result<Payload, Status>>,
        watcher: Watcher,
        routing: &diwan_core_rollout::Routing,
    ) -> Self {
        let identity = client_identity(&client);
        Self {
            started: tokio::time::Instant::now(),
            first_lane: routing.place(&identity).config_lane,
            is_moved: AtomicBool::new(false),
            registered_at: Mutex::default(),
            id: u64::from_le_bytes(random_bytes()),
            fuzzy_tasks: Mutex::default(),
            identity: Arc::new(identity),
            client,
            client_version,
            pushes,
            watcher,
            next_push_id: AtomicU64::new(1),
            pending_responses: Mutex::default(),
        }
    }

    /// Returns a new request ID for a push to the client.
    pub fn next_push_id(&self) -> u64 {
        self.next_push_id.fetch_add(1, Relaxed)
    }

    fn pending_responses(&self) -> MutexGuard<'_, PendingResponses> {
        self.pending_responses.lock()
    }

    /// Sends a request to the client, and returns its response if it arrives within `wait_max`.
    pub(crate) async fn request(
        &self,
        class: &str,
        content: &Value,
        wait_max: Duration,
    ) -> Option<Map<String, Value>> {
        let id = self.next_push_id();
        let (sender, response) = oneshot::channel();
        // Remove the entries of requests that timed out or were cancelled.
        self.pending_responses()
            .retain(|_, sender| !sender.is_closed());
        self.pending_responses().insert(id, sender);
        self.pushes
            .try_send(Ok(push_payload(class, id, content)))
            .ok()?;
        timeout(wait_max, response).await.ok()?.ok()
    }

    /// Passes a response to the caller of [`Self::request`]. Returns `None` if none waits for it.
    fn deliver_response(&self, payload: &Payload) -> Option<()> {
        if self.pending_responses().is_empty() {
            return None;
        }
        let response: Map<String, Value> = serde_json::from_slice(payload.json()).ok()?;
        let id = response.get("requestId")?.as_str()?.parse().ok()?;
        self.pending_responses().remove(&id)?.send(response).ok()
    }
}

#[derive(Clone)]
pub(super) struct GrpcService {
    configuration: SharedConfiguration,
    naming: Option<Arc<dyn NamingHandler>>,
}

/// Serves Nacos gRPC clients on `listener`. Naming requests are passed to `naming`.
pub async fn serve_grpc(
    listener: impl Into<Listener>,
    configuration: Configuration,
    naming: Option<Arc<dyn NamingHandler>>,
) {
    let listener = listener.into();

    let (connection_sender, accepted) = mpsc::channel(1);
    diwan_core_cold::spawn(async move {
        while !connection_sender.is_closed() {
            let incoming = listener.accept(&CLIENT_CONNECTIONS).await;
            let connection_sender = connection_sender.clone();
            diwan_core_cold::spawn(async move {
                if let Some(connection) = incoming.negotiate().await {
                    // The send fails only after the server has stopped.
                    let _ = connection_sender.send(connection).await;
                }
            });
        }
    });

    serve_streams(ReceiverStream::new(accepted), configuration, naming).await;
}

/// Serves Nacos gRPC clients on arbitrary byte streams, each paired with its peer address.
pub async fn serve_streams<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    accepted: impl Stream<Item = (S, SocketAddr)> + Send,
    configuration: Configuration,
    naming: Option<Arc<dyn NamingHandler>>,
) {
    let service = GrpcService {
        configuration: Arc::new(configuration),
        naming,
    };

    let mut accepted = pin!(accepted);
    let mut id = 0;
    while let Some((socket, peer)) = accepted.next().await {
        id += 1;
        let connection = Connection {
            id,
            peer,
            session: OnceLock::new(),
            is_active: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            is_silent: AtomicBool::new(false),
        };
        tokio::spawn(serve_connection(
            service.clone(),
            Arc::new(connection),
            socket,
        ));
    }
}

/// Converts an error from parsing a request into the failure returned to the client.
fn parse_failure(error: &RequestError) -> Failure {
    let code = match error {
        RequestError::Unknown(_) => Code::NoHandler,
        RequestError::NoClass | RequestError::Malformed { .. } => Code::BadParameter,
    };
    Failure::new(code, error)
}

impl GrpcService {
    pub(super) fn payloads(&self, body: RequestBody) -> PayloadReader {
        PayloadReader::new(body, self.configuration.rejections.clone())
    }

    /// Handles a unary call.
    pub(super) async fn handle_unary_call(
        &self,
        connection: &Arc<Connection>,
        mut payloads: PayloadReader,
    ) -> Result<Payload, Status> {
        payloads.expect_payload();
        let message = payloads.next().await?;
        let missing = || Status::invalid_argument("the gRPC request contains no message");
        let (payload, _reservation) = message.ok_or_else(missing)?;
        Ok(self.respond(connection, payload).await)
    }

    /// Handles a request and returns its response. A rejection is counted and uses the response
    /// class that the client expects.
    async fn respond(&self, connection: &Arc<Connection>, payload: Payload) -> Payload {
        let mut class = "ErrorResponse";
        let result = self.dispatch_request(connection, payload, &mut class).await;
        result.unwrap_or_else(|failure| {
            let reason = &failure.message;
            tracing::debug!(peer = %connection.peer, reason, "rejected a request from a Nacos client");
            self.configuration.rejections.count_rejection(failure.code);
            response_payload::<()>(class, Err(failure))
        })
    }

    /// Checks the connection's session and the caller, then runs the handler of a unary request.
    /// Sets `class` to the response class in which the client expects a failure.
    async fn dispatch_request(
        &self,
        connection: &Arc<Connection>,
        payload: Payload,
        class: &mut &'static str,
    ) -> Result<Payload, Failure> {
        let request = Request::read(&payload).map_err(|error| parse_failure(&error))?;

        self.configuration.gate.check_membership()?;
        // A server check opens a connection, so it arrives before the session is set up.
        if let Request::ServerCheck = request {
            return Ok(nacos::server_check_response(connection));
        }

        let unregistered = || Failure::new(Code::Unregistered, "Connection is unregistered.");
        let session = connection
            .session
            .get()
            .filter(|_| !connection.is_closed.load(Relaxed))
            .ok_or_else(unregistered)?;

        let configuration = &self.configuration;
        connection.mark_active();
        *class = nacos::response_class(&request);
        if let Request::HealthCheck = request {
            return Ok(response_payload("HealthCheckResponse", Ok(())));
        }

        let caller = &configuration.authenticate_nacos_caller(payload.header("accessToken"))?;
        if matches!(
            request,
            Request::ConfigQuery(_)
                | Request::ConfigPublish(_)
                | Request::ConfigRemove(_)
                | Request::ConfigListen(_)
                | Request::FuzzyWatch(FuzzyKind::Config, _)
                | Request::Lock(_)
        ) {
            configuration.gate.check_configurations()?;
        }

        let change_description = nacos::describe_change(&request);
        let result = match request {
            Request::ConfigQuery(query) => {
                nacos::query_config(configuration, caller, session, &payload, &query).await
            }
            Request::ConfigPublish(publish) => {
                // Boxed, so that the frequent reads do not carry the large state of a write.
                Box::pin(nacos::publish_config(
                    configuration,
                    caller,
                    session,
                    publish,
                ))
                .await
            }
            Request::ConfigRemove(remove) => {
                Box::pin(nacos::remove_config(configuration, caller, &remove)).await
            }
            Request::ConfigListen(listen) => {
                nacos::update_listeners(configuration, caller, session, listen).await
            }
            Request::FuzzyWatch(kind, watch) => {
                Box::pin(configuration.handle_fuzzy_watch(caller, connection, (kind, watch))).await
            }
            Request::Lock(lock) => {
                Box::pin(configuration.handle_lock_request(caller, session, lock)).await
            }
            Request::Ai(request) => {
                let naming = self.naming.as_deref();
                Box::pin(configuration.handle_ai_request(caller, (connection, naming), request))
                    .await
            }
            // All other requests belong to the naming service, which shares the connection.
            naming_request => match &self.naming {
                Some(services) => {
                    if matches!(
                        naming_request,
                        Request::Instance(_) | Request::BatchInstance(_)
                    ) {
                        *session.registered_at.lock() = Some(tokio::time::Instant::now());
                    }
                    let handled =
                        services.handle_request(connection.clone(), caller.clone(), naming_request);
                    let result = handled.await;
                    // Nacos' naming handlers fail with this class, and Go's SDK returns an error
                    // only for it (alibaba/nacos:core/.../grpc/GrpcRequestAcceptor.java).
                    if result
                        .as_ref()
                        .is_err_and(|failure| failure.code != Code::Forbidden)
                    {
                        *class = "ErrorResponse";
                    }
                    result
                }
                None => Err(Failure::new(
                    Code::NoHandler,
                    "this server does not provide the naming service",
                )),
            },
        };

        if let Some(audit) = configuration.on_change.get()
            && let Some(description) = change_description
        {
            audit(connection.peer, caller.name(), &description, result.is_ok());
        }
        result
    }
}

impl GrpcService {
    /// Processes a client's stream until it closes or times out, then cleans up the session.
    pub(super) async fn run_session(
        self,
        connection: Arc<Connection>,
        mut stream: PayloadReader,
        pushes: mpsc::Sender<Result<Payload, Status>>,
    ) {
        let mut notifier = None;
        let mut was_probed = false;
        loop {
            let (payload, _reservation) = match timeout(IDLE_TIMEOUT, stream.next()).await {
                Ok(Ok(Some(message))) => message,
                // The stream has ended or failed.
                Ok(_) => break,
                // The stream is idle, but the client is alive: it has made unary calls on this
                // connection.
                Err(_) if connection.take_activity() => continue,
                Err(_) if was_probed => {
                    self.configuration.rejections.silent.fetch_add(1, Relaxed);
                    connection.mark_silent();
                    break;
                }
                // Probe an idle client once. It must respond before the next timeout.
                Err(_) => {
                    was_probed = true;
                    let id = connection.session.get().map_or(0, Session::next_push_id);
                    let probe = push_payload("ClientDetectionRequest", id, json!({}));
                    let _ = pushes.try_send(Ok(probe));
                    continue;
                }
            };

            was_probed = false;
            match Request::read(&payload) {
                // The first setup request starts the session and the task that pushes its
                // notifications.
                Ok(Request::Setup(setup)) if connection.session.get().is_none() => {
                    let configuration = &self.configuration;
                    let pushes = pushes.clone();
                    let setup =
                        nacos::start_session(configuration, &connection, &payload, setup, pushes);
                    setup.await;
                    configuration.connections.add(&connection);
                    let task =
                        nacos::push_change_notifications(configuration.clone(), connection.clone());
                    notifier = Some(tokio::spawn(task));
                }
                // Reject a second setup request: a client's identity must not change during a
                // session.
                Ok(Request::Setup(_)) => self
                    .configuration
                    .rejections
                    .count_rejection(Code::BadParameter),
                // Most responses only acknowledge a push.
                Ok(_) => {
                    _ = connection
                        .session
                        .get()
                        .and_then(|session| session.deliver_response(&payload))
                }
                Err(error) => {
                    self.configuration
                        .rejections
                        .count_rejection(parse_failure(&error).code);
                    tracing::debug!(peer = %connection.peer, %error, "ignored an invalid message from a Nacos client");
                }
            }
        }

        connection.is_closed.store(true, Relaxed);
        self.configuration.connections.remove(&connection);
        if let Some(notifier) = notifier {
            notifier.abort();
        }
        if let Some(session) = connection.session.get() {
            session.watcher.unregister();
        }
        if let Some(naming) = &self.naming {
            naming.on_stream_closed(&connection);
            lost_registrations::watch_successors(&self.configuration, &connection);
        }

        // If the client is still alive, this error makes it reconnect.
        let close_status = Status::unavailable("the server has closed this session; reconnect");
        let _ = pushes.send(Err(close_status)).await;
    }
}
