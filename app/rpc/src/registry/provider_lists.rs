//! Output side of a registry client, common to all registry types: provider lists for consumers,
//! the snapshot file, and events.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use super::announcement::{needs_lookup, parse_provider_entry};
use super::client::{ProviderLists, RegistryOptions};
use super::event::{RegistryEvent, RegistryEvents, RegistryStats};
use super::input::Input;
use super::snapshot;
use super::state::{DeliverableList, Instances, ServiceLists};
use crate::client::Provider;

/// Delay before writing the snapshot, so that changes in quick succession cause only one write.
const SNAPSHOT_DELAY: Duration = Duration::from_millis(200);

pub(super) struct ListPublisher {
    inputs: mpsc::UnboundedSender<Input>,
    lists: ProviderLists,
    stats: Arc<RegistryStats>,
    events: Option<RegistryEvents>,
    snapshot: Option<PathBuf>,
    /// Sequence number of each service's latest list, used to discard outdated DNS results.
    list_numbers: HashMap<String, u64>,
    /// Time at which the next snapshot write is due.
    snapshot_at: Option<Duration>,
    is_writing: bool,
}

impl ListPublisher {
    /// Creates the output side and returns it with the lists from the snapshot file.
    pub(super) fn new(
        options: &RegistryOptions,
        inputs: mpsc::UnboundedSender<Input>,
        lists: ProviderLists,
        stats: Arc<RegistryStats>,
    ) -> (Self, BTreeMap<String, Instances>) {
        let publisher = Self {
            inputs,
            lists,
            stats,
            events: options.events.clone(),
            snapshot: options.snapshot.clone(),
            list_numbers: HashMap::new(),
            snapshot_at: None,
            is_writing: false,
        };

        let saved = options.snapshot.as_ref().map(|path| {
            snapshot::read_snapshot(path).unwrap_or_else(|error| {
                publisher.emit_event(&snapshot_failed(path, error.to_string()));
                BTreeMap::new()
            })
        });
        (publisher, saved.unwrap_or_default())
    }

    pub(super) fn emit_event(&self, event: &RegistryEvent) {
        event.log();
        self.stats.count(event);
        if let Some(events) = &self.events {
            events(event);
        }
    }

    /// Returns true if any provider list has a subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        let lists = self.lists.lock();
        lists.values().any(|list| list.sender.receiver_count() > 0)
    }

    /// Returns the time of the next snapshot write, if one is pending.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.snapshot_at.filter(|_| !self.is_writing)
    }

    /// Parses a list's entries and publishes the providers. Host names are resolved on a blocking
    /// thread.
    pub(super) fn deliver_list(&mut self, shown: DeliverableList) {
        let DeliverableList { service, instances } = shown;
        let number = self.list_numbers.entry(service.clone()).or_default();
        *number += 1;
        let number = *number;

        if !instances.iter().any(|data| needs_lookup(data)) {
            let (providers, unreadable) = parse_providers(&instances);
            return self.publish(&service, providers, unreadable);
        }

        let inputs = self.inputs.clone();
        tokio::task::spawn_blocking(move || {
            let (providers, unreadable) = parse_providers(&instances);
            let _ = inputs.send(Input::ListResolved(service, number, providers, unreadable));
        });
    }

    /// Publishes a resolved list, unless a newer list has arrived in the meantime.
    pub(super) fn on_list_resolved(
        &self,
        service: &str,
        number: u64,
        providers: Vec<Provider>,
        unreadable: Vec<String>,
    ) {
        if self.list_numbers.get(service) == Some(&number) {
            self.publish(service, providers, unreadable);
        }
    }

    fn publish(&self, service: &str, providers: Vec<Provider>, unreadable: Vec<String>) {
        for reason in unreadable {
            let service = service.to_owned();
            self.emit_event(&RegistryEvent::InstanceUnreadable { service, reason });
        }
        if let Some(listed) = self.lists.lock().get_mut(service) {
            listed.has_list = true;
            listed.sender.send_replace(providers.into());
        }
    }

    /// Writes the snapshot if a write is due.
    pub(super) fn write_snapshot_if_due(&mut self, lists: &mut ServiceLists, now: Duration) {
        let Some(path) = self.snapshot.clone() else {
            return;
        };

        if lists.has_changed_snapshot() {
            self.snapshot_at.get_or_insert(now + SNAPSHOT_DELAY);
        }
        if self.is_writing || self.snapshot_at.take_if(|due| *due <= now).is_none() {
            return;
        }

        if let Some(lists) = lists.changed_snapshot().cloned() {
            self.is_writing = true;
            let inputs = self.inputs.clone();
            tokio::task::spawn_blocking(move || {
                let written =
                    snapshot::write_snapshot(&path, lists).map_err(|error| error.to_string());
                let _ = inputs.send(Input::SnapshotWritten(written));
            });
        }
    }

    pub(super) fn on_snapshot_written(&mut self, result: Result<(), String>) {
        self.is_writing = false;
        if let (Err(reason), Some(path)) = (result, &self.snapshot) {
            self.emit_event(&snapshot_failed(path, reason));
        }
    }
}

fn snapshot_failed(path: &Path, reason: String) -> RegistryEvent {
    let path: PathBuf = path.to_owned();
    RegistryEvent::SnapshotFailed { path, reason }
}

fn parse_providers(instances: &[String]) -> (Vec<Provider>, Vec<String>) {
    let mut unreadable = Vec::new();
    let providers = instances
        .iter()
        .filter_map(|data| {
            parse_provider_entry(data)
                .map_err(|error| unreadable.push(error.to_string()))
                .ok()
        })
        .collect();
    (providers, unreadable)
}
