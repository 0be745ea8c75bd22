//! Prometheus metrics of the transaction coordinator.

use diwan_core_metrics::Readings;
use diwan_wire_seata::GlobalStatus;

use crate::api::Status;

/// Adds the coordinator's metrics to `readings`, some of them also under Seata's names.
pub(crate) fn record_metrics(status: &Status, readings: &Readings) {
    let figures = [
        (
            "connections",
            "Connections from transaction managers and resource managers to this node",
            status.connections,
        ),
        (
            "begun_total",
            "Global transactions begun since this process loaded its state",
            status.begun,
        ),
        (
            "stuck",
            "Global transactions that need an operator or whose phase two keeps failing",
            status.stuck,
        ),
        (
            "locked_rows",
            "Rows locked by global transactions",
            status.locked_rows,
        ),
        (
            "lock_conflicts_total",
            "Requests that found a row locked by another global transaction",
            status.lock_conflicts.conflicts,
        ),
        (
            "lock_rejections_total",
            "Requests that were rejected because of a global row lock",
            status.lock_conflicts.rejections,
        ),
    ];
    readings.add_all("diwan_tx_", figures);

    let add_seata_metric = |status: &str, count: u64| {
        let labels = [("role", "tc"), ("meter", "counter"), ("status", status)];
        let help = "Open and ended global transactions, under Seata's metric name";
        readings.add("seata_transaction", help, &labels, count as f64);
    };
    add_seata_metric("active", status.open.values().sum());

    for (status, count) in &status.open {
        let labels = [("status", status.name())];
        let help = "Open global transactions, by status";
        readings.add("diwan_tx_open", help, &labels, *count as f64);
    }

    for (status, count) in &status.ended {
        let labels = [("status", status.name())];
        let help = "Global transactions ended since this process loaded its state, by final status";
        readings.add("diwan_tx_ended_total", help, &labels, *count as f64);
        if let Some(name) = seata_status_label(*status) {
            add_seata_metric(name, *count);
        }
    }
}

/// Returns the label that Seata's metrics use for a final status.
///
/// Source:
/// apache/incubator-seata:metrics/seata-metrics-api/src/main/java/org/apache/seata/metrics/IdConstants.java.
fn seata_status_label(status: GlobalStatus) -> Option<&'static str> {
    Some(match status {
        GlobalStatus::Committed => "committed",
        GlobalStatus::Rollbacked => "rollbacked",
        GlobalStatus::CommitFailed => "commitFailed",
        GlobalStatus::RollbackFailed => "rollbackFailed",
        GlobalStatus::TimeoutRollbacked => "timeoutRollbacked",
        GlobalStatus::TimeoutRollbackFailed => "timeoutRollbackFailed",
        _ => return None,
    })
}
