use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_metrics::Side;
use diwan_core_net::bolt::{Bolt, Handler, SessionOptions};
use diwan_core_net::{Protocol, Server as NetServer, ServerOptions, ServerTls, Stats};
use diwan_wire_hessian::Limits;
use diwan_wire_sofarpc::unique_name;
use tokio::sync::watch;

use super::announcer::Announcer;
use super::blocking::BlockingPool;
use super::callers::Callers;
use super::{
    Dispatcher, Dispatchers, HealthCheck, MethodEntry, Published, Registrar, ServerFilter,
    ServiceEntry,
};
use crate::client::run_on_worker;
use crate::guard::MethodResources;
use crate::registry::{Announcement, RegistryClient};
use crate::{Binding, SetupError};

/// Java's default for `sofa.rpc.server` (`sofastack/sofa-rpc:core/common/.../rpc-config-default.json`).
const BLOCKING_THREADS_MAX: usize = 200;
/// Delay before retrying health checks that have not passed.
const HEALTH_RETRY: Duration = Duration::from_millis(200);

/// Builder for a server.
#[must_use = "a builder does nothing until `start`"]
pub struct ServerBuilder {
    addr: String,
    services: Vec<Published>,
    filters: Vec<Arc<dyn ServerFilter>>,
    bindings: BTreeSet<Binding>,
    protocols: Vec<Arc<dyn Protocol>>,
    options: ServerOptions,
    session: SessionOptions,
    hessian: Limits,
    blocking_threads_max: usize,
    registries: Vec<(Arc<dyn Registrar>, Announcement)>,
}

impl ServerBuilder {
    /// Adds a service. Use `Published::from(service)` to set its version, unique ID or health
    /// checks.
    pub fn publish(mut self, service: impl Into<Published>) -> Self {
        self.services.push(service.into());
        self
    }

    /// Also registers the services in `registry`. Each service is registered once its health checks
    /// pass, and deregistered when [`Server::stop`] begins.
    pub fn register(self, registry: &RegistryClient, announcement: Announcement) -> Self {
        self.register_in(Arc::new(registry.clone()), announcement)
    }

    pub(crate) fn register_in(
        mut self,
        registry: Arc<dyn Registrar>,
        announcement: Announcement,
    ) -> Self {
        self.registries.push((registry, announcement));
        self
    }

    /// Adds a service of the framework, unless it has been added. It is not registered or listed.
    pub(crate) fn publish_internal(mut self, service: Published) -> Self {
        if !self
            .services
            .iter()
            .any(|other| other.is_internal && other.unique_id == service.unique_id)
        {
            self.services.push(Published {
                is_internal: true,
                ..service
            });
        }
        self
    }

    /// Also serves the services over `bindings`, on the same port. Bolt is always served. The first
    /// bytes of a connection determine its binding.
    pub fn bindings(mut self, bindings: &[Binding]) -> Self {
        self.bindings.extend(bindings);
        self
    }

    /// Adds a filter, which runs after the filters added earlier.
    pub fn filter(mut self, filter: impl ServerFilter) -> Self {
        self.filters.push(Arc::new(filter));
        self
    }

    /// Offers another protocol on the same port.
    pub fn protocol(mut self, protocol: Arc<dyn Protocol>) -> Self {
        self.protocols.push(protocol);
        self
    }

    /// Sets the connection limits, threads and TLS options.
    pub fn options(mut self, options: ServerOptions) -> Self {
        self.options = options;
        self
    }

    /// Requires TLS on all connections.
    pub fn tls(mut self, tls: ServerTls) -> Self {
        self.options.tls = Some(tls);
        self
    }

    /// Sets the number of worker threads. Defaults to the number of cores.
    pub fn workers(mut self, count: usize) -> Self {
        self.options.workers = Some(count);
        self
    }

    /// Sets the session options. The frame size limit applies to the requests of every binding.
    pub fn session(mut self, session: SessionOptions) -> Self {
        self.session = session;
        self
    }

    /// Sets the limits for Hessian decoding.
    pub fn hessian_limits(mut self, limits: Limits) -> Self {
        self.hessian = limits;
        self
    }

    /// Sets the maximum number of threads for blocking methods. If all are in use, callers get a
    /// busy response.
    pub fn blocking_threads_max(mut self, threads: usize) -> Self {
        self.blocking_threads_max = threads;
        self
    }

    /// Binds the port and starts serving.
    ///
    /// # Errors
    ///
    /// Fails if the address is malformed or in use, or if two services have the same unique name.
    pub fn start(self) -> Result<Server, SetupError> {
        let addr = resolve_address(&self.addr)?;
        diwan_app_trace::set_request_span_finder(crate::trace::current_request_span);

        let published = sort_by_unique_name(self.services)?;

        // Internal services are neither registered nor gated by health checks.
        let gates: Vec<ReadinessGate> = published
            .iter()
            .filter(|(.., service)| !service.is_internal)
            .map(|(name, ready, service)| ReadinessGate {
                name: name.clone(),
                ready: ready.clone(),
                checks: service.health.clone(),
            })
            .collect();

        let with_fastjson2 = published
            .iter()
            .filter(|(.., service)| service.service.has_fastjson2());
        let with_fastjson2 = with_fastjson2.map(|(name, ..)| name.clone()).collect();

        let filters: Arc<[Arc<dyn ServerFilter>]> = self.filters.into();
        let blocking = BlockingPool::new(self.blocking_threads_max);
        let limits = self.hessian;
        let session = self.session;

        // Each call of this closure builds a dispatcher for use on one worker thread.
        let dispatchers: Dispatchers = Arc::new(move || {
            let services = published
                .iter()
                .map(|(name, ready, published)| ServiceEntry {
                    name: name.clone(),
                    ready: ready.clone(),
                    has_fastjson2: published.service.has_fastjson2(),
                    methods: method_entries(name, published),
                });
            Rc::new(Dispatcher {
                services: services.collect(),
                last: Cell::new(0),
                filters: filters.clone(),
                blocking: blocking.clone(),
                limits,
                request_bytes_max: session.frame_bytes_max,
            })
        });

        let protocols = self
            .bindings
            .iter()
            .map(|binding| binding_protocol(*binding, dispatchers.clone(), session))
            .chain(self.protocols)
            .collect();
        let net =
            NetServer::start(addr, protocols, self.options).map_err(|error| SetupError::Io {
                addr: addr.to_string(),
                error,
            })?;

        let services = gates.iter().map(|gate| gate.name.clone()).collect();
        let announcer = Arc::new(Announcer::new(
            self.registries,
            with_fastjson2,
            net.local_addr(),
        ));

        // Register the services without health checks now, and the others when their checks pass.
        for gate in gates.iter().filter(|gate| gate.checks.is_empty()) {
            announcer.announce(&gate.name)?;
        }

        let ready = spawn_health_checks(&net, gates, announcer.clone());
        Ok(Server {
            net,
            services,
            bindings: self.bindings.into_iter().collect(),
            ready,
            announcer,
        })
    }
}

/// Creates the methods of the service `name` for the current worker.
fn method_entries(name: &str, published: &Published) -> Vec<MethodEntry> {
    let descriptors = published.service.descriptor().methods;
    let methods = descriptors.into_iter().zip(published.service.worker());
    let entries = methods.map(|(descriptor, worker)| {
        let signatures = || descriptor.signatures.iter().map(|signature| &**signature);
        let anonymous = "";
        let resources = MethodResources::new(
            Side::Provider,
            name,
            descriptor.name,
            signatures(),
            anonymous,
        );
        MethodEntry {
            #[cfg(feature = "dubbo")]
            jvm_descriptor: diwan_wire_dubbo::jvm_descriptor(signatures()),
            callers: Callers::new(descriptor.name, resources),
            info: worker.info(),
            descriptor,
            worker,
        }
    });
    entries.collect()
}

/// A running server. Dropping it stops it immediately. Use [`stop`](Self::stop) to let in-flight
/// requests finish.
pub struct Server {
    net: NetServer,
    services: Vec<String>,
    bindings: Vec<Binding>,
    ready: watch::Receiver<bool>,
    announcer: Arc<Announcer>,
}

impl Server {
    /// Returns a builder for a server on `addr` (`HOST:PORT`). Port 0 selects a free port.
    pub fn builder(addr: impl Into<String>) -> ServerBuilder {
        ServerBuilder {
            addr: addr.into(),
            services: Vec::new(),
            filters: Vec::new(),
            bindings: BTreeSet::from([Binding::Bolt]),
            protocols: Vec::new(),
            options: ServerOptions::default(),
            session: SessionOptions::default(),
            hessian: Limits::default(),
            blocking_threads_max: BLOCKING_THREADS_MAX,
            registries: Vec::new(),
        }
    }

    /// Returns the address that the server listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.net.local_addr()
    }

    /// Returns the unique names of the server's services.
    pub fn services(&self) -> &[String] {
        &self.services
    }

    /// Returns the bindings over which the services can be called.
    pub fn bindings(&self) -> &[Binding] {
        &self.bindings
    }

    /// Returns whether the server publishes its services in a registry.
    pub fn has_registry(&self) -> bool {
        self.announcer.has_registry()
    }

    /// Returns the server's connection counters.
    pub fn stats(&self) -> &Arc<Stats> {
        self.net.stats()
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.net.connections()
    }

    /// Returns the number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.net.in_flight()
    }

    /// Waits until every service has passed its health checks and is published.
    pub async fn ready(&self) {
        // An error means that the health check task has exited, which happens after all checks have
        // passed.
        let _ = self.ready.clone().wait_for(|ready| *ready).await;
    }

    /// Temporarily deregisters the services, while continuing to handle incoming calls.
    ///
    /// A service with no other provider stays registered, so that its list never becomes empty. The
    /// names of those services are returned. Calling this method again re-registers services whose
    /// other providers have since left.
    pub async fn leave_registries(&self) -> Vec<String> {
        let announcer = self.announcer.clone();
        announcer.enter_away_state();
        let left =
            run_on_worker(move || async move { announcer.deregister_redundant().await }).await;
        left.unwrap_or_default()
    }

    /// Registers the services again after `leave_registries`.
    ///
    /// # Errors
    ///
    /// Fails if the address to advertise cannot be determined.
    pub fn return_to_registries(&self) -> Result<(), SetupError> {
        self.announcer.register_again()
    }

    /// Shuts the server down gracefully.
    ///
    /// The server deregisters its services and keeps serving until consumers have noticed
    /// ([`Announcement::notice`]). It then rejects new requests with a busy status, so that callers
    /// fail over. In-flight requests get up to `within` to finish (SOFARPC allows 20 s). Finally,
    /// all connections are closed.
    pub async fn stop(self, within: Duration) {
        self.announcer.withdraw().await;
        self.net.stop(within).await;
    }
}

struct ReadinessGate {
    name: String,
    ready: Arc<AtomicBool>,
    checks: Vec<Arc<dyn HealthCheck>>,
}

/// Starts a task that publishes each service as soon as its health checks pass. The returned flag
/// becomes true when all services are published.
fn spawn_health_checks(
    net: &NetServer,
    gates: Vec<ReadinessGate>,
    announcer: Arc<Announcer>,
) -> watch::Receiver<bool> {
    let (ready_sender, ready_receiver) =
        watch::channel(gates.iter().all(|gate| gate.checks.is_empty()));
    if *ready_receiver.borrow() {
        return ready_receiver;
    }

    // The task runs on worker 0. It also ends if all receivers of the flag are dropped.
    net.workers().spawn(0, move || async move {
        let mut pending: Vec<ReadinessGate> = gates
            .into_iter()
            .filter(|gate| !gate.checks.is_empty())
            .collect();
        while !pending.is_empty() && !ready_sender.is_closed() {
            let mut still_pending = Vec::new();
            for gate in pending {
                match first_failed_check(&gate.checks).await {
                    None => {
                        gate.ready.store(true, Relaxed);
                        tracing::info!(service = gate.name, "health checks passed; publishing the service");
                        if let Err(error) = announcer.announce(&gate.name) {
                            tracing::error!(service = gate.name, %error, "failed to register the service");
                        }
                    }
                    Some(problem) => {
                        tracing::warn!(service = gate.name, problem, "a health check failed; the service is not published yet");
                        still_pending.push(gate);
                    }
                }
            }

            pending = still_pending;
            if !pending.is_empty() {
                tokio::time::sleep(HEALTH_RETRY).await;
            }
        }

        let _ = ready_sender.send(true);
    });
    ready_receiver
}

/// Returns each service with its unique name and its readiness flag, sorted by name. Fails if two
/// services have the same name.
fn sort_by_unique_name(
    services: Vec<Published>,
) -> Result<Vec<(String, Arc<AtomicBool>, Published)>, SetupError> {
    let mut published = Vec::new();
    for service in services {
        let descriptor = service.service.descriptor();
        let version = service.version.as_deref().unwrap_or(descriptor.version);
        let name = unique_name(descriptor.interface, version, &service.unique_id);
        let ready = Arc::new(AtomicBool::new(service.health.is_empty()));
        published.push((name, ready, service));
    }

    published.sort_by(|(a, ..), (b, ..)| a.cmp(b));
    if let Some(pair) = published.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Err(SetupError::Duplicate(pair[0].0.clone()));
    }
    Ok(published)
}

/// Creates the protocol handler that serves one binding.
fn binding_protocol(
    binding: Binding,
    dispatchers: Dispatchers,
    session: SessionOptions,
) -> Arc<dyn Protocol> {
    match binding {
        Binding::Bolt => Bolt::new(Arc::new(move || dispatchers() as Rc<dyn Handler>), session),
        #[cfg(feature = "dubbo")]
        Binding::Dubbo => Arc::new(crate::dubbo::Dubbo(dispatchers)),
        #[cfg(feature = "triple")]
        Binding::Triple => Arc::new(crate::triple::Triple(dispatchers)),
        #[cfg(feature = "rest")]
        Binding::Rest => Arc::new(crate::rest::Rest(dispatchers)),
    }
}

async fn first_failed_check(checks: &[Arc<dyn HealthCheck>]) -> Option<String> {
    for check in checks {
        if let Err(problem) = check.check().await {
            return Some(format!("{}: {problem}", check.name()));
        }
    }
    None
}

/// Resolves `HOST:PORT` to a socket address.
pub(crate) fn resolve_address(text: &str) -> Result<SocketAddr, SetupError> {
    let problem = |problem: String| SetupError::Address {
        url: text.to_owned(),
        problem,
    };
    text.to_socket_addrs()
        .map_err(|error| problem(error.to_string()))?
        .next()
        .ok_or_else(|| problem("the name resolves to no address".into()))
}
