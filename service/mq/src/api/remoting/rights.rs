//! Authorisation of remoting requests: the permissions that each request type requires.
//!
//! Source:
//! apache/rocketmq:auth/src/main/java/org/apache/rocketmq/auth/authorization/builder/DefaultAuthorizationContextBuilder.java

use diwan_core_auth::{QueueKey, Right};
use diwan_wire_rocketmq::batch_ack;
use diwan_wire_rocketmq::codes::{request as code, response};
use serde_json::Value;

use super::request::{Reply, Request, json_text};
use crate::api::MessageLog;
use crate::api::access::{AccessError, authorize_metadata, check_permission};

/// Authenticates a request and checks that its sender has the required permissions.
pub(super) fn check_request_permissions(
    messages: &MessageLog,
    request: &Request,
) -> Result<(), Reply> {
    if super::name_server::is_public(request) {
        Ok(())
    } else {
        check_key(messages, request, |key| authorize_request(key, request))
    }
}

/// Checks a permission on the topic of a message that the request identifies by its position.
pub(super) fn check_topic_permission(
    messages: &MessageLog,
    request: &Request,
    right: Right,
    topic: &str,
) -> Result<(), Reply> {
    check_key(messages, request, |key| check_permission(key, right, topic))
}

fn check_key(
    messages: &MessageLog,
    request: &Request,
    check: impl FnOnce(&QueueKey) -> Result<(), AccessError>,
) -> Result<(), Reply> {
    let users = &messages.settings().users;
    if users.is_auth_disabled() {
        return Ok(());
    }

    let key = users.authenticate_command(request.command.fields.iter(), &request.body);
    key.and_then(|key| check(&key))
        .map_err(|error| Reply::new(response::NO_PERMISSION, error))
}

/// Checks that an access key may send a request. A request that is not listed needs the admin
/// right.
fn authorize_request(key: &QueueKey, request: &Request) -> Result<(), AccessError> {
    let field = |name: &str| request.command.fields.get(name).unwrap_or_default();
    let authorize_if_present = |right, name| {
        let value = request.optional_field(name);
        value.map_or(Ok(()), |value| check_permission(key, right, value))
    };

    match request.command.code {
        code::SEND_MESSAGE | code::SEND_REPLY_MESSAGE | code::RECALL_MESSAGE => {
            check_permission(key, Right::Send, field("topic"))
        }
        // These requests abbreviate their field names, and `b` is the topic.
        code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
            check_permission(key, Right::Send, field("b"))
        }
        code::PULL_MESSAGE
        | code::LITE_PULL_MESSAGE
        | code::POP_MESSAGE
        | code::PEEK_MESSAGE
        | code::NOTIFICATION
        | code::QUERY_CONSUMER_OFFSET
        | code::UPDATE_CONSUMER_OFFSET => {
            authorize_consumer(key, field("consumerGroup"), [field("topic")])
        }
        code::ACK_MESSAGE | code::CHANGE_MESSAGE_INVISIBLETIME => {
            authorize_receipt(key, field("consumerGroup"), field("topic"))
        }
        // The handler rejects a malformed body.
        code::BATCH_ACK_MESSAGE => (batch_ack::parse_acks(&request.body).iter().flatten())
            .try_for_each(|ack| authorize_receipt(key, &ack.group, &ack.topic)),
        code::GET_CONSUME_STATS => {
            let topics = field("topicList")
                .split(';')
                .chain([field("topic")])
                .filter(|topic| !topic.is_empty());
            authorize_consumer(key, field("consumerGroup"), topics)
        }
        code::GET_CONSUMER_LIST_BY_GROUP | code::GET_CONSUMER_CONNECTION_LIST => {
            check_permission(key, Right::Group, field("consumerGroup"))
        }
        code::UNREGISTER_CLIENT => authorize_if_present(Right::Group, "consumerGroup"),
        code::HEART_BEAT
        | code::LOCK_BATCH_MQ
        | code::UNLOCK_BATCH_MQ
        | code::CHECK_CLIENT_CONFIG
        | code::QUERY_ASSIGNMENT => authorize_body(key, request),
        code::QUERY_MESSAGE => check_permission(key, Right::Consume, field("topic")),
        code::GET_MAX_OFFSET
        | code::GET_MIN_OFFSET
        | code::SEARCH_OFFSET_BY_TIMESTAMP
        | code::GET_EARLIEST_MSG_STORETIME
        | code::GET_TOPIC_STATS_INFO => authorize_metadata(key, field("topic")),
        // These requests identify a message by its position. Their handlers check its topic.
        code::CONSUMER_SEND_MSG_BACK => check_permission(key, Right::Group, field("group")),
        code::VIEW_MESSAGE_BY_ID => authorize_if_present(Right::Consume, "topic"),
        code::END_TRANSACTION => Ok(()),
        _ => check_permission(key, Right::Admin, ""),
    }
}

fn authorize_consumer<'a>(
    key: &QueueKey,
    group: &str,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<(), AccessError> {
    check_permission(key, Right::Group, group)?;
    (topics.into_iter()).try_for_each(|topic| check_permission(key, Right::Consume, topic))
}

/// Authorises a request about a popped message.
fn authorize_receipt(key: &QueueKey, group: &str, topic: &str) -> Result<(), AccessError> {
    // For a retry, the Java client names `%RETRY%GROUP_TOPIC` or `%RETRY%GROUP+TOPIC`.
    // Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/KeyBuilder.java
    let suffix = topic
        .strip_prefix("%RETRY%")
        .and_then(|rest| rest.strip_prefix(group));
    let is_own_retry = suffix.is_some_and(|suffix| suffix.starts_with(['_', '+']));

    authorize_consumer(key, group, (!is_own_retry).then_some(topic))
}

/// Authorises a request whose JSON body names its groups and topics.
fn authorize_body(key: &QueueKey, request: &Request) -> Result<(), AccessError> {
    // The handler rejects a malformed body.
    let Ok(body) = request.json_body() else {
        return Ok(());
    };

    match request.command.code {
        code::HEART_BEAT => list_elements(&body["consumerDataSet"]).try_for_each(|consumer| {
            let topics = topics_of(&consumer["subscriptionDataSet"]);
            authorize_consumer(key, json_text(consumer, "groupName"), topics)
        }),
        code::LOCK_BATCH_MQ | code::UNLOCK_BATCH_MQ => authorize_consumer(
            key,
            json_text(&body, "consumerGroup"),
            topics_of(&body["mqSet"]),
        ),
        code::CHECK_CLIENT_CONFIG => {
            let topic = json_text(&body["subscriptionData"], "topic");
            authorize_consumer(key, json_text(&body, "group"), [topic])
        }
        _ => authorize_consumer(
            key,
            json_text(&body, "consumerGroup"),
            [json_text(&body, "topic")],
        ),
    }
}

fn list_elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn topics_of(list: &Value) -> impl Iterator<Item = &str> {
    list_elements(list).map(|element| json_text(element, "topic"))
}

/// Describes an admin change for the audit log. Returns `None` for other requests.
pub(super) fn describe_change(request: &Request) -> Option<String> {
    let field = |name: &str| request.command.fields.get(name).unwrap_or_default();
    let in_body = |name: &str| {
        let body = request.json_body().unwrap_or_default();
        json_text(&body, name).to_owned()
    };

    Some(match request.command.code {
        code::UPDATE_AND_CREATE_TOPIC => format!("set topic {}", field("topic")),
        code::DELETE_TOPIC_IN_BROKER => format!("delete topic {}", field("topic")),
        code::DELETE_TOPIC_IN_NAMESRV => format!("delete route of topic {}", field("topic")),
        code::RESUME_CHECK_HALF_MESSAGE => format!("resume half message {}", field("msgId")),
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            format!("set group {}", in_body("groupName"))
        }
        code::UPDATE_AND_CREATE_TOPIC_LIST => {
            format!(
                "set topics {}",
                summarize_names(request, "topicConfigList", "topicName")
            )
        }
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            format!(
                "set groups {}",
                summarize_names(request, "groupConfigList", "groupName")
            )
        }
        code::CLONE_GROUP_OFFSET => format!(
            "copy offsets of group {} to group {}",
            field("srcGroup"),
            field("destGroup")
        ),
        code::DELETE_SUBSCRIPTIONGROUP => format!("delete group {}", field("groupName")),
        code::INVOKE_BROKER_TO_RESET_OFFSET => {
            format!("reset group {} in topic {}", field("group"), field("topic"))
        }
        code::SET_MESSAGE_REQUEST_MODE => format!("set mode of group {}", in_body("consumerGroup")),
        _ => return None,
    })
}

/// Returns the first names in a list of a request body, and the number of further ones.
fn summarize_names(request: &Request, list: &str, name: &str) -> String {
    const NAMES_MAX: usize = 20;
    let body = request.json_body().unwrap_or_default();
    let elements = body[list].as_array().map(Vec::as_slice).unwrap_or_default();
    let names = elements
        .iter()
        .take(NAMES_MAX)
        .map(|element| json_text(element, name));
    let names = names.collect::<Vec<_>>().join(", ");
    match elements.len().saturating_sub(NAMES_MAX) {
        0 => names,
        omitted => format!("{names} and {omitted} more"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use diwan_wire_rocketmq::Command;

    use super::*;

    #[test]
    fn a_retry_topic_needs_the_permission_for_its_group() {
        let key = QueueKey::parse("secret send:* consume:* group:shop").unwrap();

        for (code, topic, is_allowed) in [
            (code::PULL_MESSAGE, "%RETRY%shop", true),
            (code::PULL_MESSAGE, "%RETRY%billing", false),
            (code::POP_MESSAGE, "%RETRY%billing", false),
            (code::POP_MESSAGE, "%RETRY%shop_orders", false),
            (code::SEND_MESSAGE, "%RETRY%billing", false),
            (code::QUERY_MESSAGE, "%RETRY%billing", false),
            (code::ACK_MESSAGE, "%RETRY%shop_orders", true),
            (code::ACK_MESSAGE, "%RETRY%shop+orders", true),
            (code::ACK_MESSAGE, "%RETRY%shopping", false),
        ] {
            let mut command = Command::request(code, 0);
            command.fields.add("consumerGroup", "shop");
            command.fields.add("topic", topic);
            let body = bytes::Bytes::new();

            let result = authorize_request(&key, &Request { command, body });
            assert_eq!(result.is_ok(), is_allowed, "{code} {topic}");
        }
    }
}
