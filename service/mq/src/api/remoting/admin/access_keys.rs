//! A read-only view of the access keys as the users and ACLs of RocketMQ 5. It never includes a
//! secret.
//!
//! Sources:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/body/{UserInfo,AclInfo}.java

use diwan_wire_rocketmq::codes::request as code;
use serde::Serialize;

use crate::api::MessageLog;
use crate::api::remoting::request::{HandlerResult, Reply, Request};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct User {
    username: String,
    user_type: &'static str,
    user_status: &'static str,
}

#[derive(Serialize)]
struct Acl {
    subject: String,
    policies: [Policy; 1],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Policy {
    policy_type: &'static str,
    entries: Vec<PolicyEntry>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PolicyEntry {
    resource: String,
    actions: [&'static str; 1],
    source_ips: [&'static str; 0],
    decision: &'static str,
}

impl PolicyEntry {
    fn new(permission: &str) -> Self {
        let (resource, action) = match permission.split_once(':') {
            Some(("send", topic)) => (format!("Topic:{topic}"), "Pub"),
            Some(("consume", topic)) => (format!("Topic:{topic}"), "Sub"),
            Some((_, group)) => (format!("Group:{group}"), "Sub"),
            None => ("*".to_owned(), "All"),
        };
        Self {
            resource,
            actions: [action],
            source_ips: [],
            decision: "Allow",
        }
    }
}

/// Responds with one element, or with an empty body if there is none.
fn reply_with_optional(element: Option<impl Serialize>) -> HandlerResult {
    element.map_or(Ok(Reply::ok()), |element| Reply::json(&element))
}

pub(super) fn get_or_list_users(messages: &MessageLog, request: &Request) -> HandlerResult {
    let keys = messages.settings().users.permissions().into_iter();
    let mut users = keys.map(|(username, permissions)| User {
        username,
        user_type: if permissions.iter().any(|it| it == "admin") {
            "Super"
        } else {
            "Normal"
        },
        user_status: "enable",
    });

    if request.command.code == code::AUTH_GET_USER {
        let name = request.text_field("username")?;
        return reply_with_optional(users.find(|user| user.username == name));
    }

    let filter = request.optional_field("filter").unwrap_or_default();
    Reply::json(&Vec::from_iter(
        users.filter(|it| it.username.contains(filter)),
    ))
}

pub(super) fn get_or_list_acls(messages: &MessageLog, request: &Request) -> HandlerResult {
    let filter = |name| request.optional_field(name).unwrap_or_default();
    let keys = messages.settings().users.permissions().into_iter();
    let mut acls = keys.map(|(name, permissions)| {
        let entries = permissions
            .iter()
            .map(|it| PolicyEntry::new(it))
            .filter(|it| it.resource.contains(filter("resourceFilter")));
        Acl {
            subject: format!("User:{name}"),
            policies: [Policy {
                policy_type: "Custom",
                entries: entries.collect(),
            }],
        }
    });

    if request.command.code == code::AUTH_GET_ACL {
        let subject = request.text_field("subject")?;
        return reply_with_optional(acls.find(|acl| acl.subject == subject));
    }

    let is_wanted = |acl: &Acl| {
        acl.subject.contains(filter("subjectFilter")) && !acl.policies[0].entries.is_empty()
    };
    Reply::json(&Vec::from_iter(acls.filter(is_wanted)))
}
