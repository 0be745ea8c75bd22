//! Starts a node, and stops it on a signal or a failure.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Read as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_service_role::{LogSpec, RoleError, Storage};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{
    DirectoryError, GroupOptions, NodeClock, NodeHandle, NodeOptions, StartError,
};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::admin::nodes::ProcessInfo;
use crate::cluster::monitor::{Enforcement, Monitor};
use crate::console_link::ConsoleLink;
use crate::meta::{MetaStateMachine, Registers};
use crate::role_ports::RolePorts;
use crate::settings::{Settings, help};
use crate::{
    ConfigError, Overrides, admin, after_restore, all_logs, audit, backup, certificate, clock,
    cluster, console_port, engine, limits, login, origin, own_traces, ports, probe, role_cluster,
    security, service_manager, start_banner,
};

/// Maximum time to wait for all roles before the node reports that it is running.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum time to flush the node's own spans during shutdown.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

/// Error that prevented a node from starting or made it stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("{0}")]
    Config(ConfigError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error("{0}: {1}")]
    Io(String, std::io::Error),
    #[error("this node has failed: {0}")]
    Failed(String),
    #[error("{0}: {1}")]
    Engine(String, diwan_storage_external_runtime::Failure),
}

impl From<RoleError> for ServeError {
    fn from(error: RoleError) -> Self {
        match error {
            RoleError::Config(error) => Self::Config(error),
            RoleError::Io(what, error) => Self::Io(what, error),
        }
    }
}

impl ServeError {
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Failed(_) => 1,
            Self::Config(_) | Self::Start(StartError::GroupIds { .. }) => 2,
            Self::Start(StartError::Directory(error)) => match error {
                DirectoryError::Locked(_) => 3,
                DirectoryError::OtherNode { .. } | DirectoryError::NotAlone { .. } => 4,
                DirectoryError::Version { .. } => 5,
                DirectoryError::Foreign(_)
                | DirectoryError::LogGone(_)
                | DirectoryError::NoNode(_)
                | DirectoryError::HasLogs(_)
                | DirectoryError::HalfCopied(_) => 6,
                DirectoryError::CorruptIdentity(_) => 7,
                DirectoryError::Io { .. } => 8,
            },
            Self::Start(error) if error.is_disk_full() => 8,
            Self::Start(
                StartError::Wal(_) | StartError::Store { .. } | StartError::Snapshot { .. },
            ) => 7,
            Self::Start(StartError::Version { .. }) => 5,
            Self::Start(StartError::Io { .. }) | Self::Io(..) => 8,
            Self::Engine(..) => 9,
        }
    }
}

/// Runs a node until it is stopped or fails. `version` is recorded in backups.
pub fn run(arguments: &Overrides, version: &'static str) -> Result<(), ServeError> {
    let settings = Settings::read(arguments).map_err(ServeError::Config)?;

    let is_interactive = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
    // On a terminal, the start banner replaces the info-level log lines.
    let level = if is_interactive && !settings.explicit_keys.contains("log.level") {
        "warn"
    } else {
        &settings.log.level
    };
    crate::logging::init(level, settings.log.format)
        .map_err(|error| ServeError::Config(ConfigError(format!("log.level: {error}"))))?;
    if !settings.restored.is_empty() {
        tracing::warn!(keys = ?settings.restored, "using settings from the restored backup; add them to the settings of all members");
    }

    limits::apply_limits(&settings.limits);
    ports::check_own_address(&settings)?;
    if arguments.rename {
        let mut logs: Vec<&str> = all_logs().collect();
        logs.push(&settings.raft.group);
        diwan_storage_runtime::rename(&settings.data, &settings.node, logs.into_iter())?;
    }

    // Replication runs on its own threads, so a single-threaded runtime is enough here.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(io_error("starting the async runtime"))?;
    let summary = start_banner::StartBanner::new(&settings, std::io::stdout().is_terminal());
    let process = ProcessInfo::new(
        &settings,
        help::effective_settings(&settings, arguments),
        version,
    );
    runtime.block_on(run_node(
        settings,
        arguments.lifeline,
        version,
        summary,
        process,
    ))
}

pub(crate) fn io_error(what: impl ToString) -> impl FnOnce(std::io::Error) -> ServeError {
    let what = what.to_string();
    move |error| ServeError::Io(what, error)
}

async fn run_node(
    mut settings: Settings,
    lifeline: bool,
    version: &'static str,
    mut summary: start_banner::StartBanner,
    process: Arc<ProcessInfo>,
) -> Result<(), ServeError> {
    let mut signals = ShutdownSignals::new(lifeline).map_err(io_error("signals"))?;

    let listener = ports::bind_admin_port(&mut settings)?;
    let listener = TcpListener::from_std(listener).map_err(io_error("admin API"))?;
    let admin_at = settings.admin;
    let transport = settings.transport.clone();
    transport.start();
    // These two ports have accept loops of their own.
    let console_address = settings.console.as_ref().map(|port| port.address);
    let _bindings = (
        transport.policy("admin").register(admin_at),
        console_address.map(|at| transport.policy("console.listen").register(at)),
    );

    let probe = match settings.probe.take() {
        None => None,
        Some((at, access)) => {
            let listener = transport.listen("probe.listen", at);
            Some((
                listener.map_err(io_error(format!("probe port at {at} (probe.listen)")))?,
                access,
            ))
        }
    };

    let link = ConsoleLink::new(&settings);
    let console = match settings.console.take() {
        None => None,
        Some(port) => Some(port.bind().await?),
    };

    if cluster::has_duplicate_node(&settings).await {
        let reason = "another running node already has this name; give each node a unique name with --node or --host";
        return Err(io_error(&settings.node)(std::io::Error::other(reason)));
    }

    let ports_in_use = ports::disable_roles_with_ports_in_use(&mut settings);
    summary.add_ports(&settings);
    for role in &settings.disabled_by_external_store {
        tracing::warn!(
            role,
            "role disabled: it needs its log on local disk, but the logs are in an external store. Run it in a separate cluster (see docs/mq-storage.md), or disable it explicitly to silence this warning"
        );
    }
    for (key, needs) in &settings.kept_local {
        tracing::info!(
            key,
            needs,
            "port stays on loopback because it has no authentication"
        );
    }

    let registers = Registers::default();
    let group = settings.raft.group.clone();
    let stop_within = Duration::from_millis(settings.limits.stop_ms);
    let node_name = settings.node.clone();
    let clock = clock::create_node_clock(&settings.clock);
    let audit = audit::Audit::new(&settings.data, admin_at, clock.clone());
    let is_new = diwan_storage_runtime::node_of(&settings.data).is_none();
    let storage = Storage {
        data: settings.data.clone(),
        view: Arc::default(),
        archives: Arc::default(),
        registry: Arc::default(),
        metrics: Arc::default(),
    };
    let ports = Arc::new(RolePorts::new(&settings, audit.clone(), link));
    ports.keys_in_use().extend(ports_in_use);

    let segment_bytes = settings.wal.segment_bytes;
    let has_login = login::is_login_required(&settings);
    let needs_users = login::needs_users(&settings);
    let mut roles = Vec::new();
    let mut role_groups = Vec::new();
    let mut starts = Vec::new();
    for (index, (role, config)) in std::mem::take(&mut settings.roles).into_iter().enumerate() {
        let mut reads = None;
        let users_only = needs_users && role.name == diwan_service_config::role::ROLE.name;
        if let Some(config) =
            config.or_else(|| users_only.then(diwan_service_config::role::users_only_role))
        {
            let prepared = config.prepare(&storage)?;
            role_groups.extend(
                prepared
                    .logs
                    .into_iter()
                    .map(|log| (log, role.keeps_entries)),
            );
            reads = Some(prepared.reads);
            starts.push((index, prepared.start));
        }
        roles.push(admin::RoleState::new(role, reads));
    }
    let roles: Arc<[admin::RoleState]> = roles.into();

    let groups = raft_group_options(&settings, registers.clone(), role_groups);
    let engine = std::mem::take(&mut settings.engine);
    let host = node_name.host().parse().unwrap_or([0; 4].into());
    let listen = SocketAddr::new(host, node_name.port());
    let record_change = audit
        .for_listener(settings.listen.unwrap_or(listen))
        .change_recorder("raft");
    let tls = settings.tls.clone();
    let node_tls = settings.security.tls.clone();
    let scrub = crate::repair::scrub_options(&settings.storage);
    let backed_up_settings = Arc::new(settings.shared.0.clone());
    let engine_name = settings
        .external_store_address
        .as_ref()
        .map(ToString::to_string);
    let monitored_settings = settings.shared.clone();
    let mut static_members = BTreeSet::new();

    let (node, logs) = match settings.external_store_address.take() {
        None => (start_node(settings, clock, groups)?, None),
        Some(address) => {
            let members = Vec::from_iter(settings.initial.peers.iter().map(PeerId::to_string));
            static_members.extend(members.clone());
            let node = start_node(settings, clock, Vec::new())?;
            let logs =
                engine::start_external_logs(&node, &node_name, members, address, &engine, groups);
            let logs = logs.await?;
            (node, Some(logs))
        }
    };

    let role_node = diwan_service_role::Node {
        name: node_name.to_string(),
        host: node_name.host().to_owned(),
        data: storage.data.clone(),
        segment_bytes,
        cluster: Arc::new(role_cluster::NodeCluster(node.clone())),
        view: storage.view.clone(),
        ports: ports.clone(),
        registry: storage.registry.clone(),
        config: Arc::default(),
        metrics: storage.metrics.clone(),
        traces: Arc::new(own_traces::GlobalTracer),
        users: diwan_core_auth::Authenticator::default(),
        has_login,
        is_upgraded: origin::is_upgraded(&storage.data, is_new, version)
            .map_err(io_error("data directory"))?,
    };

    cluster::serve_cluster_requests(&node);
    clock::serve_repair_requests(&node);
    process.clone().serve(&node);
    node.on_change(move |from, what, is_done| record_change(from, None, what, is_done));
    crate::repair::start_damage_detection(&role_node, &node, &storage, scrub)
        .map_err(io_error("starting the scrub"))?;

    let certificate = certificate::ActiveCertificateExpiry::default();
    if let Some(active_tls) = node_tls {
        tokio::spawn(certificate::keep_node_certificate_current(
            tls,
            active_tls,
            certificate.clone(),
        ));
    }

    let enforcement = Enforcement::new(
        role_node.view.clone(),
        transport.clone(),
        role_node.users.clone(),
    );
    let monitor = Monitor::start(
        node.clone(),
        &role_node.data,
        monitored_settings,
        static_members,
        enforcement,
    )
    .await;
    let monitor = monitor.map_err(io_error("starting the disk probe"))?;

    tracing::info!(node = %node_name, data = %role_node.data.display(), %admin_at, group, "started");
    let stopping = Arc::new(AtomicBool::new(false));
    let admin_state = admin::Admin {
        node: node.clone(),
        cluster: role_node.cluster.clone(),
        monitor,
        view: role_node.view.clone(),
        meta_group: group,
        registers,
        logs: logs.clone(),
        stopping: stopping.clone(),
        roles: roles.clone(),
        certificate,
        transport,
        ports: ports.clone(),
        audit,
        pages: std::sync::Arc::default(),
        process,
        users: role_node.users.clone(),
        backups: backup::BackupSources {
            node: node.clone(),
            name: node_name.to_string(),
            data: role_node.data.clone(),
            archives: storage.archives.clone(),
            engine: engine_name,
            settings: backed_up_settings,
            version,
            is_running: Default::default(),
        },
    };

    let _ = role_node
        .metrics
        .own
        .set(admin::health::own_metrics_source(admin_state.clone()));
    tokio::spawn(admin::serve_loopback_port(listener, admin_state.clone()));
    if let Some(listener) = console {
        tokio::spawn(console_port::serve_console(listener, admin_state.clone()));
    }
    if let Some((listener, access)) = probe {
        tokio::spawn(probe::serve_probe_port(listener, admin_state, access));
    }

    let start_roles = async {
        if let Some(logs) = &logs {
            logs.until_read().await;
        }
        // Start the roles concurrently, so that one that waits for its log does not block the
        // others.
        let mut starting: JoinSet<Result<(), ServeError>> = JoinSet::new();
        for (index, start) in starts {
            let roles = roles.clone();
            let node = role_node.clone();
            starting.spawn(async move {
                let _ = roles[index].running.set(start(node).await?);
                Ok(())
            });
        }

        let all_started = async {
            while let Some(started) = starting.join_next().await {
                started.map_err(|error| io_error("starting a role")(error.into()))??;
            }
            Ok::<(), ServeError>(())
        };
        tokio::pin!(all_started);

        // A node that waits to be added to a cluster also counts as running.
        match tokio::time::timeout(START_TIMEOUT, &mut all_started).await {
            Ok(started) => {
                started?;
                summary.print(&ports.unopened_keys(), true);
                service_manager::notify_status("READY=1\nSTATUS=ready");
            }
            Err(_) => {
                summary.print(&ports.unopened_keys(), false);
                service_manager::notify_status("READY=1\nSTATUS=waiting for the other members");
                all_started.await?;
                service_manager::notify_status("STATUS=ready");
            }
        }
        // Startup is complete. Wait for a signal or a failure.
        std::future::pending().await
    };

    tokio::select! {
        () = signals.next() => {}
        reason = node.failed() => return Err(ServeError::Failed(reason)),
        result = start_roles => return result,
    }

    stopping.store(true, Relaxed);
    service_manager::notify_status("STOPPING=1");
    tracing::info!(node = %node_name, "shutting down: transferring leadership");
    // Flush the node's own spans while its trace port still accepts them.
    let flush = || diwan_app_trace::Tracer::global().close(TRACE_FLUSH_TIMEOUT);
    let _ = tokio::task::spawn_blocking(flush).await;

    for running in roles.iter().filter_map(|role| role.running.get()) {
        running.stop().await;
    }
    if let Some(logs) = logs {
        logs.stop(stop_within / 2).await;
    }

    tokio::select! {
        result = tokio::time::timeout(stop_within, node.stop()) => if result.is_err() {
            tracing::warn!(?stop_within, "shutdown timed out before all work in progress had finished");
        },
        () = signals.next() => tracing::warn!("received a second signal: stopping immediately"),
    }
    tracing::info!(node = %node_name, "stopped");
    Ok(())
}

/// Returns the options of the node's Raft groups: one for its own key-value store, and one per log
/// of its roles.
fn raft_group_options(
    settings: &Settings,
    registers: Registers,
    roles: Vec<(LogSpec, bool)>,
) -> Vec<GroupOptions> {
    let raft = &settings.raft;
    let members = settings.initial.clone();
    let mut groups = vec![GroupOptions::new(&raft.group, members, move || {
        Box::new(MetaStateMachine(registers))
    })];
    groups.extend(roles.into_iter().map(|(log, keeps_entries)| {
        let mut group = GroupOptions::new(log.name, settings.initial.clone(), log.machine);
        group.keeps_entries = keeps_entries;
        group.begins_as = Some(raft.group.clone());
        group
    }));

    for group in &mut groups {
        group.election_timeout = raft.election_timeout();
        group.snapshot_log_bytes = raft.snapshot_log_bytes;
        group.snapshot_keep_entries = raft.snapshot_keep_entries;
        group.begins_with_all = raft.begin_with_all;
        group.after_reset = after_restore;
        group.lease_reads = raft.lease_reads;
        group.entry_checksums = raft.entry_checksums;
        group.jraft.clone_from(&settings.jraft);
    }

    groups
}

fn start_node(
    settings: Settings,
    clock: NodeClock,
    groups: Vec<GroupOptions>,
) -> Result<NodeHandle, StartError> {
    let members_only = security::bypasses_login(&settings);
    if members_only {
        tracing::warn!(
            "a login is configured, but the node port has neither a token nor mutual TLS. It serves only loopback, members and raft.jraft addresses, and any process on those hosts can bypass the login. Set cluster.token_file"
        );
    }

    let mut options = NodeOptions::new(settings.node, settings.data);
    options.members_only = members_only;
    options.entries_thread = true;
    options.snapshot_repair_timeout = Some(crate::repair::SNAPSHOT_TIMEOUT);
    options.listen = settings.listen;
    options.clock = clock;
    options.token = settings.security.token;
    options.tls = settings.security.tls;
    options.wal.segment_bytes = settings.wal.segment_bytes;
    options.server.connections_max = settings.limits.connections_max;
    options.snapshot_bytes_per_second =
        Some(settings.limits.snapshot_bytes_per_second).filter(|bytes| *bytes > 0);
    options.limits.cache_bytes_max = settings.limits.cache_bytes_max;
    options.server.admission = Some(diwan_core_net::admission::Admission::PEER);
    options.server.policy = settings.transport.policy("node");
    options.server.in_flight_max = settings.limits.in_flight_max;
    diwan_storage_runtime::start(options, groups)
}

/// Sources of shutdown requests.
struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
    /// Resolves when standard input is closed, if that should stop the process. It fires only once.
    lifeline: Option<oneshot::Receiver<()>>,
}

impl ShutdownSignals {
    fn new(lifeline: bool) -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            lifeline: lifeline.then(end_of_input),
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            () = async {
                match self.lifeline.as_mut() {
                    Some(end) => drop(end.await),
                    None => std::future::pending().await,
                }
                self.lifeline = None;
            } => {}
        }
    }
}

/// Returns a receiver that resolves when standard input is closed.
///
/// The read runs on a dedicated thread, because it may still be blocked when the process exits.
pub fn end_of_input() -> oneshot::Receiver<()> {
    let (end, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 64];
        while !matches!(std::io::stdin().read(&mut buffer), Ok(0) | Err(_)) {}
        drop(end);
    });
    ended
}
