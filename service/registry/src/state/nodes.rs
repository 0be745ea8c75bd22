//! Replication between registry nodes: streaming changes, comparing digests and repairing slots.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_registry::Version;
use diwan_wire_registry::nodes::{
    Digest, Instance, InstanceChange, Name, NodeStatus, NodesMessage, NodesResponse, SlotCopy,
    SlotRequest, Tombstone,
};
use foldhash::quality::FixedState;

use super::boundary::Now;
use super::ids::{RegistId, ServiceName};
use super::instance::{self, Edition, InstanceCopy, InstanceData, Owner};
use super::origin::{OWN, Origin, OriginId};
use super::own_changes::OwnChange;
use super::peer_clock::PeerClock;
use super::ref_time::RefTimeUnit;
use super::registry::{Registry, Timer};
use super::service::ServiceId;

/// Replication state for another node.
#[derive(Debug, Default)]
pub(super) struct PeerState {
    /// Sequence number up to which the node has this node's changes.
    acknowledged_number: u64,
    /// Whether a message to the node is in flight.
    awaiting: bool,
    /// Earliest time of the next message, as a backoff after a failed request.
    not_before: Duration,
    next_beat: Duration,
    next_digests: Duration,
    /// Slots that the node has requested, by origin.
    requested_slots: BTreeSet<(OriginId, u8)>,
    /// Time for which the node had been serving at its last report. The inner `None` means that it
    /// is still starting, and the outer that it is unreachable or unknown.
    pub(super) serving: Option<Option<Duration>>,
    /// Whether the last digest comparison found nothing missing on this node.
    pub(super) synced: bool,
    /// Time by which the node's clock is ahead of this node's, in milliseconds.
    ahead_ms: i64,
    /// Address at which clients connect to the node.
    address: String,
    /// Time up to which the node reports having received the changes of all live nodes.
    reported_caught_up_at: Duration,
    /// Last time at which this node had all of the node's changes. Initially the time at which the
    /// node was added.
    caught_up_at: Duration,
    clock: PeerClock,
}

/// Table of the service names in one message, to which its changes refer by index.
#[derive(Default)]
struct NameTable {
    indexes: HashMap<ServiceId, u32, FixedState>,
    names: Vec<Name>,
}

impl NameTable {
    fn index_of(&mut self, id: ServiceId, name: &ServiceName) -> u32 {
        let next = u32::try_from(self.names.len()).unwrap_or(u32::MAX);
        *self.indexes.entry(id).or_insert_with(|| {
            self.names.push(name.into());
            next
        })
    }
}

/// Replication status of another node, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    pub node: Arc<str>,
    /// Whether the node is reachable and pushes instance lists.
    pub serving: bool,
    /// Whether the last digest comparison found nothing missing on this node.
    pub synced: bool,
    /// Number of this node's changes that the node has not received yet.
    pub behind: u64,
    /// Time by which the node's clock is ahead of this node's, in milliseconds.
    pub ahead_ms: i64,
}

impl Registry {
    /// Replaces the set of cluster members.
    pub fn set_nodes(&mut self, names: impl IntoIterator<Item = String>, now: Now) {
        let own_name = self.origins.get(OWN).node.clone();
        let names: BTreeSet<Arc<str>> = names.into_iter().map(Arc::from).collect();
        self.nodes.retain(|name, _| names.contains(name));
        self.addresses_changed = true;

        for name in names {
            if name != own_name {
                self.nodes.entry(name).or_insert(PeerState {
                    caught_up_at: now.monotonic,
                    ..PeerState::default()
                });
            }
        }

        self.tick_nodes(now);
    }

    /// Limits the other nodes to which clients are sent. The remaining ones still replicate.
    pub fn set_advertised_nodes(&mut self, names: Vec<String>) {
        self.advertised_nodes = Some(names);
        self.addresses_changed = true;
    }

    /// Returns the replication status of the other nodes.
    pub fn nodes(&self) -> Vec<NodeState> {
        let state = |(name, node): (&Arc<str>, &PeerState)| NodeState {
            node: name.clone(),
            serving: node.serving.flatten().is_some(),
            synced: node.synced,
            behind: self.own_changes.latest_number() - node.acknowledged_number,
            ahead_ms: node.ahead_ms,
        };
        self.nodes.iter().map(state).collect()
    }

    /// Returns the client addresses of this node and of the other serving nodes, or `None` if they
    /// have not changed since the last call.
    pub fn take_changed_addresses(&mut self) -> Option<Vec<String>> {
        std::mem::take(&mut self.addresses_changed).then(|| {
            let is_advertised = |name: &str| {
                let advertised = self.advertised_nodes.as_ref();
                advertised.is_none_or(|names| names.iter().any(|other| other == name))
            };
            let others = self
                .nodes
                .iter()
                .filter(|(name, node)| node.serving.flatten().is_some() && is_advertised(name))
                .map(|(_, node)| node.address.clone());

            let mut addresses = vec![self.address.clone()];
            for address in others {
                if !addresses.contains(&address) {
                    addresses.push(address);
                }
            }

            addresses
        })
    }

    /// Returns whether this node pushes instance lists. It starts to do so after it has
    /// synchronised with the live nodes.
    pub fn is_serving(&self) -> bool {
        self.starting.is_none()
    }

    fn status_header(&self, now: Now) -> NodeStatus {
        let elapsed = |since: Duration| {
            let elapsed = now.monotonic.saturating_sub(since);
            u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
        };

        NodeStatus {
            life: Some(self.origins.get(OWN).incarnation()),
            serving_ms: self.is_serving().then(|| elapsed(self.serving_since)),
            unix_ms: now.unix_ms,
            version: self.version.0,
            address: self.address.clone(),
            heard_ms: elapsed(self.all_caught_up_at(now)),
            monotonic_ms: Some(elapsed(Duration::ZERO)),
            has_millis_ref_time: self.ref_time_unit == RefTimeUnit::Millis,
        }
    }

    /// Returns the messages that are due for other nodes. Call this after every turn.
    ///
    /// At most one message per node is in flight. Complete it with
    /// [`Registry::handle_node_response`] or [`Registry::handle_request_failure`].
    pub fn due_node_messages(&mut self, now: Now) -> Vec<(Arc<str>, NodesMessage)> {
        let status = self.status_header(now);
        let mut nodes = std::mem::take(&mut self.nodes);
        let mut messages = Vec::new();
        for (name, node) in &mut nodes {
            let due = node.acknowledged_number < self.own_changes.latest_number()
                || !node.requested_slots.is_empty()
                || node.next_beat <= now.monotonic;
            if due && !node.awaiting && node.not_before <= now.monotonic {
                node.awaiting = true;
                node.clock.request_sent(now.monotonic);
                messages.push((name.clone(), self.build_message(node, &status, now)));
            }
        }

        self.nodes = nodes;
        messages
    }

    /// Builds the next replication message for a node, within the size limit: first this node's
    /// changes, then the slots that it has requested, and finally digests if they are due.
    fn build_message(&self, node: &mut PeerState, status: &NodeStatus, now: Now) -> NodesMessage {
        let mut names = NameTable::default();
        let mut byte_budget = self.config.message_bytes;

        // A node that lags beyond the kept changes receives all of this node's slots instead.
        let (changes, up_to) = match self.own_changes.changes_after(node.acknowledged_number) {
            Some(after) => self.collect_changes(after, &mut byte_budget, &mut names),
            None => {
                if node
                    .requested_slots
                    .iter()
                    .all(|(origin, _)| *origin != OWN)
                {
                    node.requested_slots
                        .extend((0..=u8::MAX).map(|slot| (OWN, slot)));
                }
                (Vec::new(), node.acknowledged_number)
            }
        };

        let mut slots = Vec::new();
        while byte_budget > 0
            && let Some((origin, slot)) = node.requested_slots.pop_first()
        {
            slots.push(self.encode_slot(origin, slot, &mut byte_budget, &mut names));
            if node.requested_slots.is_empty() {
                // Send digests now, so that the node can verify that the repair is complete.
                node.next_digests = now.monotonic;
            }
        }

        // Digests would only report known differences while the node still has data to receive.
        let is_complete =
            up_to == self.own_changes.latest_number() && node.requested_slots.is_empty();
        let mut digests = Vec::new();
        if is_complete && node.next_digests <= now.monotonic {
            node.next_digests = now.monotonic + self.config.digest_interval;
            digests = self.digests(now);
        }

        node.next_beat = now.monotonic + self.config.heartbeat_interval;
        NodesMessage {
            standing: Some(status.clone()),
            after: node.acknowledged_number,
            up_to,
            more: up_to < self.own_changes.latest_number(),
            names: names.names,
            changes,
            slots,
            digests,
        }
    }

    /// Collects the changes that fit into the byte budget `byte_budget`. Also returns the sequence
    /// number up to which the collected changes are complete.
    fn collect_changes<'a>(
        &self,
        changes: impl Iterator<Item = &'a OwnChange>,
        byte_budget: &mut usize,
        names: &mut NameTable,
    ) -> (Vec<InstanceChange>, u64) {
        let mut collected = Vec::new();
        for own_change in changes {
            if *byte_budget == 0 {
                return (collected, own_change.number - 1);
            }

            let service_state = &self.services[own_change.service];
            let copy = service_state.copy(&own_change.id, OWN);
            // Skip an instance that changed again. Its later change is sent instead.
            if copy.is_some_and(|copy| copy.number > own_change.number) {
                continue;
            }

            let name = names.index_of(own_change.service, &service_state.name);
            collected.push(match copy.filter(|copy| copy.number == own_change.number) {
                Some(copy) => encode_change(name, &own_change.id, copy, byte_budget),
                None => InstanceChange {
                    number: own_change.number,
                    name,
                    id: own_change.id.to_string(),
                    instance: None,
                    withdrawn: own_change
                        .withdrawn
                        .map(|(version, timestamp)| Tombstone { version, timestamp }),
                },
            });
            *byte_budget = byte_budget.saturating_sub(CHANGE_BYTES);
        }

        (collected, self.own_changes.latest_number())
    }

    fn encode_slot(
        &self,
        origin: OriginId,
        slot: u8,
        byte_budget: &mut usize,
        names: &mut NameTable,
    ) -> SlotCopy {
        let mut instances = Vec::new();
        for service in &self.slots[usize::from(slot)] {
            let service_state = &self.services[*service];
            for (id, copies) in &service_state.publishers {
                if let Some(copy) = instance::copy_of_origin(copies, origin) {
                    let name = names.index_of(*service, &service_state.name);
                    instances.push(encode_change(name, id, copy, byte_budget));
                    *byte_budget = byte_budget.saturating_sub(CHANGE_BYTES);
                }
            }
        }

        SlotCopy {
            origin: Some(self.origins.get(origin).incarnation()),
            slot: u32::from(slot),
            number: self.complete_up_to(origin, slot),
            instances,
        }
    }

    /// Returns the sequence number up to which this node has all of an origin's changes in a slot.
    fn complete_up_to(&self, origin: OriginId, slot: u8) -> u64 {
        match origin {
            OWN => self.own_changes.latest_number(),
            _ => self.origins.get(origin).complete_up_to(slot),
        }
    }

    fn digests(&self, now: Now) -> Vec<Digest> {
        let digest = |(id, origin): (OriginId, &Origin)| {
            let age = match id {
                OWN => Duration::ZERO,
                _ => now.monotonic.saturating_sub(origin.last_contact),
            };
            Digest {
                origin: Some(origin.incarnation()),
                age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
                numbers: (0..=u8::MAX)
                    .map(|slot| self.complete_up_to(id, slot))
                    .collect(),
                sums: origin.sums.to_vec(),
            }
        };

        let unexpired = self.origins.iter().filter(|(_, origin)| !origin.expired);
        unexpired.map(digest).collect()
    }

    /// Returns the last time at which this node had all changes of all live nodes. A node that is
    /// unresponsive for longer than the lease is considered dead.
    fn all_caught_up_at(&self, now: Now) -> Duration {
        let times = self.live_nodes(now).map(|node| node.caught_up_at);
        times.min().unwrap_or(now.monotonic)
    }

    fn live_nodes(&self, now: Now) -> impl Iterator<Item = &PeerState> {
        let dead = now.monotonic.checked_sub(self.config.lease);
        let is_live = move |node: &&PeerState| dead.is_none_or(|dead| node.caught_up_at > dead);
        self.nodes.values().filter(is_live)
    }

    /// Returns whether this node and all live nodes have received every change that any node had at
    /// the time `time`.
    pub(super) fn is_known_to_all(&self, time: Duration, now: Now) -> bool {
        let mut live_nodes = self.live_nodes(now);
        // A node that has restarted since then may have had changes that it never sent.
        let is_superseded =
            |origin: &Origin| !origin.expired && self.origins.is_superseded(&origin.incarnation());
        let has_no_contact_since = |origin: &Origin| {
            origin
                .last_direct_contact
                .is_none_or(|met_at| met_at < time)
        };
        let mut origins = self.origins.iter();
        live_nodes.all(|node| node.caught_up_at >= time && node.reported_caught_up_at >= time)
            && !origins.any(|(_, origin)| is_superseded(origin) && has_no_contact_since(origin))
    }

    /// Returns the unresponsive or restarted origins that have a copy of an instance at `edition`
    /// or older.
    pub(super) fn stale_origins_with_copy(
        &self,
        service: ServiceId,
        id: &RegistId,
        edition: Edition,
        now: Now,
    ) -> Vec<OriginId> {
        let recently = now
            .monotonic
            .saturating_sub(4 * self.config.heartbeat_interval);
        let is_stale = |id: OriginId| {
            let origin = self.origins.get(id);
            let is_unresponsive = origin
                .last_direct_contact
                .is_none_or(|met_at| met_at < recently);
            id != OWN && (is_unresponsive || self.origins.is_superseded(&origin.incarnation()))
        };

        let copies = self.services[service]
            .publishers
            .get(id)
            .into_iter()
            .flatten();
        let old = copies.filter(|copy| copy.edition <= edition && is_stale(copy.origin));
        old.map(|copy| copy.origin).collect()
    }

    /// Records that a request to a node failed, and delays the next one.
    pub fn handle_request_failure(&mut self, node: &str, now: Now) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.awaiting = false;
            node.not_before = now.monotonic + self.config.heartbeat_interval;
            self.addresses_changed |= node.serving.take().is_some();
        }
    }

    /// Processes a node's response to a replication message.
    pub fn handle_node_response(&mut self, node: &str, response: NodesResponse, now: Now) {
        let status = response.standing.unwrap_or_default();
        if let Some(node) = self.nodes.get_mut(node) {
            node.clock.response_received(&status);
        }
        self.update_peer_status(node, &status, now);

        let mut requested_slots = BTreeSet::new();
        for wanted in &response.wanted {
            let origin = wanted.origin.as_ref();
            let Some(origin) = origin.and_then(|origin| self.origins.find(origin)) else {
                continue;
            };
            let slots = wanted.slots.iter();
            requested_slots
                .extend(slots.filter_map(|slot| Some((origin, u8::try_from(*slot).ok()?))));
        }

        let highest = self.own_changes.latest_number();
        if let Some(node) = self.nodes.get_mut(node) {
            node.awaiting = false;
            node.acknowledged_number = response.known.min(highest);
            node.requested_slots.extend(requested_slots);
        }

        self.try_complete_startup(now);
    }

    /// Updates a node's status from the header of its message or response. Returns the time at
    /// which the header was written, if it is known.
    fn update_peer_status(
        &mut self,
        node: &str,
        status: &NodeStatus,
        now: Now,
    ) -> Option<Duration> {
        self.version = self.version.max(Version(status.version));
        if !status.has_millis_ref_time {
            self.ref_time_unit = RefTimeUnit::Versions;
        }

        let node = self.nodes.get_mut(node)?;
        let serving = status.serving_ms.map(Duration::from_millis);
        let was_serving = node.serving.flatten().is_some();
        self.addresses_changed |=
            was_serving != serving.is_some() || node.address != status.address;
        node.serving = Some(serving);
        node.address.clone_from(&status.address);

        let caught_up_age = Duration::from_millis(status.heard_ms);
        let written = node.clock.written_at(status, now.monotonic);
        node.reported_caught_up_at = written.unwrap_or_default().saturating_sub(caught_up_age);

        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        node.ahead_ms = signed(status.unix_ms) - signed(now.unix_ms);
        written
    }

    /// Returns the wall time from which versions are derived. It follows the clock that is furthest
    /// ahead, so that a client that switches nodes still accepts pushes.
    pub(super) fn version_ms(&self, now: Now) -> u64 {
        let ahead = self.nodes.values().map(|node| node.ahead_ms).max();
        now.unix_ms.saturating_add_signed(ahead.unwrap_or(0).max(0))
    }

    /// Processes a replication message from another node and returns the response.
    pub fn handle_node_message(&mut self, message: NodesMessage, now: Now) -> NodesResponse {
        let mut response = NodesResponse {
            standing: Some(self.status_header(now)),
            known: 0,
            wanted: Vec::new(),
        };

        let own_name = self.origins.get(OWN).node.clone();
        let status = message.standing.unwrap_or_default();
        let Some(sender) = status
            .life
            .as_ref()
            .filter(|sender| *sender.node != *own_name)
        else {
            self.malformed += 1;
            return response;
        };
        if self.origins.is_superseded(sender) {
            // Ignore a delayed message from an earlier incarnation of the node.
            return response;
        }

        // The message proves that its sender is alive. If its instances had expired, replication
        // from it starts over.
        let written_at = self.update_peer_status(&sender.node, &status, now);
        let forget_before = now.monotonic.saturating_sub(self.config.forget_after);
        let origin = self
            .origins
            .find_or_add(sender, now.monotonic, forget_before);
        let origin_state = self.origins.get_mut(origin);
        origin_state.last_contact = now.monotonic;
        origin_state.last_direct_contact = origin_state
            .last_direct_contact
            .max(written_at.or(Some(now.monotonic)));
        if std::mem::take(&mut origin_state.expired) {
            origin_state.reset_progress();
        }

        let services = self.resolve_names(&message.names);

        // Changes that would leave a gap are ignored. The response reports where the sender must
        // resume.
        if message.after <= self.origins.get(origin).stream_number {
            for change in &message.changes {
                self.apply_change(origin, change, &services, now);
            }
            let origin_state = self.origins.get_mut(origin);
            origin_state.stream_number = origin_state.stream_number.max(message.up_to);
            if let Some(node) = self.nodes.get_mut(&*sender.node)
                && let Some(written_at) = written_at
                && !message.more
            {
                node.caught_up_at = node.caught_up_at.max(written_at);
            }
        }

        for slot in &message.slots {
            self.apply_slot(slot, &services, now);
        }

        response.known = self.origins.get(origin).stream_number;
        // Digests reveal the slots to request. If none differs, this node is in sync with the
        // sender.
        if !message.digests.is_empty() {
            response.wanted = self.compare_digests(origin, &message.digests, now);
            if let Some(node) = self.nodes.get_mut(&*sender.node) {
                node.synced = response.wanted.is_empty();
            }
            self.try_complete_startup(now);
        }

        response
    }

    fn resolve_names(&mut self, names: &[Name]) -> Vec<ServiceId> {
        let names = names.iter().cloned().map(ServiceName::from);
        names.map(|name| self.find_or_add_service(&name)).collect()
    }

    /// Applies a replicated change to one of an origin's instances.
    fn apply_change(
        &mut self,
        origin: OriginId,
        change: &InstanceChange,
        services: &[ServiceId],
        now: Now,
    ) {
        let Some(&service) = services.get(change.name as usize) else {
            self.malformed += 1;
            return;
        };

        let service_state = &self.services[service];
        let id = RegistId::new(&change.id);
        if change.number <= self.origins.get(origin).complete_up_to(service_state.slot) {
            return;
        }

        match (&change.instance, change.withdrawn) {
            (Some(instance), _) => {
                self.put_replicated_copy(origin, service, &id, change.number, instance, now)
            }
            (None, Some(withdrawn)) => {
                let edition = (withdrawn.version, withdrawn.timestamp);
                self.withdraw_with_tombstone(origin, service, &id, edition, now);
                let own_copy = self.services[service].copy(&id, OWN);
                if own_copy.is_some_and(|own_copy| own_copy.edition <= edition) {
                    self.remove_copy(service, &id, OWN, None, now);
                }
            }
            (None, None) => drop(self.remove_copy(service, &id, origin, None, now)),
        }
    }

    /// Stores the copy of an instance that another node has published.
    fn put_replicated_copy(
        &mut self,
        origin: OriginId,
        service: ServiceId,
        id: &RegistId,
        number: u64,
        instance: &Instance,
        now: Now,
    ) {
        let items = instance.items.iter();
        let data = InstanceData::new(items.map(|item| item.data.as_deref()));
        let edition = (instance.version, instance.timestamp);

        let copy = InstanceCopy {
            origin,
            number,
            sum: 0,
            data,
            cell: self.intern_cell(&instance.cell),
            edition,
            owner: Owner::Node,
            provisional: instance.provisional,
        };
        self.put_copy(service, id, copy, now);

        // The instance has moved to the other node. Drop the local copy after a grace period, once
        // all nodes have the new one.
        let grace_end = now.monotonic + self.config.grace;
        if !instance.provisional
            && let Some(own_copy) = self.services[service].copy_mut(id, OWN)
            && own_copy.edition <= edition
            && match own_copy.owner {
                Owner::Grace(end) => end > grace_end,
                Owner::Held => true,
                Owner::Connection(_) | Owner::Node => false,
            }
        {
            own_copy.owner = Owner::Grace(grace_end);
            self.set_timer(grace_end, Timer::Grace(service));
        }
    }

    /// Replaces this node's copy of an origin's slot with the received one, unless the local copy
    /// is newer.
    fn apply_slot(&mut self, slot: &SlotCopy, services: &[ServiceId], now: Now) {
        let origin = slot
            .origin
            .as_ref()
            .and_then(|origin| self.origins.find(origin));
        let (Some(origin), Ok(slot_index)) = (origin, u8::try_from(slot.slot)) else {
            return;
        };

        // This node is the authority for its own instances.
        let origin_state = self.origins.get(origin);
        if origin == OWN
            || origin_state.expired
            || slot.number < origin_state.complete_up_to(slot_index)
        {
            return;
        }

        let mut received: BTreeSet<(ServiceId, RegistId)> = BTreeSet::new();
        for change in &slot.instances {
            let (Some(instance), Some(&service)) =
                (&change.instance, services.get(change.name as usize))
            else {
                self.malformed += 1;
                return;
            };
            let id = RegistId::new(&change.id);
            self.put_replicated_copy(origin, service, &id, change.number, instance, now);
            received.insert((service, id));
        }

        // Remove the origin's instances that the received slot no longer contains.
        for service in self.slots[usize::from(slot_index)].clone() {
            let publishers = self.services[service].publishers.iter();
            let missing = publishers.filter(|(id, copies)| {
                instance::copy_of_origin(copies, origin).is_some()
                    && !received.contains(&(service, (*id).clone()))
            });
            let missing: Vec<RegistId> = missing.map(|(id, _)| id.clone()).collect();
            for id in missing {
                self.remove_copy(service, &id, origin, None, now);
            }
        }

        self.origins
            .get_mut(origin)
            .mark_slot_complete(slot_index, slot.number);
    }

    /// Compares a node's digests with the local state. Returns the slots that differ and are not
    /// newer here.
    fn compare_digests(
        &mut self,
        from: OriginId,
        digests: &[Digest],
        now: Now,
    ) -> Vec<SlotRequest> {
        let mut requests = Vec::new();
        for digest in digests {
            let Some(incarnation) = &digest.origin else {
                self.malformed += 1;
                continue;
            };

            // `age` is the time since the sender last had contact with the origin. An unknown
            // origin whose lease has expired is not added.
            let age = Duration::from_millis(digest.age_ms);
            let forget_before = now.monotonic.saturating_sub(self.config.forget_after);
            let origin = match self.origins.find(incarnation) {
                Some(origin) => origin,
                None if age >= self.config.lease => continue,
                None => self
                    .origins
                    .find_or_add(incarnation, Duration::ZERO, forget_before),
            };
            if origin == OWN {
                continue;
            }

            let origin_state = self.origins.get_mut(origin);
            if origin_state.expired {
                continue;
            }
            origin_state.last_contact = origin_state
                .last_contact
                .max(now.monotonic.saturating_sub(age));

            // Repair from a third node only if the origin itself is unreachable. Otherwise the
            // third node may just be slightly ahead.
            // The origin counts as unreachable after four heartbeat intervals without direct
            // contact.
            let reachable_since = now
                .monotonic
                .saturating_sub(self.config.heartbeat_interval * 4);
            if origin != from
                && origin_state
                    .last_direct_contact
                    .is_some_and(|met_at| met_at >= reachable_since)
            {
                continue;
            }

            // A digest has a change number and a checksum for each of the 256 slots.
            let remote = digest.numbers.iter().zip(&digest.sums);
            let slots = (0_u8..=u8::MAX)
                .zip(remote)
                .filter(|(slot, (number, sum))| {
                    **number >= origin_state.complete_up_to(*slot)
                        && **sum != origin_state.sums[usize::from(*slot)]
                });
            let slots: Vec<u32> = slots.map(|(slot, _)| u32::from(slot)).collect();
            if !slots.is_empty() {
                requests.push(SlotRequest {
                    origin: Some(incarnation.clone()),
                    slots,
                });
            }
        }

        requests
    }

    /// Runs periodic node maintenance: completes the startup and expires the origins whose lease
    /// has run out.
    pub(super) fn tick_nodes(&mut self, now: Now) {
        if !self.ticking && (!self.nodes.is_empty() || !self.is_serving()) {
            self.ticking = true;
            let next = now.monotonic + self.config.heartbeat_interval / 4;
            self.set_timer(next, Timer::Nodes);
        }

        self.try_complete_startup(now);
        let lost = now.monotonic.saturating_sub(self.config.lease);
        let lost: Vec<OriginId> = self
            .origins
            .iter()
            .filter(|(id, origin)| *id != OWN && !origin.expired && origin.last_contact < lost)
            .map(|(id, _)| id)
            .collect();

        for origin in lost {
            self.origins.get_mut(origin).expired = true;
            self.expire_origin(origin, now);
        }
    }
}

/// Approximate encoded size of a change, excluding its data, in bytes.
const CHANGE_BYTES: usize = 64;

fn encode_change(
    name: u32,
    id: &RegistId,
    copy: &InstanceCopy,
    byte_budget: &mut usize,
) -> InstanceChange {
    *byte_budget = byte_budget.saturating_sub(copy.data.bytes().len());
    InstanceChange {
        number: copy.number,
        name,
        id: id.to_string(),
        instance: Some(copy.to_wire()),
        withdrawn: None,
    }
}
