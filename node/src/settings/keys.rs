//! The valid keys of the settings file, and the check that a file has no others.

use std::collections::BTreeSet;

use diwan_service_role::settings::{ConfigError, Keys, redacted_toml_error};

use super::sections::{File, TABLES};
use crate::roles::ROLES;

/// Returns all settings tables with their keys. The first is the top level of the file, whose keys
/// include the other tables.
pub(super) fn settings_tables() -> impl Iterator<Item = (&'static str, Keys)> {
    let roles = ROLES.iter().map(|role| (role.name, role.keys));
    TABLES.into_iter().chain(roles)
}

/// Returns every valid key with its table. A table's name is a key of the top level.
pub(super) fn all_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    let keys =
        settings_tables().flat_map(|(table, keys)| keys.accepted().map(move |key| (table, key)));
    keys.chain(ROLES.iter().map(|role| ("", role.name)))
}

/// Parses the settings file. Also returns the keys that it sets, as `table.key`.
pub(super) fn parse_settings_file(text: &str) -> Result<(File, BTreeSet<String>), ConfigError> {
    let mut explicit_keys = BTreeSet::new();
    let document = toml::de::DeTable::parse(text).map_err(redacted_toml_error)?;
    check_table(text, "", document.get_ref(), &mut explicit_keys)?;
    let file = toml::from_str(text).map_err(redacted_toml_error)?;
    Ok((file, explicit_keys))
}

/// Returns the dotted name of a key.
pub(super) fn dotted_key_name(table: &str, key: &str) -> String {
    match table {
        "" => key.to_owned(),
        table => format!("{table}.{key}"),
    }
}

/// Checks the keys of a table and of the tables in it, and adds their names to `explicit_keys`.
fn check_table(
    text: &str,
    table: &str,
    content: &toml::de::DeTable<'_>,
    explicit_keys: &mut BTreeSet<String>,
) -> Result<(), ConfigError> {
    for (key, value) in content {
        check_key(text, table, key)?;
        let name = dotted_key_name(table, key.get_ref());
        match value.get_ref().as_table() {
            Some(inner) if settings_tables().any(|(candidate, _)| candidate == name) => {
                check_table(text, &name, inner, explicit_keys)?;
            }
            _ => drop(explicit_keys.insert(name)),
        }
    }
    Ok(())
}

/// Rejects an unknown key, and suggests the most similar valid key.
fn check_key(
    text: &str,
    table: &str,
    key: &toml::Spanned<toml::de::DeString<'_>>,
) -> Result<(), ConfigError> {
    let name: &str = key.get_ref();
    if all_keys().any(|candidate| candidate == (table, name)) {
        return Ok(());
    }

    let line = text[..key.span().start].matches('\n').count() + 1;
    // Prefer the same key in another table to a different key in this table.
    let nearest = all_keys().min_by_key(|(key_table, key)| {
        (strsim::damerau_levenshtein(key, name), *key_table != table)
    });
    let (key_table, nearest) = nearest.unwrap_or_default();
    Err(ConfigError(format!(
        "line {line}: unknown key `{}`; did you mean `{}`?",
        dotted_key_name(table, name),
        dotted_key_name(key_table, nearest)
    )))
}
