//! The authenticated caller of a request, and the permits that prove its authorisation.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use diwan_wire_admin::node::UserRight;
use diwan_wire_admin::routes::{Access, GrantKind};

use crate::grant::{
    CONSUMER_GROUPS_NAMESPACE, JOBS_NAMESPACE, Operation, RULES_NAMESPACE, TOPICS_NAMESPACE,
};
use crate::users::ANY;
use crate::{Grant, Permission, Role, User, matches_wildcard};

/// Replaces the password hash in a principal.
const HIDDEN_PASSWORD: &str = "hidden";

/// The kind of the items that a namespace contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemKind {
    /// A configuration.
    Config,
    /// A service in the registry.
    Service,
}

impl ItemKind {
    /// Returns the name of the kind in Nacos' permissions.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Service => "naming",
        }
    }
}

/// One or more configurations or services of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Items<'a> {
    /// The namespace. It is empty for `public`.
    pub namespace: &'a str,
    /// The group, or `*` for all groups.
    pub group: &'a str,
    /// The kind of the items.
    pub kind: ItemKind,
    /// The data ID or service name, or `*` for all of them.
    pub name: &'a str,
}

impl<'a> Items<'a> {
    /// Returns all items of one kind in `namespace`.
    pub const fn all(kind: ItemKind, namespace: &'a str) -> Self {
        Self {
            namespace,
            group: ANY,
            kind,
            name: ANY,
        }
    }
}

impl Resource for Items<'_> {
    fn scope(&self) -> Scope<'_> {
        Scope::Items(*self)
    }
}

/// The part of a cluster that an operation touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// Configurations or services.
    Items(Items<'a>),
    /// The jobs and runs of an application, or of all applications for `*`.
    Jobs(&'a str),
    /// The traffic rules of an application, with its resources and processes.
    Rules(&'a str),
    /// A topic with its messages.
    Topic(&'a str),
    /// A consumer group with its offsets and dead letters.
    ConsumerGroup(&'a str),
    /// Users and keys. Only an administrator may read or change them.
    Users,
}

impl<'a> Scope<'a> {
    /// Returns the namespace and the group of a grant on this scope. No grant covers the users.
    pub(crate) fn grant_name(self) -> Option<(&'a str, &'a str)> {
        Some(match self {
            Self::Items(items) => (items.namespace, items.group),
            Self::Jobs(app) => (JOBS_NAMESPACE, app),
            Self::Rules(app) => (RULES_NAMESPACE, app),
            // The topics with a group's dead letters and retries belong to that group.
            Self::Topic(topic) => match topic
                .strip_prefix("%DLQ%")
                .or(topic.strip_prefix("%RETRY%"))
            {
                Some(group) => (CONSUMER_GROUPS_NAMESPACE, group),
                None => (TOPICS_NAMESPACE, topic),
            },
            Self::ConsumerGroup(group) => (CONSUMER_GROUPS_NAMESPACE, group),
            Self::Users => return None,
        })
    }
}

impl fmt::Display for Scope<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.grant_name() {
            Some((namespace, group)) => {
                write!(out, "{:.128}/{group:.128}", displayed_namespace(namespace))
            }
            None => out.write_str("users and keys"),
        }
    }
}

/// Returns the name under which users see a stored namespace. That of `public` is empty.
pub fn displayed_namespace(namespace: &str) -> &str {
    if namespace.is_empty() {
        "public"
    } else {
        namespace
    }
}

/// A parsed name or command whose access is controlled.
pub trait Resource {
    /// Returns the scope for which the caller needs a permission.
    fn scope(&self) -> Scope<'_>;
}

impl Resource for Scope<'_> {
    fn scope(&self) -> Scope<'_> {
        *self
    }
}

impl<R: Resource> Resource for &R {
    fn scope(&self) -> Scope<'_> {
        (**self).scope()
    }
}

/// A resource that the caller may read. Only [`Principal::read`] creates one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Readable<R>(R);

impl<R> Deref for Readable<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.0
    }
}

impl<R> Borrow<R> for Readable<R> {
    fn borrow(&self) -> &R {
        &self.0
    }
}

/// A service in which the caller may register instances, or a configuration in which the caller may
/// describe itself. Only [`Principal::register`] and [`Principal::write`] create one.
#[derive(Clone, Debug)]
pub struct Registrable<R>(Readable<R>);

impl<R> Deref for Registrable<R> {
    type Target = Readable<R>;

    fn deref(&self) -> &Readable<R> {
        &self.0
    }
}

/// A resource that the caller may change and read. Only [`Principal::write`] creates one.
#[derive(Clone, Debug)]
pub struct Writable<R>(Registrable<R>);

impl<R> Writable<R> {
    /// Returns the resource.
    pub fn into_inner(self) -> R {
        self.0.0.0
    }
}

impl<R> Deref for Writable<R> {
    type Target = Registrable<R>;

    fn deref(&self) -> &Registrable<R> {
        &self.0
    }
}

/// The caller is authenticated but lacks a permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("authorization failed: {name} {reason}")]
pub struct Denied {
    name: String,
    reason: String,
}

/// An authenticated caller. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal(Option<Arc<(String, User)>>);

impl Principal {
    /// Returns the caller of a port without a login, which may do everything.
    pub fn unrestricted() -> Self {
        Self(None)
    }

    /// Returns a caller who has no role and no grant.
    pub fn without_rights() -> Self {
        Self::user("", User::default())
    }

    /// Returns an Apollo application, which may read its own namespace and `public`.
    pub fn application(id: &str) -> Self {
        let grant = |namespace: &str| Grant {
            namespace: namespace.to_owned(),
            group: ANY.to_owned(),
            ..Grant::default()
        };
        let user = User {
            grants: ["", id]
                .into_iter()
                .filter(|id| *id != ANY)
                .map(grant)
                .collect(),
            ..User::default()
        };
        Self::user(id, user)
    }

    /// Returns the holder of an application's job token, which may manage the jobs of `apps`.
    pub fn job_token<'a>(appname: &str, apps: impl Iterator<Item = &'a str>) -> Self {
        let grant = |app: &str| Grant {
            namespace: JOBS_NAMESPACE.to_owned(),
            group: app.to_owned(),
            writes: true,
            ..Grant::default()
        };
        let user = User {
            grants: apps.filter(|app| *app != ANY).map(grant).collect(),
            ..User::default()
        };
        Self::user(&format!("job-token:{appname}"), user)
    }

    pub(crate) fn user(name: &str, mut user: User) -> Self {
        // A principal may appear in a log, so it records only whether there is a password.
        if !user.password.is_empty() {
            HIDDEN_PASSWORD.clone_into(&mut user.password);
        }
        Self(Some(Arc::new((name.to_owned(), user))))
    }

    /// Returns the user's name, or `None` on a port without a login.
    pub fn name(&self) -> Option<&str> {
        self.0.as_deref().map(|(name, _)| name.as_str())
    }

    /// Returns whether the caller is the stored user `name`, and not an application or a user from
    /// an identity provider with the same name.
    pub fn is_stored_user(&self, name: &str) -> bool {
        let identity = self.0.as_deref();
        identity.is_some_and(|(own_name, user)| own_name == name && !user.password.is_empty())
    }

    /// Returns the caller's role. A viewer may still be limited to [namespaces](Self::namespaces).
    pub fn role(&self) -> Option<Role> {
        self.0
            .as_deref()
            .map_or(Some(Role::Admin), |(_, user)| user.role())
    }

    /// Returns the namespaces to which a viewer is limited, or nothing for any other caller.
    pub fn namespaces(&self) -> impl Iterator<Item = &str> {
        let namespaces = self.0.iter().flat_map(|identity| &identity.1.namespaces);
        namespaces.map(String::as_str)
    }

    /// Checks that the caller has `role` in the whole cluster.
    ///
    /// # Errors
    /// The caller has a lower role or none, or is limited to namespaces.
    pub fn require(&self, role: Role) -> Result<(), Denied> {
        if self.role() < Some(role) {
            return Err(self.denial(format!("needs the role \"{}\" for this", role.name())));
        }
        if self.namespaces().next().is_some() {
            let reason = "is limited to some namespaces, and has no grant for this";
            return Err(self.denial(reason.to_owned()));
        }
        Ok(())
    }

    /// Checks that the caller may use a route of the admin API. For the accesses that depend on
    /// grants, the handler must still check each object.
    ///
    /// # Errors
    /// The caller has neither the role nor a grant of the right kind.
    pub fn require_access(&self, access: Access) -> Result<(), Denied> {
        let has_role = self.role().is_some();

        match access {
            Access::AnyRight if self.has_any_right() => Ok(()),
            Access::AnyRole if has_role => Ok(()),
            Access::ReadSome(kind) | Access::Read(kind)
                if self.has_grant(kind, Operation::Read)
                    || has_role && kind == GrantKind::Namespaces =>
            {
                Ok(())
            }
            Access::WriteSome(kind) | Access::Write(kind)
                if self.has_grant(kind, Operation::Write) =>
            {
                Ok(())
            }
            Access::Register if self.has_grant(GrantKind::Namespaces, Operation::Register) => {
                Ok(())
            }
            Access::Decide
                if [Operation::Write, Operation::Approve]
                    .into_iter()
                    .any(|operation| self.has_grant(GrantKind::Namespaces, operation)) =>
            {
                Ok(())
            }
            // The console's login serves the public routes before they get here.
            Access::Public
            | Access::Login
            | Access::AnyRight
            | Access::AnyRole
            | Access::ReadSome(_)
            | Access::Read(_)
            | Access::Viewer => self.require(Role::Viewer),
            Access::Decide if !self.may_approve_some() => {
                Err(self.denial("may not decide on proposals".to_owned()))
            }
            Access::Register
            | Access::WriteSome(_)
            | Access::Write(_)
            | Access::Decide
            | Access::Operator => self.require(Role::Operator),
            Access::Admin => self.require(Role::Admin),
        }
    }

    /// Returns whether the caller has a role, a grant or a permission of a Nacos role.
    pub fn has_any_right(&self) -> bool {
        self.0.as_deref().is_none_or(|(_, user)| {
            user.role().is_some() || !user.grants.is_empty() || !user.permissions.is_empty()
        })
    }

    /// Returns whether the caller may approve the proposals of some configuration.
    pub fn may_approve_some(&self) -> bool {
        let Some((_, user)) = self.0.as_deref() else {
            return true;
        };

        let mut grants = user.grants.iter();
        let mut rights = user.permissions.iter().filter_map(Permission::to_right);
        user.role() >= Some(Role::Operator)
            || grants.any(|grant| grant.is_on_namespace() && grant.may_approve())
            || rights
                .any(|right| right.approves && !right.item.starts_with(ItemKind::Service.name()))
    }

    fn has_grant(&self, kind: GrantKind, operation: Operation) -> bool {
        self.0.as_deref().is_some_and(|(_, user)| {
            let mut grants = user.grants.iter();
            let mut permissions = user.permissions.iter();
            grants.any(|grant| grant.kind() == kind && grant.includes(operation))
                || kind == GrantKind::Namespaces
                    && permissions.any(|permission| permission.includes(operation))
        })
    }

    /// Returns the caller's grants and the permissions of the caller's Nacos roles.
    pub fn rights(&self) -> Vec<UserRight> {
        let Some((_, user)) = self.0.as_deref() else {
            return Vec::new();
        };

        let grants = user.grants.iter().map(|grant| UserRight {
            namespace: displayed_namespace(&grant.namespace).to_owned(),
            group: grant.group.clone(),
            item: ANY.to_owned(),
            writes: grant.writes,
            approves: grant.may_approve(),
        });
        let permissions = user.permissions.iter().filter_map(Permission::to_right);
        grants.chain(permissions).collect()
    }

    /// Returns whether the caller may read some or all groups of a namespace.
    pub fn may_read_part_of(&self, namespace: &str) -> bool {
        let Some((_, user)) = self.0.as_deref() else {
            return true;
        };

        let mut granted = user.grants.iter().map(|grant| &grant.namespace);
        let mut patterns = user.permissions.iter().flat_map(|right| right.patterns());
        self.may_read(&Items::all(ItemKind::Config, namespace))
            || granted.any(|granted| granted == namespace || granted == ANY)
            || patterns.any(|[pattern, ..]| matches_wildcard(namespace, pattern))
    }

    /// Returns true if the caller may read `resource`.
    pub fn may_read(&self, resource: &impl Resource) -> bool {
        self.is_allowed(resource.scope(), Operation::Read)
    }

    /// Authorises reading `resource`.
    ///
    /// # Errors
    /// Neither the caller's role nor a grant allows it.
    pub fn read<R: Resource>(&self, resource: R) -> Result<Readable<R>, Denied> {
        if !self.is_allowed(resource.scope(), Operation::Read) {
            return Err(self.denial(format!("may not read {}", resource.scope())));
        }
        Ok(Readable(resource))
    }

    /// Authorises changing `resource`.
    ///
    /// # Errors
    /// Neither the caller's role nor a grant allows it.
    pub fn write<R: Resource>(&self, resource: R) -> Result<Writable<R>, Denied> {
        if !self.is_allowed(resource.scope(), Operation::Write) {
            return Err(self.denial(format!("may not change {}", resource.scope())));
        }
        Ok(Writable(Registrable(Readable(resource))))
    }

    /// Authorises registering instances in `resource`.
    ///
    /// # Errors
    /// Neither the caller's role nor a grant allows it.
    pub fn register<R: Resource>(&self, resource: R) -> Result<Registrable<R>, Denied> {
        if !self.is_allowed(resource.scope(), Operation::Register) {
            return Err(self.denial(format!("may not register in {}", resource.scope())));
        }
        Ok(Registrable(Readable(resource)))
    }

    /// Checks that the caller may decide on another user's proposal for `resource`.
    ///
    /// # Errors
    /// Neither the caller's role nor a grant allows it.
    pub fn approve(&self, resource: &impl Resource) -> Result<(), Denied> {
        if !self.is_allowed(resource.scope(), Operation::Approve) {
            return Err(self.denial(format!("may not decide on changes of {}", resource.scope())));
        }
        Ok(())
    }

    fn is_allowed(&self, scope: Scope<'_>, operation: Operation) -> bool {
        let Some((_, user)) = self.0.as_deref() else {
            return true;
        };

        let Some((namespace, _)) = scope.grant_name() else {
            return user.role() == Some(Role::Admin);
        };

        let by_role = match user.role() {
            None => false,
            Some(Role::Viewer) => {
                operation == Operation::Read
                    && (user.namespaces.is_empty() || user.namespaces.contains(namespace))
            }
            Some(Role::Operator | Role::Admin) => true,
        };

        let mut permissions = user.permissions.iter();
        by_role
            || user
                .grants
                .iter()
                .any(|grant| grant.allows(scope, operation))
            || matches!(scope, Scope::Items(items)
                if permissions.any(|permission| permission.allows(items, operation)))
    }

    fn denial(&self, reason: String) -> Denied {
        let name = self.name().unwrap_or_default().to_owned();
        Denied { name, reason }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_role_or_a_grant_for_jobs_gives_access_to_jobs() {
        let access = |namespace: &str, group: &str, writes| {
            let namespace = namespace.to_owned();
            let group = group.to_owned();
            let grants = vec![Grant {
                namespace,
                group,
                writes,
                ..Grant::default()
            }];
            let ann = Principal::user(
                "ann",
                User {
                    grants,
                    ..User::default()
                },
            );
            let bank = Scope::Jobs("bank");
            (ann.read(bank).is_ok(), ann.write(bank).is_ok())
        };

        assert_eq!(access("@jobs", "bank", true), (true, true));
        assert_eq!(access("@jobs", "*", false), (true, false));
        assert_eq!(access("@jobs", "shop", true), (false, false));
        assert_eq!(access("*", "*", true), (false, false));
    }

    #[test]
    fn a_grant_separates_registering_writing_and_approving() {
        let scope = Scope::Items(Items::all(ItemKind::Config, "prod"));
        for (rights, expected) in [
            (json!({ "writes": false }), "---"),
            (json!({ "writes": true }), "rwa"),
            (json!({ "writes": false, "registers": true }), "r--"),
            (json!({ "writes": true, "approves": false }), "rw-"),
            (json!({ "writes": false, "approves": true }), "--a"),
        ] {
            let mut grant = rights.clone();
            grant["namespace"] = "prod".into();
            grant["group"] = "*".into();
            let user = json!({ "password": "", "is_admin": false, "grants": [grant] });
            let principal = Principal::user("ann", serde_json::from_value(user).unwrap());

            let allowed = [
                ('r', principal.register(scope).is_ok()),
                ('w', principal.write(scope).is_ok()),
                ('a', principal.approve(&scope).is_ok()),
            ];
            let letters = allowed.map(|(letter, is_allowed)| if is_allowed { letter } else { '-' });
            assert_eq!(String::from_iter(letters), expected, "{rights}");
            assert_eq!(principal.may_approve_some(), expected.ends_with('a'));
            assert!(principal.may_read(&scope));
        }
    }

    #[test]
    fn roles_grants_and_namespace_limits_decide_access() {
        let group = |namespace, group| {
            Scope::Items(Items {
                group,
                ..Items::all(ItemKind::Config, namespace)
            })
        };

        let scopes = [
            group("dev", "a"),
            group("dev", "b"),
            group("dev", ANY),
            group("prod", "a"),
            Scope::Users,
        ];
        let grant = |group| json!([{ "namespace": "dev", "group": group, "writes": true }]);

        // For each scope: w = read and write, r = read only, - = no access.
        for (role, grants, namespaces, expected) in [
            (json!(null), json!([]), json!([]), "-----"),
            (json!(null), grant("a"), json!([]), "w----"),
            (json!(null), grant("*"), json!([]), "www--"),
            (json!("viewer"), json!([]), json!([]), "rrrr-"),
            (json!("viewer"), json!([]), json!(["dev"]), "rrr--"),
            (json!("viewer"), grant("a"), json!(["prod"]), "w--r-"),
            (json!("operator"), json!([]), json!([]), "wwww-"),
            (json!("admin"), json!([]), json!([]), "wwwww"),
        ] {
            let user = json!({
                "password": "", "is_admin": false, "role": role, "grants": grants, "namespaces": namespaces,
            });

            let principal = Principal::user("ann", serde_json::from_value(user.clone()).unwrap());
            let access =
                scopes.map(
                    |scope| match (principal.read(scope), principal.write(scope)) {
                        (Ok(_), Ok(_)) => 'w',
                        (Ok(_), Err(_)) => 'r',
                        (Err(_), Err(_)) => '-',
                        (Err(_), Ok(_)) => '?',
                    },
                );

            assert_eq!(String::from_iter(access), expected, "{user}");
            // Only a role without a namespace limit counts as a global role.
            let is_global = !role.is_null() && namespaces == json!([]);
            assert_eq!(principal.require(Role::Viewer).is_ok(), is_global, "{user}");
        }
    }
}
