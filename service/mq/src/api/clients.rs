//! Registry of connected remoting clients: their group memberships and connections.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use diwan_wire_rocketmq::Command;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::filter::{FilterError, MessageFilter};
use super::routing::{Member, Transport};
use crate::state::Name;

const BROADCASTING: &str = "BROADCASTING";

/// Returns the number that identifies a connection's pops in the replicated state. Unlike the ID of
/// the connection, it differs between nodes and between restarts.
pub(super) fn pop_client_id(link: u64) -> u64 {
    static FIRST: LazyLock<u64> = LazyLock::new(diwan_core_random::random);
    FIRST.wrapping_add(link)
}

/// A request from the server to a client, with an optional channel for the client's response.
pub(super) struct ServerRequest {
    pub(super) command: Command,
    pub(super) body: Bytes,
    pub(super) reply: Option<oneshot::Sender<(Command, Bytes)>>,
}

/// Handle for sending requests to a remoting client's connection from any thread.
#[derive(Debug)]
pub(super) struct ClientLink {
    pub(super) id: u64,
    pub(super) peer: SocketAddr,
    pub(super) pushes: mpsc::Sender<ServerRequest>,
}

impl ClientLink {
    /// Queues a request to the client without waiting for a response. Returns false if the client's
    /// queue is full or closed.
    pub(super) fn push(&self, command: Command, body: Bytes) -> bool {
        let push = ServerRequest {
            command,
            body,
            reply: None,
        };
        self.pushes.try_send(push).is_ok()
    }

    /// Sends a request to the client and waits for its response. Returns `None` if the request
    /// cannot be queued or the connection closes.
    pub(super) async fn request(&self, command: Command, body: Bytes) -> Option<(Command, Bytes)> {
        let (reply, response) = oneshot::channel();
        let push = ServerRequest {
            command,
            body,
            reply: Some(reply),
        };
        self.pushes.try_send(push).ok()?;
        response.await.ok()
    }
}

/// A consumer's subscription to one topic.
#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) kind: String,
    pub(super) expression: String,
    pub(super) filter: Result<MessageFilter, FilterError>,
    /// The client's version of the subscription, which increases with each change.
    pub(super) version: Option<i64>,
}

/// A consumer's subscriptions and settings, as reported in its heartbeat.
#[derive(Clone, Debug, Default)]
pub(super) struct ConsumerSettings {
    pub(super) subscriptions: BTreeMap<String, Arc<Subscription>>,
    /// The `consumeType` from the heartbeat, which distinguishes pull from push consumers.
    pub(super) kind: String,
    pub(super) model: String,
    pub(super) from_where: String,
}

#[derive(Clone, Debug)]
pub(super) struct GroupMember {
    pub(super) link: Arc<ClientLink>,
    pub(super) language: &'static str,
    pub(super) version: i32,
    /// Time of the last heartbeat, in milliseconds since the Unix epoch.
    pub(super) heartbeat_ms: u64,
    pub(super) last_heartbeat: Instant,
    pub(super) first_heartbeat: Instant,
    /// Name of the access key that has signed the last heartbeat.
    pub(super) access_key: Option<Name>,
    /// Consumer settings, or `None` for a producer.
    pub(super) consumer: Option<ConsumerSettings>,
}

impl GroupMember {
    /// Returns whether the member reads all queues itself, and keeps its own offsets.
    pub(super) fn is_broadcasting(&self) -> bool {
        let settings = self.consumer.as_ref();
        settings.is_some_and(|it| it.model == BROADCASTING)
    }

    fn to_member(&self, id: &str) -> Member {
        Member {
            id: id.to_owned(),
            peer: self.link.peer.ip(),
            is_broadcasting: self.is_broadcasting(),
            transport: Transport::Remoting { link: self.link.id },
        }
    }
}

/// The members of a group by client ID and connection. Two processes may use the same client ID.
type Members = BTreeMap<(String, u64), GroupMember>;
type MembersByGroup = HashMap<Name, Members>;

/// Returns the newest connection of each client ID.
fn by_client_id(members: Option<&Members>) -> BTreeMap<String, GroupMember> {
    let members = members.into_iter().flatten();
    members
        .map(|((id, _), member)| (id.clone(), member.clone()))
        .collect()
}

#[derive(Default)]
pub(super) struct GroupMembers {
    consumers: MembersByGroup,
    producers: MembersByGroup,
}

/// The connected remoting producers and consumers, by group.
#[derive(Default)]
pub(super) struct RemotingClients(Mutex<GroupMembers>);

impl RemotingClients {
    fn lock(&self) -> MutexGuard<'_, GroupMembers> {
        self.0.lock()
    }

    /// Adds or updates a group member. Returns true if the member is new or its topics have
    /// changed, so that the group must rebalance.
    pub(super) fn join(&self, group: &Name, client: &str, mut member: GroupMember) -> bool {
        let mut registry = self.lock();
        let groups = match member.consumer {
            Some(_) => &mut registry.consumers,
            None => &mut registry.producers,
        };
        let members = groups.entry(group.clone()).or_default();

        let topics = |member: &GroupMember| {
            let consumer = member.consumer.as_ref();
            consumer.map(|consumer| consumer.subscriptions.keys().cloned().collect::<Vec<_>>())
        };

        let key = (client.to_owned(), member.link.id);
        let previous = members.get(&key);
        let has_changed = previous.is_none_or(|previous| topics(previous) != topics(&member));
        if let Some(previous) = previous {
            member.first_heartbeat = previous.first_heartbeat;
        }

        members.insert(key, member);
        has_changed
    }

    /// Removes a client from a group. Returns true if a consumer left, so that the group must
    /// rebalance.
    pub(super) fn leave(&self, group: &str, client: &str, is_consumer: bool) -> bool {
        let mut registry = self.lock();
        let groups = if is_consumer {
            &mut registry.consumers
        } else {
            &mut registry.producers
        };

        let Some(members) = groups.get_mut(group) else {
            return false;
        };
        let count_before = members.len();
        members.retain(|(id, _), _| id != client);
        let was_member = members.len() < count_before;
        if members.is_empty() {
            groups.remove(group);
        }
        was_member && is_consumer
    }

    /// Removes all members on a closed connection. Returns the consumer groups that must rebalance.
    pub(super) fn remove_connection(&self, link: u64) -> Vec<Name> {
        self.remove_members(&|member| member.link.id == link)
    }

    /// Removes the members that no heartbeat has named for `timeout`. Returns the consumer groups
    /// that must rebalance.
    pub(super) fn remove_expired(&self, timeout: Duration) -> Vec<Name> {
        self.remove_members(&|member| member.last_heartbeat.elapsed() >= timeout)
    }

    fn remove_members(&self, is_removed: &dyn Fn(&GroupMember) -> bool) -> Vec<Name> {
        let mut registry = self.lock();
        let mut changed = Vec::new();
        let GroupMembers {
            consumers,
            producers,
        } = &mut *registry;

        // The consumers come last and the list is cleared on each pass, so that only consumer
        // groups are returned.
        for groups in [producers, consumers] {
            changed.clear();
            groups.retain(|group, members| {
                let count_before = members.len();
                members.retain(|_, member| !is_removed(member));
                if members.len() < count_before {
                    changed.push(group.clone());
                }
                !members.is_empty()
            });
        }

        changed
    }

    /// Returns the consumers of a group, by client ID.
    pub(super) fn consumers(&self, group: &str) -> BTreeMap<String, GroupMember> {
        by_client_id(self.lock().consumers.get(group))
    }

    /// Returns each connection of a group's consumers with its client ID.
    pub(super) fn consumer_connections(&self, group: &str) -> Vec<(String, GroupMember)> {
        let registry = self.lock();
        let members = registry.consumers.get(group).into_iter().flatten();
        members
            .map(|((id, _), member)| (id.clone(), member.clone()))
            .collect()
    }

    /// Returns the groups that have a consumer.
    pub(super) fn consumer_groups(&self) -> Vec<Name> {
        self.lock().consumers.keys().cloned().collect()
    }

    /// Returns the consumers of a group as the routing needs them.
    pub(super) fn members(&self, group: &str) -> Vec<Member> {
        let registry = self.lock();
        let members = registry.consumers.get(group).into_iter().flatten();
        members
            .map(|((id, _), member)| member.to_member(id))
            .collect()
    }

    /// Returns the consumer on connection `link`. Before its heartbeat, only its address is known.
    pub(super) fn member_on_link(&self, group: &str, link: &ClientLink) -> Member {
        let member = self.member_on_link_id(group, link.id);
        member.unwrap_or_else(|| Member {
            id: String::new(),
            peer: link.peer.ip(),
            is_broadcasting: false,
            transport: Transport::Unknown,
        })
    }

    /// Returns the consumer on connection `link`, if a heartbeat has named it.
    pub(super) fn member_on_link_id(&self, group: &str, link: u64) -> Option<Member> {
        let registry = self.lock();
        let mut members = registry.consumers.get(group)?.iter();
        let ((id, _), member) = members.find(|(_, member)| member.link.id == link)?;
        Some(member.to_member(id))
    }

    /// Returns the producers of a group, by client ID.
    pub(super) fn producers(&self, group: &str) -> BTreeMap<String, GroupMember> {
        by_client_id(self.lock().producers.get(group))
    }

    /// Returns the producers of all groups, by group and client ID.
    pub(super) fn all_producers(&self) -> HashMap<Name, BTreeMap<String, GroupMember>> {
        let registry = self.lock();
        let groups = registry.producers.iter();
        groups
            .map(|(name, members)| (name.clone(), by_client_id(Some(members))))
            .collect()
    }

    /// Returns the subscription to a topic of the consumer on connection `link`.
    pub(super) fn subscription(
        &self,
        group: &str,
        link: u64,
        topic: &str,
    ) -> Option<Arc<Subscription>> {
        let registry = self.lock();
        let mut members = registry.consumers.get(group)?.values();
        let member = members.find(|member| member.link.id == link)?;
        let subscriptions = &member.consumer.as_ref()?.subscriptions;
        subscriptions.get(topic).cloned()
    }

    /// Returns whether the consumer on connection `link` is in broadcasting mode, in which it reads
    /// all queues itself.
    pub(super) fn is_broadcasting(&self, group: &str, link: u64) -> bool {
        let registry = self.lock();
        let mut members = registry.consumers.get(group).into_iter().flatten();
        members.any(|(_, member)| member.link.id == link && member.is_broadcasting())
    }

    /// Returns the newest connection of the client with this ID.
    pub(super) fn find_link(&self, client: &str) -> Option<Arc<ClientLink>> {
        let connections = (client.to_owned(), 0)..=(client.to_owned(), u64::MAX);
        let registry = self.lock();
        let mut groups = registry
            .producers
            .values()
            .chain(registry.consumers.values());
        let (_, member) =
            groups.find_map(|members| members.range(connections.clone()).next_back())?;
        Some(member.link.clone())
    }

    /// Returns the numbers of consumers and producers, in that order.
    pub(super) fn member_counts(&self) -> (usize, usize) {
        let registry = self.lock();
        let count = |groups: &MembersByGroup| groups.values().map(BTreeMap::len).sum();
        (count(&registry.consumers), count(&registry.producers))
    }
}
