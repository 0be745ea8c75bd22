//! Prepares the roles that the settings enable, and starts them once their logs exist.

use std::sync::Arc;
use std::time::Duration;

use diwan_service_config::role::{ROLE as CONFIG_ROLE, users_only_role};
use diwan_service_role::{LogSpec, Node, Start, Storage};
use tokio::task::JoinSet;

use super::dev::DevNode;
use super::service_manager::notify_status;
use super::start_banner::StartBanner;
use crate::admin::role_state::RoleState;
use crate::admin::state::Admin;
use crate::error::{ServeError, io_error};
use crate::settings::Settings;
use crate::settings::login;

/// Maximum time to wait for all roles before the node reports that it is running.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The roles after their state machines have been created.
pub(super) struct PreparedRoles {
    /// All roles, including the disabled ones.
    pub(super) states: Arc<[RoleState]>,
    /// The logs of the enabled roles, each with whether it keeps its entries.
    pub(super) logs: Vec<(LogSpec, bool)>,
    /// The start function of each enabled role, with its index in `states`.
    pub(super) starts: Vec<(usize, Start)>,
}

impl PreparedRoles {
    pub(super) fn prepare(settings: &mut Settings, storage: &Storage) -> Result<Self, ServeError> {
        let needs_users = login::needs_users(settings);
        let mut states = Vec::new();
        let mut logs = Vec::new();
        let mut starts = Vec::new();

        for (role, config) in std::mem::take(&mut settings.roles) {
            // The configuration service stores the users, even if its own ports are off.
            let stores_users = needs_users && role.name == CONFIG_ROLE.name;
            let Some(config) = config.or_else(|| stores_users.then(users_only_role)) else {
                states.push(RoleState::new(role, None));
                continue;
            };

            let prepared = config.prepare(storage)?;
            logs.extend(
                prepared
                    .logs
                    .into_iter()
                    .map(|log| (log, role.keeps_entries)),
            );
            starts.push((states.len(), prepared.start));
            states.push(RoleState::new(role, Some(prepared.reads)));
        }

        Ok(Self {
            states: states.into(),
            logs,
            starts,
        })
    }
}

/// Starts the roles, and reports to the terminal and the service manager when they run.
pub(super) async fn start_roles(
    starts: Vec<(usize, Start)>,
    admin: &Admin,
    role_node: &Node,
    banner: &StartBanner,
    dev: Option<&DevNode>,
) -> Result<(), ServeError> {
    if let Some(logs) = &admin.logs {
        logs.until_read().await;
    }

    // The roles start concurrently, so that one that waits for its log does not block the others.
    let mut starting: JoinSet<Result<(), ServeError>> = JoinSet::new();
    for (index, start) in starts {
        let roles = admin.roles.clone();
        let node = role_node.clone();
        let monitor = admin.monitor.clone();
        starting.spawn(async move {
            // A role opens its ports when it starts, and would respond from an empty state.
            let logs = roles[index].required_logs.as_deref();
            monitor.until_joined(logs.unwrap_or_default()).await;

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

    if let Some(dev) = dev {
        all_started.await?;
        dev.finish_start(admin).await?;
        banner.print(&admin.ports.unopened_keys(), true);
        notify_status("READY=1\nSTATUS=ready");
        return Ok(());
    }

    // A node that waits to be added to a cluster also counts as running.
    match tokio::time::timeout(START_TIMEOUT, &mut all_started).await {
        Ok(started) => {
            started?;
            banner.print(&admin.ports.unopened_keys(), true);
            notify_status("READY=1\nSTATUS=ready");
        }
        Err(_) => {
            banner.print(&admin.ports.unopened_keys(), false);
            notify_status("READY=1\nSTATUS=waiting for the other members");
            all_started.await?;
            notify_status("STATUS=ready");
        }
    }
    Ok(())
}
