//! Encodes a message for remoting clients, with the properties that RocketMQ's broker would add.
//!
//! Diwan stores a message once, and refers to it for each retry. RocketMQ stores it again each
//! time, and applications read the properties that it leaves behind.
//!
//! Sources:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/AbstractSendMessageProcessor.java,
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/util/HookUtils.java

use std::borrow::Cow;

use diwan_wire_rocketmq::{Message, Properties, key, sys_flag};

use super::MessageLog;
use super::delay::FIRST_RETRY_LEVEL;
use super::deliver::DeliveredMessage;
use super::message::{PROPERTIES_BYTES_MAX, REGION};
use crate::state::{MessageCopy, retry_topic};

/// The stored property with the retries of a message that its consumer has made a dead letter. The
/// message's own count is 0, so that it gets all retries again if an operator resends it.
pub(super) const EARLIER_RETRIES: &str = "__DIWAN_EARLIER_RETRIES";

impl MessageLog {
    /// Appends a message to `out` in the encoding of the remoting protocol.
    pub(super) fn write_remoting(&self, delivered: &DeliveredMessage, out: &mut Vec<u8>) {
        let stored = &delivered.message;
        let mut properties = Cow::Borrowed(&delivered.properties);
        let mut reconsume_times = delivered.reconsume_times;

        if let Some(due_ms) = delivered.due_ms.filter(|ms| *ms > delivered.stored_ms) {
            add_delay_properties(properties.to_mut(), delivered, due_ms);
        }
        if stored.topic.starts_with("%DLQ%")
            && let Some(retries) = properties.to_mut().remove(EARLIER_RETRIES)
            && delivered.copy.is_none()
        {
            reconsume_times = reconsume_times.saturating_add(retries.parse().unwrap_or(0));
        }
        if let Some(copy) = &delivered.copy {
            add_copy_properties(properties.to_mut(), copy, reconsume_times);
            reconsume_times = reconsume_times.saturating_add(copy.is_dead.into());
        }

        // Clients read the length as a signed 16-bit number, so the additions may have to be omitted.
        let complete = self.with_broker_properties(properties);
        let shorter = [&*complete, delivered.properties.as_str()].into_iter();
        let mut fitting = shorter.filter(|text| text.len() <= PROPERTIES_BYTES_MAX);

        let is_committed = delivered.sys_flag & sys_flag::TRANSACTION == sys_flag::COMMIT;
        let message = Message {
            topic: &delivered.topic,
            queue_id: delivered.queue as i32,
            queue_offset: delivered.offset as i64,
            physical_offset: delivered.position.offset(),
            flag: stored.flag,
            sys_flag: delivered.sys_flag,
            born_ms: stored.born_ms as i64,
            born_host: stored.born_host,
            stored_ms: delivered.client_stored_ms() as i64,
            store_host: self.store_host(),
            reconsume_times: reconsume_times as i32,
            prepared_offset: if is_committed && delivered.copy.is_none() {
                delivered.position.offset()
            } else {
                0
            },
            properties: fitting.next().unwrap_or(&stored.properties),
            body: &stored.body,
        };
        message.write(out);
    }

    /// Encodes the properties with those that every message has. Java consumers record a trace only
    /// for a message with a region, and derive the name of the reply topic from the cluster.
    fn with_broker_properties(&self, mut properties: Cow<'_, Properties>) -> String {
        let added = [
            (key::REGION, REGION),
            (key::TRACE_ON, "true"),
            (key::CLUSTER, &*self.settings().cluster),
        ];

        // A forwarded message has the values of the broker from which it was consumed.
        for (name, _) in added {
            if properties.get(name).is_some() {
                properties.to_mut().remove(name);
            }
        }

        let mut text = String::with_capacity(properties.as_str().len() + 96);
        text.push_str(properties.as_str());
        for (name, value) in added {
            text.extend([name, "\u{1}", value, "\u{2}"]);
        }
        text
    }
}

fn add_delay_properties(properties: &mut Properties, delivered: &DeliveredMessage, due_ms: u64) {
    properties.set(key::REAL_TOPIC, &*delivered.message.topic);
    properties.set(key::REAL_QUEUE, delivered.message.queue.to_string());

    if properties.get(key::TIMER_DELIVER_MS).is_some() {
        properties.set("TIMER_OUT_MS", due_ms.to_string());
        properties.set("TIMER_ENQUEUE_MS", delivered.stored_ms.to_string());
        properties.set("TIMER_DEQUEUE_MS", due_ms.to_string());
    }
}

fn add_copy_properties(properties: &mut Properties, copy: &MessageCopy, reconsume_times: u32) {
    let level = match copy.level {
        _ if copy.is_dead => 0,
        0 => reconsume_times.saturating_add(FIRST_RETRY_LEVEL - 1),
        level => level.into(),
    };
    properties.set(key::DELAY_LEVEL, level.to_string());
    properties.set(key::WAIT, "false");

    if copy.times > 0 {
        properties.set(key::REAL_TOPIC, &*retry_topic(&copy.group));
        properties.set(key::REAL_QUEUE, "0");
    }
}
