use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use diwan_net::{
    Address, ConnectionLimits, LateAnswers, Listening, Server, ServerOptions, ServerTls, Stats,
    WithoutTls, Workers,
};
use diwan_rpc::registry::RegistryClient;
use tokio::sync::{mpsc, oneshot, watch};

use crate::admin::{self, Pages};
use crate::config::{Diagnostic, Listener, Mode, Snapshot, load};
use crate::filter::Process;
use crate::listen::protocols;
use crate::rpc::Callers;
use crate::upgrade::{self, Channel, Moved, Moving};
use crate::worker::Worker;

/// A running proxy.
pub struct Mesh {
    inner: Arc<Inner>,
    took_over: bool,
}

/// Settings of the endpoint through which local applications publish services.
pub struct Applications {
    /// Listen address of the endpoint.
    pub address: SocketAddr,
    /// Client of the registry in which the services are published.
    pub registry: RegistryClient,
    /// Directory through which the published services are passed to the next process in a hot
    /// upgrade.
    pub folder: Option<PathBuf>,
    /// Whether this process replaced another one in a hot upgrade.
    pub took_over: bool,
}

/// State of the proxy, shared with the admin API.
pub(crate) struct Inner {
    file: String,
    workers: Workers,
    /// Dedicated thread for the admin API, so that it never delays proxied requests.
    admin: Workers,
    state: Mutex<State>,
    /// Number of reloads that were rejected.
    pub(crate) reloads_failed: AtomicU64,
    /// Set when another process has replaced this one.
    replaced: watch::Sender<bool>,
    /// Log level, as set through the admin API.
    pub(crate) log: watch::Sender<LogLevel>,
}

/// The log level selected through the admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLevel {
    /// MOSN's level name: `FATAL`, `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`.
    pub level: &'static str,
    /// Whether logging is disabled entirely.
    pub is_off: bool,
}

struct State {
    /// Listening sockets inherited from the previous process that are not being served yet.
    inherited: BTreeMap<Address, Listening>,
    snapshot: Arc<Snapshot>,
    /// Open ports by listener name.
    ports: BTreeMap<String, Port>,
    pages: BTreeMap<SocketAddr, OpenPages>,
    /// Token that keeps health checks and discovery running until it is dropped.
    checks: Arc<()>,
}

/// An open port.
struct Port {
    listener: Arc<Listener>,
    /// The listening socket, kept so that a replacement server continues with the same accept
    /// queue.
    socket: Listening,
    server: Server,
    /// The server's TLS context, whose certificates are replaced in place on reload.
    tls: Option<ServerTls>,
}

/// An admin or metrics port, served until the sender is dropped.
struct OpenPages {
    pages: Pages,
    socket: Listening,
    _open: oneshot::Sender<()>,
}

/// Validates a configuration without running it, and returns its warnings.
///
/// # Errors
///
/// Returns all diagnostics if at least one of them is fatal.
pub fn check(file: &str) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
    load(file, None).map(|(_, problems)| problems)
}

/// Like [`check`], but also returns the keys that the proxy accepts without needing their values.
///
/// # Errors
///
/// Returns all diagnostics if at least one of them is fatal.
pub fn check_with_notes(file: &str) -> Result<(Vec<Diagnostic>, Vec<Diagnostic>), Vec<Diagnostic>> {
    load(file, None).map(|(snapshot, warnings)| (warnings, snapshot.notes))
}

impl Mesh {
    /// Starts a proxy from a configuration file, and returns it with the configuration's warnings.
    ///
    /// # Errors
    ///
    /// Returns diagnostics if the configuration is invalid or the proxy cannot start.
    pub fn start(file: &str) -> Result<(Self, Vec<Diagnostic>), Vec<Diagnostic>> {
        let (snapshot, problems) = load(file, None)?;
        let snapshot = Arc::new(snapshot);
        let fail = |error: io::Error| vec![problem(file, error.to_string())];
        let workers = Workers::start("diwan-mesh", Some(snapshot.workers)).map_err(fail)?;
        for index in 0..workers.len() {
            let snapshot = snapshot.clone();
            workers.spawn(index, move || async move { Worker::start(index, snapshot) });
        }
        let mut before = None;
        let mut inherited = BTreeMap::new();
        if let Some(folder) = &snapshot.upgrade_folder {
            // Fail if a running process does not hand over its sockets, because its ports are still
            // in use.
            if let Some((channel, sockets)) = upgrade::inherit(folder).map_err(fail)? {
                (before, inherited) = (Some(channel), sockets);
            }
        }
        let state = State {
            inherited,
            snapshot: snapshot.clone(),
            ports: BTreeMap::new(),
            pages: BTreeMap::new(),
            checks: Arc::default(),
        };
        let inner = Arc::new(Inner {
            file: file.to_owned(),
            workers,
            admin: Workers::start("diwan-admin", Some(1)).map_err(fail)?,
            state: Mutex::new(state),
            reloads_failed: AtomicU64::new(0),
            replaced: watch::Sender::new(false),
            log: watch::Sender::new(LogLevel {
                level: "WARN",
                is_off: false,
            }),
        });
        inner.take_over(snapshot.clone())?;
        let took_over = before.is_some();
        if let Some(mut channel) = before {
            channel.ready().map_err(fail)?;
            let inner = inner.clone();
            thread::spawn(move || inner.adopt_connections(channel));
        }
        if let Some(folder) = &snapshot.upgrade_folder {
            let listener = upgrade::offer(folder).map_err(fail)?;
            let inner = Arc::downgrade(&inner);
            thread::spawn(move || offer_upgrade(&inner, &listener));
        }
        Ok((Self { inner, took_over }, problems))
    }

    /// Reloads the configuration without interrupting in-flight requests, and returns its warnings.
    ///
    /// # Errors
    ///
    /// Returns diagnostics if the reload fails. The previous configuration then stays in effect.
    pub fn reload(&self) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
        self.inner.reload()
    }

    /// Returns the endpoint settings for local applications that have no registry client, if
    /// `extends` configures them.
    pub fn applications(&self) -> Option<Applications> {
        let snapshot = self.inner.snapshot();
        let registry = snapshot.registry.as_ref()?;
        Some(Applications {
            address: registry.applications?,
            registry: registry.client()?.clone(),
            folder: snapshot.upgrade_folder.clone().map(PathBuf::from),
            took_over: self.took_over,
        })
    }

    /// Subscribes to the log level, which the admin API can change.
    pub fn log_level(&self) -> watch::Receiver<LogLevel> {
        self.inner.log.subscribe()
    }

    /// Waits until another process has replaced this one and taken over its connections.
    pub async fn replaced(&self) {
        let mut replaced = self.inner.replaced.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = replaced.wait_for(|replaced| *replaced).await;
    }

    /// Stops accepting connections and closes the existing ones gracefully.
    pub async fn stop(self) {
        let (ports, within) = {
            let mut state = self.inner.lock();
            state.pages.clear();
            state.checks = Arc::default();
            (
                std::mem::take(&mut state.ports),
                state.snapshot.graceful_timeout,
            )
        };
        let stopping = ports.into_values().map(|port| {
            drop(port.socket);
            tokio::spawn(port.server.stop(within))
        });
        for server in stopping.collect::<Vec<_>>() {
            // A server that panicked has no connections left either.
            let _ = server.await;
        }
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        // Kill the plugins explicitly, because workers may still hold the configuration when the
        // process exits.
        for program in self.inner.programs() {
            program.kill();
        }
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.lock().snapshot.clone()
    }

    /// Returns the plugin processes of the listeners' filters.
    pub(crate) fn programs(&self) -> Vec<Arc<Process>> {
        let snapshot = self.snapshot();
        let filters = snapshot
            .listeners
            .values()
            .flat_map(|listener| &listener.filters);
        filters
            .filter_map(|(_, filter)| filter.process().cloned())
            .collect()
    }

    /// Returns the connection counters of a listener.
    pub(crate) fn listener_stats(&self, name: &str) -> Option<Arc<Stats>> {
        self.lock()
            .ports
            .get(name)
            .map(|port| port.server.stats().clone())
    }

    pub(crate) fn reload(self: &Arc<Self>) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
        let before = self.snapshot();
        let count = |_: &Vec<Diagnostic>| _ = self.reloads_failed.fetch_add(1, Relaxed);
        let (snapshot, problems) = load(&self.file, Some(&before)).inspect_err(count)?;
        self.take_over(Arc::new(snapshot)).inspect_err(count)?;
        tracing::info!(file = %self.file, "configuration reloaded");
        Ok(problems)
    }

    /// Applies a configuration. Opens all new ports first, and publishes the snapshot to the
    /// workers only if that succeeds.
    fn take_over(self: &Arc<Self>, snapshot: Arc<Snapshot>) -> Result<(), Vec<Diagnostic>> {
        let mut state = self.lock();
        let mut opened = Vec::new();
        for (name, listener) in &snapshot.listeners {
            let old = state.ports.get(name);
            if old.is_some_and(|port| port.suits(listener)) {
                continue;
            }
            // Reuse the socket of an unchanged address, so that no connection is refused while its
            // server is replaced.
            let same = state
                .ports
                .values()
                .find(|port| port.listener.address == listener.address);
            let port = match same {
                Some(port) => port.socket.try_clone(),
                None => match state.inherited.remove(&listener.address) {
                    Some(socket) => Ok(socket),
                    None => Listening::open(&listener.address),
                },
            };
            let port = port.and_then(|socket| self.serve(socket, listener));
            let port = port.map_err(|error| {
                let text = format!("listener {name:?}: {}: {error}", listener.address);
                vec![problem(&self.file, text)]
            })?;
            opened.push((name.clone(), port));
        }
        let mut pages = Vec::new();
        for (address, wanted) in wanted_pages(&snapshot) {
            if state
                .pages
                .get(&address)
                .is_none_or(|open| open.pages != wanted)
            {
                // A port whose endpoints change must be closed before it is reopened.
                state.pages.remove(&address);
                let place = Address::Tcp(address);
                let inherited = state.inherited.remove(&place);
                let socket = inherited.map_or_else(|| Listening::open(&place), Ok);
                let socket = socket.map_err(|error| {
                    vec![problem(
                        &self.file,
                        format!("cannot open the admin or metrics port {address}: {error}"),
                    )]
                })?;
                pages.push((address, wanted, socket));
            }
        }

        state.checks = Arc::default();
        for cluster in snapshot.all_clusters() {
            cluster.begin(&state.checks);
            let current = Arc::downgrade(&state.checks);
            self.workers.spawn(0, move || cluster.live(current));
        }
        snapshot.replaces(&state.snapshot);
        for index in 0..self.workers.len() {
            let snapshot = snapshot.clone();
            self.workers.spawn(index, move || async move {
                Worker::current().set_snapshot(snapshot);
            });
        }
        let within = snapshot.graceful_timeout;
        let gone = |name: &String, _: &mut Port| !snapshot.listeners.contains_key(name);
        let mut ended: Vec<_> = state
            .ports
            .extract_if(.., gone)
            .map(|(_, port)| port)
            .collect();
        for (name, port) in opened {
            ended.extend(state.ports.insert(name, port));
        }
        for port in state.ports.values_mut() {
            let listener = &snapshot.listeners[&port.listener.name];
            if let (Some(old), Some(new)) = (&port.tls, &listener.tls) {
                old.replace(&new.tls);
            }
            port.listener = listener.clone();
        }
        for port in ended {
            self.workers.spawn(0, move || async move {
                drop(port.socket);
                port.server.stop(within).await;
            });
        }
        let wanted = wanted_pages(&snapshot);
        state
            .pages
            .retain(|address, _| wanted.iter().any(|(wanted, _)| wanted == address));
        for (address, pages, socket) in pages {
            let (open, closed) = oneshot::channel();
            let Ok(kept) = socket.try_clone() else {
                continue;
            };
            let (mesh, shown) = (self.clone(), pages.clone());
            self.admin.spawn(0, move || async move {
                tokio::select! {
                    () = admin::serve(mesh, shown, socket) => {}
                    _ = closed => {}
                }
            });
            let open = OpenPages {
                pages,
                socket: kept,
                _open: open,
            };
            state.pages.insert(address, open);
        }
        state.snapshot = snapshot;
        Ok(())
    }

    /// Receives the open connections of the previous process, and the responses to its in-flight
    /// requests.
    fn adopt_connections(&self, mut channel: Channel) {
        let (mut count, mut later) = (0, BTreeMap::new());
        loop {
            match channel.receive_moving() {
                Ok(Some(moving)) => {
                    let is_connection = matches!(moving, Moving::Connection(_));
                    count += u32::from(is_connection);
                    self.adopt(moving, &mut later);
                    if is_connection && channel.taken().is_err() {
                        break;
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    tracing::warn!(%error, "hot upgrade: the previous process did not hand over all connections");
                    break;
                }
            }
        }
        tracing::info!(
            connections = count,
            "hot upgrade: took over from the previous process"
        );
    }

    /// Adopts a connection, or forwards a response that was pending when its connection was handed
    /// over.
    fn adopt(&self, moving: Moving, later: &mut Callers) {
        match moving {
            Moving::Connection(Moved {
                address,
                number,
                mut connection,
            }) => {
                if number > 0 {
                    let (answers, to_write) = mpsc::unbounded_channel();
                    connection.answers = Some(LateAnswers { number, to_write });
                    later.insert(number, answers);
                }
                let state = self.lock();
                let mut ports = state.ports.values();
                // Close the connection if its listener no longer exists. Adoption may fail if the
                // caller has disconnected.
                if let Some(port) = ports.find(|port| port.listener.address == address) {
                    let _ = port.server.adopt(connection);
                }
            }
            Moving::Answer(number, answer) => {
                if let Some(answers) = later.get(&number) {
                    let _ = answers.send(answer);
                }
            }
            Moving::Answered(number) => drop(later.remove(&number)),
            Moving::Answers(due) => {
                let calls = due.calls.iter();
                let callers =
                    calls.filter_map(|call| Some((call.caller, later.get(&call.caller)?.clone())));
                let callers = callers.collect();
                self.workers.spawn(0, move || due.pass_on(callers));
            }
        }
    }

    /// Hands over the listening sockets and connections to a new process.
    ///
    /// # Errors
    ///
    /// Fails if the new process does not accept them. This process then continues to serve.
    fn hand_over(self: &Arc<Self>, mut channel: Channel) -> io::Result<()> {
        let sockets = {
            let state = self.lock();
            let ports = state
                .ports
                .values()
                .map(|port| (port.listener.address.clone(), &port.socket));
            let pages = state
                .pages
                .iter()
                .map(|(address, pages)| (Address::Tcp(*address), &pages.socket));
            let sockets = ports
                .chain(pages)
                .map(|(address, socket)| Ok((address, socket.try_clone()?)));
            sockets.collect::<io::Result<BTreeMap<_, _>>>()?
        };
        channel.offer_listeners(&sockets)?;

        let (ports, snapshot) = {
            let mut state = self.lock();
            state.pages.clear();
            (std::mem::take(&mut state.ports), state.snapshot.clone())
        };
        let (to, moving) = std::sync::mpsc::channel();
        let within = snapshot.graceful_timeout;
        for port in ports.into_values() {
            let to = to.clone();
            self.admin.spawn(0, move || release(port, within, to));
        }
        drop(to);
        let mut until = Some(Instant::now() + within);
        let (mut failure, mut later) = (None, Callers::new());
        let mut due = Vec::new();
        loop {
            let left = |until: Instant| until.saturating_duration_since(Instant::now());
            let next = match (due.pop(), &failure) {
                (Some(next), _) => Ok(next),
                (None, Some(_)) => moving.recv().map_err(|_| RecvTimeoutError::Disconnected),
                (None, None) => moving.recv_timeout(until.map_or(LAST_ANSWERS, left)),
            };
            let next = match next {
                Ok(next) => next,
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) if until.take().is_some() => {
                    due = self.take_calls();
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => break,
            };
            if failure.is_none() {
                let sent = match &next {
                    Moving::Connection(moved) => channel.send_connection(moved),
                    Moving::Answer(number, answer) => channel.send_answer(*number, Some(answer)),
                    Moving::Answered(number) => channel.send_answer(*number, None),
                    Moving::Answers(due) => channel.send_due(due),
                };
                let Err(error) = sent else { continue };
                // The new process has failed, so resume serving on the same sockets.
                failure = Some(error);
                let again = sockets
                    .iter()
                    .filter_map(|(a, socket)| Some((a.clone(), socket.try_clone().ok()?)));
                self.lock().inherited = again.collect();
                for problem in self.take_over(snapshot.clone()).err().unwrap_or_default() {
                    tracing::error!("{problem}");
                }
            }
            self.adopt(next, &mut later);
        }
        match failure {
            Some(error) => Err(error),
            None => channel.done(),
        }
    }

    /// Collects the upstream connections that still have pending responses.
    fn take_calls(&self) -> Vec<Moving> {
        let (to, due) = std::sync::mpsc::channel();
        for index in 0..self.workers.len() {
            let to = to.clone();
            self.workers.spawn(
                index,
                move || async move { Worker::current().move_calls(&to) },
            );
        }
        drop(to);
        // The timeout keeps a host that has stopped reading from blocking the handover.
        std::iter::from_fn(|| due.recv_timeout(LAST_ANSWERS).ok()).collect()
    }

    fn serve(&self, socket: Listening, listener: &Arc<Listener>) -> io::Result<Port> {
        let tls = listener.tls.as_ref();
        let options = ServerOptions {
            limits: ConnectionLimits {
                idle_timeout: listener.idle_timeout,
                ..ConnectionLimits::default()
            },
            connections_max: CONNECTIONS_MAX,
            in_flight_max: usize::MAX,
            tls: tls.map(|context| context.tls.clone()),
            without_tls: match tls {
                Some(context) if context.optional => WithoutTls::Serve,
                _ => WithoutTls::Close,
            },
            ..ServerOptions::default()
        };
        let server = Server::start_on(
            &self.workers,
            socket.try_clone()?,
            protocols(listener),
            options,
        )?;
        Ok(Port {
            listener: listener.clone(),
            socket,
            server,
            tls: tls.map(|context| context.tls.clone()),
        })
    }
}

/// Time to wait for the final responses at the end of a handover.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// Releases a port's connections, and their pending responses, to the handover channel.
async fn release(port: Port, within: Duration, to: Sender<Moving>) {
    let (one, mut released) = mpsc::unbounded_channel();
    let address = port.listener.address.clone();
    drop(port.socket);
    // Sending cannot fail, because the receiver reads until all senders are dropped.
    let send = |mut connection: diwan_net::Released| {
        let answers = connection.answers.take();
        let number = answers.as_ref().map_or(0, |answers| answers.number);
        let moved = Moved {
            address: address.clone(),
            number,
            connection,
        };
        let _ = to.send(Moving::Connection(moved));
        if let Some(mut answers) = answers {
            let to = to.clone();
            tokio::task::spawn_local(async move {
                while let Some(answer) = answers.to_write.recv().await {
                    let _ = to.send(Moving::Answer(number, answer));
                }
                let _ = to.send(Moving::Answered(number));
            });
        }
    };
    let mut releasing = pin!(port.server.release(one, within));
    loop {
        tokio::select! {
            () = releasing.as_mut() => break,
            Some(connection) = released.recv() => send(connection),
        }
    }
    while let Ok(connection) = released.try_recv() {
        send(connection);
    }
}

/// Waits for a new process and returns after a successful handover.
fn offer_upgrade(inner: &Weak<Inner>, listener: &UnixListener) {
    for stream in listener.incoming() {
        let Some(inner) = inner.upgrade() else { return };
        let Ok(stream) = stream else { continue };
        tracing::info!("hot upgrade: a new process requested a handover");
        match inner.hand_over(Channel::new(stream)) {
            Ok(()) => {
                inner.replaced.send_replace(true);
                return;
            }
            Err(error) => {
                tracing::error!(%error, "hot upgrade failed; this process continues to serve")
            }
        }
    }
}

/// Maximum number of connections per listener. Memory is the practical limit, and an idle
/// connection holds no buffer.
const CONNECTIONS_MAX: usize = 1_000_000;

impl Port {
    /// Returns whether the port's server can be kept for the new listener settings. Routes and
    /// filters do not matter, because they are looked up per request.
    fn suits(&self, new: &Listener) -> bool {
        let old = &self.listener;
        let same_protocols = match (&old.mode, &new.mode) {
            (Mode::Requests { accepts: old, .. }, Mode::Requests { accepts: new, .. }) => {
                old == new
            }
            (Mode::Tcp(_), Mode::Tcp(_)) => true,
            _ => false,
        };
        let optional = |listener: &Listener| listener.tls.as_ref().map(|context| context.optional);
        same_protocols
            && old.tcp_proxy().is_some() == new.tcp_proxy().is_some()
            && old.address == new.address
            && old.idle_timeout == new.idle_timeout
            && optional(old) == optional(new)
    }
}

fn wanted_pages(snapshot: &Snapshot) -> Vec<(SocketAddr, Pages)> {
    let admin = snapshot.admin.map(|address| (address, Pages::Admin));
    // Like MOSN, listen on all interfaces, because Prometheus scrapes from another host.
    let prometheus = snapshot
        .prometheus
        .as_ref()
        .filter(|prometheus| prometheus.port > 0);
    let prometheus = prometheus.map(|prometheus| {
        let address = SocketAddr::from(([0, 0, 0, 0], prometheus.port));
        (address, Pages::Prometheus(prometheus.endpoint.clone()))
    });
    admin.into_iter().chain(prometheus).collect()
}

fn problem(file: &str, text: String) -> Diagnostic {
    Diagnostic {
        file: file.to_owned(),
        line: 1,
        path: String::new(),
        text,
        fatal: true,
    }
}
