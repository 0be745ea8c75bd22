//! Messages as clients of the second generation know them.

use bytes::Bytes;
use diwan_rocketmq::proto::{
    Code, Digest, DigestType, Encoding, Message, MessageType, Status, SystemProperties, Timestamp,
};
use diwan_rocketmq::{Compression, OffsetId, Properties, check_topic, key, sys_flag};

use super::clients::Client;
use super::{name_of, resource, status};
use crate::api::message::{BODY_BYTES_MAX, Outgoing, PROPERTIES_BYTES_MAX, unique_id};
use crate::api::{Delivered, Messages};
use crate::state::{DeliveryTime, checksum};

/// Where a producer was, as it says itself.
const BORN_HOST: &str = "__BORNHOST";
/// A body that would be longer is handed on as it is.
const UNPACKED_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;
/// Longer names of message groups are refused.
const GROUP_BYTES_MAX: usize = 64;

/// Names that mean something to clients and servers: no message of an application has properties of these names.
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/message/MessageConst.java (`STRING_HASH_SET`)
const RESERVED: [&str; 54] = [
    "ARRIVE_TIME",
    "BORN_TIMESTAMP",
    "BUYER_ID",
    "CLUSTER",
    "CONSUME_START_TIME",
    "CORRECTION_FLAG",
    "CORRELATION_ID",
    "DELAY",
    "DLQ_ORIGIN_MESSAGE_ID",
    "DLQ_ORIGIN_TOPIC",
    "DUP_INFO",
    "EXTEND_UNIQ_INFO",
    "INNER_MULTI_QUEUE_OFFSET",
    "INSTANCE_ID",
    "KEYS",
    "MAX_OFFSET",
    "MIN_OFFSET",
    "MQ2_FLAG",
    "MSG_REGION",
    "MSG_TYPE",
    "ORIGIN_GROUP",
    "ORIGIN_MESSAGE_ID",
    "PGROUP",
    "POP_CK",
    "POP_CK_OFFSET",
    "PUSH_REPLY_TIME",
    "REAL_QID",
    "REAL_TOPIC",
    "RECONSUME_TIME",
    "REPLY_TO_CLIENT",
    "RETRY_TOPIC",
    "TAGS",
    "TIMER_DELAY_LEVEL",
    "TIMER_DELAY_MS",
    "TIMER_DELAY_SEC",
    "TIMER_DELIVER_MS",
    "TIMER_DEL_UNIQKEY",
    "TIMER_DEQUEUE_MS",
    "TIMER_ENQUEUE_MS",
    "TIMER_OUT_MS",
    "TIMER_ROLL_TIMES",
    "TRACE_ON",
    "TRANSFER_FLAG",
    "TRAN_MSG",
    "TRAN_PREPARED_QUEUE_OFFSET",
    "TTL",
    "UNIQ_KEY",
    "WAIT",
    "1ST_POP_TIME",
    "_SYS_MSG_PRIORITY_",
    "__BORNHOST",
    "__CRC32#",
    "__LITE_TOPIC",
    "__SHARDINGKEY",
];

fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
        || [
            key::TRANSACTION_ID,
            key::TRACE_CONTEXT,
            key::CHECK_IMMUNITY_SEC,
        ]
        .contains(&name)
}

/// A digest as clients compute it: upper-case, CRC-32 without leading zeros.
fn digest(kind: DigestType, body: &[u8]) -> Option<String> {
    match kind {
        DigestType::Crc32 => Some(format!("{:X}", crc32fast::hash(body))),
        DigestType::Md5 => Some(format!("{:X}", md5::compute(body))),
        _ => None,
    }
}

/// A message that a producer sends, or why it is none.
pub(super) fn from_proto(
    message: Message,
    client: &Client,
    now_ms: u64,
) -> Result<Outgoing, Status> {
    let refused = |code, why: &dyn ToString| Err(status(code, why.to_string()));
    let topic = name_of(message.topic.as_ref());
    if let Err(error) = check_topic(&topic) {
        return refused(Code::IllegalTopic, &error);
    }
    let system = message.system_properties.unwrap_or_default();
    if system.message_id.is_empty() {
        return refused(Code::IllegalMessageId, &"a message without message_id");
    }
    if message.body.len() > BODY_BYTES_MAX {
        let why = format!(
            "a body of {} bytes, {BODY_BYTES_MAX} are the most",
            message.body.len()
        );
        return refused(Code::MessageBodyTooLarge, &why);
    }
    if let Some(claimed) = &system.body_digest
        && let Some(computed) = digest(claimed.r#type(), &message.body)
        && !computed.eq_ignore_ascii_case(&claimed.checksum)
    {
        let why = format!("the body's digest is {computed}, not {}", claimed.checksum);
        return refused(Code::MessageCorrupted, &why);
    }
    let mut properties = Properties::default();
    for (name, value) in &message.user_properties {
        let is_none = name.is_empty() || name.contains(char::is_control) || is_reserved(name);
        if is_none || value.contains(['\u{1}', '\u{2}']) {
            let why = format!("no message has a property {name:?} with this value");
            return refused(Code::IllegalMessagePropertyKey, &why);
        }
        properties.set(name, &**value);
    }
    properties.set(key::UNIQUE_ID, &*system.message_id);
    if let Some(tag) = &system.tag {
        if tag.trim().is_empty() || tag.contains('|') || tag.contains(char::is_control) {
            return refused(
                Code::IllegalMessageTag,
                &format!("no message has the tag {tag:?}"),
            );
        }
        properties.set(key::TAGS, &**tag);
    }
    if !system.keys.is_empty() {
        if system
            .keys
            .iter()
            .any(|key| key.trim().is_empty() || key.contains(char::is_control))
        {
            return refused(Code::IllegalMessageKey, &"an empty key");
        }
        properties.set(key::KEYS, system.keys.join(" "));
    }
    if let Some(trace) = &system.trace_context {
        properties.set(key::TRACE_CONTEXT, &**trace);
    }
    if !system.born_host.is_empty() {
        properties.set(BORN_HOST, &*system.born_host);
    }
    if let Some(group) = &system.message_group {
        if group.trim().is_empty()
            || group.len() > GROUP_BYTES_MAX
            || group.contains(char::is_control)
        {
            return refused(
                Code::IllegalMessageGroup,
                &format!("no message group is {group:?}"),
            );
        }
        properties.set(key::SHARDING_KEY, &**group);
    }
    let due = match &system.delivery_timestamp {
        Some(at) => {
            properties.set(key::TIMER_DELIVER_MS, at.ms().to_string());
            DeliveryTime::At(at.ms())
        }
        None => DeliveryTime::Now,
    };
    let is_half = system.message_type() == MessageType::Transaction;
    if is_half {
        properties.set(key::TRANSACTION, "true");
        properties.set(key::PRODUCER_GROUP, &*topic);
        if let Some(immunity) = &system.orphaned_transaction_recovery_duration {
            properties.set(
                key::CHECK_IMMUNITY_SEC,
                immunity.ms().div_ceil(1_000).to_string(),
            );
        }
    }
    if properties.write().len() > PROPERTIES_BYTES_MAX {
        let why = format!("more than {PROPERTIES_BYTES_MAX} bytes of properties");
        return refused(Code::MessagePropertiesTooLarge, &why);
    }
    let mut flags = 0;
    if system.body_encoding() == Encoding::Gzip {
        flags |= sys_flag::COMPRESSED;
    }
    if is_half {
        flags |= sys_flag::PREPARED;
    }
    // Each message gets an id of its own when it is sent.
    let id = properties.get(key::UNIQUE_ID).filter(|id| !id.is_empty());
    Ok(Outgoing {
        topic,
        // What clients name says nothing: some always say the first one.
        queue: None,
        flag: 0,
        sys_flag: flags,
        born_ms: system.born_timestamp.map_or(now_ms, |at| at.ms()),
        born_host: client.peer,
        reconsume_times: 0,
        repeatable: id.map(unique_id),
        producer: checksum(&client.id),
        properties,
        body: message.body,
        due,
        is_half,
    })
}

/// By which the queue of a message group is found.
pub(super) fn group_sum(properties: &Properties) -> Option<u32> {
    properties.get(key::SHARDING_KEY).map(checksum)
}

/// A body in a form that clients know: they unpack zlib where they are told of gzip, and nothing else. What cannot be unpacked is theirs as it is.
fn body(delivered: &Delivered) -> (Bytes, Encoding) {
    let body = &delivered.message.body;
    match Compression::of(delivered.sys_flag) {
        None => (body.clone(), Encoding::Identity),
        Some(Compression::Zlib) => (body.clone(), Encoding::Gzip),
        Some(other) => {
            let unpacked = other.unpack(body, UNPACKED_BYTES_MAX);
            (
                unpacked.map_or_else(|_| body.clone(), Bytes::from),
                Encoding::Identity,
            )
        }
    }
}

/// A message as a consumer gets it, without what belongs to this delivery.
pub(super) fn to_proto(messages: &Messages, delivered: &Delivered) -> Message {
    let properties = &delivered.properties;
    let text = |name| properties.get(name).map(str::to_owned);
    let offset_id = || {
        OffsetId {
            host: messages.store_host(),
            offset: delivered.place.offset(),
        }
        .to_string()
    };
    let message = &delivered.message;
    let is_transaction = delivered.sys_flag & sys_flag::TRANSACTION != 0;
    let kind = match () {
        () if is_transaction => MessageType::Transaction,
        () if properties.get(key::SHARDING_KEY).is_some() => MessageType::Fifo,
        () if message.due != DeliveryTime::Now => MessageType::Delay,
        () => MessageType::Normal,
    };
    let (body, encoding) = body(delivered);
    let checksum = digest(DigestType::Crc32, &body).unwrap_or_default();
    let keys = properties.get(key::KEYS).unwrap_or_default();
    let user = properties.iter().filter(|(name, _)| !is_reserved(name));
    Message {
        topic: resource(if delivered.topic.starts_with("%RETRY%") {
            // Clients know nothing of the topic where it waits for them.
            &message.topic
        } else {
            &delivered.topic
        }),
        user_properties: user
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        system_properties: Some(SystemProperties {
            tag: text(key::TAGS),
            keys: keys
                .split(' ')
                .filter(|key| !key.is_empty())
                .map(str::to_owned)
                .collect(),
            message_id: text(key::UNIQUE_ID).unwrap_or_else(offset_id),
            body_digest: Some(Digest {
                r#type: DigestType::Crc32.into(),
                checksum,
            }),
            body_encoding: encoding.into(),
            message_type: kind.into(),
            born_timestamp: Some(Timestamp::of_ms(message.born_ms)),
            born_host: text(BORN_HOST).unwrap_or_else(|| message.born_host.to_string()),
            store_timestamp: Some(Timestamp::of_ms(delivered.stored_ms)),
            store_host: messages.store_host().to_string(),
            queue_id: delivered.queue as i32,
            queue_offset: Some(delivered.offset as i64),
            message_group: text(key::SHARDING_KEY),
            trace_context: text(key::TRACE_CONTEXT),
            ..SystemProperties::default()
        }),
        body,
    }
}
