//! The replicated table of users, access keys and revoked tokens.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::grant::{remove_grant, version_of_grant};
use crate::{Grant, NamedRole, Permission, USER_RIGHT_PREFIX};

/// Matches every namespace or every group in a grant.
pub(crate) const ANY: &str = "*";
/// Maximum number of revoked tokens that are stored for one user.
const REVOKED_TOKENS_MAX: usize = 1_000;

/// A user's permissions in all systems of a cluster. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Reads everything except users, keys, backups and the audit log.
    Viewer,
    /// Also changes configurations, jobs, transactions and other application data.
    Operator,
    /// Also manages users, keys and cluster members.
    Admin,
}

impl Role {
    /// Returns the name that settings, commands and messages use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// A user who can log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct User {
    /// The Argon2id hash of the password, in PHC format.
    pub password: String,
    /// Whether the user is an administrator. It overrides `role`.
    pub is_admin: bool,
    /// The stored role. Use [`User::role`] for the effective one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Permissions in addition to the role.
    pub grants: Vec<Grant>,
    /// The namespaces to which a viewer is limited. An empty set means no limit.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub namespaces: BTreeSet<String>,
    /// The permissions of the user's named roles. They are added when the user is authenticated.
    #[serde(skip)]
    pub permissions: Vec<Permission>,
}

impl User {
    /// Returns the effective role. A user without one has only grants.
    pub fn role(&self) -> Option<Role> {
        self.is_admin.then_some(Role::Admin).or(self.role)
    }

    /// Returns a number that changes with the password, the role and the limit to namespaces. It
    /// reveals nothing about the password, whose hash is salted.
    pub fn version(&self) -> u64 {
        diwan_wire_admin::content_version(&(&self.password, self.role(), &self.namespaces))
    }

    /// Returns the rights of an access key of the queue that correspond to the role and the grants.
    fn queue_rights(&self) -> Vec<String> {
        let by_role: &[&str] = match self.role() {
            Some(Role::Operator | Role::Admin) => &["consume:*", "send:*", "group:*"],
            Some(Role::Viewer) if self.namespaces.is_empty() => &["consume:*"],
            _ => &[],
        };
        let by_role = by_role.iter().map(ToString::to_string);
        by_role
            .chain(self.grants.iter().flat_map(Grant::queue_rights))
            .collect()
    }
}

/// The tokens of one user that were revoked and have not expired.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RevokedTokens {
    /// Expiry time and ID of each token.
    tokens: BTreeSet<(u64, String)>,
    /// All tokens that expire at or before this time count as revoked. It replaces the oldest
    /// entries of a full set, so that a full set never makes a token valid again.
    through: u64,
}

/// All users and access keys of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// The key that signs tokens on all nodes. It is empty until the first user is created.
    pub(crate) secret: String,
    users: BTreeMap<String, User>,
    access_keys: BTreeMap<String, String>,
    #[serde(default)]
    message_keys: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    revoked: BTreeMap<String, RevokedTokens>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    named_roles: BTreeMap<String, NamedRole>,
    /// The grants of each single sign-on group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sso_groups: BTreeMap<String, Vec<Grant>>,
    /// See [`Users::is_upgraded`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    upgraded: bool,
}

/// A change of [`Users`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange {
    /// Creates a user, or changes the password or role of one.
    Put {
        /// The user's name.
        name: String,
        /// The password hash. `None` keeps the current one.
        password: Option<String>,
        /// See [`User::is_admin`].
        is_admin: bool,
        /// See [`User::role`].
        #[serde(default)]
        role: Option<Role>,
        /// The namespaces to which a viewer is limited. `None` keeps the current limit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        namespaces: Option<BTreeSet<String>>,
        /// The key that signs tokens. It is ignored if the cluster already has one.
        secret: String,
    },
    /// Removes the named user.
    Remove(String),
    /// Gives the named user a grant, or replaces the one for the same namespace and group.
    Grant(String, Grant),
    /// Removes a grant.
    Revoke {
        /// The user's name.
        name: String,
        /// The grant's namespace.
        namespace: String,
        /// The grant's group.
        group: String,
    },
    /// Sets or removes the key with which an Apollo application signs its requests.
    AccessKey {
        /// The application's ID.
        application: String,
        /// The key. `None` removes it.
        secret: Option<String>,
    },
    /// Sets or removes an access key of the message queue.
    MessageKey {
        /// The key's public name.
        name: String,
        /// The secret followed by the rights, separated by spaces. `None` removes the key.
        key: Option<String>,
    },
    /// Sets the key that signs tokens, unless the cluster already has one.
    Secret(String),
    /// Revokes a token.
    Logout {
        /// The token's user.
        name: String,
        /// The token's ID.
        token_id: String,
        /// The token's expiry time, in seconds since 1970.
        expires: u64,
    },
    /// Creates a user without a role. Fails if the name is in use.
    Create {
        /// The user's name.
        name: String,
        /// The password hash.
        password: String,
        /// The key that signs tokens. It is ignored if the cluster already has one.
        secret: String,
    },
    /// Changes only the password of a user.
    Password {
        /// The user's name.
        name: String,
        /// The password hash.
        password: String,
    },
    /// Assigns a [`NamedRole`] to a user, and creates the role if necessary.
    Assign {
        /// The role's name.
        role: String,
        /// The user's name.
        name: String,
    },
    /// Removes a [`NamedRole`] from a user.
    Unassign {
        /// The role's name.
        role: String,
        /// The user's name. `None` deletes the role with its permissions.
        name: Option<String>,
    },
    /// Adds a permission to the [`NamedRole`] with this name.
    Permit(String, Permission),
    /// Removes a permission from the [`NamedRole`] with this name.
    Forbid(String, Permission),
    /// Gives the named single sign-on group a grant, or replaces the one for the same objects.
    GrantToSsoGroup(String, Grant),
    /// Removes a grant of a single sign-on group.
    RevokeFromSsoGroup {
        /// The name of the single sign-on group.
        name: String,
        /// The grant's namespace.
        namespace: String,
        /// The grant's group.
        group: String,
    },
}

impl UserChange {
    /// Returns true if this change must wait for [`Users::is_upgraded`].
    pub fn needs_upgrade(&self) -> bool {
        match self {
            Self::Secret(_)
            | Self::Logout { .. }
            | Self::Create { .. }
            | Self::Password { .. }
            | Self::Assign { .. }
            | Self::Unassign { .. }
            | Self::Permit(..)
            | Self::Forbid(..) => true,
            Self::Put { namespaces, .. } => namespaces.as_ref().is_some_and(|set| !set.is_empty()),
            _ => false,
        }
    }

    /// Returns true if this change needs nodes that support [`Grant::has_separate_rights`].
    pub fn needs_separate_rights(&self) -> bool {
        matches!(self, Self::Grant(_, grant) | Self::GrantToSsoGroup(_, grant) if grant.has_separate_rights())
    }

    /// Returns true if this change needs nodes that support the grants of single sign-on groups,
    /// and access keys with a user's rights.
    pub fn needs_shared_grants(&self) -> bool {
        match self {
            Self::GrantToSsoGroup(..) | Self::RevokeFromSsoGroup { .. } => true,
            Self::MessageKey { key: Some(key), .. } => {
                let mut rights = key.split_whitespace().skip(1);
                rights.any(|right| right.starts_with(USER_RIGHT_PREFIX))
            }
            _ => false,
        }
    }
}

/// The reason why a [`UserChange`] was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// The named user does not exist.
    #[error("user {0:?} does not exist")]
    UnknownUser(String),
    /// The named role does not exist.
    #[error("role {0:?} does not exist")]
    UnknownRole(String),
    /// The name of a new user is in use.
    #[error("user {0:?} already exists")]
    Exists(String),
}

impl Users {
    /// Returns a user by name.
    pub fn get(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Returns all users by name.
    pub fn all(&self) -> &BTreeMap<String, User> {
        &self.users
    }

    /// Returns the roles that were defined through Nacos' API, by name.
    pub fn named_roles(&self) -> &BTreeMap<String, NamedRole> {
        &self.named_roles
    }

    /// Returns the version of the user, grant or access key that a change sets. It is 0 if that
    /// does not exist, and 1 for every access key.
    pub fn version_of_subject(&self, change: &UserChange) -> u64 {
        match change {
            UserChange::Put { name, .. } => self.get(name).map_or(0, User::version),
            UserChange::Grant(name, grant) => self
                .get(name)
                .map_or(0, |user| version_of_grant(&user.grants, grant)),
            UserChange::GrantToSsoGroup(name, grant) => self
                .sso_groups
                .get(name)
                .map_or(0, |grants| version_of_grant(grants, grant)),
            UserChange::AccessKey { application, .. } => {
                self.access_keys.contains_key(application).into()
            }
            UserChange::MessageKey { name, .. } => self.message_keys.contains_key(name).into(),
            _ => 0,
        }
    }

    /// Returns the grants of each single sign-on group.
    pub fn sso_groups(&self) -> &BTreeMap<String, Vec<Grant>> {
        &self.sso_groups
    }

    /// Returns a user with the permissions of the user's named roles.
    pub(crate) fn user_with_permissions(&self, name: &str) -> Option<User> {
        let mut user = self.users.get(name)?.clone();
        let roles = self
            .named_roles
            .values()
            .filter(|role| role.members.contains(name));
        let permissions = roles.flat_map(|role| &role.permissions);
        user.permissions = permissions.cloned().collect();
        Some(user)
    }

    /// Returns the key with which an Apollo application signs its requests.
    pub fn access_key(&self, application: &str) -> Option<&str> {
        self.access_keys.get(application).map(String::as_str)
    }

    /// Returns the Apollo applications that have a key.
    pub fn signers(&self) -> impl Iterator<Item = &str> {
        self.access_keys.keys().map(String::as_str)
    }

    /// Returns the access keys of the message queue. See [`UserChange::MessageKey`].
    pub fn message_keys(&self) -> &BTreeMap<String, String> {
        &self.message_keys
    }

    /// Returns the access keys of the message queue, with each `user:NAME` replaced by that user's
    /// current rights. A key without any right is left out.
    pub fn queue_keys(&self) -> Vec<(String, String)> {
        let resolve_right = |right: &str| match right.strip_prefix(USER_RIGHT_PREFIX) {
            Some(name) => self.get(name).map(User::queue_rights).unwrap_or_default(),
            None => vec![right.to_owned()],
        };

        let keys = self.message_keys.iter().filter_map(|(name, definition)| {
            let mut words = definition.split_whitespace();
            let secret = words.next()?;
            let rights = Vec::from_iter(words.flat_map(resolve_right)).join(" ");
            (!rights.is_empty()).then(|| (name.clone(), format!("{secret} {rights}")))
        });
        keys.collect()
    }

    /// Returns true once every node supports revoked tokens, tokens with a nonce, named roles, and
    /// viewers with namespaces. Release 4bc2629 supports none of them.
    pub fn is_upgraded(&self) -> bool {
        self.upgraded
    }

    /// Records that every node has been upgraded. See [`Users::is_upgraded`].
    pub fn set_upgraded(&mut self) {
        self.upgraded = true;
    }

    pub(crate) fn is_revoked(&self, name: &str, token_id: &str, expires: u64) -> bool {
        self.revoked.get(name).is_some_and(|revoked| {
            expires <= revoked.through || revoked.tokens.contains(&(expires, token_id.to_owned()))
        })
    }

    /// Applies a change. `now` is the log's wall time in seconds since 1970.
    ///
    /// # Errors
    /// The change names a user or role that does not exist, or creates a user who exists.
    pub fn apply(&mut self, change: UserChange, now: u64) -> Result<(), UserError> {
        use UserError::{Exists, UnknownRole, UnknownUser};
        match change {
            UserChange::Put {
                name,
                password,
                is_admin,
                role,
                namespaces,
                secret,
            } => {
                // A new user needs a password.
                if password.is_none() && !self.users.contains_key(&name) {
                    return Err(UnknownUser(name));
                }

                self.init_secret(secret);
                let user = self.users.entry(name).or_default();
                (user.is_admin, user.role) = (is_admin, role);

                if let Some(password) = password {
                    user.password = password;
                }
                if let Some(namespaces) = namespaces {
                    user.namespaces = namespaces;
                }

                // Only viewers can be limited to namespaces.
                if user.role() != Some(Role::Viewer) {
                    user.namespaces.clear();
                }
            }
            UserChange::Remove(name) => {
                // A later user with the same name must not inherit the roles or the keys.
                self.change_roles(|_, role| _ = role.members.remove(&name));
                self.detach_message_keys(&name);
                self.users.remove(&name).ok_or(UnknownUser(name))?;
            }
            UserChange::Grant(name, grant) => {
                let user = self.users.get_mut(&name).ok_or(UnknownUser(name))?;
                remove_grant(&mut user.grants, &grant.namespace, &grant.group);
                user.grants.push(grant);
            }
            UserChange::Revoke {
                name,
                namespace,
                group,
            } => {
                let user = self.users.get_mut(&name).ok_or(UnknownUser(name))?;
                remove_grant(&mut user.grants, &namespace, &group);
            }
            UserChange::AccessKey {
                application,
                secret,
            } => set_or_remove(&mut self.access_keys, application, secret),
            UserChange::MessageKey { name, key } => {
                set_or_remove(&mut self.message_keys, name, key);
            }
            UserChange::Secret(secret) => self.init_secret(secret),
            UserChange::Logout {
                name,
                token_id,
                expires,
            } => self.revoke_token(name, (expires, token_id), now),
            UserChange::Create {
                name,
                password,
                secret,
            } => {
                if self.users.contains_key(&name) {
                    return Err(Exists(name));
                }
                self.init_secret(secret);
                self.users.entry(name).or_default().password = password;
            }
            UserChange::Password { name, password } => {
                self.users.get_mut(&name).ok_or(UnknownUser(name))?.password = password;
            }
            UserChange::Assign { role, name } => {
                if !self.users.contains_key(&name) {
                    return Err(UnknownUser(name));
                }
                let role = self.named_roles.entry(role).or_default();
                role.members.insert(name);
            }
            // Without a user name, the whole role is removed.
            UserChange::Unassign { role, name: None } => _ = self.named_roles.remove(&role),
            UserChange::Unassign {
                role: target_role,
                name: Some(name),
            } => self.change_roles(|role_name, role| {
                if role_name == target_role {
                    role.members.remove(&name);
                }
            }),
            UserChange::Permit(role, permission) => {
                let role = self.named_roles.get_mut(&role).ok_or(UnknownRole(role))?;
                role.permissions.insert(permission);
            }
            UserChange::Forbid(target_role, permission) => self.change_roles(|role_name, role| {
                if role_name == target_role {
                    role.permissions.remove(&permission);
                }
            }),
            UserChange::GrantToSsoGroup(name, grant) => {
                let grants = self.sso_groups.entry(name).or_default();
                remove_grant(grants, &grant.namespace, &grant.group);
                grants.push(grant);
            }
            UserChange::RevokeFromSsoGroup {
                name,
                namespace,
                group,
            } => {
                remove_grant(self.sso_groups.entry(name).or_default(), &namespace, &group);
                self.sso_groups.retain(|_, grants| !grants.is_empty());
            }
        }

        Ok(())
    }

    /// Removes the right `user:NAME` from all access keys of the message queue.
    fn detach_message_keys(&mut self, name: &str) {
        let right = format!("{USER_RIGHT_PREFIX}{name}");
        for definition in self.message_keys.values_mut() {
            let words = definition.split(' ').filter(|word| *word != right);
            *definition = Vec::from_iter(words).join(" ");
        }
    }

    /// Applies `change` to each named role, and deletes the roles that are then empty.
    fn change_roles(&mut self, change: impl Fn(&str, &mut NamedRole)) {
        self.named_roles.retain(|name, role| {
            change(name, role);
            *role != NamedRole::default()
        });
    }

    fn init_secret(&mut self, secret: String) {
        if self.secret.is_empty() {
            self.secret = secret;
        }
    }

    fn revoke_token(&mut self, name: String, token: (u64, String), now: u64) {
        // Another node's clock may lag, so an entry outlives its token.
        let cutoff = now.saturating_sub(crate::TOKEN_SECONDS);
        self.revoked.retain(|_, revoked| {
            revoked.tokens.retain(|(expires, _)| *expires > cutoff);
            !revoked.tokens.is_empty()
        });

        let revoked = self.revoked.entry(name).or_default();
        revoked.tokens.insert(token);
        if revoked.tokens.len() > REVOKED_TOKENS_MAX
            && let Some((expires, _)) = revoked.tokens.pop_first()
        {
            revoked.through = revoked.through.max(expires);
        }
    }
}

fn set_or_remove(map: &mut BTreeMap<String, String>, name: String, value: Option<String>) {
    match value {
        Some(value) => map.insert(name, value),
        None => map.remove(&name),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logout(users: &mut Users, name: &str, expires: u64, now: u64) {
        let change = UserChange::Logout {
            name: name.to_owned(),
            token_id: format!("id{expires}"),
            expires,
        };
        users.apply(change, now).unwrap();
    }

    #[test]
    fn revocations_are_bounded_and_a_full_set_revives_no_token() {
        let mut users = Users::default();
        (1..=3_000).for_each(|expires| logout(&mut users, "ann", expires, 0));
        assert_eq!(users.revoked["ann"].tokens.len(), REVOKED_TOKENS_MAX);
        assert!((1..=3_000).all(|expires| users.is_revoked(
            "ann",
            &format!("id{expires}"),
            expires
        )));
        assert!(!users.is_revoked("ann", "other", 3_000));
        assert!(!users.is_revoked("bob", "id1", 1));

        logout(&mut users, "bob", 200_000, 100_000);
        assert_eq!(users.revoked.keys().collect::<Vec<_>>(), ["bob"]);
    }

    #[test]
    fn a_new_password_keeps_the_namespace_limit_and_a_new_role_removes_it() {
        let mut users = Users::default();
        let mut put = |role, namespaces: Option<&[&str]>| {
            let change = UserChange::Put {
                name: "ann".to_owned(),
                password: Some("hash".to_owned()),
                is_admin: false,
                role: Some(role),
                namespaces: namespaces.map(|names| names.iter().map(ToString::to_string).collect()),
                secret: "secret".to_owned(),
            };
            users.apply(change, 0).unwrap();
            users.get("ann").unwrap().namespaces.len()
        };

        assert_eq!(put(Role::Viewer, Some(&["dev", "test"])), 2);
        assert_eq!(put(Role::Viewer, None), 2);
        assert_eq!(put(Role::Viewer, Some(&[])), 0);
        assert_eq!(put(Role::Viewer, Some(&["dev"])), 1);
        assert_eq!(put(Role::Operator, None), 0);
    }

    #[test]
    fn a_key_of_a_user_has_the_current_rights_of_that_user() {
        let text = r#"{"secret":"s","access_keys":{},"message_keys":{"shop":"key user:ann"},
            "users":{"ann":{"password":"h","is_admin":false,"grants":[]}}}"#;
        let mut users: Users = serde_json::from_str(text).unwrap();
        let ann = users.users["ann"].clone();
        assert_eq!(users.queue_keys(), []);

        for (namespace, group, writes) in [
            ("@topics", "orders-*", true),
            ("@topics", "stock", false),
            ("@topics", "x admin", false),
            ("@groups", "billing", true),
            ("@groups", "audit", false),
            ("*", "*", true),
        ] {
            let grant = Grant {
                namespace: namespace.to_owned(),
                group: group.to_owned(),
                writes,
                ..Grant::default()
            };
            let change = UserChange::Grant("ann".to_owned(), grant);
            users.apply(change, 0).unwrap();
        }
        let expected = "key consume:orders-* send:orders-* consume:stock group:billing";
        assert_eq!(users.queue_keys()[0].1, expected);

        // A later administrator with the same name does not revive the key.
        let removal = UserChange::Remove("ann".to_owned());
        users.apply(removal, 0).unwrap();
        let successor = User {
            is_admin: true,
            ..ann
        };
        users.users.insert("ann".to_owned(), successor);
        assert_eq!(users.queue_keys(), []);
    }

    #[test]
    fn the_released_format_is_written_back_unchanged() {
        let text = r#"{"secret":"s","users":{"ann":{"password":"h","is_admin":false,"role":"viewer","grants":[]}},"access_keys":{},"message_keys":{}}"#;
        let users: Users = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&users).unwrap(), text);
    }
}
