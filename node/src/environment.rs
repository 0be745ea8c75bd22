//! Keys of the configuration out of the environment: `DIWAN__TX__LISTEN` is `tx.listen`. With one underscore Kubernetes has names of its
//! own, such as `DIWAN_PORT` for a Service called diwan.

use toml::{Table, Value};

use super::settings::{full_name, keys, tables};
use crate::ConfigError;
use diwan_role::settings::malformed;

const PREFIX: &str = "DIWAN__";

/// The variable that is a key.
pub(crate) fn variable_of(table: &str, key: &str) -> String {
    format!("{PREFIX}{}", full_name(table, key).replace('.', "__")).to_uppercase()
}

/// A value as it is written in a file. A text needs no quotes, even if it looks like a number, and a list no brackets. Keys without a default are texts.
fn value(text: &str, default: Option<&Value>) -> Value {
    let written = toml::from_str::<Table>(&format!("value = {text}"));
    let written = written.ok().filter(|table| table.len() == 1);
    match (written.and_then(|mut table| table.remove("value")), default) {
        (Some(written @ Value::Array(_)), Some(Value::Array(_)))
        | (Some(written @ Value::String(_)), None | Some(Value::String(_))) => written,
        (_, Some(Value::Array(_))) => {
            let items = text
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty());
            items.collect::<Vec<_>>().into()
        }
        (_, None | Some(Value::String(_))) | (None, _) => text.into(),
        (Some(written), _) => written,
    }
}

/// The file's text with what the variables say, which counts more; none if they say nothing.
/// # Errors
/// A variable names no key.
pub(crate) fn merge(
    text: &str,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<Option<String>, ConfigError> {
    let mut merged: Option<Table> = None;
    for (variable, text_of) in variables {
        let Some(name) = variable.strip_prefix(PREFIX) else {
            continue;
        };
        let name = name.to_ascii_lowercase().replace("__", ".");
        let (table, key) = name.rsplit_once('.').unwrap_or(("", &name));
        if !keys().any(|known| known == (table, key)) {
            return Err(ConfigError(format!("{variable}: there is no such key")));
        }
        let all = match &mut merged {
            Some(all) => all,
            None => merged.insert(toml::from_str(text).map_err(malformed)?),
        };
        let mut of_table = all;
        for part in table.split_terminator('.') {
            let inner = of_table.entry(part).or_insert_with(|| Table::new().into());
            let wrong = || ConfigError(format!("{table}: this is no table"));
            of_table = inner.as_table_mut().ok_or_else(wrong)?;
        }
        let defaults =
            |name: &str| Some((tables().find(|(table, _)| *table == name)?.1.defaults)());
        // A whole table may be given, too.
        let whole = defaults(&name).map(Value::Table);
        let default = whole.or_else(|| defaults(table)?.remove(key));
        of_table.insert(key.to_owned(), value(&text_of, default.as_ref()));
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
        assert_eq!(wrong.0, "DIWAN__TX__LISTN: there is no such key");
    }
}
