//! The state of one service: its instances, its subscribers and the timing of its pushes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::{Index, IndexMut};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use diwan_core_rollout::{Routing, Viewpoint};
use diwan_wire_hessian::Dialect;
use diwan_wire_registry::{Codec, DataBox, ReceivedData, Scope, Version, Zones};

use super::boundary::{Config, Setting};
use super::connection::ConnectionId;
use super::edit::{self, Edits};
use super::ids::{RegistId, ServiceName};
use super::instance::{self, Copies, Edition, InstanceCopy};
use super::origin::{OriginId, StableHasher};
use super::ref_time::RefTime;
use super::routing::{ListEntry, apply_routing};

#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    pub(super) scope: Scope,
    /// Cell (zone) in which the subscriber runs.
    pub(super) cell: Arc<str>,
}

/// An instance list as pushed to subscribers, for one cell or for all. Each encoding is computed
/// once and cached.
#[derive(Debug, Default)]
pub struct InstanceList {
    /// Approximate size of a push of this list, in bytes.
    pub(super) bytes: usize,
    zones: Zones,
    encoded: [OnceLock<Vec<u8>>; 3],
    compressed: [OnceLock<Option<Vec<u8>>>; 2],
}

impl InstanceList {
    /// Creates a list from instances grouped by cell.
    pub fn new(zones: Zones) -> Self {
        Self {
            zones,
            ..Self::default()
        }
    }

    /// Returns the cached compressed form number `form` (0 or 1), computing it with `make` on first
    /// use. Returns `None` if compression fails.
    pub fn compressed(&self, form: usize, make: impl FnOnce() -> Option<Vec<u8>>) -> Option<&[u8]> {
        self.compressed.get(form)?.get_or_init(make).as_deref()
    }

    /// Returns the instances grouped by cell.
    pub fn zones(&self) -> &Zones {
        &self.zones
    }

    /// Returns the list encoded for [`ReceivedData::encode_with`].
    pub fn encoded(&self, codec: Codec) -> &[u8] {
        let index = match codec {
            Codec::Hessian(Dialect::Draft) => 0,
            Codec::Hessian(Dialect::Final) => 1,
            Codec::Protobuf => 2,
        };
        self.encoded[index]
            .get_or_init(|| ReceivedData::encode_instances(self.zones.clone(), codec))
    }
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: Arc<ServiceName>,
    /// Slot of the service, derived from the checksum of its name in `sum`.
    pub(super) slot: u8,
    pub(super) sum: u64,
    pub(super) publishers: BTreeMap<RegistId, Copies>,
    /// Whether the service has had an instance since the node started.
    pub(super) has_had_instances: bool,
    /// Whether the routing has changed the metadata of a Dubbo application. Its consumers do not
    /// notice a removed key (apache/dubbo:.../DefaultServiceInstance.java, `equals`), so the keys
    /// keep neutral values from then on.
    pub(super) has_had_routing_edits: bool,
    /// Tombstones of unregistered instances. Copies up to the stored edition are hidden until the
    /// stored time.
    pub(super) withdrawn: BTreeMap<RegistId, (Edition, Duration)>,
    pub(super) subscribers: BTreeMap<(ConnectionId, RegistId), Subscriber>,
    /// Watchers of the setting that has this service's name.
    pub(super) watchers: BTreeSet<(ConnectionId, RegistId)>,
    pub(super) setting: Setting,
    pub(super) version: Version,
    /// Number of changes to the visible instances. Unlike `version`, a subscription does not raise it.
    pub(super) revision: u64,
    pub(super) ref_time: RefTime,
    pub(super) edits: Edits,
    /// Cached instance lists, by cell and viewpoint. The cell `None` stands for all cells.
    lists: BTreeMap<(Option<Arc<str>>, Viewpoint), Arc<InstanceList>>,
    pub(super) window: CoalescingWindow,
    pub(super) guard: ShrinkGuard,
}

impl Service {
    pub(super) fn new(name: ServiceName) -> Self {
        let parts = [&name.data_id, &name.instance_id, &name.group];
        let sum = parts
            .iter()
            .fold(StableHasher::new(0), |sum, part| sum.with(part.as_bytes()));
        let sum = sum.finish();

        Self {
            name: Arc::new(name),
            slot: sum.to_le_bytes()[7],
            sum,
            publishers: BTreeMap::new(),
            has_had_instances: false,
            has_had_routing_edits: false,
            withdrawn: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            watchers: BTreeSet::new(),
            setting: Setting {
                version: Version::NO_DATUM,
                value: None,
            },
            version: Version::NO_DATUM,
            revision: 0,
            ref_time: RefTime::default(),
            edits: Edits::default(),
            lists: BTreeMap::new(),
            window: CoalescingWindow::default(),
            guard: ShrinkGuard::default(),
        }
    }

    /// Sets the new version and drops the cached lists after the instances changed.
    pub(super) fn record_change(&mut self, version: Version) {
        self.raise_version(version);
        self.lists.clear();
    }

    /// Makes the next list count as new for its subscriber.
    pub(super) fn raise_version(&mut self, version: Version) {
        self.version = version;
        self.revision += 1;
    }

    /// Returns the copy of an instance that subscribers see.
    pub(super) fn visible_copy(&self, id: &RegistId) -> Option<&InstanceCopy> {
        let withdrawn = self.withdrawn.get(id).map(|(edition, _)| *edition);
        instance::visible_copy(self.publishers.get(id)?, withdrawn)
    }

    /// Returns all instances that subscribers see.
    pub(super) fn visible_instances(&self) -> impl Iterator<Item = (&RegistId, &InstanceCopy)> {
        self.publishers.iter().filter_map(|(id, copies)| {
            let withdrawn = self.withdrawn.get(id).map(|(edition, _)| *edition);
            Some((id, instance::visible_copy(copies, withdrawn)?))
        })
    }

    pub(super) fn copy(&self, id: &RegistId, origin: OriginId) -> Option<&InstanceCopy> {
        instance::copy_of_origin(self.publishers.get(id)?, origin)
    }

    pub(super) fn copy_mut(
        &mut self,
        id: &RegistId,
        origin: OriginId,
    ) -> Option<&mut InstanceCopy> {
        let copies = self.publishers.get_mut(id)?;
        copies.iter_mut().find(|copy| copy.origin == origin)
    }

    /// Stores a copy and returns the previous copy from the same origin.
    pub(super) fn put_copy(&mut self, id: &RegistId, copy: InstanceCopy) -> Option<InstanceCopy> {
        if let Some(existing) = self.copy_mut(id, copy.origin) {
            return Some(std::mem::replace(existing, copy));
        }
        self.has_had_instances = true;
        self.publishers.entry(id.clone()).or_default().push(copy);
        None
    }

    pub(super) fn remove_copy(&mut self, id: &RegistId, origin: OriginId) -> Option<InstanceCopy> {
        let copies = self.publishers.get_mut(id)?;
        let index = copies.iter().position(|copy| copy.origin == origin)?;
        let removed = copies.remove(index);
        if copies.is_empty() {
            self.publishers.remove(id);
        }
        Some(removed)
    }

    /// Returns a connection's subscribers of this service.
    pub(super) fn subscribers_of(
        &self,
        connection: ConnectionId,
    ) -> impl Iterator<Item = (&RegistId, &Subscriber)> {
        let entries = self.subscribers.range((connection, RegistId::FIRST)..);
        entries
            .take_while(move |((owner, _), _)| *owner == connection)
            .map(|((_, id), subscriber)| (id, subscriber))
    }

    /// Returns a connection's watchers of this service's setting.
    pub(super) fn watchers_of(&self, connection: ConnectionId) -> impl Iterator<Item = &RegistId> {
        let entries = self.watchers.range((connection, RegistId::FIRST)..);
        entries
            .take_while(move |(owner, _)| *owner == connection)
            .map(|(_, id)| id)
    }

    pub(super) fn has_lists(&self) -> bool {
        !self.lists.is_empty()
    }

    /// Estimates the memory of the cached lists, counting each instance once decoded and once
    /// encoded.
    pub(super) fn list_bytes(&self) -> usize {
        let bytes = |copy: &InstanceCopy| 2 * copy.data.bytes().len() + 64;
        256 + self
            .visible_instances()
            .map(|(_, copy)| bytes(copy))
            .sum::<usize>()
    }

    /// Returns whether the service has no publishers, subscribers or watchers.
    pub(super) fn is_unused(&self) -> bool {
        self.publishers.is_empty() && self.subscribers.is_empty() && self.watchers.is_empty()
    }

    /// Removes a connection's subscriber or watcher.
    pub(super) fn remove_subscriber(&mut self, connection: ConnectionId, id: RegistId) {
        let entry = (connection, id);
        self.subscribers.remove(&entry);
        self.watchers.remove(&entry);
    }

    /// Drops the cached lists. They are rebuilt on demand.
    pub(super) fn clear_cached_lists(&mut self) {
        self.lists.clear();
    }

    /// Returns the items of the visible instances, with their edits.
    pub(super) fn list_entries(&self, offline: &BTreeSet<IpAddr>) -> Vec<ListEntry<'_>> {
        let mut entries = Vec::new();
        for (id, copy) in self.visible_instances() {
            entries.extend(copy.data.items().map(|item| ListEntry {
                id,
                cell: &copy.cell,
                data: item.map(|data| self.edits.apply(data, offline)),
            }));
        }
        entries
    }

    /// Returns the instance list for a subscriber with this scope, cell and viewpoint. It omits the
    /// instances that must not receive traffic.
    pub(super) fn instance_list(
        &mut self,
        (scope, cell): (Scope, &Arc<str>),
        (routing, viewpoint): (&Routing, &Viewpoint),
        offline: &BTreeSet<IpAddr>,
    ) -> Arc<InstanceList> {
        let key = (
            (scope == Scope::Zone).then(|| cell.clone()),
            viewpoint.clone(),
        );
        if let Some(list) = self.lists.get(&key) {
            return list.clone();
        }

        // A cell stays in the list even if none of its instances is available.
        let is_in_scope = |other: &str| scope != Scope::Zone || other == &**cell;
        let mut zones = Zones::new();
        let mut bytes = 256;
        for (_, copy) in self
            .visible_instances()
            .filter(|(_, copy)| is_in_scope(&copy.cell))
        {
            bytes += copy.data.bytes().len() + 16;
            if !zones.contains_key(&*copy.cell) {
                zones.insert(copy.cell.to_string(), Vec::new());
            }
        }

        let mut entries = self.list_entries(offline);
        entries
            .retain(|it| is_in_scope(it.cell) && it.data.as_deref().is_none_or(edit::is_available));
        apply_routing(routing, self, viewpoint, &mut entries);
        for ListEntry { cell, data, .. } in entries {
            if let Some(zone) = zones.get_mut(cell) {
                zone.push(DataBox { data });
            }
        }

        let mut list = InstanceList::new(zones);
        list.bytes = bytes;
        let list = Arc::new(list);
        self.lists.insert(key, list.clone());
        list
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ServiceId(pub(super) u32);

/// All services, indexed by `ServiceId`. The ID of a removed service is reused.
#[derive(Debug, Default)]
pub(super) struct Services {
    entries: Vec<Option<Service>>,
    free_ids: Vec<ServiceId>,
}

impl Services {
    pub(super) fn ids(&self) -> impl Iterator<Item = ServiceId> + use<> {
        let ids = (0..self.entries.len()).filter_map(|index| self.id_at(index));
        Vec::from_iter(ids.filter(|id| self.contains(*id))).into_iter()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Service> + Clone {
        self.entries.iter().flatten()
    }

    /// Returns the ID at an index, even if its service has been removed.
    pub(super) fn id_at(&self, index: usize) -> Option<ServiceId> {
        let id = u32::try_from(index).ok()?;
        (index < self.entries.len()).then_some(ServiceId(id))
    }

    pub(super) fn contains(&self, id: ServiceId) -> bool {
        self.entries[id.0 as usize].is_some()
    }

    pub(super) fn add(&mut self, service: Service) -> ServiceId {
        if let Some(id) = self.free_ids.pop() {
            self.entries[id.0 as usize] = Some(service);
            return id;
        }

        self.entries.push(Some(service));
        ServiceId(u32::try_from(self.entries.len() - 1).unwrap_or(u32::MAX))
    }

    pub(super) fn remove(&mut self, id: ServiceId) -> Service {
        let Some(service) = self.entries[id.0 as usize].take() else {
            unreachable!("{id:?} has already been removed");
        };
        self.free_ids.push(id);
        service
    }
}

impl Index<ServiceId> for Services {
    type Output = Service;

    fn index(&self, id: ServiceId) -> &Service {
        let Some(service) = &self.entries[id.0 as usize] else {
            unreachable!("{id:?} was removed while it was referenced");
        };
        service
    }
}

impl IndexMut<ServiceId> for Services {
    fn index_mut(&mut self, id: ServiceId) -> &mut Service {
        let Some(service) = &mut self.entries[id.0 as usize] else {
            unreachable!("{id:?} was removed while it was referenced");
        };
        service
    }
}

/// Coalescing window for pushes. The first change is pushed immediately, and changes that follow
/// closely are combined.
#[derive(Debug, Default)]
pub(super) struct CoalescingWindow {
    /// End of the current window. Earlier changes wait until then.
    until: Duration,
    width: Duration,
    /// Whether a change is waiting for the window to end.
    pub(super) waiting: bool,
}

impl CoalescingWindow {
    /// Records a change. Returns the time of the delayed push if this is the first change to wait
    /// in the window.
    pub(super) fn record_change(&mut self, now: Duration, config: &Config) -> Option<Duration> {
        if now >= self.until {
            let quiet = now - self.until > config.window_max;
            self.width = if quiet { config.window_min } else { self.width };
            self.restart(now, config);
            return None;
        }
        (!std::mem::replace(&mut self.waiting, true)).then_some(self.until)
    }

    /// Ends a window that had waiting changes and doubles its width, so that a frequently changing
    /// service is pushed less often.
    pub(super) fn end_and_widen(&mut self, now: Duration, config: &Config) {
        self.waiting = false;
        self.width = (self.width * 2).min(config.window_max);
        self.restart(now, config);
    }

    fn restart(&mut self, now: Duration, config: &Config) {
        self.width = self.width.max(config.window_min);
        self.until = now + self.width;
    }
}

/// The shrink guard. It retains instances that vanish in large numbers without unregistering,
/// because a dead instance in a list is less harmful than a list without the live ones.
#[derive(Debug, Default)]
pub(super) struct ShrinkGuard {
    /// Time and count of each recent loss of instances.
    vanished: VecDeque<(Duration, usize)>,
    /// Time until which the guard retains instances. `None` if it is inactive.
    pub(super) until: Option<Duration>,
}

impl ShrinkGuard {
    /// Records that `vanishing` of `listed` instances are lost. Returns whether they must be
    /// retained, and activates the guard if so.
    pub(super) fn record_loss(
        &mut self,
        vanishing: usize,
        listed: usize,
        now: Duration,
        config: &Config,
    ) -> bool {
        if self.until.is_some() {
            return true;
        }

        let window_start = now.saturating_sub(config.guard_window);
        self.vanished
            .retain(|(vanished_at, _)| *vanished_at >= window_start);
        let earlier: usize = self.vanished.iter().map(|(_, count)| count).sum();
        let lost_total = earlier + vanishing;
        let listed_before = earlier + listed;

        if lost_total >= config.guard_instances_min && lost_total * 2 > listed_before {
            self.until = Some(now + config.guard_max);
            return true;
        }

        self.vanished.push_back((now, vanishing));
        false
    }

    /// Deactivates the guard and clears its history.
    pub(super) fn release(&mut self) {
        *self = Self::default();
    }
}
