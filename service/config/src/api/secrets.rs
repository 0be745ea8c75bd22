//! Replaces placeholders with the values of secrets, for the clients that may have them.
//!
//! Only [`Configuration::replace_secrets`] returns clear text. Every other client gets an error,
//! because Spring would read `${secret:NAME}` as a property with the default value `NAME`.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_auth::{Principal, Readable};
use diwan_service_role::settings::ConfigError;
use diwan_wire_nacos::{Code, Failure};
use parking_lot::Mutex;

use super::keyring::Keyring;
use super::nodes::NodeQuery;
use super::{CONTENT_BYTES_MAX, Configuration};
use crate::format::{SubstitutionError, check_substitution};
use crate::state::{
    Command, Key, Publish, Release, Secret, SecretRejection, Secrets, has_placeholder, md5_of,
    placeholder_names, replace_placeholders,
};

const KEY_FILE_INTERVAL: Duration = Duration::from_secs(2);
/// The cache of replaced contents is emptied when it reaches this size.
const CACHE_BYTES_MAX: usize = 32 << 20;
/// The memory of a cache entry apart from its content.
const CACHE_ENTRY_BYTES: usize = 128;
/// Lists show this instead of an MD5 that is not that of a known content.
const OUTDATED_MD5: &str = "outdated";
/// A shorter value, such as `root`, also occurs in contents that do not disclose it.
const SEARCHED_VALUE_BYTES_MIN: usize = 8;

/// The reason why the placeholders of a configuration cannot be replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error(transparent)]
    Rejected(#[from] SecretRejection),
    #[error(
        "{key} uses the secret {name}, which {account} may not receive. `diwan config get` and the \
         console show the placeholder"
    )]
    Denied {
        key: Box<Key>,
        name: String,
        account: String,
    },
    #[error("config.secret_key_file of this node lacks the key {key_id} of the secret {name}")]
    MissingKey { name: String, key_id: String },
    #[error("{0}: {1}")]
    Format(Box<Key>, SubstitutionError),
    #[error("{0} exceeds {CONTENT_BYTES_MAX} bytes with the values of its secrets")]
    TooLarge(Key),
    #[error("the content has the value of the secret {0}: write ${{secret:{0}}} in its place")]
    ClearText(String),
    #[error(
        "an account that receives the secret {0} cannot remove its placeholder: keep \
         ${{secret:{0}}} in its place, or publish with another account"
    )]
    RemovedPlaceholder(String),
}

impl From<SecretError> for Failure {
    fn from(error: SecretError) -> Self {
        match error {
            SecretError::Denied { .. } => Self::new(Code::Forbidden, error),
            // Clients keep their snapshot, and Apollo's try another node.
            _ => Self::new(Code::Unavailable, error),
        }
    }
}

/// The account of a client that reads a configuration in order to run with it.
#[derive(Clone, Copy)]
pub(super) enum Recipient<'a> {
    Nacos(&'a Principal),
    /// An Apollo application, by its stored ID.
    Apollo(&'a str),
}

impl Recipient<'_> {
    fn is_listed_in(self, secret: &Secret) -> bool {
        match self {
            Self::Nacos(caller) => secret.users.iter().any(|user| caller.is_stored_user(user)),
            Self::Apollo(application) => secret.applications.contains(application),
        }
    }

    fn describe(self) -> String {
        match self {
            Self::Nacos(caller) => caller
                .name()
                .map_or("a client without a login".to_owned(), |name| {
                    format!("the user {name}")
                }),
            Self::Apollo(application) => format!("the Apollo application {application}"),
        }
    }
}

/// A content with the values of its secrets, and its MD5.
type ReplacedContent = (Arc<str>, String);

/// This node's keys, and the contents that it has replaced with them.
#[derive(Default)]
pub(super) struct SecretCache {
    keyring: Arc<Keyring>,
    /// By the revision of the release and that of its newest secret.
    contents: HashMap<(u64, u64), ReplacedContent>,
    bytes: usize,
}

/// The key file and what has been read from it.
#[derive(Default)]
pub(super) struct SecretKeys {
    file: Option<PathBuf>,
    cache: Mutex<SecretCache>,
}

impl Configuration {
    /// Reads the keys of the secrets from `file`, and follows its changes.
    ///
    /// # Errors
    /// The file cannot be read or is invalid.
    pub fn with_key_file(mut self, file: PathBuf) -> Result<Self, ConfigError> {
        self.secret_keys = Arc::new(SecretKeys {
            file: Some(file),
            ..SecretKeys::default()
        });
        self.reload_keys()?;

        let configuration = self.clone();
        diwan_core_cold::spawn(async move {
            let mut was_readable = true;
            loop {
                tokio::time::sleep(KEY_FILE_INTERVAL).await;
                let result = configuration.reload_keys();
                if let Err(error) = &result
                    && was_readable
                {
                    tracing::warn!("keeping the previous keys of the secrets: {error}");
                }
                was_readable = result.is_ok();
            }
        });
        Ok(self)
    }

    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        self.secret_keys.cache.lock().keyring.clone()
    }

    /// Reads the key file again. If its keys have changed, waiting listeners may now be served.
    pub(super) fn reload_keys(&self) -> Result<(), ConfigError> {
        let Some(file) = &self.secret_keys.file else {
            return Ok(());
        };
        let keyring = Keyring::read(file)?;
        if keyring.ids().eq(self.keyring().ids()) {
            return Ok(());
        }

        tracing::info!(keys = ?Vec::from_iter(keyring.ids()), "loaded the keys of the secrets");
        *self.secret_keys.cache.lock() = SecretCache {
            keyring: keyring.into(),
            ..SecretCache::default()
        };
        let secrets = self.secrets();
        for key in self.watchers.watched_keys() {
            if secrets.enabled.contains(&key.namespace) {
                self.watchers.notify_changed(&key);
            }
        }
        Ok(())
    }

    /// Describes each responding node that lacks the key of a secret.
    pub(crate) async fn describe_missing_keys(&self) -> Vec<String> {
        let secrets = self.secrets();
        let own_ids = Vec::from_iter(self.keyring().ids().map(str::to_owned));
        let mut keys = vec![("this node".to_owned(), own_ids)];
        if let Some(nodes) = self
            .nodes
            .as_ref()
            .filter(|_| secrets.all().next().is_some())
        {
            let responses = nodes.query_others(&*nodes.node_caller, &NodeQuery::SecretKeys);
            for (node, response) in responses.await {
                keys.extend(response.map(|ids| (format!("the node {node}"), ids)));
            }
        }

        let problems = keys.into_iter().filter_map(|(node, ids)| {
            let unreadable = secrets
                .all()
                .filter(|(.., it)| !ids.contains(&it.value.key_id));
            let count = Some(unreadable.count()).filter(|count| *count > 0)?;
            Some(format!(
                "config.secret_key_file of {node} lacks the key of {count} of the secrets, so it \
                 does not serve their configurations"
            ))
        });
        problems.collect()
    }

    /// Returns the number of secrets whose key this node lacks.
    pub(crate) fn unreadable_secret_count(&self) -> usize {
        let keyring = self.keyring();
        let secrets = self.secrets();
        secrets
            .all()
            .filter(|(.., secret)| !keyring.has(&secret.value.key_id))
            .count()
    }

    pub(super) fn decrypt_secret(
        &self,
        namespace: &str,
        name: &str,
        secret: &Secret,
    ) -> Result<String, SecretError> {
        let missing = || SecretError::MissingKey {
            name: name.to_owned(),
            key_id: secret.value.key_id.clone(),
        };
        self.keyring()
            .decrypt(namespace, name, &secret.value)
            .ok_or_else(missing)
    }

    /// Returns `template`, which has the format `kind`, with the values of its secrets.
    pub(super) fn insert_secrets(
        &self,
        secrets: &Secrets,
        key: &Key,
        (kind, template): (&str, &str),
    ) -> Result<String, SecretError> {
        let mut values = BTreeMap::new();
        for (name, secret) in secrets.used_by(key, template)? {
            values.insert(name, self.decrypt_secret(&key.namespace, name, secret)?);
        }

        let content = replace_placeholders(template, |name| values.get(name).map(String::as_str));
        if content.len() > CONTENT_BYTES_MAX {
            return Err(SecretError::TooLarge(key.clone()));
        }
        check_substitution(kind, &key.data_id, template, &values)
            .map_err(|error| SecretError::Format(key.clone().into(), error))?;
        Ok(content)
    }

    fn replaced_content(
        &self,
        secrets: &Secrets,
        key: &Key,
        release: &Release,
    ) -> Result<ReplacedContent, SecretError> {
        let used = secrets.used_by(key, &release.content)?;
        let newest_secret = used.values().map(|secret| secret.revision).max();
        let revisions = (release.revision, newest_secret.unwrap_or(0));
        if let Some(cached) = self.secret_keys.cache.lock().contents.get(&revisions) {
            return Ok(cached.clone());
        }

        let content = self.insert_secrets(secrets, key, (&release.about.kind, &release.content))?;
        let md5 = md5_of(&content);
        let replaced: ReplacedContent = (content.into(), md5);

        let mut cache = self.secret_keys.cache.lock();
        if cache.bytes > CACHE_BYTES_MAX {
            cache.contents.clear();
            cache.bytes = 0;
        }
        cache.bytes += replaced.0.len() + CACHE_ENTRY_BYTES;
        cache.contents.insert(revisions, replaced.clone());
        Ok(replaced)
    }

    fn may_receive(&self, recipient: Recipient<'_>, secret: &Secret) -> bool {
        // Without a login, an Apollo application need not prove its ID.
        self.login.is_some() && recipient.is_listed_in(secret)
    }

    /// Returns a release as `recipient` receives it. One with secrets has the revision 0, so that
    /// it is never taken for the stored release.
    pub(super) fn replace_secrets<'a>(
        &self,
        recipient: Recipient<'_>,
        key: &Readable<Key>,
        release: Cow<'a, Release>,
    ) -> Result<Cow<'a, Release>, SecretError> {
        let secrets = self.secrets_enabled_in(&key.namespace);
        let Some(secrets) = secrets.filter(|_| has_placeholder(&release.content)) else {
            return Ok(release);
        };

        let replace = || {
            let mut used = secrets.used_by(key, &release.content)?.into_iter();
            if let Some((name, _)) = used.find(|(_, secret)| !self.may_receive(recipient, secret)) {
                return Err(SecretError::Denied {
                    key: Key::clone(key).into(),
                    name: name.to_owned(),
                    account: recipient.describe(),
                });
            }
            self.replaced_content(&secrets, key, &release)
        };

        let (content, md5) = replace().inspect_err(|error| {
            // A listener learns nothing of the error.
            if self.rejection_log.try_log_line() {
                tracing::warn!(config = %**key, "cannot serve a configuration: {error}");
            }
        })?;
        Ok(Cow::Owned(Release {
            revision: 0,
            md5,
            content,
            ..release.into_owned()
        }))
    }

    /// Returns the MD5 that is recorded for a listener. It is hidden unless `caller` can have the
    /// content, because a list would otherwise confirm a guess.
    pub(super) fn recorded_md5(
        &self,
        caller: &Principal,
        key: &Readable<Key>,
        md5: &str,
    ) -> String {
        let secrets = self.secrets();
        if md5.is_empty() || !secrets.covers(&key.namespace) {
            return md5.to_owned();
        }

        let item = self.item(key).unwrap_or_default();
        let is_received = |release: &Release| {
            let may_receive = |secret: &&Secret| self.may_receive(Recipient::Nacos(caller), secret);
            let used = secrets.used_by(key, &release.content);
            used.is_ok_and(|used| !used.is_empty() && used.values().all(may_receive))
                && self.has_replaced_md5(&secrets, key, release, md5)
        };
        let is_known = item.releases().any(|release| release.md5 == md5)
            || item.served_releases().any(is_received);
        if is_known { md5 } else { OUTDATED_MD5 }.to_owned()
    }

    fn has_replaced_md5(&self, secrets: &Secrets, key: &Key, release: &Release, md5: &str) -> bool {
        let replaced = self.replaced_content(secrets, key, release);
        replaced.is_ok_and(|(_, replaced_md5)| replaced_md5 == md5)
    }

    /// Returns the MD5 that lists show for a client's content. The real one would allow guessing
    /// a password, so that of the stored release takes its place.
    pub(super) fn listed_md5(&self, key: &Key, client_md5: String) -> String {
        let secrets = self.secrets();
        if client_md5.is_empty() || !secrets.covers(&key.namespace) {
            return client_md5;
        }

        let readable = Principal::unrestricted().read(key.clone());
        let item = readable
            .ok()
            .and_then(|key| self.item(&key))
            .unwrap_or_default();
        if item.releases().any(|release| release.md5 == client_md5) {
            return client_md5;
        }

        let is_held = |release: &&Release| {
            has_placeholder(&release.content)
                && self.has_replaced_md5(&secrets, key, release, &client_md5)
        };
        let held = item.served_releases().find(is_held);
        held.map_or(OUTDATED_MD5, |release| &release.md5).to_owned()
    }

    /// Fails if clients could not receive the content that `change` would release.
    pub(super) fn check_secret_use(
        &self,
        caller: &Principal,
        change: &Command,
    ) -> Result<(), SecretError> {
        let Some(key) = change.changed_key() else {
            return Ok(());
        };
        let Some(secrets) = self.secrets_enabled_in(&key.namespace) else {
            return Ok(());
        };

        let readable = caller.read(key.clone());
        let item = readable
            .ok()
            .and_then(|key| self.item(&key))
            .unwrap_or_default();
        let released = match change.innermost() {
            Command::Publish(publish) => Some((&publish.about, &publish.content)),
            Command::Import(import) => {
                let live = import
                    .releases
                    .last()
                    .filter(|it| it.deleted_at_ms.is_none());
                live.map(|live| (&live.about, &live.content))
            }
            Command::Rollback { number, .. } => item
                .earlier_release(*number)
                .map(|it| (&it.about, &it.content)),
            _ => None,
        };
        let Some((about, content)) = released else {
            return Ok(());
        };
        if has_placeholder(content) {
            self.insert_secrets(&secrets, key, (&about.kind, content))?;
        }
        Ok(())
    }

    /// Fails if a recipient publishes what it has read, as a script that edits or copies does. No
    /// other account's content is searched, because the result would confirm its guess.
    pub(super) fn check_no_disclosure(
        &self,
        caller: &Principal,
        publish: &Publish,
    ) -> Result<(), SecretError> {
        let secrets = self.secrets();
        let mut received = secrets
            .all()
            .filter(|(.., secret)| self.may_receive(Recipient::Nacos(caller), secret))
            .peekable();
        if received.peek().is_none() {
            return Ok(());
        }

        let Publish { key, content, .. } = publish;
        let item = caller
            .read(key.clone())
            .ok()
            .and_then(|key| self.item(&key));
        let live = item.as_ref().and_then(|item| item.live.as_ref());
        let names_in = |content| placeholder_names(content).unwrap_or_default();
        let previous_names = live.map(|live| names_in(&live.content)).unwrap_or_default();
        let remaining_names = names_in(content);

        for (namespace, name, secret) in received {
            // The content may have an earlier value, which is not kept.
            if namespace == key.namespace
                && secrets.enabled.contains(namespace)
                && previous_names.contains(&name)
                && !remaining_names.contains(&name)
            {
                return Err(SecretError::RemovedPlaceholder(name.to_owned()));
            }

            let value = self
                .decrypt_secret(namespace, name, secret)
                .unwrap_or_default();
            let is_new = live.is_none_or(|live| !live.content.contains(&value));
            if value.len() >= SEARCHED_VALUE_BYTES_MIN && is_new && content.contains(&value) {
                return Err(SecretError::ClearText(name.to_owned()));
            }
        }
        Ok(())
    }
}
