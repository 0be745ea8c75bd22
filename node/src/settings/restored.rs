//! The defaults of a restored data directory, which are the cluster-wide settings of its backup.
//!
//! Without them, a node that is started without its settings file would apply the default
//! retention to the restored data.

use std::collections::BTreeSet;
use std::path::Path;

use diwan_service_role::settings::ConfigError;
use diwan_storage_backup::{SETTINGS_FILE, restored_settings};
use toml::{Table, Value};

use super::settings_tables;

/// This setting must be given explicitly, so that a trial restore uses the bucket of the running
/// cluster only on request.
pub(crate) const TIER_KEY: &str = "mq.tier";

/// Adds the restored values of the keys that `file` does not set, and returns those keys.
pub(super) fn add_defaults(file: &mut Table, data: &Path) -> Result<BTreeSet<String>, ConfigError> {
    let restored = restored_settings(data).map_err(|error| {
        ConfigError(format!(
            "{0}: {error}. Put the settings that `diwan backup --verify` prints into the settings \
             file, and delete {0}*",
            data.join(SETTINGS_FILE).display()
        ))
    })?;

    let mut added = BTreeSet::new();
    for (name, value) in restored {
        if name != TIER_KEY && add_default(file, &name, &value).is_some() {
            added.insert(name);
        }
    }
    Ok(added)
}

/// Returns `None` if the setting is unknown, is set already, or has its usual default.
fn add_default(file: &mut Table, name: &str, value: &str) -> Option<()> {
    let (table, key) = name.split_once('.')?;
    let (_, keys) = settings_tables()
        .find(|(candidate, keys)| *candidate == table && keys.names.contains(&key))?;

    // The digest of a secret does not parse.
    let value: Value = value.parse().ok()?;
    if (keys.defaults)().get(key) == Some(&value) {
        return None;
    }

    let table = file
        .entry(table)
        .or_insert_with(|| Table::new().into())
        .as_table_mut()?;
    let has_alias = keys
        .aliases
        .iter()
        .any(|(alias, current)| *current == key && table.contains_key(*alias));
    if has_alias || table.contains_key(key) {
        return None;
    }

    table.insert(key.to_owned(), value);
    Some(())
}
