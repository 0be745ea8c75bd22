//! Removal of instances that disappear without unregistering, subject to the shrink guard.

use std::collections::BTreeSet;
use std::time::Duration;

use super::boundary::Now;
use super::ids::{RegistId, ServiceName};
use super::instance::{self, Copies, Owner};
use super::origin::{OWN, OriginId};
use super::registry::{Registry, Timer};
use super::service::ServiceId;

impl Registry {
    /// Removes the instances of a service that the shrink guard retains. Returns whether there were
    /// any.
    pub fn release_guarded_instances(&mut self, service: &ServiceName, now: Now) -> bool {
        let Some(&id) = self.names.get(service) else {
            return false;
        };
        self.end_guard(id, now)
    }

    /// Removes the matching instances of a service that one of `nodes` owns, without waiting for a
    /// lease or the shrink guard. This includes the copies that were recovered at the start, because
    /// the journal does not record their owners. A live owner has its own copy.
    pub fn remove_owned_by(
        &mut self,
        service: &ServiceName,
        nodes: &[String],
        matches: impl Fn(&RegistId) -> bool,
        now: Now,
    ) {
        let Some(&id) = self.names.get(service) else {
            return;
        };

        let mut owned: Vec<(RegistId, OriginId)> = Vec::new();
        for (instance, copies) in &self.services[id].publishers {
            for copy in copies {
                let owner = &*self.origins.get(copy.origin).node;
                let is_affected = if copy.origin == OWN {
                    copy.provisional && !nodes.is_empty()
                } else {
                    nodes.iter().any(|node| node == owner)
                };
                if matches(instance) && is_affected {
                    owned.push((instance.clone(), copy.origin));
                }
            }
        }

        for (instance, origin) in owned {
            self.remove_copy(id, &instance, origin, None, now);
        }
    }

    /// Removes the instances whose grace period has ended, unless the shrink guard retains them.
    pub(super) fn handle_grace_end(&mut self, service: ServiceId, now: Now) {
        // The client may have reconnected to another node, so wait until all nodes have exchanged
        // their changes up to the end of the grace period.
        let publishers = self.services[service].publishers.values();
        let owners = publishers.filter_map(|copies| instance::copy_of_origin(copies, OWN));
        let expired = |owner: Owner| match owner {
            Owner::Grace(until) if until <= now.monotonic => Some(until),
            _ => None,
        };
        let expired: BTreeSet<Duration> = owners.filter_map(|copy| expired(copy.owner)).collect();

        let (confirmed, unconfirmed): (BTreeSet<Duration>, BTreeSet<Duration>) = expired
            .into_iter()
            .partition(|until| self.is_known_to_all(*until, now));

        if !unconfirmed.is_empty() {
            self.set_timer(
                now.monotonic + self.config.heartbeat_interval / 2,
                Timer::Grace(service),
            );
        }
        if !confirmed.is_empty() {
            let gone =
                |owner: Owner| matches!(owner, Owner::Grace(until) if confirmed.contains(&until));
            self.remove_vanished(service, OWN, gone, now);
        }
    }

    /// Removes the instances of an origin whose lease has expired, unless the shrink guard retains
    /// them.
    pub(super) fn expire_origin(&mut self, origin: OriginId, now: Now) {
        for service in self.services.ids() {
            let is_unguarded = |owner: Owner| owner != Owner::Held;
            self.remove_vanished(service, origin, is_unguarded, now);
        }
    }

    /// Removes an origin's copies of a service's instances whose owner matches `gone`. The shrink
    /// guard may retain the instances that have no other copy.
    fn remove_vanished(
        &mut self,
        id: ServiceId,
        origin: OriginId,
        gone: impl Fn(Owner) -> bool,
        now: Now,
    ) {
        let service = &mut self.services[id];
        let is_gone = |copies: &Copies| {
            instance::copy_of_origin(copies, origin).is_some_and(|copy| gone(copy.owner))
        };
        let publishers = service.publishers.iter();
        let vanishing: Vec<(RegistId, bool)> = publishers
            .filter(|(_, copies)| is_gone(copies))
            .map(|(id, copies)| (id.clone(), copies.len() == 1))
            .collect();

        let lost = vanishing.iter().filter(|(_, lost)| *lost).count();
        let listed = service.publishers.len();
        let held = lost > 0
            && service
                .guard
                .record_loss(lost, listed, now.monotonic, &self.config);
        if held {
            let until = service.guard.until.unwrap_or(now.monotonic);
            self.set_timer(until, Timer::Guard(id));
        }

        for (instance, lost) in vanishing {
            if !(held && lost) {
                self.remove_copy(id, &instance, origin, None, now);
            } else if let Some(copy) = self.services[id].copy_mut(&instance, origin) {
                copy.owner = Owner::Held;
            }
        }
    }

    /// Ends a service's shrink guard and removes the instances that it retained.
    pub(super) fn end_guard(&mut self, id: ServiceId, now: Now) -> bool {
        let service = &mut self.services[id];
        service.guard.release();
        let mut held: Vec<(RegistId, OriginId)> = Vec::new();
        for (instance, copies) in &service.publishers {
            let copies = copies.iter().filter(|copy| copy.owner == Owner::Held);
            held.extend(copies.map(|copy| (instance.clone(), copy.origin)));
        }
        for (instance, origin) in &held {
            self.remove_copy(id, instance, *origin, None, now);
        }
        !held.is_empty()
    }
}
