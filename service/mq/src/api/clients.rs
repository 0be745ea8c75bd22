//! Registry of connected remoting clients: their group memberships and connections.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use diwan_rocketmq::Command;
use tokio::sync::{mpsc, oneshot};

use super::filter::{Filter, FilterError};
use crate::state::Name;

/// A request from the server to a client, with an optional channel for the client's response.
pub(super) struct Push {
    pub(super) command: Command,
    pub(super) body: Bytes,
    pub(super) reply: Option<oneshot::Sender<(Command, Bytes)>>,
}

/// Handle for sending requests to a remoting client's connection from any thread.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: u64,
    pub(super) peer: SocketAddr,
    pub(super) pushes: mpsc::Sender<Push>,
}

impl Link {
    /// Queues a request to the client without waiting for a response. Returns false if the client's
    /// queue is full or closed.
    pub(super) fn push(&self, command: Command, body: Bytes) -> bool {
        let push = Push {
            command,
            body,
            reply: None,
        };
        self.pushes.try_send(push).is_ok()
    }

    /// Sends a request to the client and waits for its response. Returns `None` if the request
    /// cannot be queued or the connection closes.
    pub(super) async fn ask(&self, command: Command, body: Bytes) -> Option<(Command, Bytes)> {
        let (reply, answer) = oneshot::channel();
        let push = Push {
            command,
            body,
            reply: Some(reply),
        };
        self.pushes.try_send(push).ok()?;
        answer.await.ok()
    }
}

/// A consumer's subscription to one topic.
#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) kind: String,
    pub(super) expression: String,
    pub(super) filter: Result<Filter, FilterError>,
    /// The client's version of the subscription, which increases with each change.
    pub(super) version: Option<i64>,
}

/// A consumer's subscriptions and settings, as reported in its heartbeat.
#[derive(Clone, Debug, Default)]
pub(super) struct Consumer {
    pub(super) subscriptions: BTreeMap<String, Arc<Subscription>>,
    /// The `consumeType` from the heartbeat, which distinguishes pull from push consumers.
    pub(super) kind: String,
    pub(super) model: String,
    pub(super) from_where: String,
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) link: Arc<Link>,
    pub(super) language: &'static str,
    pub(super) version: i32,
    /// Time of the last heartbeat, in milliseconds since the Unix epoch.
    pub(super) heartbeat_ms: u64,
    /// Name of the access key that has signed the last heartbeat.
    pub(super) access_key: Option<Name>,
    /// Consumer settings, or `None` for a producer.
    pub(super) consumer: Option<Consumer>,
}

type Groups = HashMap<Name, BTreeMap<String, Member>>;

#[derive(Default)]
pub(super) struct GroupMembers {
    consumers: Groups,
    producers: Groups,
}

/// The connected remoting producers and consumers, by group.
#[derive(Default)]
pub(super) struct Clients(Mutex<GroupMembers>);

impl Clients {
    fn lock(&self) -> MutexGuard<'_, GroupMembers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds or updates a group member. Returns true if the member is new or its connection or
    /// topics have changed, so that the group must rebalance.
    pub(super) fn join(&self, group: &Name, client: &str, member: Member) -> bool {
        let mut known = self.lock();
        let groups = match member.consumer {
            Some(_) => &mut known.consumers,
            None => &mut known.producers,
        };
        let members = groups.entry(group.clone()).or_default();
        let topics = |member: &Member| {
            let consumer = member.consumer.as_ref();
            consumer.map(|consumer| consumer.subscriptions.keys().cloned().collect::<Vec<_>>())
        };
        let new = (member.link.id, topics(&member));
        let before = members.insert(client.to_owned(), member);
        before.is_none_or(|before| (before.link.id, topics(&before)) != new)
    }

    /// Removes a client from a group. Returns true if a consumer left, so that the group must
    /// rebalance.
    pub(super) fn leave(&self, group: &str, client: &str, is_consumer: bool) -> bool {
        let mut known = self.lock();
        let groups = if is_consumer {
            &mut known.consumers
        } else {
            &mut known.producers
        };
        let Some(members) = groups.get_mut(group) else {
            return false;
        };
        let left = members.remove(client).is_some();
        if members.is_empty() {
            groups.remove(group);
        }
        left && is_consumer
    }

    /// Removes all members on a closed connection. Returns the consumer groups that must rebalance.
    pub(super) fn closed(&self, link: u64) -> Vec<Name> {
        let mut known = self.lock();
        let mut changed = Vec::new();
        let GroupMembers {
            consumers,
            producers,
        } = &mut *known;
        for groups in [producers, consumers] {
            changed.clear();
            groups.retain(|group, members| {
                let before = members.len();
                members.retain(|_, member| member.link.id != link);
                if members.len() < before {
                    changed.push(group.clone());
                }
                !members.is_empty()
            });
        }
        changed
    }

    /// Returns the consumers of a group, by client ID.
    pub(super) fn consumers(&self, group: &str) -> BTreeMap<String, Member> {
        self.lock()
            .consumers
            .get(group)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the producers of a group, by client ID.
    pub(super) fn producers(&self, group: &str) -> BTreeMap<String, Member> {
        self.lock()
            .producers
            .get(group)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the producers of all groups, by group and client ID.
    pub(super) fn all_producers(&self) -> HashMap<Name, BTreeMap<String, Member>> {
        self.lock().producers.clone()
    }

    /// Returns the subscription to a topic of the consumer on connection `link`.
    pub(super) fn subscription(
        &self,
        group: &str,
        link: u64,
        topic: &str,
    ) -> Option<Arc<Subscription>> {
        let known = self.lock();
        let mut members = known.consumers.get(group)?.values();
        let member = members.find(|member| member.link.id == link)?;
        let subscriptions = &member.consumer.as_ref()?.subscriptions;
        subscriptions.get(topic).cloned()
    }

    /// Returns whether the consumer on connection `link` is in broadcasting mode, in which it reads
    /// all queues itself.
    pub(super) fn is_broadcasting(&self, group: &str, link: u64) -> bool {
        let known = self.lock();
        let mut members = known.consumers.get(group).into_iter().flatten();
        let own = members.find(|(_, member)| member.link.id == link);
        let consumer = own.and_then(|(_, member)| member.consumer.as_ref());
        consumer.is_some_and(|consumer| consumer.model == "BROADCASTING")
    }

    /// Returns the connection of the client with this ID.
    pub(super) fn find(&self, client: &str) -> Option<Arc<Link>> {
        let known = self.lock();
        let mut groups = known.producers.values().chain(known.consumers.values());
        let member = groups.find_map(|members| members.get(client))?;
        Some(member.link.clone())
    }

    /// Returns the numbers of consumers and producers, in that order.
    pub(super) fn count(&self) -> (usize, usize) {
        let known = self.lock();
        let count = |groups: &Groups| groups.values().map(BTreeMap::len).sum();
        (count(&known.consumers), count(&known.producers))
    }
}
