//! Limits on the node's connections and request memory, and their metrics.

use axum::http::request::Parts;
use diwan_core_metrics::Readings;
use diwan_core_net::admission::{
    CLIENT_CONNECTIONS, CLIENT_MEMORY, ConnectionPool, PEER_CONNECTIONS, PEER_MEMORY,
    STREAM_MEMORY, TELEMETRY_MEMORY,
};
use rustix::process::{Resource, getrlimit};

use super::process_memory::process_memory_bytes;
use crate::logs::meta;
use crate::roles::ROLES;
use crate::settings::Limits;
use diwan_core_http::server::{Syntax, default_rules};

/// The smallest memory budget for metrics and traces.
const TELEMETRY_BYTES_MIN: usize = 32 << 20;

/// Connections to the admin API.
pub(crate) static ADMIN_CONNECTIONS: ConnectionPool = ConnectionPool::new("admin");
/// Connections to `probe.listen`.
pub(crate) static PROBE_CONNECTIONS: ConnectionPool = ConnectionPool::new("probe");
/// Connections to `console.listen`.
pub(crate) static CONSOLE_CONNECTIONS: ConnectionPool = ConnectionPool::new("console");

/// Each pool with its share of the open file limit, in 32nds. The remaining quarter is reserved
/// for storage, listening sockets and outbound connections.
static POOLS: [(&ConnectionPool, usize); 5] = [
    (&CLIENT_CONNECTIONS, 18),
    (&PEER_CONNECTIONS, 2),
    (&ADMIN_CONNECTIONS, 2),
    (&PROBE_CONNECTIONS, 1),
    (&CONSOLE_CONNECTIONS, 1),
];

/// Raises the open file limit as far as permitted, divides it among the pools, and sets the
/// memory budgets.
pub(crate) fn apply_limits(limits: &Limits) {
    if let Err(error) = diwan_core_platform::raise_open_file_limit() {
        tracing::info!(%error, "cannot raise the open file limit");
    }

    let files = getrlimit(Resource::Nofile)
        .current
        .and_then(|files| usize::try_from(files).ok());
    for (pool, share) in POOLS {
        pool.set_limit((files.unwrap_or(usize::MAX) / 32 * share).max(1));
    }

    if limits.client_connections_max > 0 {
        let allowed = CLIENT_CONNECTIONS.limit();
        if limits.client_connections_max > allowed {
            tracing::warn!(
                allowed,
                "limits.client_connections_max exceeds what the open file limit allows"
            );
        }
        CLIENT_CONNECTIONS.set_limit(limits.client_connections_max.min(allowed));
    }

    CLIENT_MEMORY.set_limit(limits.request_memory_bytes_max);
    PEER_MEMORY.set_limit(limits.request_memory_bytes_max);
    STREAM_MEMORY.set_limit(limits.request_memory_bytes_max / 2);
    TELEMETRY_MEMORY.set_limit(match limits.telemetry_memory_bytes_max {
        0 => (process_memory_bytes() / 4).max(TELEMETRY_BYTES_MIN),
        configured => configured,
    });
}

/// Returns whether the body of an admin route is a file that is not JSON.
fn has_file_body(path: &str) -> bool {
    let below_namespace = path
        .strip_prefix("/config/v1/namespaces/")
        .and_then(|rest| rest.split_once('/'));
    path == "/job/v1/dump" || below_namespace.is_some_and(|(_, rest)| rest == "import")
}

/// Returns the body limit of a request to the admin API or the console.
pub(crate) fn admin_body_rules(head: &Parts) -> (usize, Syntax) {
    let area = head.uri.path().split('/').nth(1);
    match ROLES.iter().find(|role| area == Some(role.name)) {
        Some(role) if has_file_body(head.uri.path()) => {
            (role.admin_body_bytes_max, Syntax::CheckedByRoute)
        }
        Some(role) => (role.admin_body_bytes_max, Syntax::Json),
        None => (meta::VALUE_BYTES_MAX, Syntax::Detect),
    }
}

/// Returns the body limit of a request to a role's port. The limit depends on the path, because
/// roles can share a port.
pub(crate) fn client_body_rules(head: &Parts) -> (usize, Syntax) {
    ROLES
        .iter()
        .find_map(|role| (role.body_rules)(head))
        .unwrap_or_else(|| default_rules(head))
}

/// Adds the metrics of the pools and budgets.
pub(crate) fn read_metrics(readings: &Readings) {
    for (pool, _) in POOLS {
        let labels = [("pool", pool.name())];
        let add = |name, help, value| readings.add(name, help, &labels, value);
        add(
            "diwan_connections_open",
            "Open inbound connections",
            pool.open() as f64,
        );
        add(
            "diwan_connections_limit",
            "Maximum inbound connections",
            pool.limit() as f64,
        );
        add(
            "diwan_connections_rejected_total",
            "Connections closed because their pool was full",
            pool.rejected() as f64,
        );
    }

    for budget in [
        &CLIENT_MEMORY,
        &PEER_MEMORY,
        &STREAM_MEMORY,
        &TELEMETRY_MEMORY,
    ] {
        let label = ("budget", budget.name());
        let add = |name, help, bytes: usize| readings.add(name, help, &[label], bytes as f64);
        add(
            "diwan_request_memory_bytes",
            "Memory reserved by requests in flight",
            budget.used(),
        );
        add(
            "diwan_request_memory_limit_bytes",
            "Size of the request memory budget",
            budget.limit(),
        );

        for (reason, count) in budget.rejected() {
            readings.add(
                "diwan_requests_rejected_total",
                "Requests rejected because they were too large or too slow, or the memory \
                 budget was exhausted",
                &[label, ("reason", reason)],
                count as f64,
            );
        }
    }
}
