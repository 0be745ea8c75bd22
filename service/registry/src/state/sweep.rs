//! The removal of unused services. Without it, memory would grow with every name that a client has
//! ever used.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use diwan_wire_registry::Version;

use super::registry::{Registry, Timer};
use super::service::{Service, ServiceId};

/// Minimum number of new services between two sweeps. A service without instances stays visible in
/// the metrics until its removal.
const NEW_SERVICES_MIN: usize = 10_000;

#[derive(Debug)]
pub(super) struct SweepSchedule {
    /// Number of services at which the next sweep is due.
    threshold: usize,
    /// Number of this node's latest change at the last sweep.
    change_number: u64,
}

impl Default for SweepSchedule {
    fn default() -> Self {
        Self {
            threshold: NEW_SERVICES_MIN,
            change_number: 0,
        }
    }
}

fn has_state(service: &Service) -> bool {
    !service.is_unused()
        || !service.withdrawn.is_empty()
        || !service.edits.is_empty()
        || service.setting.value.is_some()
        || service.setting.version != Version::NO_DATUM
}

impl Registry {
    /// Removes the unused services once there are as many new services as used ones. The cost per
    /// new service is therefore constant.
    pub(super) fn sweep_services_if_due(&mut self) {
        if self.names.len() < self.sweep.threshold {
            return;
        }

        // Old changes would keep their services. A node that still lacks them fetches everything.
        self.own_changes.discard_through(self.sweep.change_number);

        let referenced = self.referenced_services();
        let mut used_count = 0;
        for id in self.services.ids() {
            if has_state(&self.services[id]) {
                used_count += 1;
            } else if !referenced.contains(&id) {
                let removed = self.services.remove(id);
                self.names.remove(&removed.name);
            }
        }

        let services = &self.services;
        for slot in &mut self.slots {
            slot.retain(|id| services.contains(*id));
        }
        self.cached_lists.retain(|(id, _)| services.contains(*id));
        self.cached_list_bytes = self.cached_lists.iter().map(|(_, bytes)| bytes).sum();

        self.sweep = SweepSchedule {
            threshold: self.names.len() + NEW_SERVICES_MIN.max(used_count),
            change_number: self.own_changes.latest_number(),
        };
    }

    /// Returns the services whose IDs are stored outside the indexes. They must stay, because the
    /// ID of a removed service is reused.
    fn referenced_services(&self) -> BTreeSet<ServiceId> {
        let mut referenced = self.changed.clone();
        referenced.extend(self.own_changes.services());
        referenced.extend(self.history.services());
        referenced.extend(self.unwritten.iter().flatten().map(|(id, _)| *id));

        for Reverse((_, timer)) in &self.timers {
            match timer {
                Timer::Window(id) | Timer::Grace(id) | Timer::Guard(id) | Timer::Withdrawn(id) => {
                    referenced.insert(*id);
                }
                Timer::Ack(..) | Timer::Nodes => {}
            }
        }

        for connection in self.connections.values() {
            let registrations = connection.publishers.iter().chain(&connection.subscribers);
            referenced.extend(registrations.map(|(id, _)| *id));
            referenced.extend(connection.waiting.iter().copied());
            referenced.extend(connection.inflight.values().map(|push| push.service));
        }
        referenced
    }
}
