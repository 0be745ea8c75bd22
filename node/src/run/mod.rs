//! Starts a node, and stops it on a signal or a failure.

mod dev;
mod listeners;
mod origin;
mod replication;
mod roles;
pub mod service_manager;
mod services;
mod shutdown;
mod start_banner;

use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use diwan_storage_runtime::{DirectoryError, StartError};
use tokio::sync::oneshot;

use crate::admin::nodes::ProcessInfo;
use crate::cluster;
use crate::error::{ServeError, io_error};
use crate::ports::{conflicts, limits};
use crate::roles::all_logs;
use crate::run::dev::DevNode;
use crate::run::start_banner::StartBanner;
use crate::settings::Overrides;
use crate::settings::{Settings, help};
use diwan_service_role::settings::ConfigError;
use listeners::NodeListeners;
use roles::PreparedRoles;
use services::LocalState;
use shutdown::ShutdownSignals;
pub use shutdown::end_of_input;

/// Runs a node until it is stopped or fails. `version` is recorded in backups.
pub fn run(arguments: &Overrides, version: &'static str) -> Result<(), ServeError> {
    let lifeline = shutdown::watch_lifeline(arguments);
    let settings = Settings::read(arguments).map_err(ServeError::Config)?;

    let is_interactive = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
    // On a terminal, the start banner replaces the info-level log lines.
    let level = if is_interactive && !settings.explicit_keys.contains("log.level") {
        "warn"
    } else {
        &settings.log.level
    };
    crate::telemetry::logging::init(level, settings.log.format)
        .map_err(|error| ServeError::Config(ConfigError(format!("log.level: {error}"))))?;
    if !settings.restored.is_empty() {
        tracing::warn!(keys = ?settings.restored, "using settings from the restored backup; add them to the settings of all members");
    }

    limits::apply_limits(&settings.limits);
    conflicts::check_own_address(&settings)?;
    rename_single_node(&settings, arguments.rename)?;

    let dev_options = arguments.dev.as_ref();
    let dev = dev_options
        .map(|options| DevNode::prepare(options, &settings))
        .transpose()?;

    // Replication runs on its own threads, so a single-threaded runtime is enough here.
    let runtime = diwan_core_net::new_runtime().map_err(io_error("starting the async runtime"))?;
    let banner = StartBanner::new(&settings, std::io::stdout().is_terminal() || dev.is_some());
    let process = ProcessInfo::new(
        &settings,
        help::effective_settings(&settings, arguments),
        version,
    );
    runtime.block_on(run_node(
        settings,
        lifeline,
        dev.as_ref(),
        version,
        banner,
        process,
    ))
}

/// Gives a single node its new name, if `--rename` is set or its address has changed.
fn rename_single_node(settings: &Settings, is_requested: bool) -> Result<(), ServeError> {
    let Some(old_name) = diwan_storage_runtime::node_of(&settings.data) else {
        return Ok(());
    };
    if old_name == settings.node.to_string() || !(is_requested || settings.name_follows_address) {
        return Ok(());
    }

    let mut logs: Vec<&str> = all_logs().collect();
    logs.push(&settings.raft.group);
    match diwan_storage_runtime::rename(&settings.data, &settings.node, logs.into_iter()) {
        Ok(()) => {
            tracing::info!(old_name, node = %settings.node, "renamed the only member of the cluster")
        }
        // The start fails later, with the name under which this member must run.
        Err(StartError::Directory(DirectoryError::NotAlone { .. })) if !is_requested => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Binds the ports, opens the logs and starts the roles. Then it serves until a signal arrives or
/// the node fails.
async fn run_node(
    mut settings: Settings,
    lifeline: Option<oneshot::Receiver<()>>,
    dev: Option<&DevNode>,
    version: &'static str,
    mut banner: StartBanner,
    process: Arc<ProcessInfo>,
) -> Result<(), ServeError> {
    let mut signals = ShutdownSignals::new(lifeline).map_err(io_error("signals"))?;

    // Everything that can reject the start comes before the logs are opened.
    let (listeners, console_link) = NodeListeners::bind(&mut settings).await?;
    reject_duplicate_node(&settings).await?;
    let ports_in_use = conflicts::disable_roles_with_ports_in_use(&mut settings);
    banner.add_ports(&settings);
    log_restricted_roles(&settings);

    let local = LocalState::new(&settings, console_link, process, version);
    local.ports.keys_in_use().extend(ports_in_use);
    let roles = PreparedRoles::prepare(&mut settings, &local.storage)?;
    let replication = replication::start_replication(&mut settings, &local, roles.logs).await?;

    let role_node = services::role_context(&settings, &local, &replication.node)?;
    let admin =
        services::start_services(&settings, local, replication, &role_node, roles.states).await?;
    let _bindings = listeners.serve(&admin);
    let stop_within = Duration::from_millis(settings.limits.stop_ms);
    let node_name = settings.node.clone();
    let _reserved_ports = std::mem::take(&mut settings.reserved_ports);
    drop(settings);

    // `start_roles` ends the wait only if it fails.
    tokio::select! {
        () = signals.next() => {}
        reason = admin.node.failed() => return Err(ServeError::Failed(reason)),
        Err(error) = roles::start_roles(roles.starts, &admin, &role_node, &banner, dev) => return Err(error),
    }

    tracing::info!(node = %node_name, "shutting down: transferring leadership");
    shutdown::stop_node(&admin, stop_within, &mut signals).await;
    tracing::info!(node = %node_name, "stopped");
    Ok(())
}

async fn reject_duplicate_node(settings: &Settings) -> Result<(), ServeError> {
    if cluster::has_duplicate_node(settings).await {
        let reason = "another running node already has this name; give each node a unique name with --node or --host";
        return Err(io_error(&settings.node)(std::io::Error::other(reason)));
    }

    Ok(())
}

/// Reports the roles and ports that the settings ask for, but that cannot be offered.
fn log_restricted_roles(settings: &Settings) {
    for role in &settings.disabled_by_external_store {
        tracing::warn!(
            role,
            "role disabled: it needs its log on local disk, but the logs are in an external store. Run it in a separate cluster (see docs/guides/mq-storage.md), or disable it explicitly to silence this warning"
        );
    }
    for (key, needs) in &settings.kept_local {
        tracing::info!(
            key,
            needs,
            "port stays on loopback because it has no authentication"
        );
    }
}
