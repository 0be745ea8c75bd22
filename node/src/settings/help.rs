//! Descriptions of the settings, for `--print-config`, `--check-config` and the start banner.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use diwan_service_role::RoleDescriptor;
use toml::{Table, Value};

use super::environment::variable_name_for;
use crate::roles::ROLES;
use crate::settings::{Overrides, Settings, dotted_key_name, settings_tables};
use diwan_service_role::settings::ConfigError;

/// Returns the help text of a key. For a port, the text names the protocol that it serves.
pub(crate) fn help_text(table: &str, key: &str) -> &'static str {
    let keys = settings_tables().find(|(name, _)| *name == table);
    keys.map_or("", |(_, keys)| keys.help(key))
}

/// Returns each table with its keys and defaults, omitting keys that are nested tables.
fn leaf_keys() -> impl Iterator<Item = (&'static str, Vec<&'static str>, Table)> {
    let names: BTreeSet<&str> = settings_tables().map(|(table, _)| table).collect();
    settings_tables().map(move |(table, keys)| {
        let key_names = keys
            .names
            .iter()
            .copied()
            .filter(|key| !names.contains(&*dotted_key_name(table, key)));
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
            let title = ROLES
                .iter()
                .find(|role| role.name == table)
                .map(|role| format!("  # {}", role.title));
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
    // `settings.table` also has the values from other sources, so read the file again.
    let path = arguments.config.as_deref();
    let file = match path.map(std::fs::read_to_string) {
        Some(Ok(text)) => toml::from_str(&text).unwrap_or_default(),
        _ => Table::new(),
    };
    let sources = SettingSources {
        settings,
        arguments,
        file,
    };

    let mut rows = Vec::new();
    for (table, keys, defaults) in leaf_keys() {
        for key in keys {
            let (value, source) = sources
                .command_line_value(table, key)
                .or_else(|| sources.configured_value(table, key))
                .unwrap_or_else(|| sources.default_value(table, key, &defaults));
            let value = sources.redact(table, key, value);
            rows.push(vec![dotted_key_name(table, key), value, source]);
        }
    }

    Effective {
        rows,
        kept_local: settings.kept_local.clone(),
    }
}

/// The value of a setting, and a description of where it comes from.
type ValueAndSource = (String, String);

/// Everything that the value of a setting can come from.
struct SettingSources<'a> {
    settings: &'a Settings,
    arguments: &'a Overrides,
    /// The content of the settings file alone.
    file: Table,
}

impl SettingSources<'_> {
    /// Returns the value that an option or `DIWAN_LOG` sets, which overrides all other sources.
    fn command_line_value(&self, table: &str, key: &str) -> Option<ValueAndSource> {
        let Self {
            settings,
            arguments,
            ..
        } = *self;

        match &*dotted_key_name(table, key) {
            "data" => value_if_set(arguments.data.is_some(), "--data", settings.data.display()),
            "host" => arguments
                .host
                .and_then(|host| value_if_set(true, "--host", host)),
            // `--host` also names the node, unless the name is configured.
            "node" if arguments.node.is_none() && arguments.host.is_some() => {
                let is_unnamed = find_value(&settings.table, table, key).is_none();
                value_if_set(is_unnamed, "--host", &settings.node)
            }
            "node" => value_if_set(arguments.node.is_some(), "--node", &settings.node),
            "peers" => value_if_set(
                !arguments.peers.is_empty(),
                "--peers",
                arguments.peers.join(","),
            ),
            "log.level" => {
                let level = std::env::var("DIWAN_LOG").unwrap_or_default();
                value_if_set(!level.is_empty(), "DIWAN_LOG", level)
            }
            "join" => value_if_set(arguments.join, "--join", true),
            "admin" => value_if_set(arguments.admin.is_some(), "--admin", settings.admin),
            "probe.listen" => arguments
                .probe
                .and_then(|address| value_if_set(true, "--probe", address)),
            "engine.url" => {
                let url = settings
                    .external_store_address
                    .as_ref()
                    .map(ToString::to_string);
                value_if_set(arguments.log.is_some(), "--log", url.unwrap_or_default())
            }
            _ if key == "enabled" => {
                let role = self.role(table)?;
                let is_off = arguments.off.contains(&role.name);
                value_if_set(is_off, &format!("--{}", role.off.0), false)
            }
            _ => None,
        }
    }

    /// Returns the value in the merged settings. The merge does not record sources, so this checks
    /// them in the order of their precedence.
    fn configured_value(&self, table: &str, key: &str) -> Option<ValueAndSource> {
        let value = find_value(&self.settings.table, table, key)?;

        let name = dotted_key_name(table, key);
        let variable = variable_name_for(table, key);
        let table_variable = variable_name_for("", table);
        let source = if std::env::var_os(&variable).is_some() {
            variable
        } else if std::env::var_os(&table_variable).is_some() {
            table_variable
        } else if let Some(path) = &self.arguments.config
            && find_value(&self.file, table, key).is_some()
        {
            path.display().to_string()
        } else if self.settings.restored.contains(&name) {
            "restored backup".to_owned()
        } else if self.settings.implied.contains(&name) {
            "[security]".to_owned()
        } else if self.settings.explicit_keys.contains("bind") {
            "bind".to_owned()
        } else if self.arguments.host.is_some() {
            "--host".to_owned()
        } else {
            "host".to_owned()
        };

        Some((format_value(value), source))
    }

    /// Returns the value of a setting that is not configured. `defaults` are those of its table.
    fn default_value(&self, table: &str, key: &str, defaults: &Table) -> ValueAndSource {
        let settings = self.settings;
        match (&*dotted_key_name(table, key), defaults.get(key)) {
            ("node", _) => {
                let address_keys = ["host", "advertise", "bind"].into_iter();
                let mut set_keys = address_keys.filter(|key| settings.explicit_keys.contains(*key));
                let source = set_keys.next().unwrap_or("default, or data directory");
                (settings.node.to_string(), source.to_owned())
            }
            ("listen", _) if let Some(listen) = settings.listen => {
                (listen.to_string(), "bind".to_owned())
            }
            ("data", _) => (
                settings.data.display().to_string(),
                "default, or STATE_DIRECTORY".to_owned(),
            ),
            (_, Some(default)) => (format_value(default), "default".to_owned()),
            (_, None) => ("not set".to_owned(), "default".to_owned()),
        }
    }

    /// Returns `value` without any secret.
    fn redact(&self, table: &str, key: &str, value: String) -> String {
        let is_secret = self
            .role(table)
            .is_some_and(|role| role.secrets.contains(&key));
        if is_secret && !value.is_empty() {
            return "(not shown)".to_owned();
        }

        match &self.settings.external_store_address {
            // The parsed address omits the password.
            Some(address) if dotted_key_name(table, key) == "engine.url" => address.to_string(),
            _ => value,
        }
    }

    /// Returns the role whose settings are in `table`.
    fn role(&self, table: &str) -> Option<&RoleDescriptor> {
        let mut roles = self.settings.roles.iter().map(|(role, _)| *role);
        roles.find(|role| role.name == table)
    }
}

/// Returns the value of a key in `root`, under its current name or an earlier one.
fn find_value<'a>(root: &'a Table, table: &str, key: &str) -> Option<&'a Value> {
    let mut path = table.split_terminator('.');
    let values = path.try_fold(root, |outer, name| outer.get(name)?.as_table())?;
    let keys = settings_tables().find(|(name, _)| *name == table)?.1;
    let mut aliases = keys.aliases.iter().filter(|(_, current)| *current == key);
    values
        .get(key)
        .or_else(|| aliases.find_map(|(old, _)| values.get(*old)))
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
fn value_if_set(is_set: bool, option: &str, value: impl ToString) -> Option<ValueAndSource> {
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
