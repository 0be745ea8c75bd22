//! Overrides TOML settings with environment variables: `SHOP__DB__URL` sets `db.url` of `shop`.
//!
//! The separator is two underscores, because Kubernetes defines variables with one, such as
//! `SHOP_PORT` for a Service named `shop`.
//!
//! A variable has no type: `123456` can be a number or a password. A reader that knows the
//! setting's default uses [`Variable::value_with_type_of`]. Others try [`Variable::candidates`].

mod log_targets;

use toml::{Table, Value};

pub use log_targets::with_current_log_targets;

const SEPARATOR: &str = "__";

/// The reason why a variable cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error("the variable's name must end with the name of a setting, such as __LISTEN")]
    NoKey,
    #[error("{0} is not a table")]
    NotATable(String),
}

/// An environment variable that overrides a setting.
#[derive(Clone, Debug)]
pub struct Variable {
    /// The variable's full name.
    pub name: String,
    /// The lower-case part of the name after the prefix.
    path: String,
    text: String,
}

/// Returns the name of the variable that sets the dotted `key` of `application`.
pub fn variable_name(application: &str, key: &str) -> String {
    variable_prefix(application) + &key.replace('.', SEPARATOR).to_uppercase()
}

fn variable_prefix(application: &str) -> String {
    application.to_uppercase().replace('-', "_") + SEPARATOR
}

/// Selects the variables of `application` from pairs of names and values.
pub fn application_variables(
    application: &str,
    environment: impl Iterator<Item = (String, String)>,
) -> impl Iterator<Item = Variable> {
    let prefix = variable_prefix(application);
    environment.filter_map(move |(name, text)| {
        let path = name.strip_prefix(&prefix)?.to_lowercase();
        Some(Variable { name, path, text })
    })
}

impl Variable {
    /// Returns the names of the enclosing tables, followed by the name of the setting.
    pub fn path(&self) -> impl Iterator<Item = &str> {
        self.path.split(SEPARATOR)
    }

    /// Returns the dotted key of the setting.
    pub fn key(&self) -> String {
        self.path.replace(SEPARATOR, ".")
    }

    /// Returns the value with the type of `default`. A setting without a default is a string.
    /// Strings need no quotes, and lists of strings need no brackets.
    pub fn value_with_type_of(&self, default: Option<&Value>) -> Value {
        let line = toml::from_str::<Table>(&format!("value = {}", self.text))
            .ok()
            .filter(|table| table.len() == 1);
        match (line.and_then(|mut table| table.remove("value")), default) {
            (Some(literal @ Value::Array(_)), Some(Value::Array(_)))
            | (Some(literal @ Value::String(_)), None | Some(Value::String(_))) => literal,
            (_, Some(Value::Array(_))) => self.comma_separated_list(),
            (_, None | Some(Value::String(_))) | (None, _) => self.text.as_str().into(),
            (Some(literal), _) => literal,
        }
    }

    /// Returns the possible values, with the most likely one last: a comma-separated list, a
    /// string, and a TOML literal if the text is one.
    pub fn candidates(&self) -> Vec<Value> {
        let mut values = vec![self.comma_separated_list(), self.text.as_str().into()];
        values.extend(self.text.parse::<Value>().ok());
        values
    }

    fn comma_separated_list(&self) -> Value {
        let items = self.text.split(',').map(str::trim);
        let items: Vec<_> = items.filter(|item| !item.is_empty()).collect();
        items.into()
    }
}

/// Sets the value at `path`, and creates missing tables on the way.
/// # Errors
/// The path has no final key, or it passes through a value that is not a table.
pub fn set_at_path<'a>(
    mut table: &mut Table,
    path: impl Iterator<Item = &'a str>,
    value: Value,
) -> Result<(), SetError> {
    let mut path: Vec<&str> = path.collect();
    let key = path.pop().filter(|key| !key.is_empty());

    for name in path {
        let inner = table.entry(name).or_insert_with(|| Table::new().into());
        let not_a_table = || SetError::NotATable(name.to_owned());
        table = inner.as_table_mut().ok_or_else(not_a_table)?;
    }

    table.insert(key.ok_or(SetError::NoKey)?.to_owned(), value);
    Ok(())
}
