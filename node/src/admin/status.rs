//! `GET /status`: the health of the node and its roles.

use axum::Json;
use axum::extract::State;
use diwan_admin::node::{NodeStatus, RoleStatus};
use diwan_admin::server::{Call, Reply};

use super::{Admin, cluster_status, health};

pub(super) async fn show(admin: Admin, call: Call) -> Reply<NodeStatus> {
    let readiness = health::ready(State(admin.clone())).await.err();
    let Json(cluster) = cluster_status(admin.clone(), call).await?;
    let mut problems = Vec::from_iter(readiness.as_ref().map(|why| format!("not ready: {why}")));
    problems.extend(cluster.problems());
    problems.extend(admin.ports.taken().iter().map(|key| {
        format!("{key} is not served, because another process uses its default port; set another address")
    }));
    let ports = Vec::from_iter(admin.transport.bound_ports());
    let roles = admin.roles.iter().map(|role| {
        let (name, is_running) = (role.role.name, role.running.get().is_some());
        let own = ports
            .iter()
            .filter(|port| port.key.split('.').next() == Some(name));
        let mut addresses = Vec::from_iter(own.map(|port| port.address.to_string()));
        addresses.dedup();
        let state = match role.reads {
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
        ready: readiness.is_none(),
        cluster: cluster.verdict,
        problems,
        roles: roles.collect(),
    }))
}
