//! The coordinator's metrics.

use diwan_metrics::Readings;
use diwan_seata::GlobalStatus;

use crate::api::Status;

pub(crate) fn read(status: &Status, readings: &Readings) {
    let figures = [
        (
            "connections",
            "Connections of transaction and resource managers to this node",
            status.connections,
        ),
        (
            "begun_total",
            "Transactions that have begun since this process knows of them",
            status.begun,
        ),
        (
            "stuck",
            "Transactions that wait for a decision, or for a resource manager that is missing",
            status.stuck,
        ),
        (
            "locked_rows",
            "Rows that transactions have locked",
            status.locked_rows,
        ),
    ];
    readings.add_all("diwan_tx_", figures);
    let seata = |status: &str, count: u64| {
        let labels = [("role", "tc"), ("meter", "counter"), ("status", status)];
        let help = "Transactions that are open and have ended, under the original's name";
        readings.add("seata_transaction", help, &labels, count as f64);
    };
    seata("active", status.open.values().sum());
    for (status, count) in &status.open {
        let (labels, help) = ([("status", status.name())], "Transactions that are open");
        readings.add("diwan_tx_open", help, &labels, *count as f64);
    }
    for (status, count) in &status.ended {
        let labels = [("status", status.name())];
        let help = "Transactions that have ended since this process knows of them";
        readings.add("diwan_tx_ended_total", help, &labels, *count as f64);
        if let Some(name) = seata_name(*status) {
            seata(name, *count);
        }
    }
}

/// Source: apache/incubator-seata:metrics/seata-metrics-api/src/main/java/org/apache/seata/metrics/IdConstants.java.
fn seata_name(status: GlobalStatus) -> Option<&'static str> {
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
