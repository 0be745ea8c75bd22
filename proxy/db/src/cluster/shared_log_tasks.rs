//! Background tasks for shared decision logs: adoption of the logs of failed proxies, and
//! reservation of the SNOWFLAKE worker ID.

use std::sync::{Arc, Weak};
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_proxy_sharding::{Keys, Worker};
use tokio::time::sleep;

use crate::xa::{DecisionLogs, WorkerAssignment};

/// Interval between checks of the other proxies' logs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Length of a SNOWFLAKE reservation, in milliseconds. Key generation continues for up to this long
/// while the logs are unavailable.
const RESERVATION_MS: u64 = 20_000;

/// Makes the first key reservation and starts the background tasks, which run while the logs are in
/// use.
pub(super) async fn start_shared_log_tasks(logs: &Arc<DecisionLogs>, keys: Keys) {
    if logs.own_log().number.is_none() {
        return;
    }

    // Load the state of the other proxies' logs before recovery inspects any branch.
    let _ = logs.check_peer_logs().await;
    let mut reservation = KeyReservation::default();
    reservation.renew(logs, &keys).await;

    let task_logs = logs.clone();
    let keep_alive_task =
        diwan_core_cold::spawn(async move { task_logs.reacquire_when_lost().await });
    diwan_core_cold::spawn(watch_peer_logs(Arc::downgrade(logs)));

    let logs = Arc::downgrade(logs);
    diwan_core_cold::spawn(async move {
        loop {
            sleep(CHECK_INTERVAL).await;
            // One reference belongs to this task and one to `reacquire_when_lost`.
            let Some(logs) = logs.upgrade().filter(|logs| Arc::strong_count(logs) > 2) else {
                return keep_alive_task.abort();
            };
            reservation.renew(&logs, &keys).await;
        }
    });
}

async fn watch_peer_logs(logs: Weak<DecisionLogs>) {
    while let Some(logs) = logs.upgrade() {
        if let Err(failure) = logs.check_peer_logs().await {
            tracing::debug!(%failure, "failed to read the decision logs of other proxies");
        }
        drop(logs);
        sleep(CHECK_INTERVAL).await;
    }
}

/// The worker ID and time range reserved for SNOWFLAKE keys.
#[derive(Default)]
struct KeyReservation {
    number: Option<WorkerAssignment>,
    until_ms: u64,
}

impl KeyReservation {
    async fn renew(&mut self, logs: &DecisionLogs, keys: &Keys) {
        let own_log = logs.own_log();
        let now_ms = unix_ms();
        if own_log.number == self.number && self.until_ms > now_ms + RESERVATION_MS / 2 {
            return;
        }

        let Some(number) = own_log.number else { return };
        let until_ms = now_ms.max(number.used_until_ms) + RESERVATION_MS;
        if let Err(error) = own_log.reserve(until_ms).await {
            tracing::warn!(%error, "failed to extend the SNOWFLAKE key reservation; will retry");
            return;
        }

        (self.number, self.until_ms) = (Some(number), until_ms);
        keys.set_worker(Worker {
            number: number.worker,
            after_ms: number.used_until_ms,
            until_ms,
        });
    }
}
