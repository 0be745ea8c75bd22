//! Applies environment variables to the settings file: `DIWAN__TX__LISTEN` sets `tx.listen`.

use toml::{Table, Value};

use super::settings::{full_name, keys, tables};
use crate::ConfigError;
use diwan_role::settings::malformed;

const APPLICATION: &str = "diwan";

/// Returns the name of the variable that sets a key.
pub(crate) fn variable_of(table: &str, key: &str) -> String {
    diwan_environment::variable_name(APPLICATION, &full_name(table, key))
}

/// Returns the file's text with the variables applied, or `None` if no variable sets a key.
///
/// # Errors
///
/// Returns an error if a variable names an unknown key or the file is malformed.
pub(crate) fn merge(
    text: &str,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<Option<String>, ConfigError> {
    let mut merged: Option<Table> = None;
    for variable in diwan_environment::variables(APPLICATION, variables) {
        let name = variable.key();
        let (table, key) = name.rsplit_once('.').unwrap_or(("", &name));
        if !keys().any(|known| known == (table, key)) {
            return Err(ConfigError(format!("{}: unknown setting", variable.name)));
        }
        let all = match &mut merged {
            Some(all) => all,
            None => merged.insert(toml::from_str(text).map_err(malformed)?),
        };
        let defaults =
            |name: &str| Some((tables().find(|(table, _)| *table == name)?.1.defaults)());
        // A variable may also contain a whole table.
        let whole = defaults(&name).map(Value::Table);
        let default = whole.or_else(|| defaults(table)?.remove(key));
        let path = table.split_terminator('.').chain([key]);
        diwan_environment::set(all, path, variable.value_like(default.as_ref()))
            .map_err(|_| ConfigError(format!("{table}: expected a TOML table")))?;
    }
    let text = merged.map(|all| toml::to_string(&all)).transpose();
    text.map_err(|error| ConfigError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(text: &str, variables: &[(&str, &str)]) -> Result<Option<Table>, ConfigError> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()));
        let text = merge(text, variables)?;
        Ok(text.map(|text| toml::from_str(&text).unwrap()))
    }

    #[test]
    fn variables_count_more_than_the_file() {
        let file = "node = '10.0.0.1:8701'\n[tx]\nlisten = '127.0.0.1:1'\nenabled = true\n";
        assert_eq!(
            merged(file, &[("DIWAN_PORT", "tcp://10.0.0.9:80"), ("PATH", "x")]),
            Ok(None)
        );
        let variables = [
            ("DIWAN__TX__LISTEN", "0.0.0.0:8091"),
            ("DIWAN__TX__ENABLED", "false"),
            ("DIWAN__PEERS", "['a:1', 'b:1']"),
            ("DIWAN__LIMITS__STOP_MS", "5"),
            ("DIWAN__JOB__ACCESS_TOKEN", "1234"),
            ("DIWAN__DATA", "2026"),
            ("DIWAN__PROBE__ALLOW", "10.0.0.0/8, ::1"),
        ];
        let all = merged(file, &variables).unwrap().unwrap();
        assert_eq!(all["node"].as_str(), Some("10.0.0.1:8701"));
        assert_eq!(all["tx"]["listen"].as_str(), Some("0.0.0.0:8091"));
        assert_eq!(all["tx"]["enabled"].as_bool(), Some(false));
        assert_eq!(all["peers"].as_array().map(Vec::len), Some(2));
        assert_eq!(all["limits"]["stop_ms"].as_integer(), Some(5));
        assert_eq!(all["job"]["access_token"].as_str(), Some("1234"));
        assert_eq!(all["data"].as_str(), Some("2026"));
        assert_eq!(all["probe"]["allow"][1].as_str(), Some("::1"));
        let wrong = merged("", &[("DIWAN__TX__LISTN", "1")]).unwrap_err();
        assert_eq!(wrong.0, "DIWAN__TX__LISTN: unknown setting");
    }
}
