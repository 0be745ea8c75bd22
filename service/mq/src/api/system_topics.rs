//! The topics that a RocketMQ broker creates when it starts. Clients and tools rely on their routes:
//! for example, `createTopic` finds the brokers through the topic that is named after the cluster.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/topic/TopicConfigManager.java

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::MessageLog;
use crate::state::{Command, READABLE, Topic, TopicConfig, UNDECIDED_TOPIC, WRITABLE};

/// Topic to which clients send their message traces.
pub(super) const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
/// Attribute that marks a topic as created by the broker. It is removed when an operator configures
/// the topic.
pub(super) const SYSTEM_ATTRIBUTE: &str = "diwan.system";
/// Permission bit with which a topic may serve as the template for new topics.
const INHERITABLE: u32 = 1;
const READ_WRITE: u32 = READABLE | WRITABLE;

/// Name, number of queues and permission of the system topics whose name is fixed.
const FIXED_TOPICS: [(&str, u32, u32); 7] = [
    (TRACE_TOPIC, 1, READ_WRITE),
    ("BenchmarkTest", 16, READ_WRITE),
    ("SELF_TEST_TOPIC", 1, READABLE),
    ("OFFSET_MOVED_EVENT", 1, READABLE),
    // RocketMQ keeps delayed and half messages in these topics. In Diwan they stay empty.
    ("SCHEDULE_TOPIC_XXXX", 18, READABLE),
    ("RMQ_SYS_TRANS_HALF_TOPIC", 1, READABLE),
    ("RMQ_SYS_TRANS_OP_HALF_TOPIC", 1, READABLE),
];
/// System topics that exist only under some conditions.
const ON_DEMAND_TOPICS: [&str; 2] = ["TBW102", UNDECIDED_TOPIC];

/// Interval between checks that the system topics exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for which a request waits for the creation of a system topic.
const CREATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether the broker has created a topic for its own purposes.
pub(super) fn is_system(topic: &Topic) -> bool {
    topic.config.attributes.contains_key(SYSTEM_ATTRIBUTE)
}

/// Returns whether a topic is a system topic that has never received a message.
pub(super) fn is_unused(topic: &Topic) -> bool {
    is_system(topic) && topic.queues().all(|(_, queue)| queue.next_offset() == 0)
}

impl MessageLog {
    /// Returns the name, number of queues and permission of each system topic of this log.
    fn system_topics(&self) -> impl Iterator<Item = (&str, u32, u32)> {
        let settings = self.settings();
        let reply_topic = self.0.reply_topic.as_str();
        FIXED_TOPICS.into_iter().chain([
            (&*settings.cluster, 16, READ_WRITE | INHERITABLE),
            (&*settings.broker_name, 1, READ_WRITE | INHERITABLE),
            (reply_topic, 1, READ_WRITE),
        ])
    }

    /// Returns the names that tools should treat as system topics.
    pub(super) fn system_topic_names(&self) -> Vec<&str> {
        let names = self.system_topics().map(|(name, ..)| name);
        names.chain(ON_DEMAND_TOPICS).collect()
    }

    /// Creates the missing system topics that `is_selected` accepts. Returns false if that fails.
    async fn create_system_topics(&self, is_selected: impl Fn(&str) -> bool) -> bool {
        let missing = self
            .system_topics()
            .filter(|(name, ..)| is_selected(name) && self.state().lock().topic(name).is_none());
        let commands = missing.map(|(name, queues, perm)| {
            Command::NewTopic(TopicConfig {
                perm,
                attributes: [(SYSTEM_ATTRIBUTE.to_owned(), "true".to_owned())].into(),
                ..TopicConfig::new(name, queues)
            })
        });
        let commands: Vec<Command> = commands.collect();
        commands.is_empty() || self.submit_all(commands).await.is_ok() && self.catch_up().await
    }

    /// Creates `name` if it is a system topic that does not exist, so that a client that connects
    /// right after the node's first start finds it.
    pub(super) async fn ensure_system_topic(&self, name: &str) {
        for log in self.all_logs() {
            // After a failure, the request reports that the topic does not exist.
            let _ = timeout(
                CREATE_TIMEOUT,
                log.create_system_topics(|candidate| candidate == name),
            )
            .await;
        }
    }

    /// Creates the system topics, and creates them again after they are deleted.
    pub(super) async fn maintain_system_topics(self) {
        loop {
            // Wait until all members are upgraded. Older releases would list the topics.
            let is_ready = self.catch_up().await && self.state().lock().has_system_topics();
            if is_ready && self.create_system_topics(|_| true).await {
                sleep(CHECK_INTERVAL).await;
            } else {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
