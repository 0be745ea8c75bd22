//! Descriptions of the settings, for `--print-config`, `--check-config` and the start banner.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use toml::{Table, Value};

use crate::ConfigError;
use crate::ROLES;
use crate::environment::variable_name_for;
use crate::settings::{Overrides, Settings, dotted_key_name, settings_tables};

/// Returns the help text of a key. For a port, the text names the protocol that it serves.
pub(crate) fn help_text(table: &str, key: &str) -> &'static str {
    let keys = settings_tables().find(|(name, _)| *name == table);
    keys.map_or("", |(_, keys)| keys.help(key))
}

/// Returns each table with its keys and defaults, omitting keys that are nested tables.
fn leaf_keys() -> impl Iterator<Item = (&'static str, Vec<&'static str>, Table)> {
    let names: BTreeSet<&str> = settings_tables().map(|(table, _)| table).collect();
    settings_tables().map(move |(table, keys)| {
        let key_names = keys.names.iter().copied();
        let key_names = key_names.filter(|key| !names.contains(&*dotted_key_name(table, key)));
        (table, key_names.collect(), (keys.defaults)())
    })
}

/// Returns the commented settings template that `--print-config` prints.
pub fn print() -> String {
    let mut text = "# Settings for `diwan server --config FILE`. Uncomment a key to set it. Command-line options and environment
# variables (DIWAN__TX__LISTEN sets tx.listen) take precedence over this file.
"
    .to_owned();

    for (table, keys, defaults) in leaf_keys() {
        if !table.is_empty() {
            let title = ROLES.iter().find(|role| role.name == table);
            let title = title.map(|role| format!("  # {}", role.title));
            let _ = write!(text, "\n[{table}]{}\n", title.unwrap_or_default());
        }
        for key in keys {
            let default = defaults.get(key).map(Value::to_string);
            let _ = writeln!(
                text,
                "# {}\n#{key} = {}",
                help_text(table, key),
                default.unwrap_or_default()
            );
        }
    }

    text
}

/// Returns the effective settings and the source of each value, for `--check-config`.
///
/// The settings are read and validated as at startup, but nothing is modified.
///
/// # Errors
///
/// Returns an error if the node would not start with these settings.
pub fn check(arguments: &Overrides) -> Result<Effective, ConfigError> {
    Ok(effective_settings(&Settings::read(arguments)?, arguments))
}

/// Describes the settings that were read with `arguments`.
pub(crate) fn effective_settings(settings: &Settings, arguments: &Overrides) -> Effective {
    let file = arguments.config.as_deref();
    let file: Table = match file.map(std::fs::read_to_string) {
        Some(Ok(text)) => toml::from_str(&text).unwrap_or_default(),
        _ => Table::new(),
    };
    let file_name = arguments
        .config
        .as_ref()
        .map(|path| path.display().to_string());

    let mut rows = Vec::new();
    for (table, keys, defaults) in leaf_keys() {
        let role = settings.roles.iter().find(|(role, _)| role.name == table);
        for key in keys {
            let full = dotted_key_name(table, key);
            let value_in = |root: &Table| {
                let mut path = table.split_terminator('.');
                let inner = path.try_fold(root, |outer, name| outer.get(name)?.as_table());
                let inner = inner?;
                let keys = settings_tables().find(|(name, _)| *name == table)?.1;
                let mut aliases = keys.aliases.iter().filter(|(_, current)| *current == key);
                inner
                    .get(key)
                    .or_else(|| aliases.find_map(|(old, _)| inner.get(*old)))
                    .cloned()
            };

            let by_command_line = match &*full {
                "data" => {
                    command_line_value(arguments.data.is_some(), "--data", settings.data.display())
                }
                "host" => arguments
                    .host
                    .and_then(|host| command_line_value(true, "--host", host)),
                "node" if arguments.node.is_none() && arguments.host.is_some() => {
                    command_line_value(
                        value_in(&settings.table).is_none(),
                        "--host",
                        &settings.node,
                    )
                }
                "node" => command_line_value(arguments.node.is_some(), "--node", &settings.node),
                "peers" => command_line_value(
                    !arguments.peers.is_empty(),
                    "--peers",
                    arguments.peers.join(","),
                ),
                "log.level" => {
                    let set = std::env::var("DIWAN_LOG").unwrap_or_default();
                    command_line_value(!set.is_empty(), "DIWAN_LOG", set)
                }
                "join" => command_line_value(arguments.join, "--join", true),
                "admin" => command_line_value(arguments.admin.is_some(), "--admin", settings.admin),
                "probe.listen" => {
                    let address = arguments.probe.map(|address| address.to_string());
                    command_line_value(address.is_some(), "--probe", address.unwrap_or_default())
                }
                "engine.url" => {
                    let shown = settings
                        .external_store_address
                        .as_ref()
                        .map(ToString::to_string);
                    command_line_value(arguments.log.is_some(), "--log", shown.unwrap_or_default())
                }
                _ => match role {
                    Some((role, _)) if key == "enabled" => {
                        let off = arguments.off.contains(&role.name);
                        command_line_value(off, &format!("--{}", role.off.0), false)
                    }
                    _ => None,
                },
            };

            let (value, source) = match (by_command_line, value_in(&settings.table)) {
                (Some((value, option)), _) => (value, option),
                (None, Some(value)) => {
                    let variable = variable_name_for(table, key);
                    let table_variable = variable_name_for("", table);
                    let source = match () {
                        () if std::env::var_os(&variable).is_some() => variable,
                        () if std::env::var_os(&table_variable).is_some() => table_variable,
                        () if value_in(&file).is_some() => file_name.clone().unwrap_or_default(),
                        () if settings.restored.contains(&full) => "restored backup".to_owned(),
                        () if settings.implied.contains(&full) => "[security]".to_owned(),
                        () if arguments.host.is_some() => "--host".to_owned(),
                        () => "host".to_owned(),
                    };
                    (format_value(&value), source)
                }
                (None, None) => match (&*full, defaults.get(key)) {
                    ("node", _) => (
                        settings.node.to_string(),
                        "default, or data directory".to_owned(),
                    ),
                    ("data", _) => (
                        settings.data.display().to_string(),
                        "default, or STATE_DIRECTORY".to_owned(),
                    ),
                    (_, Some(default)) => (format_value(default), "default".to_owned()),
                    (_, None) => ("not set".to_owned(), "default".to_owned()),
                },
            };

            let value = match &*full {
                _ if !value.is_empty()
                    && role.is_some_and(|(role, _)| role.secrets.contains(&key)) =>
                {
                    "(not shown)".to_owned()
                }
                // The parsed address omits the password.
                "engine.url" => settings
                    .external_store_address
                    .as_ref()
                    .map_or(value, ToString::to_string),
                _ => value,
            };
            rows.push(vec![full, value, source]);
        }
    }

    Effective {
        rows,
        kept_local: settings.kept_local.clone(),
    }
}

/// The settings that a node would run with. Secrets are left out.
pub struct Effective {
    /// Key, value and source of each setting.
    pub rows: Vec<Vec<String>>,
    /// Ports that stay on loopback, each with the authentication setting that it lacks.
    pub kept_local: Vec<(String, String)>,
}

/// Formats a value, without quotes if it is a string.
fn format_value(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the value and the name of a command-line option if `is_set` is true.
fn command_line_value(
    is_set: bool,
    option: &str,
    value: impl ToString,
) -> Option<(String, String)> {
    is_set.then(|| (value.to_string(), option.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_help() {
        for (table, keys, _) in leaf_keys() {
            for key in keys {
                assert!(!help_text(table, key).is_empty(), "{table}.{key}");
            }
        }
    }

    /// A node accepts the printed file, with and without its defaults.
    #[test]
    fn printed_template_is_a_valid_settings_file() {
        let printed = print();
        let read = |text: &str| {
            toml::from_str::<Table>(text).unwrap_or_else(|error| panic!("{error}\n{text}"))
        };

        fn has_only_tables(table: &Table) -> bool {
            let mut values = table.values();
            values.all(|value| value.as_table().is_some_and(has_only_tables))
        }
        assert!(has_only_tables(&read(&printed)));

        let set: String = printed
            .lines()
            .filter(|line| !line.starts_with("# ") && !line.ends_with(" = "))
            .map(|line| format!("{}\n", line.trim_start_matches('#')))
            .collect();
        let settings = Settings::from_text(&Overrides::default(), &set).unwrap();
        assert_eq!(settings.admin.to_string(), "127.0.0.1:8790");
        assert!(settings.roles.iter().all(|(_, config)| config.is_some()));
    }
}
