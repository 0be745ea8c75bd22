//! Declares and validates a table of the node's settings file.

use toml::Table;

#[doc(hidden)]
pub use toml;

/// Error for invalid settings. The message names the key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// The keys of a table.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    pub names: &'static [&'static str],
    /// The help text of each key in `names`.
    pub help: &'static [&'static str],
    /// Old key names from earlier releases that are still accepted, each with the key's current
    /// name.
    pub aliases: &'static [(&'static str, &'static str)],
    /// Returns the keys that have a default, with that default.
    pub defaults: fn() -> Table,
}

impl Keys {
    /// Returns the current key names and their aliases from earlier releases.
    pub fn accepted(self) -> impl Iterator<Item = &'static str> {
        let aliases = self.aliases.iter().map(|(old, _)| old);
        self.names.iter().chain(aliases).copied()
    }

    /// Returns the help text of `key`, or an empty string.
    pub fn help(self, key: &str) -> &'static str {
        let index = self.names.iter().position(|name| *name == key);
        index.map_or("", |index| self.help[index].trim_start())
    }
}

/// Declares a settings table as a struct with the constant `KEYS`. Each key has a type and a
/// default. Its doc comment is the help that `--print-config` shows. `key | "old"` also accepts the
/// key's name from an earlier release.
#[macro_export]
macro_rules! section {
    ($name:ident { $($(#[doc = $help:literal])* $key:ident $(| $alias:literal)?: $type:ty = $default:expr,)* }) => {
        #[derive(Clone, Debug, serde::Deserialize, serde::Serialize)]
        #[serde(default)]
        pub(crate) struct $name {
            $($(#[serde(alias = $alias)])? pub(crate) $key: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)* }
            }
        }

        impl $name {
            pub(crate) const KEYS: $crate::settings::Keys = $crate::settings::Keys {
                names: &[$(stringify!($key)),*],
                help: &[$(concat!($($help),*)),*],
                aliases: &[$($(($alias, stringify!($key)),)?)*],
                defaults: || {
                    $crate::settings::toml::Table::try_from(Self::default()).unwrap_or_default()
                },
            };
        }
    };
}

/// Declares a role's table like [`section!`], and adds `read`, which parses it from the whole file.
#[macro_export]
macro_rules! role_section {
    ($role:ident: $name:ident { $($keys:tt)* }) => {
        $crate::section! { $name { $($keys)* } }

        impl $name {
            fn read(text: &str) -> Result<Self, $crate::settings::ConfigError> {
                #[derive(Default, serde::Deserialize)]
                #[serde(default)]
                struct File {
                    $role: $name,
                }
                let file = $crate::settings::toml::from_str(text);
                file.map(|File { $role }| $role).map_err($crate::settings::redacted_toml_error)
            }
        }
    };
}

/// Rejects a value outside `from..=to`.
pub fn check_in_range(key: &str, value: u64, from: u64, to: u64) -> Result<(), ConfigError> {
    if (from..=to).contains(&value) {
        return Ok(());
    }
    Err(ConfigError(format!(
        "{key} = {value}: must be between {from} and {to}"
    )))
}

/// Converts a TOML error without quoting a line that may contain a secret.
pub fn redacted_toml_error(error: toml::de::Error) -> ConfigError {
    let text = error.to_string();
    let is_secret = |line: &&str| {
        line.contains(" | ")
            && ["access_token", "password", "url"]
                .iter()
                .any(|key| line.contains(key))
    };
    let lines: Vec<&str> = text.lines().filter(|line| !is_secret(line)).collect();
    ConfigError(lines.join("\n"))
}
