//! Message properties, which are encoded as one string with a separator after each name and value.
//!
//! Source:
//! apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/message/MessageDecoder.java

const NAME_SEPARATOR: char = '\u{1}';
const VALUE_SEPARATOR: char = '\u{2}';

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
    pub const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
    pub const LITE_TOPIC: &str = "__LITE_TOPIC";
    pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
    pub const REAL_TOPIC: &str = "REAL_TOPIC";
    pub const REAL_QUEUE: &str = "REAL_QID";
    pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
    pub const DEAD_TOPIC: &str = "DLQ_ORIGIN_TOPIC";
    pub const DEAD_MESSAGE_ID: &str = "DLQ_ORIGIN_MESSAGE_ID";
    pub const SHARDING_KEY: &str = "__SHARDINGKEY";
    pub const POP_RECEIPT: &str = "POP_CK";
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
pub struct Properties {
    /// The encoded properties.
    text: String,
    /// End offsets of each name and value in `text`.
    ends: Vec<(usize, usize)>,
}

impl Properties {
    /// Parses encoded properties, skipping entries that have no name or no separator.
    pub fn read(text: &str) -> Self {
        Self::from_pairs(split_pairs(text), text.len() + 1)
    }

    /// Like [`Self::read`], but reuses the memory of these properties.
    pub fn replace(&mut self, text: &str) {
        self.text.clear();
        self.ends.clear();
        split_pairs(text).for_each(|(name, value)| self.push(name, value));
    }

    fn from_pairs<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>, bytes: usize) -> Self {
        let mut properties = Self {
            text: String::with_capacity(bytes),
            ends: Vec::new(),
        };
        pairs.for_each(|(name, value)| properties.push(name, value));
        properties
    }

    fn push(&mut self, name: &str, value: &str) {
        self.text.push_str(name);
        let name_end = self.text.len();
        self.text.push(NAME_SEPARATOR);
        self.text.push_str(value);
        self.ends.push((name_end, self.text.len()));
        self.text.push(VALUE_SEPARATOR);
    }

    /// Returns the value of one property from an encoded string, without allocating.
    pub fn find<'a>(text: &'a str, name: &str) -> Option<&'a str> {
        let mut pairs = split_pairs(text);
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// Returns the value of a property.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        let (name_end, end) = self.ends[self.position(name)?];
        Some(&self.text[name_end + 1..end])
    }

    /// Returns the ID that the producer gave the message, or an empty string if there is none.
    pub fn unique_id(&self) -> &str {
        self.get(key::UNIQUE_ID).unwrap_or_default()
    }

    #[inline]
    fn position(&self, name: &str) -> Option<usize> {
        let mut start = 0;
        self.ends.iter().position(|(name_end, end)| {
            let start = std::mem::replace(&mut start, end + 1);
            self.text.as_bytes()[start..*name_end] == *name.as_bytes()
        })
    }

    /// Sets a property. Separator characters are removed from the value, because they would corrupt
    /// the encoding.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        let mut value = value.into();
        if value.contains([NAME_SEPARATOR, VALUE_SEPARATOR]) {
            value.retain(|character| character != NAME_SEPARATOR && character != VALUE_SEPARATOR);
        }
        let Some(target_index) = self.position(name) else {
            return self.push(name, &value);
        };
        let pairs = self.iter().enumerate().map(|(index, pair)| {
            if index == target_index {
                (name, &*value)
            } else {
                pair
            }
        });
        *self = Self::from_pairs(pairs, self.text.len() + value.len());
    }

    /// Removes a property and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let target_index = self.position(name)?;
        let value = self.get(name)?.to_owned();
        let remaining = self
            .iter()
            .take(target_index)
            .chain(self.iter().skip(target_index + 1));
        *self = Self::from_pairs(remaining, self.text.len());
        Some(value)
    }

    /// Returns all names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut start = 0;
        self.ends.iter().map(move |(name_end, end)| {
            let start = std::mem::replace(&mut start, end + 1);
            (&self.text[start..*name_end], &self.text[name_end + 1..*end])
        })
    }

    /// Encodes the properties as a string.
    pub fn write(&self) -> String {
        self.text.clone()
    }

    /// Like [`Self::write`], but without a copy.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

fn split_pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = text;
    let pairs = std::iter::from_fn(move || {
        let pair;
        (pair, rest) = split_at_first(rest, VALUE_SEPARATOR).unwrap_or((rest, ""));
        (!pair.is_empty() || !rest.is_empty()).then_some(pair)
    });
    pairs.filter_map(|pair| {
        split_at_first(pair, NAME_SEPARATOR).filter(|(name, _)| !name.is_empty())
    })
}

/// Like `str::split_once`, which is several times slower on such short strings.
fn split_at_first(text: &str, separator: char) -> Option<(&str, &str)> {
    let index = memchr::memchr(separator as u8, text.as_bytes())?;
    Some((&text[..index], &text[index + 1..]))
}
