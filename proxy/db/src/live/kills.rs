//! The delivery of `KILL` to the proxy that has the session.
//!
//! The requests are the snapshot record of a log without blocks. The proxy that has the session
//! executes a request and stores its outcome. The sender waits for that, because its client may
//! start the session's next statement as soon as `KILL` returns.

use std::sync::Weak;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_random::random;
use diwan_service_db_decisions::KILL_LOG;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::members::Member;
use super::record::{edit_record, read_record};
use super::{ChangeError, LiveConfig};
use crate::SharedLogs;
use crate::session::{KillOutcome, KillRequest};

/// Maximum wait for another proxy to execute a request.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// Interval at which each proxy reads the requests.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
/// Age at which a request is removed, in milliseconds.
const AGE_MS_MAX: u64 = 60_000;
const REQUESTS_MAX: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
struct StoredKill {
    id: u64,
    sent_ms: u64,
    request: KillRequest,
    outcome: Option<KillOutcome>,
}

async fn read_requests(logs: &SharedLogs) -> Result<Vec<StoredKill>, ChangeError> {
    read_record(logs, KILL_LOG).await
}

impl LiveConfig {
    /// Changes the stored requests atomically.
    async fn edit_requests(
        &self,
        logs: &SharedLogs,
        edit: impl Fn(&mut Vec<StoredKill>),
    ) -> Result<(), ChangeError> {
        let _editing = self.editing_kills.lock().await;
        let edit_recent = |requests: &mut Vec<StoredKill>| {
            requests.retain(|stored| stored.sent_ms + AGE_MS_MAX > unix_ms());
            edit(requests);
            requests.drain(..requests.len().saturating_sub(REQUESTS_MAX));
        };
        edit_record(logs, KILL_LOG, edit_recent).await
    }

    /// Sends a request to the other proxies. Returns `None` if none of them has the session.
    pub(crate) async fn forward_kill(
        &self,
        request: KillRequest,
    ) -> Result<Option<KillOutcome>, ChangeError> {
        let Some(logs) = &self.options.logs else {
            return Ok(None);
        };
        if Member::list(logs).await?.len() < 2 {
            return Ok(None);
        }

        let id = random();
        let add = |requests: &mut Vec<StoredKill>| {
            requests.push(StoredKill {
                id,
                sent_ms: unix_ms(),
                request: request.clone(),
                outcome: None,
            });
        };
        self.edit_requests(logs, add).await?;

        let deadline = Instant::now() + OUTCOME_TIMEOUT;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let mut requests = read_requests(logs).await.unwrap_or_default().into_iter();
            if let Some(outcome) =
                requests.find_map(|stored| stored.outcome.filter(|_| stored.id == id))
            {
                return Ok(Some(outcome));
            }
        }

        // A proxy that resumes after a pause must not cancel a later statement.
        self.edit_requests(logs, |requests| requests.retain(|stored| stored.id != id))
            .await?;
        Ok(None)
    }

    /// Executes the requests for this proxy's sessions. `executed` holds the outcomes that earlier
    /// calls could not store.
    async fn execute_kills(
        &self,
        logs: &SharedLogs,
        executed: &mut Vec<(u64, KillOutcome)>,
    ) -> Result<(), ChangeError> {
        let started = Instant::now();
        let requests = read_requests(logs).await?;
        // After a slow read, the senders may have stopped waiting.
        if started.elapsed() > OUTCOME_TIMEOUT / 3 {
            return Ok(());
        }

        let cluster = self.cluster();
        for stored in requests.iter().filter(|stored| stored.outcome.is_none()) {
            if executed.iter().all(|(id, _)| *id != stored.id)
                && let Some(outcome) = stored.request.execute(&cluster)
            {
                executed.push((stored.id, outcome));
            }
        }
        if executed.is_empty() {
            return Ok(());
        }

        let store_outcomes = |requests: &mut Vec<StoredKill>| {
            for stored in requests {
                let own = executed.iter().find(|(id, _)| *id == stored.id);
                stored.outcome = stored.outcome.or(own.map(|(_, outcome)| *outcome));
            }
        };
        self.edit_requests(logs, store_outcomes).await?;
        executed.clear();
        Ok(())
    }
}

/// Executes the requests of other proxies until the proxy stops.
pub(super) async fn follow_kills(live: Weak<LiveConfig>, logs: SharedLogs) {
    while logs.open(KILL_LOG).await.is_err() {
        sleep(FOLLOW_INTERVAL).await;
    }

    let mut executed = Vec::new();
    while let Some(live) = live.upgrade() {
        if let Err(error) = live.execute_kills(&logs, &mut executed).await {
            tracing::debug!(%error, "cannot read the KILL requests of other proxies");
        }
        drop(live);
        sleep(FOLLOW_INTERVAL).await;
    }
}
