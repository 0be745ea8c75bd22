//! Authorisation of remoting requests: the permissions that each request type requires.
//!
//! Source:
//! apache/rocketmq:auth/src/main/java/org/apache/rocketmq/auth/authorization/builder/DefaultAuthorizationContextBuilder.java

use diwan_auth::{QueueKey, Right};
use diwan_rocketmq::batch_ack;
use diwan_rocketmq::codes::{request as code, response};
use serde_json::Value;

use super::request::{Reply, Request, text_of};
use crate::api::Messages;
use crate::api::access::{AccessError, authorize, authorize_metadata};

/// Authenticates a request and checks that its sender has the required permissions.
pub(super) fn check(messages: &Messages, request: &Request) -> Result<(), Reply> {
    if super::name_server::is_public(request) {
        Ok(())
    } else {
        check_key(messages, request, |key| authorize_request(key, request))
    }
}

/// Checks a permission on the topic of a message that the request identifies by its position.
pub(super) fn check_topic(
    messages: &Messages,
    request: &Request,
    right: Right,
    topic: &str,
) -> Result<(), Reply> {
    check_key(messages, request, |key| authorize(key, right, topic))
}

fn check_key(
    messages: &Messages,
    request: &Request,
    check: impl FnOnce(&QueueKey) -> Result<(), AccessError>,
) -> Result<(), Reply> {
    let users = &messages.settings().users;
    if users.is_open() {
        return Ok(());
    }

    let key = users.of_command(request.command.fields.iter(), &request.body);
    key.and_then(|key| check(&key))
        .map_err(|error| Reply::new(response::NO_PERMISSION, error))
}

fn authorize_request(key: &QueueKey, request: &Request) -> Result<(), AccessError> {
    let field = |name: &str| request.command.fields.get(name).unwrap_or_default();
    let if_present = |right, name| {
        let value = request.optional(name);
        value.map_or(Ok(()), |value| authorize(key, right, value))
    };

    match request.command.code {
        code::SEND_MESSAGE | code::SEND_REPLY_MESSAGE | code::RECALL_MESSAGE => {
            authorize(key, Right::Send, field("topic"))
        }
        code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
            authorize(key, Right::Send, field("b"))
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
        code::BATCH_ACK_MESSAGE => (batch_ack::read(&request.body).iter().flatten())
            .try_for_each(|ack| authorize_receipt(key, &ack.group, &ack.topic)),
        code::GET_CONSUME_STATS => {
            let topics = field("topicList").split(';').chain([field("topic")]);
            let topics = topics.filter(|topic| !topic.is_empty());
            authorize_consumer(key, field("consumerGroup"), topics)
        }
        code::GET_CONSUMER_LIST_BY_GROUP | code::GET_CONSUMER_CONNECTION_LIST => {
            authorize(key, Right::Group, field("consumerGroup"))
        }
        code::UNREGISTER_CLIENT => if_present(Right::Group, "consumerGroup"),
        code::HEART_BEAT
        | code::LOCK_BATCH_MQ
        | code::UNLOCK_BATCH_MQ
        | code::CHECK_CLIENT_CONFIG
        | code::QUERY_ASSIGNMENT => authorize_body(key, request),
        code::QUERY_MESSAGE => authorize(key, Right::Consume, field("topic")),
        code::GET_MAX_OFFSET
        | code::GET_MIN_OFFSET
        | code::SEARCH_OFFSET_BY_TIMESTAMP
        | code::GET_EARLIEST_MSG_STORETIME
        | code::GET_TOPIC_STATS_INFO => authorize_metadata(key, field("topic")),
        // These requests identify a message by its position. Their handlers check its topic.
        code::CONSUMER_SEND_MSG_BACK => authorize(key, Right::Group, field("group")),
        code::VIEW_MESSAGE_BY_ID => if_present(Right::Consume, "topic"),
        code::END_TRANSACTION => Ok(()),
        _ => authorize(key, Right::Admin, ""),
    }
}

fn authorize_consumer<'a>(
    key: &QueueKey,
    group: &str,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<(), AccessError> {
    authorize(key, Right::Group, group)?;
    (topics.into_iter()).try_for_each(|topic| authorize(key, Right::Consume, topic))
}

/// Authorises a request about a popped message.
fn authorize_receipt(key: &QueueKey, group: &str, topic: &str) -> Result<(), AccessError> {
    // For a retry, the Java client names `%RETRY%GROUP_TOPIC` or `%RETRY%GROUP+TOPIC`.
    // Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/KeyBuilder.java
    let suffix = topic
        .strip_prefix("%RETRY%")
        .and_then(|it| it.strip_prefix(group));
    let is_own_retry = suffix.is_some_and(|suffix| suffix.starts_with(['_', '+']));

    authorize_consumer(key, group, (!is_own_retry).then_some(topic))
}

/// Authorises a request whose JSON body names its groups and topics.
fn authorize_body(key: &QueueKey, request: &Request) -> Result<(), AccessError> {
    // The handler rejects a malformed body.
    let Ok(body) = request.json() else {
        return Ok(());
    };

    match request.command.code {
        code::HEART_BEAT => list_elements(&body["consumerDataSet"]).try_for_each(|consumer| {
            let topics = topics_of(&consumer["subscriptionDataSet"]);
            authorize_consumer(key, text_of(consumer, "groupName"), topics)
        }),
        code::LOCK_BATCH_MQ | code::UNLOCK_BATCH_MQ => authorize_consumer(
            key,
            text_of(&body, "consumerGroup"),
            topics_of(&body["mqSet"]),
        ),
        code::CHECK_CLIENT_CONFIG => {
            let topic = text_of(&body["subscriptionData"], "topic");
            authorize_consumer(key, text_of(&body, "group"), [topic])
        }
        _ => authorize_consumer(
            key,
            text_of(&body, "consumerGroup"),
            [text_of(&body, "topic")],
        ),
    }
}

fn list_elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn topics_of(list: &Value) -> impl Iterator<Item = &str> {
    list_elements(list).map(|element| text_of(element, "topic"))
}

/// Describes an admin change for the audit log. Returns `None` for other requests.
pub(super) fn change(request: &Request) -> Option<String> {
    let field = |name: &str| request.command.fields.get(name).unwrap_or_default();
    let in_body = |name: &str| {
        let body = request.json().unwrap_or_default();
        text_of(&body, name).to_owned()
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
                listed(request, "topicConfigList", "topicName")
            )
        }
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            format!(
                "set groups {}",
                listed(request, "groupConfigList", "groupName")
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
fn listed(request: &Request, list: &str, name: &str) -> String {
    const NAMES_MAX: usize = 20;
    let body = request.json().unwrap_or_default();
    let all = body[list].as_array().map(Vec::as_slice).unwrap_or_default();
    let names = all.iter().take(NAMES_MAX).map(|it| text_of(it, name));
    let names = names.collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(NAMES_MAX) {
        0 => names,
        more => format!("{names} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use diwan_rocketmq::Command;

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
