//! Where clients are sent.

use std::time::Duration;

use diwan_rocketmq::{Broker, Route};
use tokio::time::timeout;

use super::Messages;
use crate::state::{TopicConfig, WRITABLE};

/// Queues of a topic that is made because somebody sends to it.
pub(super) const AUTO_QUEUES: u32 = 8;
/// While nobody leads, clients are told of the topics that this node knows: their own patience of 3 s is for several questions, and those of version
/// 4 do not start if it ends.
const ROUTE_TIMEOUT: Duration = Duration::from_millis(500);
/// The topic whose route producers ask for when theirs is not there.
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/topic/TopicValidator.java
const AUTO_TOPIC: &str = "TBW102";

impl Messages {
    /// The broker with its addresses: that of the node that leads, then those of the others.
    pub(super) fn broker(&self) -> Broker {
        Broker {
            name: self.settings().broker_name.clone(),
            cluster: self.settings().cluster.clone(),
            addresses: (0..).zip(self.addresses()).collect(),
        }
    }

    /// Where nodes serve clients: the one that leads first, then those that answer.
    fn addresses(&self) -> Vec<String> {
        let settings = self.settings();
        let leader = self.leader();
        let own = (settings.node.clone(), settings.advertised.clone());
        let mut nodes = vec![own];
        nodes.extend(self.others());
        nodes.sort_by_key(|(node, at)| (!self.answers(at), Some(node) != leader.as_ref()));
        nodes.into_iter().map(|(_, at)| at.broker).collect()
    }

    /// Names under which the other nodes take messages, too. A producer whose broker does not answer tries another name at once, and asks for
    /// a new route only after half a minute. There are as many whoever lives, for producers choose a queue by its place among all.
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

    /// The route of a topic in all logs; None if there is no such topic.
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
            // It may have been made on another node a moment ago.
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
                // Producers that make the topic take the queues to read for those to write.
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
        // A client asks for it before its heartbeat has made its group, and then not again for half a minute.
        let is_retry = name.starts_with("%RETRY%");
        let is_auto = name == AUTO_TOPIC && self.0.settings.creates_topics;
        (is_retry || is_auto).then(|| {
            let queues = if is_retry { 1 } else { AUTO_QUEUES };
            TopicConfig::new(name, queues)
        })
    }
}
