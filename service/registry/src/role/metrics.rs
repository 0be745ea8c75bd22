//! The registry's metrics.

use diwan_metrics::Readings;

use crate::api::Status;

pub(crate) fn read(status: &Status, readings: &Readings) {
    let counts = &status.counts;
    let figures = [
        (
            "connections",
            "Clients of this node that have registered something",
            counts.connections,
        ),
        (
            "publishers",
            "Instances of this node's clients",
            counts.publishers,
        ),
        (
            "subscribers",
            "Subscribers of this node",
            counts.subscribers,
        ),
        (
            "watchers",
            "Of this node, who wants to know settings",
            counts.watchers,
        ),
        (
            "services",
            "Services with instances or subscribers",
            counts.services,
        ),
        (
            "instances",
            "Instances of all nodes' clients",
            counts.instances,
        ),
        (
            "copies",
            "Copies of them, one for each node that vouches for one",
            counts.copies,
        ),
        (
            "withdrawn",
            "Withdrawals of instances that are remembered for a while",
            counts.withdrawn,
        ),
        ("pushes_total", "What was sent to clients", counts.pushes),
        (
            "retries_total",
            "Pushes that were not acknowledged in time",
            counts.retries,
        ),
        (
            "slow_clients",
            "Clients that were sent something and acknowledged nothing for more than 5 s",
            counts.slow_clients,
        ),
        (
            "held_instances",
            "Instances that the shrink guard holds back",
            counts.held,
        ),
        (
            "refused_total",
            "Registrations of clients that were refused",
            status.refused,
        ),
        (
            "malformed_requests_total",
            "Messages of clients that could not be read",
            status.malformed_requests,
        ),
        (
            "malformed_total",
            "Messages of other nodes, and settings, that make no sense",
            counts.malformed,
        ),
        (
            "pushes_stopped",
            "1 while an operator has stopped all pushes",
            counts.pushes_stopped.into(),
        ),
        ("serving", "1 once lists are pushed", counts.serving.into()),
    ];
    readings.add_all("diwan_registry_", figures);
    for node in &status.nodes {
        for (name, help, value) in [
            (
                "diwan_registry_node_ahead_seconds",
                "So far another node's clock is ahead of this one's",
                node.ahead_ms as f64 / 1e3,
            ),
            (
                "diwan_registry_node_behind_changes",
                "Changes of this node that another does not know yet",
                node.behind as f64,
            ),
            (
                "diwan_registry_node_serving",
                "1 if another node answers, and pushes lists",
                f64::from(node.serving),
            ),
        ] {
            readings.add(name, help, &[("node", &node.node)], value);
        }
    }
}
