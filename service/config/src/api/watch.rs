//! Who has which value, and wants to know when it is another one.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use diwan_auth::Readable;
use tokio::sync::Notify;

use crate::state::{Client, Key};

/// All clients that watch on this node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Watchers(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    next: u64,
    by_key: HashMap<Key, BTreeSet<u64>>,
    watchers: BTreeMap<u64, Entry>,
}

struct Entry {
    /// None for one that waits for a single answer, see [`Watchers::wait`].
    client: Option<Client>,
    held: HashMap<Readable<Key>, ClientValue>,
    changed: BTreeSet<Key>,
    wake: Arc<Notify>,
}

/// What a client has of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientValue {
    /// MD5 of its value; empty for none.
    pub md5: String,
    /// How the client writes the namespace, which is how it finds the configuration among its own.
    pub namespace: String,
}

/// A client that has a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watching {
    /// Who it is.
    pub client: Client,
    /// MD5 of the value that it has; empty for none.
    pub md5: String,
}

/// One client's place among them; it ends with this.
pub struct Watcher {
    id: u64,
    wake: Arc<Notify>,
    watchers: Watchers,
}

impl Watchers {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A client that watches nothing yet.
    pub fn add(&self, client: Client) -> Watcher {
        self.enter(Some(client))
    }

    /// A client that waits for one answer, and is not listed: what it has is remembered longer than it waits.
    pub(super) fn wait(&self) -> Watcher {
        self.enter(None)
    }

    fn enter(&self, client: Option<Client>) -> Watcher {
        let mut table = self.table();
        let (id, wake) = (table.next, Arc::new(Notify::new()));
        table.next += 1;
        let entry = Entry {
            client,
            held: HashMap::new(),
            changed: BTreeSet::new(),
            wake: wake.clone(),
        };
        table.watchers.insert(id, entry);
        Watcher {
            id,
            wake,
            watchers: self.clone(),
        }
    }

    /// Wakes those who watch a configuration.
    pub fn changed(&self, key: &Key) {
        let table = &mut *self.table();
        for id in table.by_key.get(key).into_iter().flatten() {
            if let Some(entry) = table.watchers.get_mut(id) {
                entry.changed.insert(key.clone());
                entry.wake.notify_one();
            }
        }
    }

    /// The clients that have a configuration.
    pub fn of(&self, key: &Key) -> Vec<Watching> {
        let table = self.table();
        let ids = table.by_key.get(key).into_iter().flatten();
        let entries = ids.filter_map(|id| table.watchers.get(id));
        let watching = entries.filter_map(|entry| {
            let md5 = entry.held.get(key).map(|held| held.md5.clone());
            Some(Watching {
                client: entry.client.clone()?,
                md5: md5.unwrap_or_default(),
            })
        });
        watching.collect()
    }

    /// How many clients there are.
    pub fn count(&self) -> usize {
        self.table().watchers.len()
    }
}

impl Watcher {
    /// The client has this value of a configuration, and wants to know when it is another one.
    pub fn hold(&self, key: Readable<Key>, held: ClientValue) {
        let table = &mut *self.watchers.table();
        if let Some(entry) = table.watchers.get_mut(&self.id) {
            table
                .by_key
                .entry(Key::clone(&key))
                .or_default()
                .insert(self.id);
            entry.held.insert(key, held);
        }
    }

    /// How many configurations the client watches.
    pub fn count(&self) -> usize {
        let table = self.watchers.table();
        table
            .watchers
            .get(&self.id)
            .map_or(0, |entry| entry.held.len())
    }

    /// The client has read a value of a configuration that it watches.
    pub fn read(&self, key: &Key, md5: &str) {
        let table = &mut *self.watchers.table();
        let entry = table.watchers.get_mut(&self.id);
        if let Some(held) = entry.and_then(|entry| entry.held.get_mut(key)) {
            md5.clone_into(&mut held.md5);
        }
    }

    /// The client does not want to know any more.
    pub fn release(&self, key: &Key) {
        let table = &mut *self.watchers.table();
        if let Some(entry) = table.watchers.get_mut(&self.id) {
            entry.held.remove(key);
            entry.changed.remove(key);
        }
        forget(&mut table.by_key, key, self.id);
    }

    /// Waits for changes: the configurations, each with what the client has. Several changes of one are one.
    pub async fn next(&self) -> Vec<(Readable<Key>, ClientValue)> {
        loop {
            let notified = self.wake.notified();
            if let Some(entry) = self.watchers.table().watchers.get_mut(&self.id)
                && !entry.changed.is_empty()
            {
                let changed = std::mem::take(&mut entry.changed).into_iter();
                let held = changed.filter_map(|key| entry.held.get_key_value(&key));
                return held
                    .map(|(key, held)| (key.clone(), held.clone()))
                    .collect();
            }
            notified.await;
        }
    }
}

impl Watcher {
    /// The client is gone.
    pub fn end(&self) {
        let table = &mut *self.watchers.table();
        if let Some(entry) = table.watchers.remove(&self.id) {
            for key in entry.held.keys() {
                forget(&mut table.by_key, key, self.id);
            }
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.end();
    }
}

fn forget(by_key: &mut HashMap<Key, BTreeSet<u64>>, key: &Key, id: u64) {
    if let Some(ids) = by_key.get_mut(key) {
        ids.remove(&id);
        if ids.is_empty() {
            by_key.remove(key);
        }
    }
}
