//! The provider lists of all subscribed services. Decides which lists are accepted, when they are
//! delivered, and what goes into the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::super::event::RegistryEvent;
use super::list::{DeadlineEffect, GuardRule, Instances, PushOutcome, ServiceList};
use super::registration::RegistId;

/// A provider list that is ready for delivery to consumers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct DeliverableList {
    pub(in super::super) service: String,
    pub(in super::super) instances: Instances,
}

/// A provider list received from a registry.
pub(in super::super) struct ListUpdate {
    /// The data center that the list covers. Each data center is pushed separately.
    pub(in super::super) segment: String,
    /// Version of the list, which increases within a connection.
    pub(in super::super) version: i64,
    /// The instances, sorted and deduplicated.
    pub(in super::super) instances: Instances,
}

pub(in super::super) struct ServiceLists {
    guard: GuardRule,
    /// Time after which the snapshot's list is used if the registry has sent none.
    snapshot_after: Duration,
    /// Service name and provider list of each subscriber.
    lists: BTreeMap<RegistId, (String, ServiceList)>,
    /// Deadlines at which lists must be checked again. Entries may be stale.
    timers: BTreeSet<(Duration, RegistId)>,
    /// Lists that may have changed since the last delivery.
    touched: BTreeSet<RegistId>,
    /// The latest registry-confirmed list of each service.
    snapshot: BTreeMap<String, Instances>,
    snapshot_changed: bool,
}

impl ServiceLists {
    pub(in super::super) fn new(
        guard: GuardRule,
        snapshot_after: Duration,
        snapshot: BTreeMap<String, Instances>,
    ) -> Self {
        Self {
            guard,
            snapshot_after,
            lists: BTreeMap::new(),
            timers: BTreeSet::new(),
            touched: BTreeSet::new(),
            snapshot,
            snapshot_changed: false,
        }
    }

    pub(in super::super) fn add(&mut self, id: &RegistId, service: &str, now: Duration) {
        // An empty snapshot list is useless, so ignore it.
        let snapshot = self
            .snapshot
            .get(service)
            .filter(|list| !list.is_empty())
            .cloned();
        let list = ServiceList::new(snapshot, now + self.snapshot_after);
        self.lists.insert(id.clone(), (service.to_owned(), list));
        self.touch(id);
    }

    pub(in super::super) fn remove(&mut self, id: &RegistId) {
        self.lists.remove(id);
    }

    pub(in super::super) fn on_connected(&mut self) {
        for (_, list) in self.lists.values_mut() {
            list.on_connected();
        }
    }

    pub(in super::super) fn on_disconnected(&mut self) {
        for (_, list) in self.lists.values_mut() {
            list.on_disconnected();
        }
    }

    /// Handles a received list. Returns false if the subscriber does not exist.
    pub(in super::super) fn on_list(
        &mut self,
        id: &RegistId,
        update: ListUpdate,
        now: Duration,
        events: &mut Vec<RegistryEvent>,
    ) -> bool {
        let Some((service, list)) = self.lists.get_mut(id) else {
            return false;
        };

        let service = service.clone();
        let version = update.version;
        match list.push(&update.segment, version, update.instances, &self.guard, now) {
            PushOutcome::Outdated => events.push(RegistryEvent::PushOutdated { service, version }),
            PushOutcome::HeldBack { kept, came } => events.push(RegistryEvent::ListHeldBack {
                service,
                kept,
                came,
            }),
            PushOutcome::StillHeldBack => {}
            PushOutcome::Accepted => self.store_in_snapshot(id),
        }

        self.touch(id);
        true
    }

    /// Processes expired deadlines.
    pub(in super::super) fn advance(&mut self, now: Duration, events: &mut Vec<RegistryEvent>) {
        while let Some((due_at, _)) = self.timers.first() {
            if *due_at > now {
                break;
            }
            let Some((_, id)) = self.timers.pop_first() else {
                break;
            };
            let Some((service, list)) = self.lists.get_mut(&id) else {
                continue;
            };

            let service = service.clone();
            match list.advance(now) {
                None => {}
                Some(DeadlineEffect::Empty) => self.store_in_snapshot(&id),
                Some(DeadlineEffect::Released(instances)) => {
                    events.push(RegistryEvent::ListReleased { service, instances });
                    self.store_in_snapshot(&id);
                }
                Some(DeadlineEffect::Snapshot(instances)) => {
                    events.push(RegistryEvent::SnapshotUsed { service, instances });
                }
            }

            self.touch(&id);
        }
    }

    /// Drains the provider lists that must be delivered to consumers.
    pub(in super::super) fn take_changed_lists(
        &mut self,
        events: &mut Vec<RegistryEvent>,
    ) -> Vec<DeliverableList> {
        let mut changed = Vec::new();
        for id in std::mem::take(&mut self.touched) {
            if let Some((service, list)) = self.lists.get_mut(&id)
                && let Some(instances) = list.take_if_changed()
            {
                let service = service.clone();
                events.push(RegistryEvent::ListChanged {
                    service: service.clone(),
                    instances: instances.len(),
                });
                changed.push(DeliverableList { service, instances });
            }
        }

        changed
    }

    /// Returns true if [`changed_snapshot`](Self::changed_snapshot) would return lists.
    pub(in super::super) fn has_changed_snapshot(&self) -> bool {
        self.snapshot_changed
    }

    /// Returns the lists to write to disk, if they have changed since the previous call.
    pub(in super::super) fn changed_snapshot(&mut self) -> Option<&BTreeMap<String, Instances>> {
        std::mem::take(&mut self.snapshot_changed).then_some(&self.snapshot)
    }

    /// Returns the next time at which [`advance`](Self::advance) has work to do.
    pub(in super::super) fn next_deadline(&self) -> Option<Duration> {
        self.timers.first().map(|(due_at, _)| *due_at)
    }

    /// Marks a list as possibly changed and schedules its next deadline.
    fn touch(&mut self, id: &RegistId) {
        self.touched.insert(id.clone());
        if let Some(due_at) = self.lists.get(id).and_then(|(_, list)| list.deadline()) {
            self.timers.insert((due_at, id.clone()));
        }
    }

    /// Copies an accepted list into the snapshot.
    fn store_in_snapshot(&mut self, id: &RegistId) {
        let Some((service, list)) = self.lists.get(id) else {
            return;
        };
        let Some(accepted) = list.accepted() else {
            return;
        };
        if self.snapshot.get(service) != Some(accepted) {
            self.snapshot.insert(service.clone(), accepted.clone());
            self.snapshot_changed = true;
        }
    }
}
