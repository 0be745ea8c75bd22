//! Reads settings from a TOML file and then from the environment. `SHOP__DB__URL` sets `db.url` of
//! the application `shop`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use diwan_app_trace::LogFormat;
use diwan_core_environment::Variable;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IntoDeserializer};
use toml::{Table, Value};

/// TOML tables that the framework reads. All other keys belong to the application.
const FRAMEWORK_TABLES: [&str; 6] = ["app", "server", "registry", "admin", "log", "trace"];
/// Default settings file. It is not an error if this file does not exist.
const DEFAULT_FILE: &str = "settings.toml";
/// Default address of the RPC server. 12200 is SOFARPC's default Bolt port.
const DEFAULT_LISTEN_ADDRESS: &str = "127.0.0.1:12200";

/// Error returned when the settings are unreadable or invalid.
#[derive(Debug)]
pub struct SettingsError(String);

impl std::fmt::Display for SettingsError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SettingsError {}

/// Framework settings that are common to all applications.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Framework {
    /// Name and version of the application.
    pub app: AppTable,
    /// RPC server settings.
    pub server: ServerTable,
    /// Service registry settings.
    pub registry: RegistryTable,
    /// Settings of the admin port, which serves `/actuator`.
    pub admin: AdminTable,
    /// Logging settings.
    pub log: LogTable,
    /// Tracing settings.
    pub trace: TraceTable,
}

/// The `[app]` table of the settings file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AppTable {
    /// Application name shown in the registry, in traces and in the console. Defaults to the crate
    /// name.
    pub name: String,
    /// Application version.
    #[serde(skip)]
    pub version: String,
}

/// The `[server]` table of the settings file.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerTable {
    /// `HOST:PORT` on which the RPC server listens. Defaults to `127.0.0.1:12200`.
    pub listen: String,
    /// Maximum duration of a graceful shutdown, in milliseconds, even if calls are still in flight.
    pub stop_ms: u64,
}

impl Default for ServerTable {
    fn default() -> Self {
        Self {
            listen: DEFAULT_LISTEN_ADDRESS.to_owned(),
            stop_ms: 20_000,
        }
    }
}

/// The `[registry]` table of the settings file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryTable {
    /// HTTP addresses (`HOST:PORT`) of the registry nodes, such as `127.0.0.1:9603`. If empty, the
    /// services are not registered.
    pub servers: Vec<String>,
    /// Path for caching the latest provider lists, so that the application can start while the
    /// registry is unreachable.
    pub snapshot: Option<PathBuf>,
}

/// The `[admin]` table of the settings file.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminTable {
    /// Address that serves `/actuator`. Defaults to 127.0.0.1:8780, or the next free port.
    pub listen: Option<SocketAddr>,
    /// Whether the admin port is opened.
    pub enabled: bool,
}

impl Default for AdminTable {
    fn default() -> Self {
        Self {
            listen: None,
            enabled: true,
        }
    }
}

/// The `[log]` table of the settings file.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogTable {
    /// Log level, from `error` to `trace`. Levels can also be set per target: `info,shop=debug`.
    pub level: String,
    /// Log format: `text` or `json`.
    pub format: Format,
}

impl Default for LogTable {
    fn default() -> Self {
        Self {
            level: "info".to_owned(),
            format: Format::Text,
        }
    }
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON, with one object per line.
    Json,
}

/// The `[trace]` table of the settings file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TraceTable {
    /// `HOST:PORT` of the node that collects traces, such as `127.0.0.1:4318`. If unset, spans are
    /// not exported.
    pub node: Option<String>,
    /// Directory for digest and statistics logs in SOFATracer's format. If unset, these logs are
    /// not written. Requires `node`.
    pub logs: Option<PathBuf>,
    /// Format of the trace logs: `json` or `comma`. Corresponds to SOFATracer's
    /// `global_json_format_output`.
    pub log_format: LogFormat,
}

/// Reads the settings of the application `name`.
///
/// The file is the one given with `--config FILE`, or else `settings.toml` in the working
/// directory, if it exists. Environment variables override the file.
///
/// # Errors
///
/// Fails if the file cannot be read or a setting is invalid. The message names the setting and the
/// file or variables involved.
pub fn read<S: DeserializeOwned>(name: &str) -> Result<(S, Framework), SettingsError> {
    let mut arguments = std::env::args().skip(1);
    let mut explicit_path = None;
    while let Some(argument) = arguments.next() {
        match (argument.as_str(), argument.strip_prefix("--config=")) {
            (_, Some(path)) => explicit_path = Some(path.to_owned()),
            ("--config", _) => {
                let path = arguments.next();
                explicit_path = Some(
                    path.ok_or_else(|| SettingsError("--config requires a file path".into()))?,
                );
            }
            // Other arguments belong to the application.
            _ => {}
        }
    }

    let path = Path::new(explicit_path.as_deref().unwrap_or(DEFAULT_FILE));
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if explicit_path.is_none() && error.kind() == std::io::ErrorKind::NotFound => {
            String::new()
        }
        Err(error) => return Err(SettingsError(format!("{}: {error}", path.display()))),
    };

    let variables = std::env::vars_os().filter_map(|(variable, value)| {
        Some((variable.into_string().ok()?, value.into_string().ok()?))
    });
    from(name, &path.display().to_string(), &text, variables)
}

/// Parses settings from the TOML string `text` and overrides them with `variables`. `file` is only
/// used in error messages.
///
/// # Errors
///
/// Fails if a setting is invalid, as [`read_shop_settings`] does.
pub fn from<S: DeserializeOwned>(
    name: &str,
    file: &str,
    text: &str,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<(S, Framework), SettingsError> {
    // Ignore a byte order mark.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let in_file =
        |error: toml::de::Error| SettingsError(format!("{file}: {}", error.to_string().trim_end()));
    let mut table: Table = toml::from_str(text).map_err(in_file)?;

    let variables = diwan_core_environment::application_variables(name, variables);
    let mut variables: Vec<EnvironmentOverride> = variables.map(EnvironmentOverride::new).collect();
    for variable in &mut variables {
        variable.apply_next_candidate(&mut table)?;
    }

    // Errors name the file and every variable that overrides it.
    let names: Vec<&str> = variables
        .iter()
        .map(|candidate| &*candidate.variable.name)
        .collect();
    let sources = if names.is_empty() {
        file.to_owned()
    } else {
        format!("{file} with {}", names.join(", "))
    };

    // Only the application's types determine whether `123456` is a number or a string. On a type
    // error, retry with the variable's next candidate value.
    let (settings, mut framework) = loop {
        let reason = match deserialize_settings(table.clone()) {
            Ok(read) => break read,
            Err(error) => error.to_string().trim_end().to_owned(),
        };
        match variables
            .iter_mut()
            .find(|candidate| candidate.may_fix_error(&reason))
        {
            Some(variable) => variable.apply_next_candidate(&mut table)?,
            None => return Err(SettingsError(format!("{sources}: {reason}"))),
        }
    };

    if framework.app.name.is_empty() {
        name.clone_into(&mut framework.app.name);
    }
    Ok((settings, framework))
}

fn deserialize_settings<S: DeserializeOwned>(
    table: Table,
) -> Result<(S, Framework), toml::de::Error> {
    let (framework_tables, rest): (Table, Table) = table
        .into_iter()
        .partition(|(key, _)| FRAMEWORK_TABLES.contains(&key.as_str()));
    let framework = framework_tables.try_into()?;
    // An application without its own settings uses `()`, which cannot be deserialized from a table.
    let none =
        || S::deserialize(IntoDeserializer::<serde::de::value::Error>::into_deserializer(()));
    let settings = Value::Table(rest).try_into();
    Ok((
        settings.or_else(|error| none().map_err(|_| error))?,
        framework,
    ))
}

/// A variable whose type is found by trying its possible values.
struct EnvironmentOverride {
    variable: Variable,
    /// The values that have not been tried, with the most likely one last.
    candidates: Vec<Value>,
}

impl EnvironmentOverride {
    fn new(variable: Variable) -> Self {
        let candidates = variable.candidates();
        Self {
            variable,
            candidates,
        }
    }

    /// Returns true if an error of `toml` is about this setting and another value may avoid it.
    fn may_fix_error(&self, error: &str) -> bool {
        let location = format!("in `{}`", self.variable.key());
        // Trying a list where none is expected would only make the error message misleading.
        let fits = |next: &Value| !next.is_array() || error.contains("expected a sequence");
        let is_type = error.starts_with("invalid type");
        is_type && error.ends_with(&location) && self.candidates.last().is_some_and(fits)
    }

    fn apply_next_candidate(&mut self, table: &mut Table) -> Result<(), SettingsError> {
        let Some(value) = self.candidates.pop() else {
            return Ok(());
        };
        diwan_core_environment::set_at_path(table, self.variable.path(), value)
            .map_err(|reason| SettingsError(format!("{}: {reason}", self.variable.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Shop {
        greeting: String,
        db: Database,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    struct Database {
        url: String,
        #[serde(default)]
        connections_max: u32,
    }

    fn read_shop_settings(
        text: &str,
        variables: &[(&str, &str)],
    ) -> Result<(Shop, Framework), SettingsError> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        from("my-shop", "settings.toml", text, variables)
    }

    #[test]
    fn environment_overrides_the_file() {
        let text = "\u{feff}greeting = 'Hello'\r\n[db]\r\nurl = 'a'\r\n[server]\r\nlisten = '127.0.0.1:1'\r\n";
        let variables = [
            ("MY_SHOP__DB__URL", "b"),
            ("MY_SHOP__DB__CONNECTIONS_MAX", "7"),
            ("MY_SHOP__ADMIN__ENABLED", "false"),
            ("MY_SHOP_PORT", "tcp://10.0.0.1:80"),
        ];

        let (shop, framework) = read_shop_settings(text, &variables).unwrap();
        let db = Database {
            url: "b".into(),
            connections_max: 7,
        };

        assert_eq!((&*shop.greeting, shop.db), ("Hello", db));
        assert_eq!(framework.server.listen, "127.0.0.1:1");
        assert_eq!(
            (&*framework.app.name, framework.admin.enabled),
            ("my-shop", false)
        );
    }

    #[test]
    fn a_variable_has_the_type_of_its_setting() {
        for text in ["123456", "true", "\"ab\" #c", "1979-05-27", "[a]", "a,b"] {
            let variables = [
                ("MY_SHOP__GREETING", text),
                ("MY_SHOP__DB__URL", text),
                ("MY_SHOP__REGISTRY__SERVERS", "a:1, b:1"),
            ];
            let (shop, framework) = read_shop_settings("", &variables).unwrap();
            assert_eq!((&*shop.greeting, &*shop.db.url), (text, text));
            assert_eq!(framework.registry.servers, ["a:1", "b:1"]);
        }
    }

    #[test]
    fn errors_name_the_file_or_variable() {
        for (text, variables, expected) in [
            ("a = ", &[][..], "settings.toml: TOML parse error at line 1"),
            ("a = 1\na = 2", &[], "duplicate key"),
            ("[server]\nlistn = 'x'", &[], "unknown field `listn`"),
            (
                "[db]\nurl = 7",
                &[],
                "invalid type: integer `7`, expected a string",
            ),
            (
                "",
                &[("MY_SHOP__DB__CONNECTIONS_MAX", "x")],
                "MY_SHOP__DB__CONNECTIONS_MAX",
            ),
            (
                "db.url = 'a'",
                &[("MY_SHOP__DB__CONNECTIONS_MAX", "x")],
                "invalid type: string \"x\", expected u32",
            ),
            (
                "db = 1",
                &[("MY_SHOP__DB__URL", "x")],
                "MY_SHOP__DB__URL: db is not a table",
            ),
        ] {
            let error = read_shop_settings(text, variables).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
