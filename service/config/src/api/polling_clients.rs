//! Tracking of clients that poll over HTTP and keep no connection, with the values that each client
//! last had.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::Labels;
use crate::state::{Client, Key};

/// Time for which a polling client stays listed. It covers the longest poll plus a few seconds to
/// send the next one.
const RETENTION: Duration = Duration::from_secs(70);
/// Maximum number of tracked values across all clients. Further clients are served but not listed.
const VALUES_MAX: usize = 200_000;
/// Maximum total size of a client's address, application name and labels, in bytes. A client that
/// exceeds it is not listed.
const NAMES_BYTES_MAX: usize = 1_024;
/// Minimum number of tracked values that triggers a sweep for expired entries.
const SWEEP_THRESHOLD_MIN: usize = 1_000;
/// Minimum interval between sweeps. Sweeping a large table is slow, so not every request may
/// trigger it.
const SWEEP_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// All polling clients, keyed by IP address and application. These are the only identifiers that
/// every request of a client carries.
#[derive(Default)]
pub(super) struct PollingClients(Mutex<PollingTable>);

#[derive(Default)]
struct PollingTable {
    clients: HashMap<(String, String), PollingClient>,
    value_count: usize,
    /// Number of tracked values at which the next sweep runs.
    sweep_at: usize,
    last_sweep: Option<Instant>,
}

#[derive(Default)]
struct PollingClient {
    labels: Labels,
    /// For each configuration, the MD5 of the client's value (empty if it has none) and the time of
    /// its last request.
    held: HashMap<Key, (String, Instant)>,
}

fn is_within_retention(last_request: Instant) -> bool {
    last_request.elapsed() < RETENTION
}

impl PollingTable {
    fn remove_expired(&mut self) {
        self.clients.retain(|_, polling_client| {
            polling_client
                .held
                .retain(|_, (_, last_request)| is_within_retention(*last_request));
            !polling_client.held.is_empty()
        });
        self.value_count = self.clients.values().map(|client| client.held.len()).sum();
        self.sweep_at = SWEEP_THRESHOLD_MIN.max(2 * self.value_count);
        self.last_sweep = Some(Instant::now());
    }
}

impl PollingClients {
    fn lock_table(&self) -> MutexGuard<'_, PollingTable> {
        self.0.lock()
    }

    /// Records a client's request and the MD5s of the values that it now has. An MD5 of `None`
    /// keeps the recorded one.
    pub(super) fn record_request(&self, client: &Client, values: Vec<(Key, Option<String>)>) {
        let label_sizes = client
            .labels
            .iter()
            .map(|(name, value)| name.len() + value.len());
        let names_bytes = client.ip.len() + client.application.len() + label_sizes.sum::<usize>();
        if values.is_empty() || names_bytes > NAMES_BYTES_MAX {
            return;
        }

        // Sweep expired values if the table has grown enough. If it is still full, the client is
        // not listed.
        let table = &mut *self.lock_table();
        let new_value_count = table.value_count + values.len();
        let is_recent = |last_sweep: Instant| last_sweep.elapsed() < SWEEP_INTERVAL_MIN;
        if new_value_count > table.sweep_at.min(VALUES_MAX)
            && !table.last_sweep.is_some_and(is_recent)
        {
            table.remove_expired();
        }
        if table.value_count + values.len() > VALUES_MAX {
            return;
        }

        let name = (client.ip.clone(), client.application.clone());
        let polling_client = table.clients.entry(name).or_default();
        polling_client.labels.clone_from(&client.labels);

        let previous_count = polling_client.held.len();
        for (key, md5) in values {
            let (recorded_md5, last_request) = polling_client
                .held
                .entry(key)
                .or_insert_with(|| (String::new(), Instant::now()));
            *last_request = Instant::now();
            if let Some(md5) = md5 {
                *recorded_md5 = md5;
            }
        }

        table.value_count += polling_client.held.len() - previous_count;
    }

    /// Adds the labels from the client's earlier requests to `client`. Long polls carry fewer
    /// labels than queries do.
    pub(super) fn with_recorded_labels(&self, mut client: Client) -> Client {
        let name = (client.ip.clone(), client.application.clone());
        if let Some(recorded) = self.lock_table().clients.get(&name) {
            for (name, value) in &recorded.labels {
                client
                    .labels
                    .entry(name.clone())
                    .or_insert_with(|| value.clone());
            }
        }
        client
    }

    /// Returns the configurations that the clients at `ip` poll, with their MD5s.
    pub(super) fn watched_by(&self, ip: &str) -> Vec<(Key, String)> {
        let table = self.lock_table();
        let clients = table.clients.iter().filter(|(name, _)| name.0 == ip);
        let held = clients
            .flat_map(|(_, client)| &client.held)
            .filter(|(_, (_, last_request))| is_within_retention(*last_request));
        held.map(|(key, (md5, _))| (key.clone(), md5.clone()))
            .collect()
    }

    /// Returns the polling clients of a configuration, each with the MD5 of its value and the time
    /// since its last request.
    pub(super) fn clients_polling(&self, key: &Key) -> Vec<(Client, String, Duration)> {
        let table = self.lock_table();
        let clients = table.clients.iter().filter_map(|(name, polling_client)| {
            let (md5, last_request) = polling_client.held.get(key)?;
            let client = Client {
                ip: name.0.clone(),
                application: name.1.clone(),
                labels: polling_client.labels.clone(),
            };
            is_within_retention(*last_request)
                .then(|| (client, md5.clone(), last_request.elapsed()))
        });
        clients.collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tracked_clients_are_limited_in_size_count_and_age() {
        let polling_clients = PollingClients::default();
        let key = Key::new("", "g", "d").unwrap();

        let record_client = |ip: String| {
            let client = Client {
                ip,
                ..Client::default()
            };
            polling_clients.record_request(&client, vec![(key.clone(), Some("md5".into()))]);
        };

        record_client("x".repeat(NAMES_BYTES_MAX + 1));
        assert_eq!(polling_clients.clients_polling(&key).len(), 0);

        for number in 0..=VALUES_MAX {
            record_client(number.to_string());
        }
        assert_eq!(polling_clients.clients_polling(&key).len(), VALUES_MAX);

        tokio::time::advance(RETENTION).await;
        assert_eq!(polling_clients.clients_polling(&key).len(), 0);
        record_client("later".into());
        assert_eq!(polling_clients.lock_table().value_count, 1);
    }
}
