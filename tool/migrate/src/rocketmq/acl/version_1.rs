//! ACL 1.0: the accounts in `plain_acl.yml`. Current brokers have no request that returns them.
//!
//! Source:
//! apache/rocketmq@rocketmq-all-4.9.8:acl/src/main/java/org/apache/rocketmq/acl/plain/PlainPermissionManager.java

use diwan_core_document::{Node, Value};

use super::rules::{Account, Right, Rule};

/// Every account may send its message traces.
const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";

/// The reason why an ACL file cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclFileError {
    #[error("line {0}: invalid YAML: {1}")]
    Syntax(u32, String),
    #[error("line {0}: expected {1}")]
    Content(u32, &'static str),
}

pub(super) struct AclFile {
    pub(super) accounts: Vec<Account>,
    pub(super) has_global_addresses: bool,
}

pub(super) fn parse_acl_file(text: &str) -> Result<AclFile, AclFileError> {
    let root = diwan_core_document::parse(text, true)
        .map_err(|error| AclFileError::Syntax(error.line, error.problem))?;
    let addresses = root.get("globalWhiteRemoteAddresses");
    if addresses.is_none() && root.get("accounts").is_none() {
        return Err(AclFileError::Content(root.line, "the key accounts"));
    }
    let accounts = list_field(&root, "accounts")?.iter().map(parse_account);
    Ok(AclFile {
        accounts: accounts.collect::<Result<_, _>>()?,
        has_global_addresses: addresses.is_some_and(|value| !value.is_empty()),
    })
}

fn list_field<'a>(node: &'a Node, key: &str) -> Result<&'a [Node], AclFileError> {
    match node.get(key).map(|list| (&list.value, list.line)) {
        None | Some((Value::Null, _)) => Ok(&[]),
        Some((Value::List(items), _)) => Ok(items),
        Some((_, line)) => Err(AclFileError::Content(line, "a list")),
    }
}

fn scalar_text(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Text(text) | Value::Number(text) => Some(text),
        _ => None,
    }
}

/// Converts one account of `plain_acl.yml` into rules, of which the first match wins.
fn parse_account(node: &Node) -> Result<Account, AclFileError> {
    let field = |key: &str| node.get(key).and_then(scalar_text);
    let required = |key| field(key).ok_or(AclFileError::Content(node.line, key));
    let is_admin = node
        .get("admin")
        .is_some_and(|value| value.value == Value::Bool(true));

    let mut account = Account {
        name: required("accessKey")?.to_owned(),
        secret: required("secretKey")?.to_owned(),
        is_admin: is_admin || field("admin") == Some("true"),
        ..Account::default()
    };
    if field("whiteRemoteAddress").is_some_and(|address| !address.is_empty()) {
        let omission = "whiteRemoteAddress; those clients need the correct secret";
        account.omissions.push(omission.to_owned());
    }

    let topic_rights = [(Right::Send, "PUB"), (Right::Consume, "SUB")];
    for (key, default, rights) in [
        ("topicPerms", "defaultTopicPerm", &topic_rights[..]),
        ("groupPerms", "defaultGroupPerm", &[(Right::Group, "SUB")]),
    ] {
        let mut entries = vec![("*", field(default).unwrap_or("DENY"))];
        for item in list_field(node, key)? {
            let entry = scalar_text(item).and_then(|entry| entry.split_once('='));
            let (name, permission) =
                entry.ok_or(AclFileError::Content(item.line, "NAME=PERMISSION"))?;
            // ACL 1.0 has no wildcards, so such an entry matches nothing.
            if !name.contains('*') {
                entries.push((name.trim(), permission));
            }
        }

        // A later entry replaces an earlier one, and every entry replaces the default.
        for (name, permission) in entries.into_iter().rev() {
            let permission = permission.trim();
            account
                .rules
                .extend(rights.iter().map(|&(right, word)| Rule {
                    right,
                    pattern: name.to_owned(),
                    allows: [word, "PUB|SUB", "SUB|PUB"].contains(&permission),
                }));
        }
    }

    if account.is_admin && !list_field(node, "topicPerms")?.is_empty() {
        let omission = "topicPerms, because an admin key may use every topic";
        account.omissions.push(omission.to_owned());
    }

    // An account that may do anything may also send message traces.
    if account.rules.iter().any(|rule| rule.allows) {
        let traces = Rule {
            right: Right::Send,
            pattern: TRACE_TOPIC.to_owned(),
            allows: true,
        };
        account.rules.insert(0, traces);
    }

    Ok(account)
}
