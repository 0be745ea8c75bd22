//! The registry state: all services and client connections of a node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_rollout::Routing;
use diwan_wire_registry::Version;
use foldhash::quality::FixedState;
use hashbrown::HashMap;

use super::boundary::{
    Config, JournalChange, Now, OutgoingPush, Publication, Rejection, Setting, StartState,
    Subscription,
};
use super::connection::{Connection, ConnectionId, PushId};
use super::control::Controls;
use super::history::PushHistory;
use super::ids::{RegistId, ServiceName};
use super::instance::{Edition, InstanceCopy, InstanceData, Owner};
use super::nodes::PeerState;
use super::origin::{OWN, OriginId, Origins, SLOTS};
use super::own_changes::OwnChanges;
use super::ref_time::RefTimeUnit;
use super::service::{Service, ServiceId, Services, Subscriber};
use super::start::StartupState;
use super::sweep::SweepSchedule;
use super::view::Counters;

/// A scheduled check. It may be obsolete by the time it fires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// A service's coalescing window ends.
    Window(ServiceId),
    /// The grace period of a service's disconnected instances ends.
    Grace(ServiceId),
    /// A service's shrink guard ends.
    Guard(ServiceId),
    /// The acknowledgement timeout of a push expires.
    Ack(ConnectionId, PushId),
    /// A service's tombstones of unregistered instances expire.
    Withdrawn(ServiceId),
    /// Periodic maintenance of the other nodes is due.
    Nodes,
}

/// Maximum number of interned cell names. Further names are allocated per registration.
const CELLS_MAX: usize = 1_000;

/// The complete in-memory state of a registry node.
pub struct Registry {
    pub(super) config: Config,
    pub(super) names: HashMap<Arc<ServiceName>, ServiceId, FixedState>,
    pub(super) services: Services,
    pub(super) sweep: SweepSchedule,
    /// Services by slot.
    pub(super) slots: Vec<Vec<ServiceId>>,
    cells: BTreeSet<Arc<str>>,
    pub(super) connections: BTreeMap<ConnectionId, Connection>,
    pub(super) timers: BinaryHeap<Reverse<(Duration, Timer)>>,
    /// Services that changed in this turn and can be pushed immediately.
    pub(super) changed: BTreeSet<ServiceId>,
    pub(super) outgoing: Vec<OutgoingPush>,
    /// Services with cached instance lists, oldest first, each with the approximate size of its
    /// lists in bytes.
    pub(super) cached_lists: VecDeque<(ServiceId, usize)>,
    pub(super) cached_list_bytes: usize,
    /// Total size of the pushes in flight, in bytes.
    pub(super) inflight_bytes: usize,
    pub(super) stalled: BTreeSet<ConnectionId>,
    /// Highest version issued by this node or seen from another.
    pub(super) version: Version,
    pub(super) ref_time_unit: RefTimeUnit,
    pub(super) next_push: u32,
    pub(super) origins: Origins,
    pub(super) own_changes: OwnChanges,
    pub(super) nodes: BTreeMap<Arc<str>, PeerState>,
    /// Startup state. `None` once the node pushes instance lists.
    pub(super) starting: Option<StartupState>,
    pub(super) serving_since: Duration,
    pub(super) ticking: bool,
    /// Address at which clients connect to this node.
    pub(super) address: String,
    /// Whether the set of serving nodes' addresses has changed since it was last read.
    pub(super) addresses_changed: bool,
    /// The nodes whose addresses clients receive, or `None` for all nodes.
    pub(super) advertised_nodes: Option<Vec<String>>,
    /// Number of malformed node messages, message parts and control settings.
    pub(super) malformed: u64,
    pub(super) controls: Controls,
    pub(super) routing: Arc<Routing>,
    pub(super) counters: Counters,
    pub(super) history: PushHistory,
    /// Instances that changed since they were last journaled. `None` if journaling is off.
    pub(super) unwritten: Option<BTreeSet<(ServiceId, RegistId)>>,
}

impl Registry {
    /// Creates an empty standalone registry.
    pub fn new(config: Config) -> Self {
        Self {
            names: HashMap::with_hasher(FixedState::with_seed(config.seed)),
            own_changes: OwnChanges::new(config.changes_max),
            config,
            services: Services::default(),
            sweep: SweepSchedule::default(),
            slots: vec![Vec::new(); SLOTS],
            cells: BTreeSet::new(),
            connections: BTreeMap::new(),
            timers: BinaryHeap::new(),
            changed: BTreeSet::new(),
            outgoing: Vec::new(),
            cached_lists: VecDeque::new(),
            cached_list_bytes: 0,
            inflight_bytes: 0,
            stalled: BTreeSet::new(),
            version: Version::NO_DATUM,
            ref_time_unit: RefTimeUnit::default(),
            next_push: 1,
            origins: Origins::new("", 0),
            nodes: BTreeMap::new(),
            starting: None,
            serving_since: Duration::ZERO,
            ticking: false,
            address: String::new(),
            addresses_changed: false,
            advertised_nodes: None,
            malformed: 0,
            controls: Controls::default(),
            routing: Arc::default(),
            counters: Counters::default(),
            history: PushHistory::default(),
            unwritten: None,
        }
    }

    /// Creates a registry that joins other nodes or recovers from a journal. It pushes nothing
    /// until it has synchronised with the other nodes.
    pub fn start(config: Config, start: StartState, now: Now) -> Self {
        let mut registry = Self::new(config);
        registry.origins = Origins::new(&start.node, start.epoch);
        registry.address = start.address;
        registry.ref_time_unit = start.ref_time_unit;

        // Skip one second of versions, because the journal records the version at most once per
        // second.
        let issued_ms = u64::try_from(start.version.unix_ms()).unwrap_or(0);
        registry.version = Version::from_unix_ms(issued_ms + 1_000).max(Version::NO_DATUM);

        registry.starting = Some(StartupState {
            since: now.monotonic,
            recovered: start.recovered,
        });
        registry.set_nodes(start.nodes, now);
        registry
    }

    /// Returns the highest version issued or seen. Persist it, so that a later incarnation does not
    /// issue a lower one.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Enables change tracking for [`Registry::take_journal_changes`].
    pub fn enable_journaling(&mut self) {
        self.unwritten.get_or_insert_default();
    }

    /// Takes the instances that changed since the last call, each with its current state.
    pub fn take_journal_changes(&mut self) -> Vec<JournalChange> {
        let Some(unwritten) = &mut self.unwritten else {
            return Vec::new();
        };
        let changes = std::mem::take(unwritten).into_iter();
        changes
            .map(|(service, id)| self.journal_change(service, &id))
            .collect()
    }

    fn journal_change(&self, service: ServiceId, id: &RegistId) -> JournalChange {
        let service = &self.services[service];
        JournalChange {
            service: service.name.clone(),
            id: id.clone(),
            instance: service.visible_copy(id).map(InstanceCopy::to_wire),
        }
    }

    /// Returns all instances of the service at index `index`, or `None` after the last
    /// index. This lets a caller build a full snapshot one service at a time.
    pub fn service_snapshot(&self, index: usize) -> Option<Vec<JournalChange>> {
        let service = self.services.id_at(index)?;
        if !self.services.contains(service) {
            return Some(Vec::new());
        }

        let instances = self.services[service].visible_instances();
        Some(
            instances
                .map(|(id, _)| self.journal_change(service, id))
                .collect(),
        )
    }

    /// Registers a new client connection.
    pub fn add_connection(&mut self, connection: ConnectionId) {
        self.connections.entry(connection).or_default();
    }

    /// Handles a closed connection. Its instances are kept for the grace period.
    pub fn handle_disconnect(&mut self, connection: ConnectionId, now: Now) {
        let Some(client) = self.connections.remove(&connection) else {
            return;
        };

        self.inflight_bytes -= client
            .inflight
            .values()
            .map(|push| push.bytes)
            .sum::<usize>();
        self.stalled.remove(&connection);

        let until = now.monotonic + self.config.grace;
        let mut services = BTreeSet::new();
        for (service, id) in client.publishers {
            // The instance may have been registered again over another connection.
            if let Some(own_copy) = self.services[service].copy_mut(&id, OWN)
                && own_copy.owner == Owner::Connection(connection)
            {
                own_copy.owner = Owner::Grace(until);
                services.insert(service);
            }
        }

        for (service, id) in client.subscribers {
            self.services[service].remove_subscriber(connection, id);
        }

        for service in services {
            self.set_timer(until, Timer::Grace(service));
        }
        self.resume_stalled_connections(now);
    }

    /// Registers or updates an instance. Repeating a registration is harmless.
    ///
    /// # Errors
    ///
    /// The data is too large, or the connection is closed or has too many registrations. The client
    /// should not retry.
    pub fn publish(
        &mut self,
        connection: ConnectionId,
        publication: Publication,
        now: Now,
    ) -> Result<(), Rejection> {
        let bytes: usize = publication
            .data
            .iter()
            .flat_map(|item| &item.data)
            .map(String::len)
            .sum();
        let limit = self.config.data_bytes_max;
        if bytes > limit {
            return Err(Rejection::TooLarge { bytes, limit });
        }

        // An operator's restriction drops the publication, but the client still gets a success
        // response.
        if !self.accepts_publications_from(connection)
            || self.is_silenced(&publication.service, connection)
        {
            return Ok(());
        }

        let service = self.find_or_add_service(&publication.service);
        let id = publication.id.clone();
        self.add_registration(connection, (service, id.clone()), |local| {
            &mut local.publishers
        })?;

        let copy = self.build_own_copy(&publication, Owner::Connection(connection));
        let service_state = &mut self.services[service];
        let tombstone = service_state.withdrawn.get(&id);
        if tombstone.is_some_and(|(tombstone, _)| *tombstone >= copy.edition) {
            // The client has restarted its version counter, so the tombstone no longer applies.
            service_state.withdrawn.remove(&id);
        }

        if let Some(stored) = service_state.copy_mut(&id, OWN) {
            let is_late = stored.edition > copy.edition;
            let is_duplicate = stored.edition == copy.edition
                && !stored.provisional
                && stored.has_same_content(&copy);
            if is_late || is_duplicate {
                // Keep the stored data and update only the owner.
                stored.owner = copy.owner;
                return Ok(());
            }
        }

        self.put_copy(service, &id, copy, now);
        self.update_viewpoint(connection, now);
        Ok(())
    }

    /// Unregisters an instance. `edition` is the client's version counter and timestamp at that
    /// time.
    pub fn unpublish(
        &mut self,
        connection: ConnectionId,
        service: &ServiceName,
        id: &RegistId,
        edition: (i64, i64),
        now: Now,
    ) {
        let Some(&service) = self.names.get(service) else {
            return;
        };

        if let Some(local) = self.connections.get_mut(&connection) {
            local.publishers.remove(&(service, id.clone()));
        }

        let local = self.services[service].copy(id, OWN);
        let edition = local.map_or(edition, |local| local.edition.max(edition));
        self.withdraw_with_tombstone(OWN, service, id, edition, now);
    }

    /// Subscribes to a service and pushes its current instances.
    ///
    /// # Errors
    ///
    /// The connection is closed or has too many registrations. The client should not retry.
    pub fn subscribe(
        &mut self,
        connection: ConnectionId,
        subscription: Subscription,
        now: Now,
    ) -> Result<(), Rejection> {
        let cell = self.intern_cell(&subscription.cell);
        if let Some(client) = self.connections.get_mut(&connection) {
            client.cell = Some(cell.clone());
        }
        self.update_viewpoint(connection, now);

        let service = self.find_or_add_service(&subscription.service);
        let entry = (service, subscription.id.clone());
        self.add_registration(connection, entry, |client| &mut client.subscribers)?;

        let subscriber = Subscriber {
            scope: subscription.scope,
            cell,
        };

        let version = self.next_version(now);
        let service_state = &mut self.services[service];
        // Issue a new version. A client accepts only a newer version than it has, and it may have
        // come from another node.
        service_state.version = version;
        let entry = (connection, subscription.id);
        service_state.subscribers.insert(entry, subscriber);

        self.queue_push(connection, service);
        self.send_pending_pushes(connection, now);
        Ok(())
    }

    /// Starts watching a setting and pushes its current value.
    ///
    /// # Errors
    ///
    /// The connection is closed or has too many registrations. The client should not retry.
    pub fn watch_setting(
        &mut self,
        connection: ConnectionId,
        name: ServiceName,
        id: RegistId,
        now: Now,
    ) -> Result<(), Rejection> {
        let service = self.find_or_add_service(&name);
        let entry = (service, id.clone());
        self.add_registration(connection, entry, |client| &mut client.subscribers)?;

        self.services[service].watchers.insert((connection, id));
        self.queue_push(connection, service);
        self.send_pending_pushes(connection, now);
        Ok(())
    }

    /// Updates a setting and schedules a push to its watchers.
    pub fn update_setting(&mut self, name: ServiceName, setting: Setting) {
        self.controls.queue_setting(&name, &setting);
        let service = self.find_or_add_service(&name);
        self.services[service].setting = setting;
        self.changed.insert(service);
    }

    /// Removes a subscriber or a watcher of a setting.
    pub fn unsubscribe(&mut self, connection: ConnectionId, service: &ServiceName, id: &RegistId) {
        let Some(&service) = self.names.get(service) else {
            return;
        };
        if let Some(client) = self.connections.get_mut(&connection) {
            client.subscribers.remove(&(service, id.clone()));
        }
        self.services[service].remove_subscriber(connection, id.clone());
    }

    /// Applies changed controls, removes unused services and fires the timers that are due.
    pub fn advance(&mut self, now: Now) {
        self.apply_pending_controls(now);
        self.sweep_services_if_due();

        while let Some(Reverse((deadline, timer))) = self.timers.peek() {
            if *deadline > now.monotonic {
                break;
            }

            let timer = timer.clone();
            self.timers.pop();
            match timer {
                Timer::Window(service) => {
                    let config = &self.config;
                    self.services[service]
                        .window
                        .end_and_widen(now.monotonic, config);
                    self.changed.insert(service);
                }
                Timer::Grace(service) => self.handle_grace_end(service, now),
                Timer::Guard(service) => {
                    let guard = &self.services[service].guard;
                    if guard.until.is_some_and(|until| until <= now.monotonic) {
                        self.end_guard(service, now);
                    }
                }
                Timer::Ack(connection, push) => self.handle_ack_timeout(connection, push, now),
                Timer::Withdrawn(service) => {
                    let service_state = &mut self.services[service];
                    service_state
                        .withdrawn
                        .retain(|_, (_, until)| *until > now.monotonic);
                }
                Timer::Nodes => {
                    self.ticking = false;
                    self.tick_nodes(now);
                }
            }
        }
    }

    /// Returns the time at which [`Registry::advance`] must next be called.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.timers.peek().map(|Reverse((deadline, _))| *deadline)
    }

    pub(super) fn find_or_add_service(&mut self, name: &ServiceName) -> ServiceId {
        if let Some(&id) = self.names.get(name) {
            return id;
        }
        let service = Service::new(name.clone());
        let name = service.name.clone();
        let slot = service.slot;
        let id = self.services.add(service);
        self.slots[usize::from(slot)].push(id);
        self.names.insert(name, id);
        id
    }

    /// Adds a registration to its connection, enforcing the per-connection limit. A repeated
    /// registration counts only once.
    fn add_registration(
        &mut self,
        connection: ConnectionId,
        entry: (ServiceId, RegistId),
        select_set: fn(&mut Connection) -> &mut BTreeSet<(ServiceId, RegistId)>,
    ) -> Result<(), Rejection> {
        let client = self
            .connections
            .get_mut(&connection)
            .ok_or(Rejection::NoConnection)?;

        let limit = self.config.registrations_max;
        if client.registration_count() >= limit && !select_set(client).contains(&entry) {
            return Err(Rejection::TooMany { limit });
        }

        select_set(client).insert(entry);
        Ok(())
    }

    /// Issues a version that is higher than all earlier ones and at least the current wall time.
    pub(super) fn next_version(&mut self, now: Now) -> Version {
        self.version = self
            .version
            .next()
            .max(Version::from_unix_ms(self.version_ms(now)));
        self.version
    }

    /// Gives a service a new version after its visible instances changed, and schedules a push.
    pub(super) fn notify_service_changed(&mut self, service: ServiceId, now: Now) {
        let version = self.next_version(now);
        let changed = &mut self.services[service];
        changed.record_change(version);

        if self.changed.contains(&service) {
            // A push is already scheduled for the end of this turn.
            return;
        }

        match changed.window.record_change(now.monotonic, &self.config) {
            Some(until) => self.timers.push(Reverse((until, Timer::Window(service)))),
            None if changed.window.waiting => {}
            None => drop(self.changed.insert(service)),
        }
    }

    /// Interns a cell name. There are few cells, so their instances share one allocation.
    pub(super) fn intern_cell(&mut self, name: &str) -> Arc<str> {
        if let Some(cell) = self.cells.get(name) {
            return cell.clone();
        }
        let cell: Arc<str> = name.into();
        if self.cells.len() < CELLS_MAX {
            self.cells.insert(cell.clone());
        }
        cell
    }

    pub(super) fn set_timer(&mut self, deadline: Duration, timer: Timer) {
        self.timers.push(Reverse((deadline, timer)));
    }

    /// Builds the local copy of a publication. [`Registry::put_copy`] assigns its sequence number.
    pub(super) fn build_own_copy(
        &mut self,
        publication: &Publication,
        owner: Owner,
    ) -> InstanceCopy {
        let data = publication.data.iter().map(|item| item.data.as_deref());
        InstanceCopy {
            origin: OWN,
            number: 0,
            sum: 0,
            data: InstanceData::new(data),
            cell: self.intern_cell(&publication.cell),
            edition: (publication.version, publication.timestamp),
            owner,
            provisional: false,
        }
    }

    /// Stores an origin's copy of an instance and updates the slot's checksum.
    pub(super) fn put_copy(
        &mut self,
        service: ServiceId,
        id: &RegistId,
        mut copy: InstanceCopy,
        now: Now,
    ) {
        copy.sum = copy.checksum(self.services[service].sum, id);
        if copy.origin == OWN {
            copy.number = self.own_changes.record(service, id, None);
        }

        let origin = copy.origin;
        let sum = copy.sum;
        self.update_instance(service, id, now, |registry| {
            let service_state = &mut registry.services[service];
            let before = service_state.put_copy(id, copy);
            let origin_state = registry.origins.get_mut(origin);
            origin_state.add_checksum(service_state.slot, sum);
            if let Some(before) = &before {
                origin_state.subtract_checksum(service_state.slot, before.sum);
            }
        });
    }

    /// Removes an origin's copy of an instance. Returns whether the copy existed.
    pub(super) fn remove_copy(
        &mut self,
        service: ServiceId,
        id: &RegistId,
        origin: OriginId,
        withdrawn: Option<Edition>,
        now: Now,
    ) -> bool {
        let mut existed = false;
        self.update_instance(service, id, now, |registry| {
            let service_state = &mut registry.services[service];
            let removed = service_state.remove_copy(id, origin);
            existed = removed.is_some();
            if let Some(removed) = &removed {
                registry
                    .origins
                    .get_mut(origin)
                    .subtract_checksum(service_state.slot, removed.sum);
            }

            if origin == OWN && (existed || withdrawn.is_some()) {
                registry.own_changes.record(service, id, withdrawn);
            }
        });

        existed
    }

    /// Unregisters an instance and leaves a tombstone, so that older copies that are still being
    /// replicated stay hidden.
    pub(super) fn withdraw_with_tombstone(
        &mut self,
        origin: OriginId,
        service: ServiceId,
        id: &RegistId,
        edition: Edition,
        now: Now,
    ) {
        if self.nodes.is_empty() {
            self.remove_copy(service, id, origin, None, now);
            return;
        }

        self.update_instance(service, id, now, |registry| {
            let until = now.monotonic + 2 * registry.config.lease;
            let withdrawn = &mut registry.services[service].withdrawn;
            withdrawn.insert(id.clone(), (edition, until));
            registry.set_timer(until, Timer::Withdrawn(service));
            registry.remove_copy(service, id, origin, Some(edition), now);

            // Also remove the copies of dead origins. No other node would, and a restarting node
            // would receive them again.
            for stale_origin in registry.stale_origins_with_copy(service, id, edition, now) {
                registry.remove_copy(service, id, stale_origin, None, now);
            }
        });
    }

    /// Runs `update` on an instance. If its visible state changes, journals it and notifies the
    /// subscribers.
    fn update_instance(
        &mut self,
        service: ServiceId,
        id: &RegistId,
        now: Now,
        update: impl FnOnce(&mut Self),
    ) {
        let visible = |registry: &Self| registry.services[service].visible_copy(id).cloned();
        let before = visible(self);
        update(self);
        let after = visible(self);

        let is_same = |is_same: fn(&InstanceCopy, &InstanceCopy) -> bool| match (&before, &after) {
            (None, None) => true,
            (Some(before), Some(after)) => is_same(before, after),
            _ => false,
        };

        if let Some(unwritten) = &mut self.unwritten
            && !is_same(|before, after| before.sum == after.sum)
        {
            unwritten.insert((service, id.clone()));
        }
        if !is_same(|before, after| before.has_same_content(after)) {
            self.notify_service_changed(service, now);
        }
    }
}
