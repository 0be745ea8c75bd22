//! Topic routes: the brokers and queues that the name server reports to clients.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_rocketmq::name_server::Queues;
use diwan_wire_rocketmq::{Broker, Route};
use tokio::time::timeout;

use super::MessageLog;
use crate::state::{TopicConfig, WRITABLE};

/// Number of queues of an automatically created topic.
pub(super) const AUTO_QUEUES: u32 = 8;
/// Maximum wait for the leader during a route query. After it, the node responds from its local
/// state.
///
/// A client's 3 s timeout covers several queries, and RocketMQ 4 clients fail to start if it
/// expires.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
/// Default topic whose route producers request when their own topic does not exist.
///
/// Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java
pub(super) const AUTO_TOPIC: &str = "TBW102";

impl MessageLog {
    /// Returns this log's broker entry for a route. The leader's address comes first, as broker ID
    /// 0.
    pub(super) fn broker_entry(&self) -> Broker {
        Broker {
            name: self.settings().broker_name.clone(),
            cluster: self.settings().cluster.clone(),
            addresses: (0..).zip(self.broker_addresses()).collect(),
        }
    }

    /// Returns the broker addresses of all nodes. Reachable nodes come first, starting with the
    /// leader.
    fn broker_addresses(&self) -> Vec<String> {
        let settings = self.settings();
        let leader = self.leader();
        let own_node = (settings.node.clone(), settings.advertised.clone());
        let mut nodes = vec![own_node];
        nodes.extend(self.other_members());
        nodes.sort_by_key(|(node, node_addresses)| {
            (
                !self.is_reachable(node_addresses),
                Some(node) != leader.as_ref(),
            )
        });
        nodes
            .into_iter()
            .map(|(_, node_addresses)| node_addresses.broker)
            .collect()
    }

    /// Returns additional broker names under which the other nodes accept sends.
    ///
    /// When a broker does not respond, a producer immediately tries another broker name, but it
    /// refreshes its route only after 30 s. The number of names does not depend on the members,
    /// because producers select a queue by its index in the route.
    fn retry_brokers(&self) -> Vec<Broker> {
        let addresses = self.broker_addresses();
        let reachable_count = self
            .other_members()
            .iter()
            .filter(|(_, node_addresses)| self.is_reachable(node_addresses))
            .count()
            + 1;

        let brokers = (1..=self.settings().retry_brokers).map(|number| Broker {
            name: format!("{}-{number}", self.settings().broker_name),
            cluster: self.settings().cluster.clone(),
            addresses: [(
                0,
                addresses[number % reachable_count.min(addresses.len())].clone(),
            )]
            .into(),
        });
        brokers.collect()
    }

    /// Returns whether a broker name is this log's, or has the form of one of its additional names.
    pub(super) fn is_own_name(&self, name: &str) -> bool {
        let suffix = name.strip_prefix(&self.settings().broker_name);
        suffix.is_some_and(|suffix| {
            let number = suffix.strip_prefix('-').map(str::parse::<usize>);
            let numbers = 1..=self.settings().retry_brokers;
            suffix.is_empty() || matches!(number, Some(Ok(number)) if numbers.contains(&number))
        })
    }

    /// Returns whether a broker name belongs to another broker group, and not to one of this
    /// cluster's logs.
    pub(super) fn is_other_group(&self, name: &str) -> bool {
        !self.all_logs().iter().any(|log| log.is_own_name(name))
    }

    /// Returns a topic's route across all logs and all registered brokers, or `None` if the topic
    /// does not exist.
    pub(super) async fn topic_route(&self, name: &str) -> Option<Route> {
        let mut route = self.federation().directory().route(name);
        // Ordered producers select a queue by its index in the route, so every name server must
        // list the same queues. The name servers of other groups do not have the additional names.
        let is_shared = self.federation().is_enabled();
        for log in self.all_logs() {
            let Some(queues) = log.own_queues(name).await else {
                continue;
            };

            let broker = log.broker_entry();
            let is_writable = queues.perm & WRITABLE != 0
                && queues.write > 0
                && !self.federation().read_only_brokers().contains(&broker.name);
            route.add(broker, queues);

            // The route also tells other groups the gRPC address of each of this group's nodes.
            if is_shared {
                let nodes = log
                    .other_members()
                    .into_iter()
                    .map(|(_, node_addresses)| node_addresses);
                let nodes = nodes.chain([log.settings().advertised.clone()]);
                route.grpc_addresses.extend(
                    nodes.map(|node_addresses| (node_addresses.broker, node_addresses.grpc)),
                );
            }

            // Additional broker names let a producer retry a failed send on another node.
            if is_writable && !is_shared && !name.starts_with('%') {
                // Each name has all queues, so that they stay evenly used. It also lists the read
                // queues, because a producer that creates the topic uses their number.
                let write_only = Queues {
                    perm: WRITABLE,
                    ..queues
                };
                for broker in log.retry_brokers() {
                    route.add(broker, write_only);
                }
            }
        }

        let read_only = self.federation().read_only_brokers();
        for (broker, _, _, perm) in &mut route.queues {
            if read_only.contains(broker) {
                *perm &= !WRITABLE;
            }
        }

        // Sorting gives the route the same order on every name server.
        if is_shared {
            route.queues.sort();
            route
                .brokers
                .sort_by(|left, right| left.name.cmp(&right.name));
        }

        (!route.queues.is_empty()).then_some(route)
    }

    async fn own_queues(&self, name: &str) -> Option<Queues> {
        let mut config = self.topic_config(name);
        if config.is_none() {
            // The topic may have just been created on another node, so catch up with the leader.
            let _ = timeout(ROUTE_TIMEOUT, self.catch_up()).await;
            config = self.topic_config(name);
        }
        config.map(|config| self.queues_of(&config))
    }

    /// Returns a topic's queues as routes report them.
    pub(super) fn queues_of(&self, config: &TopicConfig) -> Queues {
        let is_draining = self.federation().is_draining;
        Queues {
            read: config.read_queues,
            write: config.write_queues,
            perm: config.perm & if is_draining { !WRITABLE } else { u32::MAX },
        }
    }

    /// Returns the queues of all topics of this log, for a registration.
    pub(super) fn own_topics(&self) -> BTreeMap<String, Queues> {
        let state = self.frozen_state();
        let auto_topic = self.topic_config(AUTO_TOPIC);
        let configs = state
            .topics()
            .map(|(_, topic)| &topic.config)
            .chain(&auto_topic);
        let topics = configs.map(|config| (config.name.to_string(), self.queues_of(config)));
        topics.collect()
    }

    fn topic_config(&self, name: &str) -> Option<TopicConfig> {
        let state = self.state().lock();
        if let Some(topic) = state.topic(name) {
            return Some(topic.config.clone());
        }

        // Report a route for a retry topic that does not exist yet. A client queries it before its
        // heartbeat has created the group, and does not query again for 30 s.
        let is_retry = name.starts_with("%RETRY%");
        let is_auto = name == AUTO_TOPIC && self.0.settings.creates_topics;
        (is_retry || is_auto).then(|| {
            let queues = if is_retry { 1 } else { AUTO_QUEUES };
            TopicConfig::new(name, queues)
        })
    }
}
