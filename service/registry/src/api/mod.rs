//! The registry's network APIs: SOFARegistry's session protocol over Bolt (9600), and the HTTP APIs
//! of its session and meta servers (9603, 9615).
//!
//! All Bolt connections run on one thread, which also owns the state.

mod access;
mod admin;
mod bolt;
mod clock_skew;
mod compress;
mod http;
pub(crate) mod journal;
mod mosn;
mod nacos;
mod nodes;
mod operate;
mod overview;
mod push;
mod registrants;
mod rollout;
mod session;
mod silence;
mod spreading;
mod switches;

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::admission::Admission;
use diwan_core_net::bolt::{Bolt, Handler, HandlerFactory, SessionOptions};
use diwan_core_net::{CloseReason, Connection, Protocol, Server, ServerOptions};
use diwan_wire_registry::Codec;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use self::access::AccessControl;
pub use http::{OperatorAuth, RegistryHttp};
pub use mosn::{LocalError, LocalProvider, LocalResult, LocalServices, local_api, mosn_router};
pub use nacos::method_call::{MethodCaller, MethodRequest};
pub use nodes::NodeTransport;
pub use operate::{OPERATE_CLASS, RegistryStatus};

use crate::settings::Settings;
use crate::state::{Config, ConnectionId, Now, Registry, ServiceName, Setting, StartState};
use compress::AcceptedFormats;
use journal::Journal;
use registrants::Registrants;

/// Name of the only data centre.
const DATA_CENTER: &str = "DefaultDataCenter";

/// Options for starting a registry.
pub struct Options {
    /// Listen address for SOFARegistry clients.
    pub listen: SocketAddr,
    /// Address advertised to clients and other nodes, as `ip:port`.
    pub advertise: String,
    /// Limits and timeouts.
    pub config: Config,
    /// Connection limits. The worker count is ignored, because the registry always uses one thread.
    pub server: ServerOptions,
    /// The replicated settings.
    pub settings: Settings,
    /// Transport to the other nodes. `None` for a standalone registry.
    pub nodes: Option<NodeTransport>,
    /// Directory of the instance journal, from which the registry recovers after a restart. `None`
    /// disables the journal.
    pub directory: Option<PathBuf>,
    /// Access keys for signed registrations, in addition to those in the log. Unsigned
    /// registrations are accepted only if there are no keys at all.
    pub access_keys: Option<diwan_core_auth::RegistryKeys>,
}

/// Shared list of the addresses at which clients can connect.
type Addresses = Arc<Mutex<Arc<[String]>>>;

type Task = Box<dyn FnOnce(&Rc<RegistryContext>) + Send>;

/// Thread-safe handle to a running registry.
#[derive(Clone)]
pub struct Handle {
    addr: SocketAddr,
    addresses: Addresses,
    tasks: mpsc::UnboundedSender<Task>,
    server: Arc<Mutex<Option<Server>>>,
    settings: Settings,
    pub(crate) registrants: Registrants,
}

impl Handle {
    /// Returns the local address of the client listener.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the client addresses (`ip:port`) of this node and of the other nodes that are
    /// serving.
    pub fn addresses(&self) -> Arc<[String]> {
        self.addresses.lock().clone()
    }

    /// Returns the replicated settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the number of open client connections.
    pub fn connections(&self) -> usize {
        let server = self.server.lock();
        server.as_ref().map_or(0, Server::connections)
    }

    /// Handles a replication message from another node and passes the response to `respond`. A
    /// malformed message gets no response.
    pub fn handle_node_message(
        &self,
        content: bytes::Bytes,
        respond: impl FnOnce(bytes::Bytes) + Send + 'static,
    ) {
        let _ = self.tasks.send(Box::new(move |context| {
            if let Some(content) = context.handle_node_message(content) {
                respond(content);
            }
        }));
    }

    async fn run_on_registry_thread<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Rc<RegistryContext>) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let _ = self.tasks.send(Box::new(move |context| {
            let _ = sender.send(task(context));
        }));
        receiver.await.ok()
    }

    /// Closes all client connections and stops the listener.
    pub async fn stop(&self) {
        self.withdraw_own_instances().await;
        let server = self.server.lock().take();
        if let Some(server) = server {
            server.stop(Duration::from_secs(1)).await;
        }
    }
}

/// Starts a registry.
///
/// # Errors
///
/// Fails if the address cannot be bound, a thread cannot be started, or the journal directory
/// cannot be used.
pub fn start_registry(options: Options) -> io::Result<Handle> {
    let (tasks, task_receiver) = mpsc::unbounded_channel();
    let mut server_options = options.server;
    server_options.workers = Some(1);
    server_options.admission = Some(Admission::CLIENT);

    let (journal, recovered) = match &options.directory {
        Some(directory) => {
            let (journal, recovered) = Journal::open(directory, unix_ms())?;
            (Some(journal), recovered)
        }
        None => Default::default(),
    };

    let epoch = journal.as_ref().map_or_else(unix_ms, Journal::epoch);
    let nodes = options.nodes;
    let (node, node_names) = match &nodes {
        Some(nodes) => (nodes.name.clone(), nodes.members.borrow().clone()),
        None => Default::default(),
    };

    let start = StartState {
        node,
        epoch,
        address: options.advertise.clone(),
        nodes: node_names,
        recovered: recovered.publications,
        version: recovered.version,
        ref_time_unit: recovered.ref_time_unit,
    };

    tracing::info!(
        node = start.node,
        epoch,
        instances = start.recovered.len(),
        "starting the registry"
    );

    let addresses = Addresses::new(Mutex::new([options.advertise].into()));
    let registrants = Registrants::default();
    let create_context = {
        let config = options.config;
        let nodes = nodes.clone();
        let addresses = addresses.clone();
        let mut access = AccessControl::new(options.access_keys);
        if let Some(setting) = options.settings.get(&access::access_keys_setting()) {
            access
                .update_shared_keys(&setting)
                .map_err(io::Error::other)?;
        }
        let settings = options.settings.clone();
        let registrants = registrants.clone();
        move || RegistryContext {
            registrants,
            ..RegistryContext::new(config, start, journal, nodes, addresses, access, settings)
        }
    };

    // The context is not `Send`, so the server's worker creates it and runs its task.
    let startup_parts = Mutex::new(Some((create_context, task_receiver)));
    let factory: HandlerFactory = Arc::new(move || {
        let startup_parts = startup_parts.lock().take();
        // There is only one worker, so the factory is called only once.
        let Some((create_context, task_receiver)) = startup_parts else {
            return Rc::new(bolt::RejectingHandler) as Rc<dyn Handler>;
        };
        let context = Rc::new(create_context());
        context.load_rules();
        tokio::task::spawn_local(context.clone().run(task_receiver));
        Rc::new(bolt::ConnectionFactory::new(context))
    });

    let bolt: Arc<dyn Protocol> = Bolt::new(factory, SessionOptions::default());
    let server = Server::start(options.listen, vec![bolt], server_options)?;
    let addr = server.local_addr();

    forward_changes(&options.settings, nodes, &tasks);

    Ok(Handle {
        addr,
        addresses,
        tasks,
        server: Arc::new(Mutex::new(Some(server))),
        settings: options.settings,
        registrants,
    })
}

/// Passes every change of a setting or of the members to the registry's thread.
fn forward_changes(
    settings: &Settings,
    nodes: Option<NodeTransport>,
    tasks: &mpsc::UnboundedSender<Task>,
) {
    let settings_tasks = tasks.clone();
    settings.watch(move |name, setting| {
        let name = name.clone();
        let setting = setting.clone();
        let _ = settings_tasks.send(Box::new(move |context: &Rc<RegistryContext>| {
            context.apply_setting(name, setting);
        }));
    });

    if let Some(nodes) = nodes {
        let mut voters = nodes.voters;
        let voter_tasks = tasks.clone();
        voters.mark_changed();
        diwan_core_cold::spawn(async move {
            while voters.changed().await.is_ok() {
                let names = voters.borrow_and_update().clone();
                let _ = voter_tasks.send(Box::new(move |context: &Rc<RegistryContext>| {
                    context.update_registry(|registry, _| registry.set_advertised_nodes(names));
                }));
            }
        });

        let mut node_names = nodes.members;
        let tasks = tasks.clone();
        diwan_core_cold::spawn(async move {
            while node_names.changed().await.is_ok() {
                let names = node_names.borrow_and_update().clone();
                let _ = tasks.send(Box::new(move |context: &Rc<RegistryContext>| {
                    context.change_members(names);
                }));
            }
        });
    }
}

/// A connected Bolt client that pushes are sent to.
struct Client {
    connection: Rc<Connection>,
    /// Serialisation format that the client uses.
    codec: Codec,
    /// Optional push formats that the client supports.
    accepts: AcceptedFormats,
    liveness: silence::Liveness,
    connected: Instant,
    /// Whether the node has closed the connection to send the client to another node.
    is_moved: bool,
}

#[expect(
    clippy::disallowed_methods,
    reason = "the API layer reads the clocks and passes the time to the state"
)]
fn unix_ms() -> u64 {
    diwan_core_clock::unix_ms()
}

/// The registry state and its clients, shared by the tasks on the registry's thread.
struct RegistryContext {
    registry: RefCell<Registry>,
    journal: RefCell<Option<Journal>>,
    nodes: Option<NodeTransport>,
    addresses: Addresses,
    clients: RefCell<HashMap<ConnectionId, Client>>,
    silent_sockets: RefCell<VecDeque<ConnectionId>>,
    next_connection: Cell<u64>,
    /// Number of rejected registrations.
    rejected_registrations: Cell<u64>,
    /// Number of malformed client requests.
    malformed_requests: Cell<u64>,
    clocks: clock_skew::ClockSkewMonitor,
    local: mosn::LocalConnection,
    nacos: nacos::NamingState,
    derivation: rollout::Derivation,
    access: RefCell<AccessControl>,
    registrants: Registrants,
    started_at: Instant,
    wake: Notify,
}

impl RegistryContext {
    fn new(
        config: Config,
        start: StartState,
        journal: Option<Journal>,
        nodes: Option<NodeTransport>,
        addresses: Addresses,
        access: AccessControl,
        settings: Settings,
    ) -> Self {
        let nacos = nacos::NamingState::new(&config, settings.clone());
        let started_at = Instant::now();
        let now = Now {
            monotonic: Duration::ZERO,
            unix_ms: unix_ms(),
        };

        let mut registry = Registry::start(config, start, now);
        if journal.is_some() {
            registry.enable_journaling();
        }

        Self {
            registry: RefCell::new(registry),
            journal: RefCell::new(journal),
            nodes,
            addresses,
            clients: RefCell::default(),
            silent_sockets: RefCell::default(),
            next_connection: Cell::new(1),
            rejected_registrations: Cell::new(0),
            malformed_requests: Cell::new(0),
            clocks: clock_skew::ClockSkewMonitor::default(),
            local: mosn::LocalConnection::default(),
            nacos,
            derivation: rollout::Derivation::new(settings),
            access: access.into(),
            registrants: Registrants::default(),
            started_at,
            wake: Notify::new(),
        }
    }

    fn now(&self) -> Now {
        Now {
            monotonic: self.started_at.elapsed(),
            unix_ms: unix_ms(),
        }
    }

    /// Returns an ID for a new connection, which may be a virtual one.
    fn allocate_connection_id(&self) -> ConnectionId {
        ConnectionId(self.next_connection.replace(self.next_connection.get() + 1))
    }

    /// Runs `update` on the state and wakes the main loop, which sends the resulting pushes.
    fn update_registry<T>(&self, update: impl FnOnce(&mut Registry, Now) -> T) -> T {
        self.wake.notify_one();
        update(&mut self.registry.borrow_mut(), self.now())
    }

    /// Applies a changed setting.
    fn apply_setting(&self, name: ServiceName, setting: Setting) {
        if self.load_nacos_setting(&name) {
            return;
        }

        if name == rollout::rules_setting() {
            return self.load_rules();
        }
        if name != access::access_keys_setting() {
            return self.update_registry(|registry, _| registry.update_setting(name, setting));
        }

        match self.access.borrow_mut().update_shared_keys(&setting) {
            Ok(false) => {}
            Ok(true) => self.update_registry(|registry, _| registry.close_all_connections()),
            Err(error) => {
                tracing::error!(%error, "cannot parse the replicated access keys; keeping the previous ones")
            }
        }
    }

    async fn run(self: Rc<Self>, mut task_receiver: mpsc::UnboundedReceiver<Task>) {
        loop {
            let deadline = self.run_iteration();
            let wait = deadline.map_or(Duration::from_secs(3600), |deadline| {
                deadline.saturating_sub(self.now().monotonic)
            });
            tokio::select! {
                biased;
                task = task_receiver.recv() => {
                    let Some(task) = task else { return };
                    task(&self);
                    while let Ok(task) = task_receiver.try_recv() {
                        task(&self);
                    }
                }
                () = self.wake.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Advances the state, sends due pushes and node messages, and updates the journal. Returns the
    /// time of the next deadline.
    fn run_iteration(self: &Rc<Self>) -> Option<Duration> {
        let now = self.now();
        self.registry.borrow_mut().advance(now);
        self.update_own_instances();

        let mut registry = self.registry.borrow_mut();
        let outgoing = registry.take_outgoing_pushes(now);
        let deadline = registry.next_deadline();
        let changes = registry.take_journal_changes();
        let connections_to_close = registry.take_connections_to_close();

        if let Some(addresses) = registry.take_changed_addresses() {
            let mut published_addresses = self.addresses.lock();
            *published_addresses = addresses.into();
        }

        let mut has_more_work = false;
        if let Some(journal) = &mut *self.journal.borrow_mut() {
            journal.set_ref_time_unit(registry.ref_time_unit());
            journal.append_changes(&changes, registry.version());
            has_more_work = journal.continue_rewrite(registry.is_serving(), |service| {
                registry.service_snapshot(service)
            });
        }
        drop(registry);

        // Closing a connection makes its client register again. The registrations that this node
        // holds on behalf of clients or for itself are repeated here.
        for connection in connections_to_close {
            if let Some(client) = self.clients.borrow().get(&connection) {
                client.connection.close(CloseReason::Requested);
            }
            self.repeat_registrations(connection);
            if self.is_local(connection) {
                self.publish_persistent_again();
                self.list_own_instances_again();
            }
        }

        for push in outgoing {
            self.send_push(push);
        }

        self.send_replication_messages();
        if has_more_work {
            Some(now.monotonic)
        } else {
            deadline
        }
    }
}
