//! Collects a group's connections and pulls from all nodes. Each node knows only its own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use diwan_storage_service_host::CallError;
use serde::{Deserialize, Serialize};

use super::queues::STALL_MS;
use crate::api::MessageLog;
use crate::api::filter::{MessageFilter, SQL92};
use crate::api::grpc::Subscriptions;
use crate::state::Name;

/// A request for another node's consumers.
#[derive(Serialize, Deserialize)]
pub(in crate::api) struct ConsumersRequest {
    /// The only group to report, if not all are wanted.
    group: Option<Name>,
}

/// One connection of a consumer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::api) struct Consumer {
    pub(in crate::api) id: String,
    pub(in crate::api) address: String,
    /// The advertised address of the broker port to which the consumer is connected.
    pub(in crate::api) server: String,
    pub(in crate::api) language: String,
    pub(in crate::api) is_broadcasting: bool,
    /// The filter expression for each topic.
    pub(in crate::api) subscriptions: BTreeMap<String, String>,
    /// The topics whose expression is SQL92.
    pub(super) sql_topics: BTreeSet<String>,
    /// The time since the first heartbeat. It is not recorded for gRPC clients.
    pub(super) connected_ms: Option<u64>,
    pub(super) heartbeat_age_ms: u64,
}

/// The last pull of one connection from one queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Pull {
    pub(super) broker: String,
    pub(super) topic: Name,
    pub(super) queue: u32,
    /// The client ID, if the connection belongs to a member.
    pub(super) client: Option<String>,
    pub(super) age_ms: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::api) struct GroupActivity {
    pub(in crate::api) consumers: Vec<Consumer>,
    pub(super) pulls: Vec<Pull>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::api) struct ConsumersReport {
    pub(in crate::api) groups: BTreeMap<Name, GroupActivity>,
    /// Whether a running node has not reported, so that consumers may be missing.
    pub(in crate::api) is_partial: bool,
}

impl GroupActivity {
    pub(super) fn last_pull(&self, broker: &str, topic: &str, queue: u32) -> Option<&Pull> {
        let pulls = self.pulls.iter();
        pulls
            .filter(|pull| pull.queue == queue && *pull.topic == *topic && pull.broker == broker)
            .min_by_key(|pull| pull.age_ms)
    }

    /// Returns a member that subscribes to a topic, or that has just pulled from it.
    pub(in crate::api) fn reader_of(&self, topic: &str) -> Option<&str> {
        let mut clustering = self.consumers.iter().filter(|it| !it.is_broadcasting);
        let subscriber = clustering.find(|it| it.subscriptions.contains_key(topic));
        let mut pulls = self
            .pulls
            .iter()
            .filter(|pull| *pull.topic == *topic && pull.age_ms < STALL_MS);
        subscriber
            .map(|it| &*it.id)
            .or_else(|| pulls.find_map(|pull| pull.client.as_deref()))
    }

    /// Returns the member that has last pulled from a queue.
    pub(in crate::api) fn owner(&self, broker: &str, topic: &str, queue: u32) -> Option<String> {
        self.last_pull(broker, topic, queue)?.client.clone()
    }
}

/// Returns the filter of the first consumer that subscribes to a topic.
pub(in crate::api) fn subscribed_filter(consumers: &[Consumer], topic: &str) -> MessageFilter {
    let filter = consumers.iter().find_map(|consumer| {
        let kind = if consumer.sql_topics.contains(topic) {
            SQL92
        } else {
            ""
        };
        MessageFilter::parse(kind, consumer.subscriptions.get(topic)?).ok()
    });
    filter.unwrap_or_default()
}

impl Consumer {
    fn with_subscriptions(subscriptions: Subscriptions) -> Self {
        let mut consumer = Self::default();
        for (topic, subscription) in subscriptions {
            if subscription.kind == SQL92 {
                consumer.sql_topics.insert(topic.clone());
            }
            consumer
                .subscriptions
                .insert(topic, subscription.expression.clone());
        }
        consumer
    }
}

impl MessageLog {
    /// Returns the connections of a group's consumers to all logs of this node.
    pub(in crate::api) fn local_consumers(&self, group: &str) -> Vec<Consumer> {
        let mut consumers = Vec::new();

        for log in self.all_logs() {
            let server = &log.settings().advertised.broker;
            for (id, member) in log.clients().consumer_connections(group) {
                consumers.push(Consumer {
                    id,
                    address: member.link.peer.to_string(),
                    server: server.clone(),
                    language: member.language.to_owned(),
                    is_broadcasting: member.is_broadcasting(),
                    connected_ms: Some(member.first_heartbeat.elapsed().as_millis() as u64),
                    heartbeat_age_ms: member.last_heartbeat.elapsed().as_millis() as u64,
                    ..Consumer::with_subscriptions(
                        member.consumer.unwrap_or_default().subscriptions,
                    )
                });
            }

            for client in log.grpc_clients().consumers(group) {
                consumers.push(Consumer {
                    id: client.id,
                    address: client.peer.to_string(),
                    server: server.clone(),
                    language: "gRPC".to_owned(),
                    ..Consumer::with_subscriptions(client.subscriptions)
                });
            }
        }
        consumers
    }

    /// Returns the consumers and pulls of this node.
    pub(in crate::api) fn report_consumers(&self, request: &ConsumersRequest) -> ConsumersReport {
        let is_wanted = |name: &Name| request.group.as_ref().is_none_or(|group| group == name);
        let mut report = ConsumersReport::default();

        for name in self.local_groups().into_iter().filter(is_wanted) {
            let consumers = self.local_consumers(&name);
            report.groups.entry(name).or_default().consumers = consumers;
        }

        for log in self.all_logs() {
            for (key, state) in log.pulls().select(&|key| is_wanted(&key.group)) {
                let member = log.clients().member_on_link_id(&key.group, key.link);
                let is_broadcasting = member.as_ref().is_some_and(|it| it.is_broadcasting);
                let Some(pulled_at) = state.pulled_at.filter(|_| !is_broadcasting) else {
                    continue;
                };

                let pulls = &mut report.groups.entry(key.group).or_default().pulls;
                pulls.push(Pull {
                    broker: log.settings().broker_name.clone(),
                    topic: key.topic,
                    queue: key.queue,
                    client: member.map(|member| member.id),
                    age_ms: pulled_at.elapsed().as_millis() as u64,
                });
            }
        }
        report
    }

    /// Returns the consumers and pulls of all nodes, for one group or for all.
    pub(in crate::api) async fn collect_consumers(&self, group: Option<Name>) -> ConsumersReport {
        let request = ConsumersRequest { group };
        let mut report = self.report_consumers(&request);
        let request = Bytes::from(serde_json::to_vec(&request).unwrap_or_default());

        for response in self.request_from_members(request).await {
            let other = match response {
                Ok(response) => serde_json::from_slice::<ConsumersReport>(&response).ok(),
                // A node that is down has no consumers.
                Err(CallError::NotSent(_)) => continue,
                Err(CallError::NoResponse(_)) => None,
            };

            report.is_partial |= other.is_none();
            for (name, activity) in other.into_iter().flat_map(|other| other.groups) {
                let all = report.groups.entry(name).or_default();
                all.consumers.extend(activity.consumers);
                all.pulls.extend(activity.pulls);
            }
        }
        report
    }
}
