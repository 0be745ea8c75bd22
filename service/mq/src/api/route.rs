//! Topic routes: the brokers and queues that the name server reports to clients.

use std::time::Duration;

use diwan_rocketmq::{Broker, Route};
use tokio::time::timeout;

use super::Messages;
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
const AUTO_TOPIC: &str = "TBW102";

impl Messages {
    /// Returns this log's broker entry for a route. The leader's address comes first, as broker ID
    /// 0.
    pub(super) fn broker(&self) -> Broker {
        Broker {
            name: self.settings().broker_name.clone(),
            cluster: self.settings().cluster.clone(),
            addresses: (0..).zip(self.addresses()).collect(),
        }
    }

    /// Returns the broker addresses of all nodes. Reachable nodes come first, starting with the
    /// leader.
    fn addresses(&self) -> Vec<String> {
        let settings = self.settings();
        let leader = self.leader();
        let own = (settings.node.clone(), settings.advertised.clone());
        let mut nodes = vec![own];
        nodes.extend(self.others());
        nodes.sort_by_key(|(node, at)| (!self.answers(at), Some(node) != leader.as_ref()));
        nodes.into_iter().map(|(_, at)| at.broker).collect()
    }

    /// Returns additional broker names under which the other nodes accept sends.
    ///
    /// When a broker does not respond, a producer immediately tries another broker name, but it
    /// refreshes its route only after 30 s. The number of names stays the same when nodes fail,
    /// because producers select a queue by its index in the route.
    fn stand_ins(&self) -> Vec<Broker> {
        let addresses = self.addresses();
        let living = self
            .others()
            .iter()
            .filter(|(_, at)| self.answers(at))
            .count()
            + 1;
        let stand_ins = (1..addresses.len()).map(|number| Broker {
            name: format!("{}-{number}", self.settings().broker_name),
            cluster: self.settings().cluster.clone(),
            addresses: [(0, addresses[number % living].clone())].into(),
        });
        stand_ins.collect()
    }

    /// Returns a topic's route across all logs, or `None` if the topic does not exist.
    pub(super) async fn route(&self, name: &str) -> Option<Route> {
        let mut route = Route::default();
        for log in self.all() {
            if let Some(own) = log.own_route(name).await {
                route.queues.extend(own.queues);
                route.brokers.extend(own.brokers);
            }
        }
        (!route.queues.is_empty()).then_some(route)
    }

    async fn own_route(&self, name: &str) -> Option<Route> {
        let mut config = self.topic_config(name);
        if config.is_none() {
            // The topic may have just been created on another node, so catch up with the leader.
            let _ = timeout(ROUTE_TIMEOUT, self.read()).await;
            config = self.topic_config(name);
        }
        let config = config?;
        let broker = self.broker();
        let all = (config.read_queues, config.write_queues, config.perm);
        let mut route = Route {
            queues: vec![(broker.name.clone(), all.0, all.1, all.2)],
            brokers: vec![broker],
        };
        if config.perm & WRITABLE != 0 && config.write_queues > 0 && !name.starts_with('%') {
            for stand_in in self.stand_ins() {
                // Also report one read queue, because a producer that creates the topic uses the
                // read queue count as its write queue count.
                route.queues.push((stand_in.name.clone(), 1, 1, WRITABLE));
                route.brokers.push(stand_in);
            }
        }
        Some(route)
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
