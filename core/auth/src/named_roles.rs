//! Nacos' roles: named sets of permissions that are assigned to users.
//!
//! Source:
//! alibaba/nacos:plugin-default-impl/nacos-default-auth-plugin/src/main/java/com/alibaba/nacos/plugin/auth/impl/roles/NacosRoleServiceImpl.java

use std::collections::BTreeSet;

use diwan_wire_admin::node::UserRight;
use serde::{Deserialize, Serialize};

use crate::grant::Operation;
use crate::users::ANY;
use crate::{Items, displayed_namespace};

/// A role that an administrator has defined through Nacos' API. Its members have its permissions in
/// addition to their own grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedRole {
    /// Names of the users who have the role.
    pub members: BTreeSet<String>,
    /// Permissions of the role.
    pub permissions: BTreeSet<Permission>,
}

/// A permission in Nacos' notation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permission {
    /// The pattern `NAMESPACE:GROUP:KIND/NAME`, in which `*` is a wildcard.
    pub resource: String,
    /// `r`, `w` or `rw`.
    pub action: String,
}

/// A permission is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPermission {
    /// The action is unknown.
    #[error("invalid action: use r, w or rw")]
    Action,
    /// The resource cannot match anything, or is a regular expression.
    #[error(
        "invalid resource: use NAMESPACE:GROUP:*, NAMESPACE:GROUP:config/DATA_ID or \
         NAMESPACE:GROUP:naming/SERVICE, with * as the only wildcard"
    )]
    Resource,
}

impl Permission {
    /// Returns the patterns for the namespace, the group and `KIND/NAME`.
    ///
    /// Nacos matches the resource as one string. Matching each part separately prevents a name with
    /// a colon from gaining the permissions of another namespace.
    pub(crate) fn patterns(&self) -> Result<[&str; 3], InvalidPermission> {
        let [namespace, group, item] = match self.resource.splitn(3, ':').collect::<Vec<_>>()[..] {
            [namespace, group, item] => [namespace, group, item],
            // In Nacos, a final `*` also covers the remaining parts.
            [namespace, group] if group.ends_with('*') => [namespace, group, ANY],
            [namespace] if namespace.ends_with('*') => [namespace, ANY, ANY],
            _ => return Err(InvalidPermission::Resource),
        };

        let has_kind = ["*", "config/", "config*", "naming/", "naming*"]
            .iter()
            .any(|prefix| item.starts_with(prefix));
        let is_regex = self.resource.contains(['[', '(', '|', '?', '+', '\\']);
        if group.is_empty() || !has_kind || is_regex {
            return Err(InvalidPermission::Resource);
        }

        let namespace = if namespace == "public" { "" } else { namespace };
        Ok([namespace, group, item])
    }

    /// Checks the action and the syntax of the resource.
    ///
    /// # Errors
    /// See [`InvalidPermission`].
    pub fn validate(&self) -> Result<(), InvalidPermission> {
        if !matches!(&*self.action, "r" | "w" | "rw") {
            return Err(InvalidPermission::Action);
        }
        self.patterns().map(drop)
    }

    /// Returns the permission as the admin API shows it, or `None` if it is invalid.
    pub fn to_right(&self) -> Option<UserRight> {
        let [namespace, group, item] = self.patterns().ok()?;
        Some(UserRight {
            namespace: displayed_namespace(namespace).to_owned(),
            group: group.to_owned(),
            item: item.to_owned(),
            writes: self.includes(Operation::Write),
            approves: self.includes(Operation::Approve),
        })
    }

    /// Nacos has one action for everything but reading.
    pub(crate) fn includes(&self, operation: Operation) -> bool {
        operation == Operation::Read || self.action.contains('w')
    }

    pub(crate) fn allows(&self, items: Items<'_>, operation: Operation) -> bool {
        let Ok([namespace, group, item]) = self.patterns() else {
            return false;
        };
        self.includes(operation)
            && matches_wildcard(items.namespace, namespace)
            && matches_wildcard(items.group, group)
            && matches_wildcard(&format!("{}/{}", items.kind.name(), items.name), item)
    }
}

/// Returns whether all of `name` matches `pattern`, in which `*` matches any text.
pub fn matches_wildcard(name: &str, pattern: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else {
        return name == pattern;
    };
    let (middle, suffix) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let rest = name
        .strip_prefix(prefix)
        .and_then(|rest| rest.strip_suffix(suffix));
    let found = rest.and_then(|rest| {
        let mut parts = middle.split('*');
        parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))
    });
    found.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ItemKind::{Config, Service};

    fn permission(resource: &str, action: &str) -> Permission {
        let resource = resource.to_owned();
        let action = action.to_owned();
        Permission { resource, action }
    }

    #[test]
    fn a_permission_covers_exactly_the_matching_items() {
        let catalog = [
            ("dev", "PAY", Config, "db.yaml"),
            ("dev", "PAY", Service, "db.yaml"),
            ("dev", "PAY2", Config, "app.yaml"),
            ("dev", ANY, Config, ANY),
            ("dev:PAY", "x", Config, "db.yaml"),
            ("", "PAY", Config, "db.yaml"),
        ];

        // The expected text has one character for each catalog item: `y` if the permission covers
        // it.
        for (resource, expected) in [
            ("*", "yyyyyy"),
            ("*:*", "yyyyyy"),
            ("dev:*:*", "yyyy--"),
            ("dev*:*:*", "yyyyy-"),
            ("dev:PAY:*", "yy----"),
            ("dev:PAY*", "yyy---"),
            ("dev:*:config/*", "y-yy--"),
            ("dev:*:naming/*", "-y----"),
            ("dev:*:config/*.yaml", "y-y---"),
            ("*:PAY:config/db.yaml", "y----y"),
            ("dev:PAY:config/db", "------"),
            (":*:*", "-----y"),
            ("public:PAY:*", "-----y"),
        ] {
            let coverage = |action: &str, operation| {
                String::from_iter(catalog.map(|(namespace, group, kind, name)| {
                    let items = Items {
                        namespace,
                        group,
                        kind,
                        name,
                    };
                    let allows = permission(resource, action).allows(items, operation);
                    if allows { 'y' } else { '-' }
                }))
            };

            assert_eq!(permission(resource, "r").validate(), Ok(()), "{resource}");
            assert_eq!(coverage("r", Operation::Read), expected, "{resource}");
            assert_eq!(coverage("rw", Operation::Write), expected, "{resource}");
            // A read permission never allows a write.
            assert_eq!(coverage("r", Operation::Write), "------", "{resource}");
        }
    }

    #[test]
    fn a_malformed_permission_is_rejected() {
        for resource in ["dev", "dev:PAY", "dev::*", "dev:PAY:db.yaml", "(a|b):*:*"] {
            let error = permission(resource, "r").validate();
            assert_eq!(error, Err(InvalidPermission::Resource), "{resource}");
        }
        let error = permission("dev:*:*", "x").validate();
        assert_eq!(error, Err(InvalidPermission::Action));
    }
}
