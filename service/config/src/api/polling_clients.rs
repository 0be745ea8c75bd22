//! Clients that ask from time to time and keep no connection: which values each was last known to have.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::Labels;
use crate::state::{Client, Key};

/// As long as the longest poll, and some seconds to ask again.
const REMEMBERED: Duration = Duration::from_secs(70);
/// Values of all clients together. Those of further ones are served as well, and not listed.
const VALUES_MAX: usize = 200_000;
/// What a client may say of itself to be listed.
const NAMES_BYTES_MAX: usize = 1_024;
/// Fewer are not worth looking for those who are gone.
const SWEPT_MIN: usize = 1_000;
/// It takes a while if there are many: not each one who comes may cause it.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);

/// All of them, by address and application: that is all that each request of one client says.
#[derive(Default)]
pub(super) struct PollingClients(Mutex<Table>);

#[derive(Default)]
struct Table {
    clients: HashMap<(String, String), PollingClient>,
    values: usize,
    /// So many values are there when it is looked next for those who are gone.
    sweep_at: usize,
    swept: Option<Instant>,
}

#[derive(Default)]
struct PollingClient {
    labels: Labels,
    /// MD5 of each value, empty for none, and when the client last asked for it.
    held: HashMap<Key, (String, Instant)>,
}

fn is_remembered(heard: Instant) -> bool {
    heard.elapsed() < REMEMBERED
}

impl Table {
    fn sweep(&mut self) {
        self.clients.retain(|_, visitor| {
            visitor.held.retain(|_, (_, heard)| is_remembered(*heard));
            !visitor.held.is_empty()
        });
        self.values = self.clients.values().map(|one| one.held.len()).sum();
        self.sweep_at = SWEPT_MIN.max(2 * self.values);
        self.swept = Some(Instant::now());
    }
}

impl PollingClients {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A client has asked, and has these values now; None is whatever it was last known to have.
    pub(super) fn heard(&self, client: &Client, values: Vec<(Key, Option<String>)>) {
        let labels = client
            .labels
            .iter()
            .map(|(name, value)| name.len() + value.len());
        let bytes = client.ip.len() + client.application.len() + labels.sum::<usize>();
        if values.is_empty() || bytes > NAMES_BYTES_MAX {
            return;
        }
        let table = &mut *self.table();
        let with_these = table.values + values.len();
        let rests = |swept: Instant| swept.elapsed() < SWEEP_PAUSE;
        if with_these > table.sweep_at.min(VALUES_MAX) && !table.swept.is_some_and(rests) {
            table.sweep();
        }
        if table.values + values.len() > VALUES_MAX {
            return;
        }
        let name = (client.ip.clone(), client.application.clone());
        let visitor = table.clients.entry(name).or_default();
        visitor.labels.clone_from(&client.labels);
        let before = visitor.held.len();
        for (key, md5) in values {
            let (held, heard) = visitor
                .held
                .entry(key)
                .or_insert_with(|| (String::new(), Instant::now()));
            *heard = Instant::now();
            if let Some(md5) = md5 {
                *held = md5;
            }
        }
        table.values += visitor.held.len() - before;
    }

    /// The same client with what it has said of itself before: polls do not say all that queries do.
    pub(super) fn recognised(&self, mut client: Client) -> Client {
        let name = (client.ip.clone(), client.application.clone());
        if let Some(known) = self.table().clients.get(&name) {
            for (name, value) in &known.labels {
                client
                    .labels
                    .entry(name.clone())
                    .or_insert_with(|| value.clone());
            }
        }
        client
    }

    /// Those who have a configuration: each with the MD5 of its value, and how long ago it asked.
    pub(super) fn of(&self, key: &Key) -> Vec<(Client, String, Duration)> {
        let table = self.table();
        let found = table.clients.iter().filter_map(|(name, visitor)| {
            let (md5, heard) = visitor.held.get(key)?;
            let client = Client {
                ip: name.0.clone(),
                application: name.1.clone(),
                labels: visitor.labels.clone(),
            };
            is_remembered(*heard).then(|| (client, md5.clone(), heard.elapsed()))
        });
        found.collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn there_is_an_end_to_what_is_remembered() {
        let visitors = PollingClients::default();
        let key = Key::new("", "g", "d").unwrap();
        let hear = |ip: String| {
            let client = Client {
                ip,
                ..Client::default()
            };
            visitors.heard(&client, vec![(key.clone(), Some("md5".into()))]);
        };
        hear("x".repeat(NAMES_BYTES_MAX + 1));
        assert_eq!(visitors.of(&key).len(), 0);
        for number in 0..=VALUES_MAX {
            hear(number.to_string());
        }
        assert_eq!(visitors.of(&key).len(), VALUES_MAX);
        tokio::time::advance(REMEMBERED).await;
        assert_eq!(visitors.of(&key).len(), 0);
        hear("later".into());
        assert_eq!(visitors.table().values, 1);
    }
}
