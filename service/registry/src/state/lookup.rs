//! Lookups for clients that request instances instead of receiving SOFARegistry's pushes.

use std::time::Duration;

use super::boundary::Now;
use super::ids::{RegistId, ServiceName};
use super::instance::Owner;
use super::origin::OWN;
use super::registry::Registry;
use super::service::Service;

/// The registration of an instance as its client sent it, without edits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The first item of the published data.
    pub data: String,
    /// Time of the registration, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    pub holder: Holder,
}

/// The party that keeps a registration alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// An open connection to this node.
    Connection,
    /// This node, which waits for the client to reconnect.
    Disconnected,
    OtherNode,
}

impl Registry {
    pub(super) fn find_service(&self, name: &ServiceName) -> Option<&Service> {
        Some(&self.services[*self.names.get(name)?])
    }

    /// Returns the names of the services that have instances, in no particular order.
    pub fn published_services(&self) -> impl Iterator<Item = &ServiceName> {
        let services = self.services.iter();
        let used = services.filter(|service| service.visible_instances().next().is_some());
        used.map(|service| &*service.name)
    }

    /// Returns the ID and the edited data of a service's instances, including those that are
    /// disabled or unhealthy.
    pub fn edited_instances(&self, name: &ServiceName) -> Vec<(&RegistId, String)> {
        let Some(service) = self.find_service(name) else {
            return Vec::new();
        };
        let mut instances = Vec::new();
        for (id, copy) in service.visible_instances() {
            let items = copy.data.items().flatten();
            instances
                .extend(items.map(|data| (id, service.edits.apply(data, self.controls.offline()))));
        }
        instances
    }

    /// Returns whether only other nodes hold an instance, and none of them has sent a message
    /// within `period`.
    pub fn is_owner_silent(
        &self,
        name: &ServiceName,
        id: &RegistId,
        period: Duration,
        now: Now,
    ) -> bool {
        let service = self.find_service(name);
        let copies = service.and_then(|service| service.publishers.get(id));
        copies.is_some_and(|copies| {
            copies.iter().all(|copy| {
                let last_contact = self.origins.get(copy.origin).last_contact;
                copy.origin != OWN && last_contact + period < now.monotonic
            })
        })
    }

    /// Returns a number that changes whenever the result of [`Registry::edited_instances`] does.
    pub fn revision(&self, name: &ServiceName) -> u64 {
        self.find_service(name)
            .map_or(0, |service| service.revision)
    }

    /// Returns the newest registration of an instance.
    pub fn registration(&self, name: &ServiceName, id: &RegistId) -> Option<Registration> {
        let copy = self.find_service(name)?.visible_copy(id)?;
        Some(Registration {
            data: copy.data.items().flatten().next()?,
            timestamp: copy.edition.1,
            holder: match copy.owner {
                _ if copy.origin != OWN => Holder::OtherNode,
                Owner::Connection(_) => Holder::Connection,
                _ => Holder::Disconnected,
            },
        })
    }

    /// Returns a timestamp that is newer than every known registration and removal of an instance,
    /// for clients that send no timestamp of their own.
    pub fn next_timestamp(&self, name: &ServiceName, id: &RegistId, now: Now) -> i64 {
        let newest = self.find_service(name).and_then(|service| {
            let copies = service.publishers.get(id).into_iter().flatten();
            let removed = service.withdrawn.get(id).map(|(edition, _)| *edition);
            copies.map(|copy| copy.edition).chain(removed).max()
        });
        let now_ms = i64::try_from(self.version_ms(now)).unwrap_or(i64::MAX);
        newest.map_or(now_ms, |(_, newest)| now_ms.max(newest.saturating_add(1)))
    }
}
