//! The registry's metrics.

use diwan_core_metrics::Readings;

use crate::api::RegistryStatus;

/// Adds the registry's metrics to `readings`.
pub(crate) fn record_metrics(status: &RegistryStatus, readings: &Readings) {
    let counts = &status.counts;
    let figures = [
        (
            "connections",
            "Clients of this node that have at least one registration",
            counts.connections,
        ),
        (
            "publishers",
            "Instances published by this node's clients",
            counts.publishers,
        ),
        (
            "subscribers",
            "Subscribers connected to this node",
            counts.subscribers,
        ),
        (
            "watchers",
            "Watchers of settings connected to this node",
            counts.watchers,
        ),
        (
            "services",
            "Services with instances or subscribers",
            counts.services,
        ),
        (
            "instances",
            "Instances published by the clients of all nodes",
            counts.instances,
        ),
        (
            "copies",
            "Instance records stored, one for each node on which an instance is registered",
            counts.copies,
        ),
        (
            "withdrawn",
            "Tombstones of recently unregistered instances",
            counts.withdrawn,
        ),
        ("pushes_total", "Pushes sent to clients", counts.pushes),
        (
            "retries_total",
            "Pushes that were not acknowledged in time",
            counts.retries,
        ),
        (
            "slow_clients",
            "Clients that have acknowledged no push for more than 5 s",
            counts.slow_clients,
        ),
        (
            "held_instances",
            "Instances that the shrink guard retains",
            counts.held,
        ),
        (
            "refused_total",
            "Client registrations that were rejected",
            status.rejected_registrations,
        ),
        (
            "malformed_requests_total",
            "Malformed client requests",
            status.malformed_requests,
        ),
        (
            "malformed_total",
            "Malformed messages from other nodes and malformed settings",
            counts.malformed,
        ),
        (
            "pushes_stopped",
            "1 while an operator has stopped all pushes",
            counts.pushes_stopped.into(),
        ),
        (
            "serving",
            "1 once this node has finished starting and pushes instance lists",
            counts.serving.into(),
        ),
    ];
    readings.add_all("diwan_registry_", figures);

    record_peer_metrics(status, readings);
}

/// Adds the state of replication to each other node.
fn record_peer_metrics(status: &RegistryStatus, readings: &Readings) {
    for node in &status.nodes {
        for (name, help, value) in [
            (
                "diwan_registry_node_ahead_seconds",
                "Time by which another node's clock is ahead of this node's, in seconds",
                node.ahead_ms as f64 / 1e3,
            ),
            (
                "diwan_registry_node_behind_changes",
                "Changes on this node that another node has not received yet",
                node.behind as f64,
            ),
            (
                "diwan_registry_node_serving",
                "1 if another node is reachable and pushes instance lists",
                f64::from(node.serving),
            ),
        ] {
            readings.add(name, help, &[("node", &node.node)], value);
        }
    }
}
