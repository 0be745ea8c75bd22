//! This node's settings, under the names of their counterparts in RocketMQ.

use std::fmt::Display;

use crate::api::MessageLog;
use crate::api::message::{BODY_BYTES_MAX, REGION};
use crate::api::remoting::request::Reply;
use crate::api::system_topics::TRACE_TOPIC;

/// Returns a response whose body is a Java properties file.
fn properties_reply(entries: &[(&str, &dyn Display)]) -> Reply {
    let mut text = String::new();
    for (key, value) in entries {
        text.extend([key, "="]);
        for unit in value.to_string().encode_utf16() {
            // Clients decode the file as ISO 8859-1.
            match u8::try_from(unit) {
                Ok(byte @ b' '..=b'~') if byte != b'\\' => text.push(byte.into()),
                _ => text.push_str(&format!("\\u{unit:04X}")),
            }
        }
        text.push('\n');
    }

    Reply::ok().with_body(text)
}

/// Reports this node's settings under the names of RocketMQ's broker properties.
pub(super) fn get_broker_config(messages: &MessageLog) -> Reply {
    let settings = messages.settings();
    let address = &settings.advertised.broker;
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    let is_leader = messages.leader().as_ref() == Some(&settings.node);
    let role = if is_leader { "SYNC_MASTER" } else { "SLAVE" };

    // Routes list the leader as broker 0, and the other nodes after it.
    let mut addresses = messages.broker_entry().addresses.into_iter();
    let id = addresses
        .find(|(_, candidate)| candidate == address)
        .map(|(id, _)| id);

    let reply = properties_reply(&[
        ("brokerClusterName", &settings.cluster),
        ("brokerName", &settings.broker_name),
        ("brokerId", &id.unwrap_or_default()),
        ("brokerRole", &role),
        ("brokerIP1", &host),
        ("listenPort", &port),
        ("regionId", &REGION),
        ("flushDiskType", &"SYNC_FLUSH"),
        ("storePathRootDir", &settings.data.display()),
        ("mappedFileSizeCommitLog", &settings.segment_bytes),
        ("fileReservedTime", &(settings.keep.as_secs() / 3_600)),
        ("diskMaxUsedSpaceRatio", &settings.disk_percent),
        ("maxMessageSize", &BODY_BYTES_MAX),
        ("messageDelayLevel", &settings.delay_levels),
        ("autoCreateTopicEnable", &settings.creates_topics),
        ("autoCreateSubscriptionGroup", &true),
        ("defaultTopicQueueNums", &crate::api::route::AUTO_QUEUES),
        ("enablePropertyFilter", &true),
        ("timerWheelEnable", &true),
        ("recallMessageEnable", &true),
        ("traceOn", &true),
        ("traceTopicEnable", &true),
        ("msgTraceTopicName", &TRACE_TOPIC),
        ("transactionTimeOut", &settings.checks.first_ms),
        ("transactionCheckInterval", &settings.checks.every_ms),
        ("transactionCheckMax", &settings.checks.count_max),
        ("authenticationEnabled", &!settings.users.is_auth_disabled()),
        ("authorizationEnabled", &!settings.users.is_auth_disabled()),
    ]);

    // Settings do not change while a node runs, so their version is constant.
    reply.with_field("version", r#"{"counter":0,"timestamp":0}"#)
}

pub(super) fn get_name_server_config(messages: &MessageLog) -> Reply {
    let address = messages
        .all_logs()
        .iter()
        .find_map(|log| log.settings().name_server);
    let address = address.unwrap_or(messages.settings().broker);
    properties_reply(&[
        ("bindAddress", &address.ip()),
        ("listenPort", &address.port()),
    ])
}
