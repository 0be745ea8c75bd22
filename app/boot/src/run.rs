//! The startup and shutdown sequence of an application.

use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_app_rpc::registry::{Announcement, RegistryClient, RegistryOptions, Servers};
use diwan_app_rpc::server::{HealthCheck, ServerBuilder};
use diwan_app_rpc::{Server, SetupError};
use diwan_core_http::server::serve_with_pool;
use diwan_core_net::admission::CLIENT_CONNECTIONS;
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::actuator::{self, Facts, Phase};
use crate::app::{App, AppParts, Callback, Result};
use crate::checks::Checks;
use crate::log::{self, Levels};
use crate::settings::{self, Framework};
use crate::thread;

/// Default admin port. If it is in use, the following ports are tried, up to `ADMIN_PORTS` in
/// total.
const ADMIN_PORT: u16 = 8780;
const ADMIN_PORTS: u16 = 100;
/// Interval at which a deregistered instance checks whether it has become the last provider. It is
/// much shorter than the notice period of another instance that is shutting down.
const LAST_PROVIDER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Runs an application until it receives SIGTERM or SIGINT. `#[diwan::main]` expands to a call of
/// this function.
///
/// The exit code is 0 after a shutdown, 1 if startup failed, and 2 if the settings are invalid.
pub fn run<S: DeserializeOwned, F: Future<Output = Result<App>>>(
    name: &str,
    version: &str,
    start: impl FnOnce(App<S>) -> F,
) -> ExitCode {
    // Use two workers, so that a task that blocks one thread cannot block shutdown.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return report_settings_error(&error),
    };

    let code = runtime.block_on(run_async(name, version, start));
    // Do not wait for blocked threads. They are terminated when the process exits.
    runtime.shutdown_background();
    code
}

fn report_settings_error(reason: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("error: {reason}");
    ExitCode::from(2)
}

/// Like [`run`], but on the application's own Tokio runtime.
///
/// Shut that runtime down with `shutdown_background`, because dropping it waits for blocked health
/// checks and callbacks.
pub async fn run_async<S: DeserializeOwned, F: Future<Output = Result<App>>>(
    name: &str,
    version: &str,
    start: impl FnOnce(App<S>) -> F,
) -> ExitCode {
    let began = Instant::now();
    let (settings, mut framework) = match settings::read(name) {
        Ok(read) => read,
        Err(error) => return report_settings_error(&error),
    };
    version.clone_into(&mut framework.app.version);

    let levels = match log::init(&framework.log.level, framework.log.format) {
        Ok(levels) => levels,
        Err(error) => return report_settings_error(&error),
    };

    match run_lifecycle(App::new(settings, framework), start, levels, began).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

struct ShutdownSignals(Signal, Signal);

impl ShutdownSignals {
    fn new() -> io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self(terminate, signal(SignalKind::interrupt())?))
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
        }
    }
}

/// Timeout for exporting the remaining spans at shutdown. Spans that are not exported in time are
/// lost.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the application from its start function until it has shut down: binds the ports, waits for
/// the health checks, serves until a shutdown signal arrives, and then stops gracefully.
async fn run_lifecycle<S, F: Future<Output = Result<App>>>(
    app: App<S>,
    start: impl FnOnce(App<S>) -> F,
    levels: Option<Levels>,
    began: Instant,
) -> Result<()> {
    let mut signals = ShutdownSignals::new()?;
    let stop_timeout = Duration::from_millis(app.framework.server.stop_ms);

    connect_tracer(&app.framework)?;

    let Some(App {
        framework, parts, ..
    }) = run_start_function(|| start(app), &mut signals, stop_timeout).await?
    else {
        return Ok(());
    };

    let AppParts {
        services,
        changes,
        checks,
        ready,
        stopped,
        routes,
        server: options,
    } = parts;
    let framework = Arc::new(framework);
    let (phase, phases) = watch::channel(Phase::Starting);
    // The services count as unhealthy until this gate opens.
    let (open_gate, gate) = watch::channel(false);

    // Bind the ports first, so that a port that is in use aborts startup before anything else
    // happens.
    let admin = if framework.admin.enabled {
        Some(bind_admin_port(framework.admin.listen).await?)
    } else {
        None
    };
    let admin_address = admin.as_ref().map(TcpListener::local_addr).transpose()?;

    let mut builder = Server::builder(&framework.server.listen);
    for service in services {
        builder = builder.publish(service.health(StartupGate(gate.clone())));
    }
    for change in changes {
        builder = change(builder);
    }
    if let Some(options) = options {
        builder = builder.options(options);
    }
    let server = Arc::new(start_rpc_server(builder, &framework, admin_address)?);

    let checks = Checks::start(checks);
    if let Some(listener) = admin {
        let facts = Facts {
            framework: framework.clone(),
            checks: checks.clone(),
            levels,
            phase: phases,
            server: Arc::downgrade(&server),
            began,
        };
        let is_loopback = admin_address.is_some_and(|address| address.ip().is_loopback());
        spawn_admin_server(listener, facts, routes, is_loopback);
    }

    // The rest of startup can take arbitrarily long, so a shutdown signal interrupts it.
    let finish_startup = async {
        checks.until(true).await;
        for (name, callback) in ready {
            run_callback(callback)
                .await
                .map_err(|error| format!("{name}: {error}"))?;
        }
        open_gate.send_replace(true);
        server.ready().await;
        phase.send_replace(Phase::Serving);
        Ok::<(), String>(())
    };

    let was_started = tokio::select! {
        biased;
        () = signals.next() => Ok(false),
        result = finish_startup => result.map(|()| true),
    };

    if let Ok(true) = was_started {
        let listen = server.local_addr();
        let admin = admin_address.map(|address| format!("http://{address}/actuator/health"));
        tracing::info!(app = framework.app.name, listen = %listen, admin, ms = began.elapsed().as_millis() as u64, "ready");
        tokio::select! {
            () = follow_health_checks(&checks, &server) => {}
            () = signals.next() => {}
        }
    }

    phase.send_replace(Phase::Stopping);
    tracing::info!(app = framework.app.name, "stopping");
    shut_down(server, stopped, stop_timeout, &mut signals).await;

    // Blocking is acceptable here, because this thread has no other work left.
    diwan_app_trace::Tracer::global().close(TRACE_FLUSH_TIMEOUT);
    was_started.map(drop).map_err(Into::into)
}

/// Runs the application's start function. Returns `None` if a shutdown signal arrives first.
async fn run_start_function<F: Future<Output = Result<App>>>(
    start: impl FnOnce() -> F,
    signals: &mut ShutdownSignals,
    stop_timeout: Duration,
) -> Result<Option<App>> {
    let watchdog = tokio::spawn(exit_if_start_blocks(ShutdownSignals::new()?, stop_timeout));
    let app = tokio::select! {
        app = start() => Some(app),
        () = signals.next() => None,
    };
    watchdog.abort();
    app.transpose()
}

/// Starts the RPC server. If a registry is configured, the server registers its services there,
/// with the admin address as an attribute.
fn start_rpc_server(
    mut builder: ServerBuilder,
    framework: &Framework,
    admin_address: Option<SocketAddr>,
) -> Result<Server> {
    if let Some(registry) = start_registry_client(framework)? {
        let mut announcement = Announcement::default();
        if let Some(address) = admin_address {
            announcement
                .attributes
                .insert("admin".to_owned(), address.to_string());
        }
        builder = builder.register(&registry, announcement);
    }

    Ok(builder.start().map_err(|error| match error {
        SetupError::Duplicate(_) => error.to_string(),
        _ => format!("server.listen: {error}"),
    })?)
}

/// Serves the actuator endpoints and the application's own `routes` in the background.
fn spawn_admin_server(
    listener: TcpListener,
    facts: Facts,
    routes: Option<axum::Router>,
    is_loopback: bool,
) {
    let mut router = actuator::router(facts).merge(routes.unwrap_or_default());
    if is_loopback {
        router = actuator::reject_browsers(router);
    }
    tokio::spawn(serve_with_pool(&CLIENT_CONNECTIONS, listener, router));
}

/// Stops the application, but gives up after `within` or on another shutdown signal.
async fn shut_down(
    server: Arc<Server>,
    stopped: Vec<(String, Callback)>,
    within: Duration,
    signals: &mut ShutdownSignals,
) {
    let stop = stop_application(server, stopped, within);
    tokio::select! {
        ended = timeout(within, stop) => if ended.is_err() {
            tracing::warn!(?within, "shutdown timed out with work still in progress");
        },
        () = signals.next() => tracing::warn!("received a second shutdown signal; exiting immediately"),
    }
}

fn connect_tracer(framework: &Framework) -> Result<()> {
    if let Some(node) = &framework.trace.node {
        let options = diwan_app_trace::Options {
            logs: framework.trace.logs.clone(),
            ..diwan_app_trace::Options::new(node, &framework.app.name)
        };
        let tracer = diwan_app_trace::Tracer::global();
        tracer.set_log_format(framework.trace.log_format);
        tracer
            .connect(options)
            .map_err(|error| format!("trace.node = {node:?}: {error}"))?;
    } else if framework.trace.logs.is_some() {
        tracing::warn!("trace.logs is ignored because trace.node is not set");
    }
    Ok(())
}

/// Stops the RPC server, and then runs the `on_stop` callbacks in reverse order.
async fn stop_application(server: Arc<Server>, stopped: Vec<(String, Callback)>, within: Duration) {
    // Reserve time for the `on_stop` callbacks, in case the registry is unresponsive or a call
    // never finishes.
    let share = within * if stopped.is_empty() { 4 } else { 3 } / 4;
    let stopping = tokio::spawn(stop_server(server, share));
    if timeout(share, stopping).await.is_err() {
        tracing::warn!(within = ?share, "the RPC server did not stop in time; continuing shutdown");
    }

    for (name, callback) in stopped.into_iter().rev() {
        if let Err(error) = run_callback(callback).await {
            tracing::warn!(name, %error, "on_stop callback failed");
        }
    }
}

/// Exits the process if a shutdown signal arrives while the application's start function is
/// blocking its thread.
async fn exit_if_start_blocks(mut signals: ShutdownSignals, within: Duration) {
    signals.next().await;
    sleep(within).await;
    tracing::warn!(
        ?within,
        "the start function is still blocking after the shutdown signal; exiting"
    );
    std::process::exit(0);
}

/// Runs a callback on a separate thread, so that it cannot delay shutdown by blocking or panicking.
/// Dropping the returned future cancels the callback.
async fn run_callback(callback: Callback) -> Result<()> {
    let (_cancel_on_drop, cancelled) = oneshot::channel::<()>();
    match thread::spawn_cancellable(cancelled, async { callback().await }).await {
        Ok(result) => result.unwrap_or(Ok(())),
        Err(_) => Err("the callback panicked".into()),
    }
}

/// Deregisters the services while a required health check is failing, and registers them again when
/// it recovers.
async fn follow_health_checks(checks: &Checks, server: &Server) {
    loop {
        checks.until(false).await;
        tracing::warn!("a required health check is failing; deregistering the services");
        tokio::select! {
            () = stay_deregistered(server) => {}
            () = checks.until(true) => {}
        }
        match server.return_to_registries() {
            Ok(()) => {
                tracing::info!("all required health checks pass again; the services are registered")
            }
            Err(error) => tracing::error!(%error, "failed to register the services again"),
        }
    }
}

/// Keeps the services deregistered, except those that have no other provider. The check is repeated
/// because other providers can start and stop at any time.
async fn stay_deregistered(server: &Server) {
    let mut before = Vec::new();
    loop {
        let sole_provider_services = server.leave_registries().await;
        if !sole_provider_services.is_empty() && sole_provider_services != before {
            tracing::warn!(
                services = sole_provider_services.join(", "),
                "keeping the services registered because they have no other provider"
            );
        }
        before = sole_provider_services;
        sleep(LAST_PROVIDER_CHECK_INTERVAL).await;
    }
}

async fn stop_server(mut server: Arc<Server>, within: Duration) {
    // A concurrent metrics request may briefly hold a reference to the server.
    loop {
        match Arc::try_unwrap(server) {
            Ok(server) => return server.stop(within).await,
            Err(held) => server = held,
        }
        sleep(Duration::from_millis(1)).await;
    }
}

fn start_registry_client(framework: &Framework) -> Result<Option<RegistryClient>> {
    let table = &framework.registry;
    if table.servers.is_empty() {
        return Ok(None);
    }
    let options = RegistryOptions {
        app: Some(framework.app.name.clone()),
        snapshot: table.snapshot.clone(),
        ..RegistryOptions::new(Servers::Ask(table.servers.clone()))
    };
    Ok(Some(RegistryClient::start(options)?))
}

/// Binds the configured admin address or, if there is none, the first free default port.
async fn bind_admin_port(set: Option<SocketAddr>) -> Result<TcpListener> {
    if let Some(at) = set {
        let listener = TcpListener::bind(at).await;
        return listener.map_err(|error| format!("admin.listen = {at}: {error}").into());
    }

    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for port in ADMIN_PORT..ADMIN_PORT + ADMIN_PORTS {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = error,
        }
    }
    Err(format!(
        "admin.listen: no free port in the default range starting at {ADMIN_PORT}: {last_error}"
    )
    .into())
}

/// A health check that passes once all startup checks and callbacks have completed.
struct StartupGate(watch::Receiver<bool>);

impl HealthCheck for StartupGate {
    fn name(&self) -> &str {
        "start"
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>> {
        let mut gate = self.0.clone();
        Box::pin(async move {
            let opened = gate.wait_for(|is_open| *is_open).await;
            opened
                .map(drop)
                .map_err(|_| "startup was aborted".to_owned())
        })
    }
}
