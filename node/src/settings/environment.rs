//! Applies environment variables to the settings file: `DIWAN__TX__LISTEN` sets `tx.listen`.

use toml::{Table, Value};

use super::{all_keys, dotted_key_name, settings_tables};
use diwan_service_role::settings::ConfigError;
use diwan_service_role::settings::redacted_toml_error;

const APPLICATION: &str = "diwan";

/// Returns the name of the variable that sets a key.
pub(crate) fn variable_name_for(table: &str, key: &str) -> String {
    diwan_core_environment::variable_name(APPLICATION, &dotted_key_name(table, key))
}

/// Returns the file's text with the variables applied, or `None` if no variable sets a key.
///
/// # Errors
///
/// Returns an error if a variable names an unknown key or the file is malformed.
pub(crate) fn merge_variables(
    text: &str,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<Option<String>, ConfigError> {
    let mut merged: Option<Table> = None;
    for variable in diwan_core_environment::application_variables(APPLICATION, variables) {
        let name = variable.key();
        let (table, key) = name.rsplit_once('.').unwrap_or(("", &name));
        if !all_keys().any(|candidate| candidate == (table, key)) {
            return Err(ConfigError(format!("{}: unknown setting", variable.name)));
        }

        // Parse the file only when the first variable needs it.
        let settings = match &mut merged {
            Some(settings) => settings,
            None => merged.insert(toml::from_str(text).map_err(redacted_toml_error)?),
        };

        // A variable is a string, so the setting's default determines the type to convert it to.
        let defaults = |name: &str| {
            Some((settings_tables()
                .find(|(table, _)| *table == name)?
                .1
                .defaults)())
        };
        // A variable may also contain a whole table.
        let table_default = defaults(&name).map(Value::Table);
        let default = table_default
            .or_else(|| defaults(table)?.remove(key))
            .or_else(|| key.ends_with("_ms").then_some(Value::Integer(0)));

        let path = table.split_terminator('.').chain([key]);
        diwan_core_environment::set_at_path(
            settings,
            path,
            variable.value_with_type_of(default.as_ref()),
        )
        .map_err(|_| ConfigError(format!("{table}: expected a TOML table")))?;
    }

    let text = merged
        .map(|settings| toml::to_string(&settings))
        .transpose();
    text.map_err(|error| ConfigError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged_table(text: &str, variables: &[(&str, &str)]) -> Result<Option<Table>, ConfigError> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()));
        let text = merge_variables(text, variables)?;
        Ok(text.map(|text| toml::from_str(&text).unwrap()))
    }

    #[test]
    fn variables_override_the_file() {
        let file = "node = '10.0.0.1:8701'\n[tx]\nlisten = '127.0.0.1:1'\nenabled = true\n";
        assert_eq!(
            merged_table(file, &[("DIWAN_PORT", "tcp://10.0.0.9:80"), ("PATH", "x")]),
            Ok(None)
        );

        let variables = [
            ("DIWAN__TX__LISTEN", "0.0.0.0:8091"),
            ("DIWAN__TX__ENABLED", "false"),
            ("DIWAN__PEERS", "['a:1', 'b:1']"),
            ("DIWAN__LIMITS__STOP_MS", "5"),
            ("DIWAN__JOB__ACCESS_TOKEN", "1234"),
            ("DIWAN__SAGA__REMEMBER_MS", "3000"),
            ("DIWAN__DATA", "2026"),
            ("DIWAN__PROBE__ALLOW", "10.0.0.0/8, ::1"),
        ];

        let settings = merged_table(file, &variables).unwrap().unwrap();
        assert_eq!(settings["node"].as_str(), Some("10.0.0.1:8701"));
        assert_eq!(settings["tx"]["listen"].as_str(), Some("0.0.0.0:8091"));
        assert_eq!(settings["tx"]["enabled"].as_bool(), Some(false));
        assert_eq!(settings["peers"].as_array().map(Vec::len), Some(2));
        assert_eq!(settings["limits"]["stop_ms"].as_integer(), Some(5));
        assert_eq!(settings["job"]["access_token"].as_str(), Some("1234"));
        assert_eq!(settings["saga"]["remember_ms"].as_integer(), Some(3000));
        assert_eq!(settings["data"].as_str(), Some("2026"));
        assert_eq!(settings["probe"]["allow"][1].as_str(), Some("::1"));

        let error = merged_table("", &[("DIWAN__TX__LISTN", "1")]).unwrap_err();
        assert_eq!(error.0, "DIWAN__TX__LISTN: unknown setting");
    }
}
