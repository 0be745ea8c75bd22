//! Authorisation of remoting requests: the permissions that each request type requires.

use std::borrow::Cow;

use diwan_auth::Right;
use diwan_rocketmq::codes::{request as code, response};

use super::request::{Reply, Request, text_of};
use crate::api::Messages;
use crate::api::access::AccessError;

/// A required permission and the topic or group to which it applies.
type Need<'a> = (Right, Cow<'a, str>);

/// Authenticates a request and checks that its sender has the required permissions.
pub(super) fn check(messages: &Messages, request: &Request) -> Result<(), Reply> {
    if super::name_server::is_public(request) {
        Ok(())
    } else {
        check_all(messages, request, || wanted(request))
    }
}

/// Checks a permission on the topic of a message that the request identifies by its position.
pub(super) fn check_topic(
    messages: &Messages,
    request: &Request,
    right: Right,
    topic: &str,
) -> Result<(), Reply> {
    check_all(messages, request, || vec![of_topic(right, topic)])
}

/// Returns the permission required for a topic. A retry topic requires the permission for its
/// consumer group.
fn of_topic(right: Right, topic: &str) -> Need<'_> {
    match topic.strip_prefix("%RETRY%") {
        Some(group) => (Right::Group, group.into()),
        None => (right, topic.into()),
    }
}

fn check_all<'a>(
    messages: &Messages,
    request: &Request,
    wanted: impl Fn() -> Vec<Need<'a>>,
) -> Result<(), Reply> {
    let users = &messages.settings().users;
    if users.is_open() {
        return Ok(());
    }
    let refused = |why: &dyn ToString| Reply::new(response::NO_PERMISSION, why.to_string());
    let fields = &request.command.fields;
    let user = users.of_command(fields.iter(), &request.body);
    let user = user.map_err(|error| refused(&error))?;
    match wanted()
        .iter()
        .find(|(right, name)| !user.may(*right, name))
    {
        None => Ok(()),
        Some((_, name)) => Err(refused(&AccessError::Forbidden(name.to_string()))),
    }
}

/// Returns the permissions that a request requires.
fn wanted(request: &Request) -> Vec<Need<'_>> {
    let field = |name: &str| request.command.fields.get(name).unwrap_or_default();
    let group = || vec![(Right::Group, field("consumerGroup").into())];
    match request.command.code {
        code::SEND_MESSAGE | code::SEND_REPLY_MESSAGE | code::RECALL_MESSAGE => {
            vec![of_topic(Right::Send, field("topic"))]
        }
        code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
            vec![of_topic(Right::Send, field("b"))]
        }
        code::PULL_MESSAGE | code::LITE_PULL_MESSAGE | code::POP_MESSAGE => {
            let mut wanted = group();
            wanted.push(of_topic(Right::Consume, field("topic")));
            wanted
        }
        code::QUERY_CONSUMER_OFFSET
        | code::UPDATE_CONSUMER_OFFSET
        | code::ACK_MESSAGE
        | code::CHANGE_MESSAGE_INVISIBLETIME
        | code::GET_CONSUMER_LIST_BY_GROUP => group(),
        code::CONSUMER_SEND_MSG_BACK => vec![(Right::Group, field("group").into())],
        code::HEART_BEAT | code::LOCK_BATCH_MQ | code::UNLOCK_BATCH_MQ => {
            let groups = groups(request).into_iter();
            groups.map(|name| (Right::Group, name.into())).collect()
        }
        // The handler checks the permission, because it depends on the half message's topic.
        code::END_TRANSACTION => Vec::new(),
        // These requests reveal no message content.
        code::UNREGISTER_CLIENT
        | code::CHECK_CLIENT_CONFIG
        | code::QUERY_ASSIGNMENT
        | code::GET_MAX_OFFSET
        | code::GET_MIN_OFFSET
        | code::SEARCH_OFFSET_BY_TIMESTAMP
        | code::GET_EARLIEST_MSG_STORETIME => Vec::new(),
        _ => vec![(Right::Admin, "".into())],
    }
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
        code::DELETE_TOPIC_IN_BROKER | code::DELETE_TOPIC_IN_NAMESRV => {
            format!("delete topic {}", field("topic"))
        }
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

/// Returns the consumer groups that a request body names. The handler rejects a malformed body
/// later.
fn groups(request: &Request) -> Vec<String> {
    let Ok(body) = request.json() else {
        return Vec::new();
    };
    let consumers = body["consumerDataSet"].as_array().into_iter().flatten();
    let groups = consumers.map(|one| text_of(one, "groupName"));
    let own = [text_of(&body, "consumerGroup")];
    let groups = groups.chain(own).filter(|name| !name.is_empty());
    groups.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use diwan_rocketmq::Command;

    use super::*;

    #[test]
    fn retries_are_their_own_groups_alone() {
        for code in [code::PULL_MESSAGE, code::POP_MESSAGE, code::SEND_MESSAGE] {
            let mut command = Command::request(code, 0);
            command.fields.add("consumerGroup", "stranger");
            command.fields.add("topic", "%RETRY%billing");
            let body = bytes::Bytes::new();
            assert!(wanted(&Request { command, body }).contains(&(Right::Group, "billing".into())));
        }
    }
}
