//! `GET /status`: the health of the node and its roles.

use axum::Json;
use diwan_wire_admin::node::{NodeStatus, RoleStatus};
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::state::Admin;
use super::{cluster_status, health};

/// Summarizes this node for `diwan status`: its readiness, all problems, and the state and the
/// addresses of each role.
pub(super) async fn show_status(admin: Admin, call: ApiRequest) -> Reply<NodeStatus> {
    let readiness_error = health::check_readiness(&admin).await.err();
    let Json(cluster) = cluster_status(admin.clone(), call).await?;

    let mut problems = Vec::from_iter(
        readiness_error
            .as_ref()
            .map(|reason| format!("not ready: {reason}")),
    );
    problems.extend(cluster.problems());
    if let Some(backups) = &admin.scheduled_backups {
        problems.extend(backups.problems());
    }
    problems.extend(admin.ports.keys_in_use().iter().map(|key| {
        format!("{key} is not served, because another process uses its default port; set another address")
    }));

    let ports = Vec::from_iter(admin.transport.bound_ports());
    let roles = admin.roles.iter().map(|role| {
        let name = role.role.name;
        let is_running = role.running.get().is_some();
        let role_ports = ports
            .iter()
            .filter(|port| port.key.split('.').next() == Some(name));
        let mut addresses = Vec::from_iter(role_ports.map(|port| port.address.to_string()));
        addresses.dedup();
        let state = match role.required_logs {
            None => "off",
            Some(_) if is_running => "running",
            Some(_) => "starting",
        };
        RoleStatus {
            name: name.to_owned(),
            state: state.to_owned(),
            addresses,
        }
    });

    Ok(Json(NodeStatus {
        node: admin.backups.name.clone(),
        version: admin.backups.version.to_owned(),
        ready: readiness_error.is_none(),
        cluster: cluster.verdict,
        problems,
        roles: roles.collect(),
    }))
}
