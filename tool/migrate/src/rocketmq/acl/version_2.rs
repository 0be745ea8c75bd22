//! ACL 2.0: the users and policies that a broker stores.
//!
//! Source:
//! apache/rocketmq:auth/src/main/java/org/apache/rocketmq/auth/authorization/chain/AclAuthorizationHandler.java

use std::cmp::Reverse;

use diwan_core_cold::ColdSort as _;
use diwan_wire_rocketmq::codes::request::{AUTH_GET_USER, AUTH_LIST_ACL, AUTH_LIST_USER};
use diwan_wire_rocketmq::name_server::read_body;
use serde::Deserialize;

use super::rules::{Account, Right, Rule};
use crate::Error;
use crate::rocketmq::broker::Broker;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct User {
    username: String,
    password: String,
    user_type: String,
    user_status: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Acl {
    subject: String,
    policies: Vec<Policy>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Policy {
    policy_type: String,
    entries: Vec<Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Entry {
    /// `*`, or a type and a pattern such as `Topic:orders-*`.
    resource: String,
    actions: Vec<String>,
    source_ips: Vec<String>,
    decision: String,
}

/// Reads a broker's accounts. Without `is_authorized`, the broker lets every user do everything.
pub(super) async fn read_accounts(
    broker: &Broker,
    is_authorized: bool,
) -> Result<Vec<Account>, Error> {
    let users: Vec<User> = broker.get(AUTH_LIST_USER, &[]).await?;
    let acls: Vec<Acl> = if is_authorized {
        broker.get(AUTH_LIST_ACL, &[]).await?
    } else {
        vec![]
    };

    let mut accounts = Vec::new();
    for listed in users {
        // Some versions omit the passwords from the list.
        let fields = [("username", &listed.username as _)];
        let user = broker.get(AUTH_GET_USER, &fields).await?;

        let mut account = build_account(user, &acls);
        account.name = listed.username;
        if !is_authorized {
            let rules = [Right::Send, Right::Consume, Right::Group].map(|right| Rule {
                right,
                pattern: "*".to_owned(),
                allows: true,
            });
            account.rules.extend(rules);
        }
        accounts.push(account);
    }

    Ok(accounts)
}

pub(super) fn build_account(user: User, acls: &[Acl]) -> Account {
    let mut account = Account {
        is_admin: user.user_type.eq_ignore_ascii_case("Super"),
        is_disabled: user.user_status.eq_ignore_ascii_case("disable"),
        name: user.username,
        secret: user.password,
        ..Account::default()
    };

    let subject = format!("User:{}", account.name);
    let policies = acls.iter().filter(|acl| acl.subject == subject);
    let mut entries = Vec::new();
    for policy in policies.flat_map(|acl| &acl.policies) {
        let is_default = policy.policy_type.eq_ignore_ascii_case("Default");
        entries.extend(policy.entries.iter().map(|entry| (is_default, entry)));
    }

    // Custom policies come before default ones, names before prefixes, and long prefixes before
    // short ones. Of two entries for the same resource, the denial is taken to win.
    entries.cold_sort_by_key(|&(is_default, entry)| {
        let resource = &entry.resource;
        let precision = (resource.ends_with('*'), Reverse(resource.len()));
        (is_default, precision, entry.allows())
    });

    for (_, entry) in entries {
        entry.add_rules_to(&mut account);
    }
    account
}

impl Entry {
    fn allows(&self) -> bool {
        self.decision.eq_ignore_ascii_case("Allow")
    }

    fn has_action(&self, wanted: &str) -> bool {
        let mut actions = self.actions.iter();
        actions.any(|name| name.eq_ignore_ascii_case(wanted) || name.eq_ignore_ascii_case("All"))
    }

    fn add_rules_to(&self, account: &mut Account) {
        let resource = &self.resource;
        if !self.source_ips.is_empty() {
            // A permission cannot depend on the client's address, so choose the stricter result.
            if self.allows() {
                let omission = format!("the permission for {resource}, which has source IPs");
                return account.omissions.push(omission);
            }
            let omission =
                format!("the source IPs of the denial of {resource}; it applies everywhere");
            account.omissions.push(omission);
        }

        let (kind, pattern) = resource.split_once(':').unwrap_or(("", resource));
        for (right, resource_kind, action) in [
            (Right::Send, "Topic", "Pub"),
            (Right::Consume, "Topic", "Sub"),
            (Right::Group, "Group", "Sub"),
        ] {
            if (resource == "*" || kind.eq_ignore_ascii_case(resource_kind))
                && self.has_action(action)
            {
                account.rules.push(Rule {
                    right,
                    pattern: pattern.to_owned(),
                    allows: self.allows(),
                });
            }
        }

        let admin_actions = ["Create", "Update", "Delete", "Get", "List"];
        if self.allows()
            && !account.is_admin
            && admin_actions.iter().any(|name| self.has_action(name))
        {
            let omission = format!("the admin actions on {resource}, which need an admin key");
            account.omissions.push(omission);
        }
    }
}

/// Converts `data` as a list of ACLs for the user `a`.
pub(super) fn fuzz_account(data: &[u8]) -> Option<Account> {
    let user = User {
        username: "a".to_owned(),
        password: "secret".to_owned(),
        ..User::default()
    };
    Some(build_account(user, &read_body::<Vec<Acl>>(data).ok()?))
}
