//! The admin API for secrets. It accepts values and never returns one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use diwan_core_auth::{Principal, displayed_namespace};
use diwan_wire_admin::secrets::{self as api, KeyRotation, PutSecret, SecretQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode, Revision, Rows};

use super::{namespace_from_path, resolve_author};
use crate::api::keyring::Keyring;
use crate::api::nodes::NodeQuery;
use crate::api::{ChangeError, Configuration, FormatCheck, SecretError, UnconfirmedRead};
use crate::state::{
    Ciphertext, Command, Key, Secret, SecretChange, Secrets, has_placeholder, is_secret_name,
};

const VALUE_BYTES_MAX: usize = 16 << 10;
/// Maximum length of each list of a secret.
const LIST_LENGTH_MAX: usize = 100;

fn conflict_error(message: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message)
}

fn missing_key_file_error() -> ApiError {
    conflict_error("secrets need a key: set config.secret_key_file on every node")
}

impl Configuration {
    /// Returns the secrets with all committed changes, if the caller may change them.
    async fn current_secrets(&self, call: &ApiRequest) -> Result<Arc<Secrets>, ApiError> {
        call.extension::<Principal>()?
            .require(diwan_core_auth::Role::Admin)?;
        if !self.is_ready().await {
            return Err(ApiError::unavailable(UnconfirmedRead));
        }
        Ok(self.secrets())
    }

    /// Returns the keys, unless a node that responds could not decrypt what they encrypt.
    async fn shared_keyring(&self) -> Result<Arc<Keyring>, ApiError> {
        self.reload_keys().map_err(conflict_error)?;
        let keyring = self.keyring();
        let key_id = keyring.ids().next().ok_or_else(missing_key_file_error)?;

        if let Some(nodes) = &self.nodes {
            let responses =
                nodes.query_others::<Vec<String>>(&*nodes.node_caller, &NodeQuery::SecretKeys);
            for (node, response) in responses.await {
                if response.is_ok_and(|ids| ids.iter().all(|id| id != key_id)) {
                    return Err(conflict_error(format!(
                        "config.secret_key_file of the node {node} lacks the key {key_id}: add it there first"
                    )));
                }
            }
        }
        Ok(keyring)
    }

    /// Fails unless clients could receive the namespace's configurations with `secrets`. With a
    /// `name`, only those that use that secret are checked.
    fn check_replacements(
        &self,
        secrets: &Secrets,
        namespace: &str,
        name: Option<&str>,
    ) -> Result<(), ChangeError> {
        let caller = Principal::unrestricted();
        for (key, item) in self.scan_namespace(&caller, namespace) {
            if name.is_some_and(|name| !item.secret_names().contains(name)) {
                continue;
            }
            for release in item
                .served_releases()
                .filter(|it| has_placeholder(&it.content))
            {
                match self.insert_secrets(secrets, &key, (&release.about.kind, &release.content)) {
                    // After a key is lost, its secrets are replaced one at a time.
                    Err(SecretError::MissingKey { .. }) if name.is_some() => {}
                    result => drop(result?),
                }
            }
        }
        Ok(())
    }

    async fn change_secret(
        &self,
        call: &ApiRequest,
        namespace: &str,
        change: SecretChange,
    ) -> Reply<Revision> {
        let namespace = namespace.to_owned();
        self.apply_for_caller(call, Command::Secret { namespace, change })
            .await
    }
}

pub(super) async fn enable_secrets(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let namespace = namespace_from_path(&call)?;
    let secrets = configuration.current_secrets(&call).await?;
    if configuration.login.is_none() {
        return Err(conflict_error(
            "secrets are served only to accounts: set config.login = true on every node",
        ));
    }

    // A mistyped ID would leave the intended namespace with its placeholders.
    let namespaces = configuration.namespaces(call.extension()?);
    if !namespaces.contains_key(&namespace) && !secrets.covers(&namespace) {
        return Err(ApiError::missing("namespace", namespace));
    }

    configuration.shared_keyring().await?;
    configuration.check_replacements(&secrets, &namespace, None)?;
    configuration
        .change_secret(&call, &namespace, SecretChange::Enable(true))
        .await
}

pub(super) async fn disable_secrets(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let namespace = namespace_from_path(&call)?;
    configuration
        .change_secret(&call, &namespace, SecretChange::Enable(false))
        .await
}

pub(super) async fn list_secrets(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Rows<api::Secret>> {
    let caller = call.extension::<Principal>()?;
    let query = call.list_query()?;
    let SecretQuery {
        namespace: selected,
    } = call.query()?;

    let secrets = configuration.secrets();
    let matches = secrets.all().filter(|(namespace, name, _)| {
        selected
            .as_ref()
            .is_none_or(|id| id == displayed_namespace(namespace))
            && caller.may_read_part_of(namespace)
            && query.matches(name)
    });
    let matches = Vec::from_iter(matches);

    let mut uses: BTreeMap<(&str, String), Vec<String>> = BTreeMap::new();
    for namespace in BTreeSet::from_iter(matches.iter().map(|(namespace, ..)| *namespace)) {
        for (key, item) in configuration.scan_namespace(caller, namespace) {
            for name in item.secret_names() {
                let configs = uses.entry((namespace, name.to_owned())).or_default();
                configs.push(format!("{}/{}", key.group, key.data_id));
            }
        }
    }

    let keyring = configuration.keyring();
    let rows = matches
        .into_iter()
        .map(|(namespace, name, secret)| api::Secret {
            namespace: displayed_namespace(namespace).to_owned(),
            name: name.to_owned(),
            users: secret.users.iter().cloned().collect(),
            applications: secret.applications.iter().cloned().collect(),
            configs: secret.configs.iter().cloned().collect(),
            used_by: uses
                .remove(&(namespace, name.to_owned()))
                .unwrap_or_default(),
            enabled: secrets.enabled.contains(namespace),
            key_id: secret.value.key_id.clone(),
            has_key: keyring.has(&secret.value.key_id),
            author: secret.author.clone(),
            at_ms: secret.at_ms,
        });
    Ok(Json(query.page(rows.collect()).into()))
}

/// Returns a requested list, or else the stored one. `parse` validates and completes an entry.
fn merge_list(
    field: &str,
    (requested, stored): (Option<Vec<String>>, Option<&BTreeSet<String>>),
    parse: fn(String) -> Option<String>,
) -> Result<BTreeSet<String>, ApiError> {
    let Some(requested) = requested else {
        return Ok(stored.cloned().unwrap_or_default());
    };
    if requested.len() > LIST_LENGTH_MAX {
        return Err(ApiError::invalid_field(
            field,
            format!("use at most {LIST_LENGTH_MAX} entries"),
        ));
    }

    let parse_entry = |entry: String| {
        let invalid = ApiError::invalid_field(field, format!("invalid entry \"{entry:.100}\""));
        parse(entry).ok_or(invalid)
    };
    requested
        .into_iter()
        .filter(|entry| !entry.is_empty())
        .map(parse_entry)
        .collect()
}

/// Returns `GROUP/DATA_ID` for a pattern with or without a group.
fn parse_config_pattern(pattern: String) -> Option<String> {
    let (group, data_id) = pattern
        .split_once('/')
        .unwrap_or(("DEFAULT_GROUP", &pattern));
    Key::new("", &group.replace('*', "x"), &data_id.replace('*', "x")).ok()?;
    Some(format!("{group}/{data_id}"))
}

async fn encrypt_value(
    configuration: &Configuration,
    (namespace, name): (&str, &str),
    value: &str,
) -> Result<Ciphertext, ApiError> {
    if value.is_empty() || value.len() > VALUE_BYTES_MAX {
        return Err(ApiError::invalid_field(
            "value",
            format!("use 1 to {VALUE_BYTES_MAX} bytes"),
        ));
    }
    let keyring = configuration.shared_keyring().await?;
    keyring
        .encrypt(namespace, name, value)
        .ok_or_else(missing_key_file_error)
}

pub(super) async fn put_secret(configuration: Configuration, call: ApiRequest) -> Reply<Revision> {
    let namespace = &namespace_from_path(&call)?;
    let name = call.path_parameter("name");
    if !is_secret_name(name) {
        let rule = "use 1 to 128 letters, digits and - _ . that start with a letter or a digit";
        return Err(ApiError::invalid_name("name", rule));
    }
    let request: PutSecret = call.json()?;

    let secrets = configuration.current_secrets(&call).await?;
    let stored = secrets.get(namespace, name);
    let value = match (&request.value, stored) {
        (Some(value), _) => encrypt_value(&configuration, (namespace, name), value).await?,
        (None, Some(stored)) => stored.value.clone(),
        (None, None) => return Err(ApiError::missing("secret", name)),
    };
    let secret = Secret {
        value,
        users: merge_list("users", (request.users, stored.map(|it| &it.users)), Some)?,
        applications: merge_list(
            "applications",
            (request.applications, stored.map(|it| &it.applications)),
            |id| Key::new(&id, "group", "id").is_ok().then_some(id),
        )?,
        configs: merge_list(
            "configs",
            (request.configs, stored.map(|it| &it.configs)),
            parse_config_pattern,
        )?,
        revision: stored.map_or(0, |stored| stored.revision),
        at_ms: 0,
        author: resolve_author(&call, String::new())?,
    };
    if secret.configs.is_empty() {
        return Err(ApiError::invalid_field(
            "configs",
            "name the configurations that may use the secret",
        ));
    }

    if request.value.is_some() && secrets.enabled.contains(namespace) {
        let mut changed = Secrets::clone(&secrets);
        changed.insert(namespace, name, secret.clone());
        configuration.check_replacements(&changed, namespace, Some(name))?;
    }
    let name = name.to_owned();
    configuration
        .change_secret(&call, namespace, SecretChange::Put { name, secret })
        .await
}

pub(super) async fn remove_secret(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<Revision> {
    let name = call.path_parameter("name").to_owned();
    configuration
        .change_secret(
            &call,
            &namespace_from_path(&call)?,
            SecretChange::Remove { name },
        )
        .await
}

pub(super) async fn rotate_key(
    configuration: Configuration,
    call: ApiRequest,
) -> Reply<KeyRotation> {
    let secrets = configuration.current_secrets(&call).await?;
    let keyring = configuration.shared_keyring().await?;
    let key_id = keyring.ids().next().unwrap_or_default();

    let mut changes = Vec::new();
    for (namespace, name, secret) in secrets.all().filter(|(.., it)| it.value.key_id != key_id) {
        let text = configuration
            .decrypt_secret(namespace, name, secret)
            .map_err(conflict_error)?;
        let change = SecretChange::Reencrypt {
            name: name.to_owned(),
            previous: secret.value.clone(),
            value: keyring
                .encrypt(namespace, name, &text)
                .ok_or_else(missing_key_file_error)?,
        };
        let namespace = namespace.to_owned();
        let command = Command::Secret { namespace, change };
        changes.push(configuration.check_change(call.extension()?, command, FormatCheck::Skip)?);
    }

    let results = configuration.commit_all(changes).await?;
    if results.iter().any(Result::is_err) {
        return Err(conflict_error(
            "a secret was changed during the rotation: run it again",
        ));
    }
    Ok(Json(KeyRotation {
        key_id: key_id.to_owned(),
        reencrypted: results.len(),
    }))
}
