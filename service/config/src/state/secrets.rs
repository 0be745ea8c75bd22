//! Encrypted secrets, and the rule that every placeholder names one.
//!
//! In a namespace that enables secrets, each placeholder of a live or gray release names a secret
//! that allows that configuration. The state machine rejects every change that would break this.
//! It has no key, and never sees a value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use diwan_core_auth::matches_wildcard;
use diwan_storage_service_host::{Context, Output};
use serde::{Deserialize, Serialize};

use super::{CommandResult, Configs, Item, Key, Rejection, Release, placeholder_names};

const SECRETS_MAX: usize = 10_000;

/// The secrets, and the namespaces in which they replace placeholders. The ID of `public` is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Secrets {
    pub enabled: BTreeSet<String>,
    /// The secrets by namespace and name. No namespace is stored without one.
    by_namespace: BTreeMap<String, BTreeMap<String, Arc<Secret>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub value: Ciphertext,
    /// The stored users whose clients receive the value.
    pub users: BTreeSet<String>,
    /// The Apollo applications that receive the value.
    pub applications: BTreeSet<String>,
    /// Patterns `GROUP/DATA-ID` for the configurations that may have the placeholder.
    pub configs: BTreeSet<String>,
    /// Global revision of the last change.
    pub revision: u64,
    /// Time of the last change, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub author: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ciphertext {
    /// Identifies the key that has encrypted the value.
    pub key_id: String,
    /// The nonce, the encrypted value and the authentication tag, in Base64.
    pub data: String,
}

/// A change of the secrets of one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretChange {
    /// Starts or stops replacing placeholders.
    Enable(bool),
    /// Stores a secret if the stored one has the revision `secret.revision`, which is 0 for none.
    Put {
        name: String,
        secret: Secret,
    },
    /// Replaces the ciphertext `previous` with one of the same value.
    Reencrypt {
        name: String,
        previous: Ciphertext,
        value: Ciphertext,
    },
    Remove {
        name: String,
    },
}

/// The reason why a placeholder or a change of a secret is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SecretRejection {
    #[error(
        "{key}, line {line}: invalid placeholder. Write ${{secret:NAME}} with letters, digits and \
         - _ . in the name, at most 1,000 times"
    )]
    InvalidPlaceholder { key: Key, line: usize },
    #[error("{key} uses the secret {name}, which does not exist in its namespace")]
    Missing { key: Key, name: String },
    #[error("{key} is not among the configurations that may use the secret {name}")]
    NotAllowed { key: Key, name: String },
    #[error("{key} still uses the secret {name}")]
    InUse { key: Key, name: String },
    #[error("the cluster has reached its limit of {SECRETS_MAX} secrets")]
    TooMany,
}

impl Secret {
    fn allows(&self, key: &Key) -> bool {
        let name = format!("{}/{}", key.group, key.data_id);
        self.configs
            .iter()
            .any(|pattern| matches_wildcard(&name, pattern))
    }
}

impl Secrets {
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<Secret>> {
        self.by_namespace.get(namespace)?.get(name)
    }

    /// Returns each secret with its namespace and its name.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str, &Arc<Secret>)> {
        self.by_namespace.iter().flat_map(|(namespace, secrets)| {
            secrets
                .iter()
                .map(move |(name, secret)| (&**namespace, &**name, secret))
        })
    }

    /// Returns whether the clients of a namespace may hold the values of secrets.
    pub fn covers(&self, namespace: &str) -> bool {
        self.enabled.contains(namespace) || self.by_namespace.contains_key(namespace)
    }

    /// Returns the secrets that `content` uses as the configuration `key`, by name.
    ///
    /// # Errors
    /// A placeholder is invalid, or names a secret that the configuration may not use.
    pub fn used_by<'a>(
        &'a self,
        key: &Key,
        content: &'a str,
    ) -> Result<BTreeMap<&'a str, &'a Secret>, SecretRejection> {
        let invalid = |line| SecretRejection::InvalidPlaceholder {
            key: key.clone(),
            line,
        };
        let names = placeholder_names(content).map_err(|error| invalid(error.line))?;

        let mut used = BTreeMap::new();
        for name in names {
            let Some(secret) = self.get(&key.namespace, name) else {
                return Err(SecretRejection::Missing {
                    key: key.clone(),
                    name: name.to_owned(),
                });
            };
            if !secret.allows(key) {
                return Err(SecretRejection::NotAllowed {
                    key: key.clone(),
                    name: name.to_owned(),
                });
            }
            used.insert(name, &**secret);
        }
        Ok(used)
    }

    /// Fails if the namespace enables secrets, and `content` must not be served as `key`.
    pub(super) fn check_content(&self, key: &Key, content: &str) -> Result<(), SecretRejection> {
        if self.enabled.contains(&key.namespace) {
            self.used_by(key, content)?;
        }
        Ok(())
    }

    /// Adds or replaces a secret.
    pub fn insert(&mut self, namespace: &str, name: &str, secret: Secret) {
        let secrets = self.by_namespace.entry(namespace.to_owned()).or_default();
        secrets.insert(name.to_owned(), secret.into());
    }

    fn remove(&mut self, namespace: &str, name: &str) {
        if let Some(secrets) = self.by_namespace.get_mut(namespace) {
            secrets.remove(name);
        }
        self.by_namespace.retain(|_, secrets| !secrets.is_empty());
    }

    /// Keeps a later user with the same name from inheriting a deleted user's secrets.
    pub(super) fn remove_user(&mut self, user: &str) {
        let secrets = self
            .by_namespace
            .values_mut()
            .flat_map(BTreeMap::values_mut);
        for secret in secrets.filter(|secret| secret.users.contains(user)) {
            Arc::make_mut(secret).users.remove(user);
        }
    }
}

impl Item {
    /// Returns the live release and the gray releases.
    pub fn served_releases(&self) -> impl Iterator<Item = &Release> {
        let grays = self.grays.values().map(|gray| &gray.release);
        self.live.iter().chain(grays)
    }

    /// Returns the names of the secrets in the releases that clients receive.
    pub fn secret_names(&self) -> BTreeSet<&str> {
        self.served_releases()
            .flat_map(|release| placeholder_names(&release.content).unwrap_or_default())
            .collect()
    }
}

impl Configs {
    pub fn secrets(&self) -> &Arc<Secrets> {
        &self.secrets
    }

    fn items_in<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a Key, &'a Arc<Item>)> {
        self.items_after(Some(&Key::start_of(namespace, "")))
            .take_while(move |(key, _)| key.namespace == namespace)
    }

    /// Returns the configurations that have the placeholder `name`, or any for `None`.
    fn keys_using(&self, namespace: &str, name: Option<&str>) -> Vec<Key> {
        let users = self.items_in(namespace).filter(|(_, item)| {
            let names = item.secret_names();
            name.map_or(!names.is_empty(), |name| names.contains(name))
        });
        users.map(|(key, _)| key.clone()).collect()
    }

    /// Fails if a configuration would be left with the placeholder `name`, or with any for `None`.
    fn check_unused(&self, namespace: &str, name: Option<&str>) -> Result<(), SecretRejection> {
        if !self.secrets.enabled.contains(namespace) {
            return Ok(());
        }
        let Some(key) = self.keys_using(namespace, name).pop() else {
            return Ok(());
        };

        let name = name.or(self.items[&key].secret_names().pop_first());
        Err(SecretRejection::InUse {
            name: name.unwrap_or_default().to_owned(),
            key,
        })
    }

    pub(super) fn change_secret(
        &mut self,
        context: Context,
        namespace: &str,
        change: SecretChange,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let mut secrets = Secrets::clone(&self.secrets);
        let mut changed_keys = Vec::new();
        match change {
            SecretChange::Enable(true) => {
                secrets.enabled.insert(namespace.to_owned());
                for (key, item) in self.items_in(namespace) {
                    item.served_releases()
                        .try_for_each(|release| secrets.check_content(key, &release.content))?;
                }
                changed_keys = self.keys_using(namespace, None);
            }
            SecretChange::Enable(false) => {
                self.check_unused(namespace, None)?;
                secrets.enabled.remove(namespace);
            }
            SecretChange::Put { name, mut secret } => {
                let stored_revision = secrets.get(namespace, &name).map(|it| it.revision);
                if stored_revision.unwrap_or(0) != secret.revision {
                    return Err(Rejection::Outdated);
                }
                if stored_revision.is_none() && secrets.all().count() >= SECRETS_MAX {
                    return Err(SecretRejection::TooMany.into());
                }
                if let Some(user) = secret.users.iter().find(|it| self.users.get(it).is_none()) {
                    return Err(Rejection::NotFound(format!("user {user:?}")));
                }

                if secrets.enabled.contains(namespace) {
                    changed_keys = self.keys_using(namespace, Some(&name));
                }
                if let Some(key) = changed_keys.iter().find(|key| !secret.allows(key)) {
                    let key = key.clone();
                    return Err(SecretRejection::InUse { key, name }.into());
                }

                secret.revision = self.revision + 1;
                secret.at_ms = context.date_ms();
                secrets.insert(namespace, &name, secret);
            }
            SecretChange::Reencrypt {
                name,
                previous,
                value,
            } => {
                let stored = secrets
                    .get(namespace, &name)
                    .filter(|it| it.value == previous);
                let secret = Secret {
                    value,
                    // A change that has read the old ciphertext must not store it again.
                    revision: self.revision + 1,
                    ..Secret::clone(stored.ok_or(Rejection::Outdated)?)
                };
                secrets.insert(namespace, &name, secret);
            }
            SecretChange::Remove { name } => {
                if secrets.get(namespace, &name).is_none() {
                    return Err(Rejection::NotFound(format!("secret {name}")));
                }
                self.check_unused(namespace, Some(&name))?;
                secrets.remove(namespace, &name);
            }
        }

        self.secrets = secrets.into();
        self.revision += 1;
        // Apollo's clients fetch a configuration again only if its revision has grown.
        self.renumber_items(&changed_keys);
        for key in changed_keys {
            output.event(key);
        }
        Ok(self.revision)
    }
}
