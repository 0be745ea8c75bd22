//! The replicas of one shard, as far as they respond.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::primary::connect_backend;
use super::quote_name;
use crate::DataSource;
use crate::backend::{Backend, BackendError};
use crate::cluster::query_lag;

/// Timeout of a check. The proxies stop using a replica that does not respond.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);
const RECONNECT_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Replica {
    pub(super) source: DataSource,
    backend: Option<Backend>,
    connect_at: Instant,
}

pub(super) struct ReplicaState {
    /// The lag, or zero if the account may not read it.
    pub(super) lag: Duration,
    pub(super) has_table: bool,
}

impl Replica {
    pub(super) fn new(source: DataSource) -> Self {
        Self {
            source,
            backend: None,
            connect_at: Instant::now(),
        }
    }

    /// Returns `None` if the server is unreachable or does not replicate.
    pub(super) async fn check(&mut self, table: Option<&str>) -> Option<ReplicaState> {
        if self.backend.is_none() && Instant::now() < self.connect_at {
            return None;
        }

        match timeout(CHECK_TIMEOUT, self.try_check(table)).await {
            Ok(Ok(state)) => state,
            _ => {
                self.backend = None;
                self.connect_at = Instant::now() + RECONNECT_DELAY;
                None
            }
        }
    }

    async fn try_check(
        &mut self,
        table: Option<&str>,
    ) -> Result<Option<ReplicaState>, BackendError> {
        let backend = match &mut self.backend {
            Some(backend) => backend,
            absent => absent.insert(connect_backend(&self.source).await?),
        };

        let seconds = match query_lag(backend).await {
            Ok(Some(Some(text))) => String::from_utf8_lossy(&text).parse().unwrap_or(0),
            Ok(_) => return Ok(None),
            Err(BackendError::Server(_)) => 0,
            Err(error) => return Err(error),
        };

        let mut has_table = true;
        if let Some(table) = table {
            let sql = format!("SELECT 1 FROM {} LIMIT 0", quote_name(table));
            match backend.query_rows(sql.as_bytes()).await {
                // 1146 is ER_NO_SUCH_TABLE.
                Err(error) if error.error_number() == Some(1146) => has_table = false,
                outcome => drop(outcome?),
            }
        }

        Ok(Some(ReplicaState {
            lag: Duration::from_secs(seconds),
            has_table,
        }))
    }
}
