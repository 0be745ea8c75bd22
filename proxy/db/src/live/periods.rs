//! The task that adds the periods of `createAhead` to the rules.
//!
//! Every proxy runs it. The tables are created first, which can be repeated. The stored
//! configuration then records the last period, so all proxies switch to it as to any other change.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::sleep;

use super::LiveConfig;
use super::stored::StoredConfig;
use crate::cluster::period_key;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const START_RETRY_DELAY: Duration = Duration::from_secs(2);

impl LiveConfig {
    /// Brings the periods up to date, and starts the task that keeps them so.
    pub(super) async fn start_periods(self: &Arc<Self>) {
        self.update_periods().await;
        // Without the record, the proxy would miss the rows in the tables of an earlier run.
        while let Some(table) = self.table_without_record().await {
            tracing::warn!(
                table,
                "waiting for all data sources to find the table's periods"
            );
            sleep(START_RETRY_DELAY).await;
            self.update_periods().await;
        }

        // The last period with rows is now the template of the later ones.
        self.update_periods().await;

        let task = update_periodically(Arc::downgrade(self));
        self.tasks.lock().await.spawn(task);
    }

    async fn table_without_record(&self) -> Option<String> {
        let recorded = self.applied.lock().await.stored.periods.clone();
        let cluster = self.cluster();
        let mut keys = cluster.settings.databases.iter().flat_map(|database| {
            let tables = database.rules.tables_created_ahead();
            tables.map(|table| period_key(&database.name, table))
        });
        keys.find(|key| !recorded.contains_key(key))
    }

    /// Creates the tables that are due, and adds the complete periods to the rules.
    pub(crate) async fn update_periods(&self) {
        let cluster = self.cluster();
        let mut ready = BTreeMap::new();
        let mut obstacles = BTreeMap::new();
        for database in cluster.databases_with_periods() {
            for progress in cluster.create_period_tables(database).await {
                let key = period_key(&database.name, &progress.table);
                obstacles.extend(progress.obstacle.map(|obstacle| (key.clone(), obstacle)));
                ready.insert(key, progress.ready_until);
            }
        }

        // The times sort as text.
        let recorded = self.applied.lock().await.stored.periods.clone();
        ready.retain(|key, until| recorded.get(key) < Some(until));
        if !ready.is_empty() {
            let record = |stored: &mut StoredConfig| {
                for (key, until) in &ready {
                    let entry = stored.periods.entry(key.clone()).or_default();
                    *entry = until.max(entry).clone();
                }
                Ok(())
            };
            match self.apply_change(record).await {
                Ok(()) => tracing::info!(tables = ?ready, "added periods to the rules"),
                Err(error) => tracing::info!(%error, "cannot add periods to the rules; will retry"),
            }
        }

        self.cluster().update_period_statuses(obstacles).await;
    }
}

async fn update_periodically(live: Weak<LiveConfig>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(live) = live.upgrade() else {
            return;
        };
        live.update_periods().await;
    }
}
