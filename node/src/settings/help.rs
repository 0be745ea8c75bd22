//! Descriptions of the settings, for `--print-config`, `--check-config` and the start banner.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use toml::{Table, Value};

use crate::ConfigError;
use crate::ROLES;
use crate::environment::variable_of;
use crate::settings::{Overrides, Settings, full_name, tables};

/// Returns the help text of a key. For a port, the text names the protocol that it serves.
pub(crate) fn meaning(table: &str, key: &str) -> &'static str {
    let keys = tables().find(|(name, _)| *name == table);
    keys.map_or("", |(_, keys)| keys.help(key))
}

/// Returns each table with its keys and defaults, omitting keys that are nested tables.
fn own_keys() -> impl Iterator<Item = (&'static str, Vec<&'static str>, Table)> {
    let names: BTreeSet<&str> = tables().map(|(table, _)| table).collect();
    tables().map(move |(table, keys)| {
        let own = keys.names.iter().copied();
        let own = own.filter(|key| !names.contains(&*full_name(table, key)));
        (table, own.collect(), (keys.defaults)())
    })
}

/// Returns the commented settings template that `--print-config` prints.
pub fn print() -> String {
    let mut text = "# Settings for `diwan server --config FILE`. Uncomment a key to set it. Command-line options and environment
# variables (DIWAN__TX__LISTEN sets tx.listen) take precedence over this file.
"
    .to_owned();
    for (table, keys, defaults) in own_keys() {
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
                meaning(table, key),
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
    Ok(effective(&Settings::read(arguments)?, arguments))
}

/// Describes the settings that were read with `arguments`.
pub(crate) fn effective(settings: &Settings, arguments: &Overrides) -> Effective {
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
    for (table, keys, defaults) in own_keys() {
        let role = settings.roles.iter().find(|(role, _)| role.name == table);
        for key in keys {
            let full = full_name(table, key);
            let of = |all: &Table| {
                let mut path = table.split_terminator('.');
                let inner = path.try_fold(all, |outer, name| outer.get(name)?.as_table());
                let inner = inner?;
                let keys = tables().find(|(name, _)| *name == table)?.1;
                let mut aliases = keys.aliases.iter().filter(|(_, current)| *current == key);
                inner
                    .get(key)
                    .or_else(|| aliases.find_map(|(old, _)| inner.get(*old)))
                    .cloned()
            };
            let by_command_line = match &*full {
                "data" => given(arguments.data.is_some(), "--data", settings.data.display()),
                "host" => arguments.host.and_then(|host| given(true, "--host", host)),
                "node" if arguments.node.is_none() && arguments.host.is_some() => {
                    given(of(&settings.table).is_none(), "--host", &settings.node)
                }
                "node" => given(arguments.node.is_some(), "--node", &settings.node),
                "peers" => given(
                    !arguments.peers.is_empty(),
                    "--peers",
                    arguments.peers.join(","),
                ),
                "log.level" => {
                    let set = std::env::var("DIWAN_LOG").unwrap_or_default();
                    given(!set.is_empty(), "DIWAN_LOG", set)
                }
                "join" => given(arguments.join, "--join", true),
                "admin" => given(arguments.admin.is_some(), "--admin", settings.admin),
                "probe.listen" => {
                    let at = arguments.probe.map(|at| at.to_string());
                    given(at.is_some(), "--probe", at.unwrap_or_default())
                }
                "engine.url" => {
                    let shown = settings.engine_at.as_ref().map(ToString::to_string);
                    given(arguments.log.is_some(), "--log", shown.unwrap_or_default())
                }
                _ => match role {
                    Some((role, _)) if key == "enabled" => {
                        let off = arguments.off.contains(&role.name);
                        given(off, &format!("--{}", role.off.0), false)
                    }
                    _ => None,
                },
            };
            let (value, source) = match (by_command_line, of(&settings.table)) {
                (Some((value, option)), _) => (value, option),
                (None, Some(value)) => {
                    let variable = variable_of(table, key);
                    let of_table = variable_of("", table);
                    let source = match () {
                        () if std::env::var_os(&variable).is_some() => variable,
                        () if std::env::var_os(&of_table).is_some() => of_table,
                        () if of(&file).is_some() => file_name.clone().unwrap_or_default(),
                        () if settings.restored.contains(&full) => "restored backup".to_owned(),
                        () if settings.implied.contains(&full) => "[security]".to_owned(),
                        () if arguments.host.is_some() => "--host".to_owned(),
                        () => "host".to_owned(),
                    };
                    (plain(&value), source)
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
                    (_, Some(default)) => (plain(default), "default".to_owned()),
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
                    .engine_at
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
fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the value and the name of a command-line option if `is_there` is true.
fn given(is_there: bool, option: &str, value: impl ToString) -> Option<(String, String)> {
    is_there.then(|| (value.to_string(), option.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_help() {
        for (table, keys, _) in own_keys() {
            for key in keys {
                assert!(!meaning(table, key).is_empty(), "{table}.{key}");
            }
        }
    }

    /// A node accepts the printed file, with and without its defaults.
    #[test]
    fn what_is_printed_can_be_read() {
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
        let settings = Settings::from(&Overrides::default(), &set).unwrap();
        assert_eq!(settings.admin.to_string(), "127.0.0.1:8790");
        assert!(settings.roles.iter().all(|(_, config)| config.is_some()));
    }
}
