//! Message properties, which are encoded as one string with a separator after each name and value.
//!
//! Source:
//! apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/message/MessageDecoder.java

const AFTER_NAME: char = '\u{1}';
const AFTER_VALUE: char = '\u{2}';

/// Property names that RocketMQ reserves. Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/message/MessageConst.java
pub mod key {
    pub const TAGS: &str = "TAGS";
    pub const KEYS: &str = "KEYS";
    pub const UNIQUE_ID: &str = "UNIQ_KEY";
    pub const DELAY_LEVEL: &str = "DELAY";
    pub const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
    pub const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";
    pub const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
    pub const TRANSACTION: &str = "TRAN_MSG";
    pub const PRODUCER_GROUP: &str = "PGROUP";
    pub const TRANSACTION_ID: &str = "__transactionId__";
    pub const CHECK_IMMUNITY_SEC: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
    pub const CHECK_TIMES: &str = "TRANSACTION_CHECK_TIMES";
    pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
    pub const REAL_TOPIC: &str = "REAL_TOPIC";
    pub const REAL_QUEUE: &str = "REAL_QID";
    pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
    pub const DEAD_TOPIC: &str = "DLQ_ORIGIN_TOPIC";
    pub const DEAD_MESSAGE_ID: &str = "DLQ_ORIGIN_MESSAGE_ID";
    pub const SHARDING_KEY: &str = "__SHARDINGKEY";
    pub const POP_RECEIPT: &str = "POP_CK";
    pub const FIRST_POP_TIME: &str = "1ST_POP_TIME";
    pub const INNER_NUMBER: &str = "INNER_NUM";
    pub const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
    pub const TRACE_CONTEXT: &str = "TRACE_CONTEXT";
    pub const MESSAGE_TYPE: &str = "MSG_TYPE";
    pub const REGION: &str = "MSG_REGION";
    pub const CLUSTER: &str = "CLUSTER";
    pub const TRACE_ON: &str = "TRACE_ON";
    pub const WAIT: &str = "WAIT";
}

/// The properties of a message, in wire order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Properties(Vec<(String, String)>);

impl Properties {
    /// Parses encoded properties, skipping entries that have no name or no separator.
    pub fn read(text: &str) -> Self {
        Self(
            pairs(text)
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    /// Returns the value of one property from an encoded string, without allocating.
    pub fn find<'a>(text: &'a str, name: &str) -> Option<&'a str> {
        let mut pairs = pairs(text);
        pairs.find(|(its, _)| *its == name).map(|(_, value)| value)
    }

    /// Returns the value of a property.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(its, _)| its == name);
        found.map(|(_, value)| &**value)
    }

    /// Sets a property. Separator characters are removed from the value, because they would corrupt
    /// the encoding.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        let mut value = value.into();
        if value.contains([AFTER_NAME, AFTER_VALUE]) {
            value.retain(|one| one != AFTER_NAME && one != AFTER_VALUE);
        }
        match self.0.iter_mut().find(|(its, _)| its == name) {
            Some((_, known)) => *known = value,
            None => self.0.push((name.to_owned(), value)),
        }
    }

    /// Removes a property and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let place = self.0.iter().position(|(its, _)| its == name)?;
        Some(self.0.remove(place).1)
    }

    /// Returns all names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Encodes the properties as a string.
    pub fn write(&self) -> String {
        let bytes = self
            .0
            .iter()
            .map(|(name, value)| name.len() + value.len() + 2);
        let mut text = String::with_capacity(bytes.sum());
        for (name, value) in &self.0 {
            text.push_str(name);
            text.push(AFTER_NAME);
            text.push_str(value);
            text.push(AFTER_VALUE);
        }
        text
    }
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = text.split(AFTER_VALUE);
    pairs.filter_map(|pair| {
        pair.split_once(AFTER_NAME)
            .filter(|(name, _)| !name.is_empty())
    })
}
