//! `GET /security/v1/ports`: the protection of each open port.

use axum::Json;
use diwan_wire_admin::security::SecurityReport;
use diwan_wire_admin::server::{ApiRequest, Reply};

use super::state::Admin;

pub(super) async fn list_ports(admin: Admin, call: ApiRequest) -> Reply<SecurityReport> {
    let query = call.list_query()?;
    let mut notes = Vec::new();
    for role in admin.roles.iter().filter_map(|role| role.running.get()) {
        notes.extend(role.security_notes().await);
    }

    let bound = admin.transport.bound_ports();
    let page = query.page(bound.filter(|port| query.matches(&port.key)).collect());
    Ok(Json(SecurityReport {
        strict: admin.transport.is_strict,
        ports: page.items,
        notes,
        more: page.more,
        total: page.total,
    }))
}
