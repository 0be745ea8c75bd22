//! Background tasks for shared decision logs: adoption of the logs of failed proxies, and
//! reservation of the SNOWFLAKE worker ID.

use std::sync::{Arc, Weak};
use std::time::Duration;

use diwan_clock::unix_ms;
use diwan_sharding::{Keys, Worker};
use tokio::time::sleep;

use crate::xa::{Logs, Number};

/// Interval between checks of the other proxies' logs.
const PERIOD: Duration = Duration::from_secs(1);
/// Length of a SNOWFLAKE reservation, in milliseconds. Key generation continues for up to this long
/// while the logs are unavailable.
const RESERVED_MS: u64 = 20_000;

/// Makes the first key reservation and starts the background tasks, which run while the logs are in
/// use.
pub(super) async fn look_after(logs: &Arc<Logs>, keys: Keys) {
    if logs.own().number.is_none() {
        return;
    }
    // Load the state of the other proxies' logs before recovery inspects any branch.
    let _ = logs.look_around().await;
    let mut reserved = Reserved::default();
    reserved.renew(logs, &keys).await;
    let own = logs.clone();
    let keeping = tokio::spawn(async move { own.keep_own().await });
    tokio::spawn(watch(Arc::downgrade(logs)));
    let logs = Arc::downgrade(logs);
    tokio::spawn(async move {
        loop {
            sleep(PERIOD).await;
            // One reference belongs to this task and one to `keep_own`.
            let Some(logs) = logs.upgrade().filter(|logs| Arc::strong_count(logs) > 2) else {
                return keeping.abort();
            };
            reserved.renew(&logs, &keys).await;
        }
    });
}

async fn watch(logs: Weak<Logs>) {
    while let Some(logs) = logs.upgrade() {
        if let Err(failure) = logs.look_around().await {
            tracing::debug!(%failure, "failed to read the decision logs of other proxies");
        }
        drop(logs);
        sleep(PERIOD).await;
    }
}

/// The worker ID and time range reserved for SNOWFLAKE keys.
#[derive(Default)]
struct Reserved {
    number: Option<Number>,
    until_ms: u64,
}

impl Reserved {
    async fn renew(&mut self, logs: &Logs, keys: &Keys) {
        let own = logs.own();
        let now_ms = unix_ms();
        if own.number == self.number && self.until_ms > now_ms + RESERVED_MS / 2 {
            return;
        }
        let Some(number) = own.number else { return };
        let until_ms = now_ms.max(number.used_until_ms) + RESERVED_MS;
        if let Err(error) = own.reserve(until_ms).await {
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
