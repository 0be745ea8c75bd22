//! What each command needs.

use std::borrow::Cow;

use diwan_auth::Right;
use diwan_rocketmq::codes::{request as code, response};

use super::request::{Reply, Request, text_of};
use crate::api::Messages;
use crate::api::access::AccessError;

/// A right with the name of its topic or group.
type Need<'a> = (Right, Cow<'a, str>);

/// Whether whoever has sent a request may want that.
pub(super) fn check(messages: &Messages, request: &Request) -> Result<(), Reply> {
    // Routes are for everybody, as with the original's name server.
    let is_route = matches!(
        request.command.code,
        code::GET_ROUTEINFO_BY_TOPIC | code::GET_BROKER_CLUSTER_INFO
    );
    if is_route {
        Ok(())
    } else {
        check_all(messages, request, || wanted(request))
    }
}

/// The same for the topic of a message that the request names by its place.
pub(super) fn check_topic(
    messages: &Messages,
    request: &Request,
    right: Right,
    topic: &str,
) -> Result<(), Reply> {
    check_all(messages, request, || vec![of_topic(right, topic)])
}

/// What a group wants again belongs to the group.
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

/// What somebody has to be allowed to do for a request.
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
        // It depends on the message.
        code::END_TRANSACTION => Vec::new(),
        // These tell nothing that is in a message.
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

/// What a request changes that others rely on, in words.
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
        code::DELETE_SUBSCRIPTIONGROUP => format!("delete group {}", field("groupName")),
        code::INVOKE_BROKER_TO_RESET_OFFSET => {
            format!("reset group {} in topic {}", field("group"), field("topic"))
        }
        code::SET_MESSAGE_REQUEST_MODE => format!("set mode of group {}", in_body("consumerGroup")),
        _ => return None,
    })
}

/// The groups of consumers that a body names. What cannot be read is refused later.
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
