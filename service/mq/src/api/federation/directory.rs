//! The brokers that have registered with this node's name server, and their topics.
//!
//! Source:
//! apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/routeinfo/RouteInfoManager.java

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_wire_rocketmq::name_server::{Queues, TopicTable};
use diwan_wire_rocketmq::{Broker, Route};

use super::MASTER_ID;
use crate::api::clients::ClientLink;

/// Maximum number of registered broker addresses.
const MEMBERS_MAX: usize = 1_024;
/// Maximum number of topics, summed over all registered broker groups.
const TOPICS_MAX: usize = 200_000;
/// Time after which a topic is removed if its master's registrations no longer list it. A single
/// registration proves nothing, because brokers also send partial ones.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(300);

/// Reason why the name server rejects a request of another broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::api) enum RegistrationError {
    #[error("this name server does not accept other brokers; set mq.accept_brokers = true")]
    Disabled,
    #[error("a broker must connect from mq.accept_brokers_from or sign with an admin access key")]
    Unauthorized,
    #[error("the broker name {0} belongs to another broker group")]
    NameInUse(String),
    #[error("the address {0} belongs to another broker")]
    AddressInUse(String),
    #[error("invalid registration: {0}")]
    Invalid(String),
    #[error("the name server has reached its limit of {0} registered {1}")]
    Full(usize, &'static str),
}

impl RegistrationError {
    /// Values of the metric label `reason_index`.
    pub(super) const REASONS: [&str; 5] = [
        "disabled",
        "unauthorized",
        "name_conflict",
        "invalid",
        "limit",
    ];

    /// Returns the index of the error's label in [`Self::REASONS`].
    pub(super) fn reason_index(&self) -> usize {
        match self {
            Self::Disabled => 0,
            Self::Unauthorized => 1,
            Self::NameInUse(_) | Self::AddressInUse(_) => 2,
            Self::Invalid(_) => 3,
            Self::Full(..) => 4,
        }
    }
}

/// The header of a registration, with the connection on which it arrived.
pub(in crate::api) struct Registration {
    pub(in crate::api) cluster: String,
    pub(in crate::api) name: String,
    pub(in crate::api) id: u64,
    pub(in crate::api) address: String,
    /// Address from which RocketMQ slaves replicate.
    pub(in crate::api) replication_address: String,
    /// Addresses of all nodes of a Diwan cluster. Empty for a RocketMQ broker.
    pub(in crate::api) members: Vec<String>,
    /// Time without a registration or heartbeat after which the broker is removed.
    pub(in crate::api) timeout: Duration,
    pub(in crate::api) link: Arc<ClientLink>,
}

impl Registration {
    pub(in crate::api) fn describe(&self) -> String {
        format!("{} {} as ID {}", self.name, self.address, self.id)
    }
}

struct RegisteredBroker {
    registration: Registration,
    /// Address for gRPC clients, if the member is a Diwan node.
    grpc_address: Option<String>,
    state_version: i64,
    last_seen: Instant,
}

#[derive(Default)]
struct BrokerGroup {
    /// Members by broker ID. There is at least one.
    members: BTreeMap<u64, RegisteredBroker>,
    /// Each topic's queues, and the time of the last registration that listed it.
    topics: BTreeMap<String, (Queues, Instant)>,
}

impl BrokerGroup {
    fn registrations(&self) -> impl Iterator<Item = &Registration> {
        self.members.values().map(|member| &member.registration)
    }

    /// Returns whether a registration comes from this group, and not from another one that has the
    /// same name.
    fn accepts_registration(&self, incoming: &Registration, state_version: i64) -> bool {
        if self
            .registrations()
            .any(|member| member.address == incoming.address)
        {
            // A member may change its ID, as in a failover.
            return true;
        }
        if self
            .registrations()
            .any(|member| member.cluster != incoming.cluster)
        {
            return false;
        }

        if !incoming.members.is_empty()
            || self
                .registrations()
                .any(|member| !member.members.is_empty())
        {
            return self.registrations().any(|member| {
                member.members.contains(&incoming.address)
                    || incoming.members.contains(&member.address)
            });
        }

        // RocketMQ brokers do not list their group. One may take a free ID, or replace a master of
        // an earlier epoch.
        let holder = self.members.get(&incoming.id);
        holder.is_none_or(|holder| holder.state_version < state_version)
    }

    fn to_broker(&self, name: &str) -> Broker {
        let cluster = self
            .registrations()
            .next()
            .map(|member| member.cluster.clone());
        let addresses = self
            .registrations()
            .map(|member| (member.id, member.address.clone()));
        Broker {
            name: name.to_owned(),
            cluster: cluster.unwrap_or_default(),
            addresses: addresses.collect(),
        }
    }

    /// Returns the broker address and the gRPC address of each member that has both.
    fn grpc_addresses(&self) -> impl Iterator<Item = (String, String)> {
        self.members.values().filter_map(|member| {
            Some((
                member.registration.address.clone(),
                member.grpc_address.clone()?,
            ))
        })
    }

    /// Adds or updates topics. A topic without queues has been deleted.
    fn merge_topics(&mut self, topics: BTreeMap<String, Queues>, now: Instant) {
        for (name, queues) in topics {
            if queues == Queues::default() {
                self.topics.remove(&name);
            } else {
                self.topics.insert(name, (queues, now));
            }
        }
    }
}

/// The registered broker groups, by broker name.
#[derive(Default)]
pub(in crate::api) struct BrokerDirectory(BTreeMap<String, BrokerGroup>);

impl BrokerDirectory {
    /// Stores a registration. Returns whether the address is new or has changed its ID.
    pub(in crate::api) fn register(
        &mut self,
        incoming: Registration,
        table: TopicTable,
        now: Instant,
    ) -> Result<bool, RegistrationError> {
        let state_version = table.version.state_version;
        let existing = self
            .registrations()
            .find(|it| it.address == incoming.address);
        let holder = self
            .0
            .get(&incoming.name)
            .and_then(|it| it.members.get(&incoming.id));

        // A master that was paused may still register with an earlier epoch.
        let is_superseded = holder.is_some_and(|holder| {
            holder.registration.address != incoming.address && holder.state_version > state_version
        });
        let admits = |group: &BrokerGroup| group.accepts_registration(&incoming, state_version);
        if is_superseded || !self.0.get(&incoming.name).is_none_or(admits) {
            return Err(RegistrationError::NameInUse(incoming.name));
        }

        match existing {
            Some(existing) if existing.name != incoming.name => {
                return Err(RegistrationError::AddressInUse(incoming.address));
            }
            None if self.member_count() >= MEMBERS_MAX => {
                return Err(RegistrationError::Full(MEMBERS_MAX, "brokers"));
            }
            _ => {}
        }

        let is_changed = existing.is_none_or(|existing| existing.id != incoming.id);
        self.check_capacity(&incoming.name, &table.topics)?;

        let group = self.0.entry(incoming.name.clone()).or_default();
        let members = &mut group.members;
        members.retain(|_, member| member.registration.address != incoming.address);
        // Without a master, consumers still read from a slave.
        let sets_topics = incoming.id == MASTER_ID || !members.contains_key(&MASTER_ID);
        let is_master = incoming.id == MASTER_ID;

        let member = RegisteredBroker {
            registration: incoming,
            grpc_address: table.grpc_address,
            state_version,
            last_seen: now,
        };
        members.insert(member.registration.id, member);

        if sets_topics {
            group.merge_topics(table.topics, now);
        }
        if is_master {
            let topics = &mut group.topics;
            topics.retain(|_, (_, last_seen)| now.duration_since(*last_seen) < TOPIC_TIMEOUT);
        }

        Ok(is_changed)
    }

    /// Updates topics of a group that has registered over `link`.
    pub(in crate::api) fn register_topics(
        &mut self,
        (name, link): (&str, &ClientLink),
        topics: BTreeMap<String, Queues>,
        now: Instant,
    ) -> Result<(), RegistrationError> {
        self.check_capacity(name, &topics)?;

        let group = self.0.get_mut(name).ok_or_else(|| {
            RegistrationError::Invalid("the broker must register before its topics".to_owned())
        })?;
        if !group
            .registrations()
            .any(|member| member.link.id == link.id)
        {
            return Err(RegistrationError::NameInUse(name.to_owned()));
        }

        group.merge_topics(topics, now);
        Ok(())
    }

    fn check_capacity(
        &self,
        name: &str,
        topics: &BTreeMap<String, Queues>,
    ) -> Result<(), RegistrationError> {
        let group = self.0.get(name);
        let is_new =
            |topic: &&String| group.is_none_or(|existing| !existing.topics.contains_key(*topic));
        let stored_count: usize = self.0.values().map(|group| group.topics.len()).sum();
        if stored_count + topics.keys().filter(is_new).count() > TOPICS_MAX {
            return Err(RegistrationError::Full(TOPICS_MAX, "topics"));
        }
        Ok(())
    }

    /// Removes an address that has registered over `link`. Returns its description, or `None` if
    /// the address is not registered.
    pub(in crate::api) fn unregister(
        &mut self,
        address: &str,
        link: &ClientLink,
    ) -> Result<Option<String>, RegistrationError> {
        let is_on_other_link = |registration: &Registration| {
            registration.address == address && registration.link.id != link.id
        };
        if self.registrations().any(is_on_other_link) {
            return Err(RegistrationError::AddressInUse(address.to_owned()));
        }
        let mut removed = self.remove_brokers(|member| member.registration.address == address);
        Ok(removed.pop().map(|(_, broker)| broker))
    }

    /// Postpones the expiry of the brokers that have registered over `link`.
    pub(in crate::api) fn renew_registrations(&mut self, link: &ClientLink, now: Instant) {
        let members = self
            .0
            .values_mut()
            .flat_map(|group| group.members.values_mut());
        for member in members.filter(|member| member.registration.link.id == link.id) {
            member.last_seen = now;
        }
    }

    /// Removes the brokers whose connection has closed or whose timeout has passed. Returns the
    /// client address and the description of each.
    pub(super) fn remove_expired(&mut self, now: Instant) -> Vec<(SocketAddr, String)> {
        self.remove_brokers(|member| {
            member.registration.link.pushes.is_closed()
                || now.duration_since(member.last_seen) > member.registration.timeout
        })
    }

    fn remove_brokers(
        &mut self,
        is_removed: impl Fn(&RegisteredBroker) -> bool,
    ) -> Vec<(SocketAddr, String)> {
        let mut removed = Vec::new();
        self.0.retain(|_, group| {
            group.members.retain(|_, member| {
                let is_kept = !is_removed(member);
                let registration = &member.registration;
                if !is_kept {
                    removed.push((registration.link.peer, registration.describe()));
                }
                is_kept
            });
            !group.members.is_empty()
        });

        removed
    }

    /// Removes a topic from the groups of a cluster, or from all groups.
    pub(in crate::api) fn delete_topic(&mut self, topic: &str, cluster: Option<&str>) {
        for group in self.0.values_mut() {
            if cluster.is_none_or(|cluster| {
                group
                    .registrations()
                    .any(|member| member.cluster == cluster)
            }) {
                group.topics.remove(topic);
            }
        }
    }

    fn registrations(&self) -> impl Iterator<Item = &Registration> {
        self.0.values().flat_map(BrokerGroup::registrations)
    }

    pub(super) fn member_count(&self) -> usize {
        self.registrations().count()
    }

    pub(in crate::api) fn master(&self, name: &str) -> Option<&Registration> {
        let master = self.0.get(name)?.members.get(&MASTER_ID)?;
        Some(&master.registration)
    }

    pub(in crate::api) fn brokers(&self) -> impl Iterator<Item = Broker> {
        self.0.iter().map(|(name, group)| group.to_broker(name))
    }

    /// Returns the names of a broker group's topics.
    pub(in crate::api) fn topic_names(&self, name: &str) -> Vec<String> {
        let topics = self
            .0
            .get(name)
            .into_iter()
            .flat_map(|group| group.topics.keys());
        topics.cloned().collect()
    }

    pub(in crate::api) fn route(&self, topic: &str) -> Route {
        let mut route = Route::default();
        for (name, group) in &self.0 {
            if let Some((queues, _)) = group.topics.get(topic) {
                route.add(group.to_broker(name), *queues);
                route.grpc_addresses.extend(group.grpc_addresses());
            }
        }
        route
    }
}

#[cfg(test)]
mod tests;
