//! The proxy's place among those that share their logs: what dead ones have left, and the number that makes its keys its own.

use std::sync::{Arc, Weak};
use std::time::Duration;

use diwan_clock::unix_ms;
use diwan_sharding::{Keys, Worker};
use tokio::time::sleep;

use crate::xa::{Logs, Number};

/// How often others are looked at.
const PERIOD: Duration = Duration::from_secs(1);
/// Keys can be made for so long while the logs are away.
const RESERVED_MS: u64 = 20_000;

/// Has the first number, and looks after all of it as long as anybody has the logs.
pub(super) async fn look_after(logs: &Arc<Logs>, keys: Keys) {
    if logs.own().number.is_none() {
        return;
    }
    // What others have is known before branches are looked at.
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
            // One is `keep_own`'s.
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
            tracing::debug!(%failure, "the logs of others cannot be seen");
        }
        drop(logs);
        sleep(PERIOD).await;
    }
}

/// What SNOWFLAKE may use.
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
            tracing::warn!(%error, "no more keys can be reserved for SNOWFLAKE yet");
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
