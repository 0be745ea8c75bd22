//! Reads settings from a TOML file and then from the environment. `SHOP__DB__URL` sets `db.url` of
//! the application `shop`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use diwan_environment::Variable;
use diwan_trace::LogFormat;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IntoDeserializer};
use toml::{Table, Value};

/// Tables of the file that every application has. The rest is the application's.
const TABLES: [&str; 6] = ["app", "server", "registry", "admin", "log", "trace"];
/// The file that is read where none is named; it may be missing.
const FILE: &str = "settings.toml";
/// Where SOFARPC's clients look for services.
const SERVER: &str = "127.0.0.1:12200";

/// Why settings are refused.
#[derive(Debug)]
pub struct SettingsError(String);

impl std::fmt::Display for SettingsError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SettingsError {}

/// What every application has.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Framework {
    /// Who it is.
    pub app: AppTable,
    /// Where it is called.
    pub server: ServerTable,
    /// Where it is found.
    pub registry: RegistryTable,
    /// Where operators ask.
    pub admin: AdminTable,
    /// What it logs.
    pub log: LogTable,
    /// Where its calls' spans go.
    pub trace: TraceTable,
}

/// `[app]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AppTable {
    /// Its name in the registry, in traces and on pages; that of its crate if left out.
    pub name: String,
    /// Its version.
    #[serde(skip)]
    pub version: String,
}

/// `[server]`
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerTable {
    /// `HOST:PORT` of its services; `127.0.0.1:12200` if left out.
    pub listen: String,
    /// A stop takes no longer, whatever its callers do.
    pub stop_ms: u64,
}

impl Default for ServerTable {
    fn default() -> Self {
        Self {
            listen: SERVER.to_owned(),
            stop_ms: 20_000,
        }
    }
}

/// `[registry]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryTable {
    /// `HOST:PORT` of the registry's nodes over HTTP, such as `127.0.0.1:9603`; none if the services are not to be published.
    pub servers: Vec<String>,
    /// Keeps the last lists for a start without a registry.
    pub snapshot: Option<PathBuf>,
}

/// `[admin]`
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminTable {
    /// Address of `/actuator`. If it is left out: 127.0.0.1:8780, or the next port that is free.
    pub listen: Option<SocketAddr>,
    /// Whether there is one.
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

/// `[log]`
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogTable {
    /// `error` to `trace`, or by target: `info,shop=debug`.
    pub level: String,
    /// `text` or `json`.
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

/// How a log line looks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// `[trace]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TraceTable {
    /// `HOST:PORT` of a node that keeps traces, such as `127.0.0.1:4318`; none if nobody is told.
    pub node: Option<String>,
    /// Where digest and statistics logs are written as SOFATracer does; nowhere if it is left out. They need `node`.
    pub logs: Option<PathBuf>,
    /// `json` or `comma`: SOFATracer's `global_json_format_output`.
    pub log_format: LogFormat,
}

/// Reads the settings of the application `name`: the file of `--config FILE`, else `settings.toml` where the program is started, if there is
/// one; then the environment.
/// # Errors
/// Something is not as it should be; what, where and by whom is in the text.
pub fn read<S: DeserializeOwned>(name: &str) -> Result<(S, Framework), SettingsError> {
    let mut arguments = std::env::args().skip(1);
    let mut named = None;
    while let Some(argument) = arguments.next() {
        match (argument.as_str(), argument.strip_prefix("--config=")) {
            (_, Some(path)) => named = Some(path.to_owned()),
            ("--config", _) => {
                let path = arguments.next();
                named = Some(path.ok_or_else(|| SettingsError("--config needs a file".into()))?);
            }
            // The application's own.
            _ => {}
        }
    }
    let path = Path::new(named.as_deref().unwrap_or(FILE));
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if named.is_none() && error.kind() == std::io::ErrorKind::NotFound => {
            String::new()
        }
        Err(error) => return Err(SettingsError(format!("{}: {error}", path.display()))),
    };
    let variables = std::env::vars_os().filter_map(|(variable, value)| {
        Some((variable.into_string().ok()?, value.into_string().ok()?))
    });
    from(name, &path.display().to_string(), &text, variables)
}

/// The same of a text and variables.
/// # Errors
/// As [`read`].
pub fn from<S: DeserializeOwned>(
    name: &str,
    file: &str,
    text: &str,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<(S, Framework), SettingsError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let in_file =
        |error: toml::de::Error| SettingsError(format!("{file}: {}", error.to_string().trim_end()));
    let mut all: Table = toml::from_str(text).map_err(in_file)?;
    let variables = diwan_environment::variables(name, variables);
    let mut variables: Vec<Override> = variables.map(Override::new).collect();
    for variable in &mut variables {
        variable.put_next(&mut all)?;
    }
    let names: Vec<&str> = variables.iter().map(|it| &*it.variable.name).collect();
    let from_where = if names.is_empty() {
        file.to_owned()
    } else {
        format!("{file} with {}", names.join(", "))
    };
    // Only the application's types know whether `123456` is a number or a password.
    let (settings, mut framework) = loop {
        let why = match typed(all.clone()) {
            Ok(read) => break read,
            Err(error) => error.to_string().trim_end().to_owned(),
        };
        match variables.iter_mut().find(|it| it.may_mend(&why)) {
            Some(variable) => variable.put_next(&mut all)?,
            None => return Err(SettingsError(format!("{from_where}: {why}"))),
        }
    };
    if framework.app.name.is_empty() {
        name.clone_into(&mut framework.app.name);
    }
    Ok((settings, framework))
}

fn typed<S: DeserializeOwned>(all: Table) -> Result<(S, Framework), toml::de::Error> {
    let (own, rest): (Table, Table) = all
        .into_iter()
        .partition(|(key, _)| TABLES.contains(&key.as_str()));
    let framework = own.try_into()?;
    // An application without settings of its own has `()`.
    let none =
        || S::deserialize(IntoDeserializer::<serde::de::value::Error>::into_deserializer(()));
    let settings = Value::Table(rest).try_into();
    Ok((
        settings.or_else(|error| none().map_err(|_| error))?,
        framework,
    ))
}

/// A variable whose type is found by trying its possible values.
struct Override {
    variable: Variable,
    /// The values that have not been tried, with the most likely one last.
    candidates: Vec<Value>,
}

impl Override {
    fn new(variable: Variable) -> Self {
        let candidates = variable.candidates();
        Self {
            variable,
            candidates,
        }
    }

    /// Returns true if an error of `toml` is about this setting and another value may avoid it.
    fn may_mend(&self, error: &str) -> bool {
        let place = format!("in `{}`", self.variable.key());
        // Trying a list where none is expected would only make the error message misleading.
        let fits = |next: &Value| !next.is_array() || error.contains("expected a sequence");
        let is_type = error.starts_with("invalid type");
        is_type && error.ends_with(&place) && self.candidates.last().is_some_and(fits)
    }

    fn put_next(&mut self, all: &mut Table) -> Result<(), SettingsError> {
        let Some(value) = self.candidates.pop() else {
            return Ok(());
        };
        diwan_environment::set(all, self.variable.path(), value)
            .map_err(|why| SettingsError(format!("{}: {why}", self.variable.name)))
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

    fn read(text: &str, variables: &[(&str, &str)]) -> Result<(Shop, Framework), SettingsError> {
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        from("my-shop", "settings.toml", text, variables)
    }

    #[test]
    fn the_environment_counts_more_than_the_file() {
        let text = "\u{feff}greeting = 'Hello'\r\n[db]\r\nurl = 'a'\r\n[server]\r\nlisten = '127.0.0.1:1'\r\n";
        let variables = [
            ("MY_SHOP__DB__URL", "b"),
            ("MY_SHOP__DB__CONNECTIONS_MAX", "7"),
            ("MY_SHOP__ADMIN__ENABLED", "false"),
            ("MY_SHOP_PORT", "tcp://10.0.0.1:80"),
        ];
        let (shop, framework) = read(text, &variables).unwrap();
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
            let (shop, framework) = read("", &variables).unwrap();
            assert_eq!((&*shop.greeting, &*shop.db.url), (text, text));
            assert_eq!(framework.registry.servers, ["a:1", "b:1"]);
        }
    }

    #[test]
    fn what_is_wrong_names_its_place() {
        for (text, variables, says) in [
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
                "MY_SHOP__DB__URL: db is no table",
            ),
        ] {
            let error = read(text, variables).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
    }
}
