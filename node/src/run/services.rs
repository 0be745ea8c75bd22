//! The state and the background tasks that a node has in addition to its logs and roles.

use std::net::SocketAddr;
use std::sync::Arc;

use diwan_service_role::{ClusterView, Epoch, Node, Storage};
use diwan_storage_runtime::{NodeClock, NodeHandle, Stopped};

use super::origin;
use super::replication::Replication;
use crate::access::audit::{Audit, AuditCopier, AuditStore};
use crate::access::certificate::{self, ActiveCertificateExpiry};
use crate::admin;
use crate::admin::nodes::ProcessInfo;
use crate::admin::role_state::RoleState;
use crate::admin::rollout::{Rollouts, start_rollouts};
use crate::admin::state::Admin;
use crate::backup::BackupSources;
use crate::backup::pause::{self, LeadershipGate, Pause};
use crate::backup::scheduled::{LogHold, ScheduledBackups};
use crate::cluster;
use crate::cluster::monitor::{Enforcement, Monitor};
use crate::error::{ServeError, io_error};
use crate::logs::meta::Registers;
use crate::logs::{clock, repair, role_cluster};
use crate::ports::console_link::ConsoleLink;
use crate::ports::role_ports::RolePorts;
use crate::settings::Settings;
use crate::settings::backup::BackupSettings;
use crate::settings::login;
use crate::telemetry::own_traces;
use std::sync::atomic::AtomicBool;

/// The parts of a node that exist before its logs are opened.
pub(super) struct LocalState {
    pub(super) storage: Storage,
    pub(super) ports: Arc<RolePorts>,
    pub(super) clock: NodeClock,
    pub(super) registers: Registers,
    pub(super) gate: LeadershipGate,
    /// Holds no entries unless `has_uploads` is set.
    pub(super) hold: LogHold,
    pub(super) has_uploads: bool,
    /// Whether the data directory was created from a backup, or belongs to such a cluster.
    pub(super) is_restored: bool,
    audit: Audit,
    process: Arc<ProcessInfo>,
    version: &'static str,
    has_login: bool,
    /// Whether the data directory belonged to no node before this start.
    is_new: bool,
}

impl LocalState {
    pub(super) fn new(
        settings: &Settings,
        console_link: ConsoleLink,
        process: Arc<ProcessInfo>,
        version: &'static str,
    ) -> Self {
        let clock = clock::create_node_clock(&settings.clock);
        let audit_store = AuditStore::new(
            &settings.data,
            settings.node.to_string(),
            settings.log.audit_to_stdout,
        );
        let audit = Audit::new(audit_store, settings.admin, clock.clone());
        let is_new = diwan_storage_runtime::node_of(&settings.data).is_none();
        let has_uploads = settings
            .backup
            .as_ref()
            .is_some_and(BackupSettings::has_uploads);

        // A joining node does not know yet whether its cluster is paused.
        let suffix = Stopped::cluster_suffix_of(&settings.data).unwrap_or_default();
        let is_joining = settings.initial.peers.is_empty();
        let view = Arc::<ClusterView>::default();
        view.set_paused(is_joining || pause::is_paused_directory(&settings.data, &suffix));

        Self {
            gate: LeadershipGate::new(view.clone()),
            hold: if has_uploads {
                LogHold::all()
            } else {
                LogHold::default()
            },
            has_uploads,
            is_restored: Epoch::from_suffix(&suffix).is_restored(),
            storage: Storage {
                data: settings.data.clone(),
                view,
                archives: Arc::default(),
                registry: Arc::default(),
                metrics: Arc::default(),
            },
            ports: Arc::new(RolePorts::new(settings, audit.clone(), console_link)),
            clock,
            registers: Registers::default(),
            audit,
            process,
            version,
            has_login: login::is_login_required(settings),
            is_new,
        }
    }
}

/// Returns the node as its roles see it.
pub(super) fn role_context(
    settings: &Settings,
    local: &LocalState,
    node: &NodeHandle,
) -> Result<Node, ServeError> {
    let storage = &local.storage;
    let is_upgraded = origin::record_and_detect_upgrade(&storage.data, local.is_new, local.version)
        .map_err(io_error("data directory"))?;

    Ok(Node {
        name: settings.node.to_string(),
        addresses: Arc::new(settings.advertised.clone()),
        console_url: ConsoleLink::new(settings).into_url(),
        data: storage.data.clone(),
        segment_bytes: settings.wal.segment_bytes,
        cluster: Arc::new(role_cluster::NodeCluster(node.clone())),
        view: storage.view.clone(),
        ports: local.ports.clone(),
        registry: storage.registry.clone(),
        routing: Arc::default(),
        config: Arc::default(),
        metrics: storage.metrics.clone(),
        traces: Arc::new(own_traces::GlobalTracer),
        users: diwan_core_auth::Authenticator::default(),
        has_login: local.has_login,
        is_upgraded,
    })
}

/// Starts the background tasks, and returns the state of the admin API.
pub(super) async fn start_services(
    settings: &Settings,
    local: LocalState,
    replication: Replication,
    role_node: &Node,
    roles: Arc<[RoleState]>,
) -> Result<Admin, ServeError> {
    let node = &replication.node;
    let pause = start_pause(settings, &local, node).await;
    serve_node_port(settings, &local, node);

    let scrub = repair::scrub_options(&settings.storage);
    repair::start_damage_detection(role_node, node, &local.storage, scrub)
        .map_err(io_error("starting the scrub"))?;
    let certificate = start_certificate_reloads(settings);
    let monitor = start_monitor(settings, &replication, role_node).await?;
    if settings.security.token.is_some() {
        start_auto_join(settings, &local, node, &monitor);
    }

    tracing::info!(
        node = %settings.node,
        data = %role_node.data.display(),
        admin_at = %settings.admin,
        group = settings.raft.group,
        "started"
    );

    let audit_copier = AuditCopier::start(local.audit.store.clone(), node.clone(), monitor.clone());

    let backups = backup_sources(settings, &local, node);
    let scheduled_backups = ScheduledBackups::start(
        settings,
        &backups,
        &monitor,
        &local.registers,
        &role_node.view,
        &local.hold,
    );

    let stopping = Arc::<AtomicBool>::default();
    let rollouts = Rollouts {
        node: node.clone(),
        cluster: role_node.cluster.clone(),
        monitor: monitor.clone(),
        view: role_node.view.clone(),
        registry: role_node.registry.clone(),
        routing: role_node.routing.clone(),
        roles: roles.clone(),
        process: local.process.clone(),
        audit: local.audit.clone(),
        stopping: stopping.clone(),
        has_external_logs: replication.external_logs.is_some(),
        local: Arc::default(),
    };

    let admin = Admin {
        backups,
        scheduled_backups,
        pause,
        node: node.clone(),
        cluster: role_node.cluster.clone(),
        monitor,
        view: role_node.view.clone(),
        rollouts,
        meta_group: settings.raft.group.clone(),
        registers: local.registers,
        logs: replication.external_logs,
        stopping,
        roles,
        certificate,
        transport: settings.transport.clone(),
        ports: local.ports,
        audit: local.audit,
        audit_copier,
        pages: Arc::default(),
        process: local.process,
        users: role_node.users.clone(),
        dev: settings.is_dev.then(Arc::default),
    };

    start_rollouts(&admin.rollouts);
    let own_metrics = admin::health::own_metrics_source(admin.clone());
    let _ = role_node.metrics.own.set(own_metrics);
    Ok(admin)
}

/// Registers the handlers for requests from other nodes, and audits the changes that they make.
fn serve_node_port(settings: &Settings, local: &LocalState, node: &NodeHandle) {
    cluster::serve_cluster_requests(node);
    clock::serve_repair_requests(node);
    local.process.clone().serve(node);
    crate::admin::changes::serve_changes(local.audit.clone(), node);

    let host = settings.node.host().parse().unwrap_or([0; 4].into());
    let own_address = SocketAddr::new(host, settings.node.port());
    let audit = local
        .audit
        .for_node_port(settings.listen.unwrap_or(own_address));
    let record_change = audit.change_recorder("raft");
    node.on_change(move |client, change, is_done| record_change(client, None, change, is_done));
}

async fn start_pause(settings: &Settings, local: &LocalState, node: &NodeHandle) -> Arc<Pause> {
    let pause = Pause {
        node: node.clone(),
        data: settings.data.clone(),
        // Proposals need a static name, and a process has only one such group.
        group: settings.raft.group.clone().leak(),
        registers: local.registers.clone(),
        gate: local.gate.clone(),
    };
    pause.start().await
}

fn start_certificate_reloads(settings: &Settings) -> ActiveCertificateExpiry {
    let expiry = ActiveCertificateExpiry::default();
    if let Some(active_tls) = settings.security.tls.clone() {
        let files = settings.tls.clone();
        diwan_core_cold::spawn(certificate::keep_node_certificate_current(
            files,
            active_tls,
            expiry.clone(),
        ));
    }
    expiry
}

async fn start_monitor(
    settings: &Settings,
    replication: &Replication,
    role_node: &Node,
) -> Result<Monitor, ServeError> {
    let enforcement = Enforcement::new(
        role_node.view.clone(),
        settings.transport.clone(),
        role_node.users.clone(),
    );

    Monitor::start(
        replication.node.clone(),
        &role_node.data,
        settings.shared.clone(),
        settings.placement.clone(),
        settings.auto_join,
        replication.static_members.iter().cloned().collect(),
        enforcement,
    )
    .await
    .map_err(io_error("starting the disk probe"))
}

fn start_auto_join(settings: &Settings, local: &LocalState, node: &NodeHandle, monitor: &Monitor) {
    let own_address = settings.admin;
    let record_change = local.audit.change_recorder("raft");
    diwan_core_cold::spawn(cluster::add_joining_nodes(
        node.clone(),
        monitor.clone(),
        settings.raft.group.clone(),
        move |new, is_done| {
            let change = format!("add {new}, which has cluster.auto_join");
            record_change(own_address, None, &change, is_done);
        },
    ));
}

fn backup_sources(settings: &Settings, local: &LocalState, node: &NodeHandle) -> BackupSources {
    BackupSources {
        node: node.clone(),
        clock: local.clock.clone(),
        name: settings.node.to_string(),
        data: local.storage.data.clone(),
        archives: local.storage.archives.clone(),
        audit: local.audit.store.clone(),
        engine: settings
            .external_store_address
            .as_ref()
            .map(ToString::to_string),
        settings: Arc::new(settings.shared.0.clone()),
        version: local.version,
        is_running: Default::default(),
    }
}
