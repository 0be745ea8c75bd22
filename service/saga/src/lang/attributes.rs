//! Typed access to the attributes of a JSON object, with errors that include the path.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::location::Path;
use super::{Fault, WarningKind};
use crate::expr::{Expr, Language, Template};

/// A load error whose file and line are not yet resolved.
pub(super) type Rejection = (Path, Fault);

/// Load warnings whose file and line are not yet resolved.
pub(super) type Warnings = Vec<(Path, WarningKind)>;

/// A JSON object and its path in the definition.
#[derive(Clone)]
pub(super) struct JsonObject<'a> {
    pub map: &'a Map<String, Value>,
    pub path: Path,
}

pub(super) fn json_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

pub(super) fn type_error(path: &Path, expected: &'static str, value: &Value) -> Rejection {
    let found = json_type_name(value);
    (path.clone(), Fault::Type { expected, found })
}

impl<'a> JsonObject<'a> {
    pub fn from_value(value: &'a Value, path: Path) -> Result<Self, Rejection> {
        match value {
            Value::Object(map) => Ok(Self { map, path }),
            other => Err(type_error(&path, "an object", other)),
        }
    }

    /// Returns an attribute. Null is treated as absent.
    pub fn get(&self, key: &str) -> Option<&'a Value> {
        self.map.get(key).filter(|value| !value.is_null())
    }

    pub fn text(&self, key: &str) -> Result<Option<&'a str>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(other) => Err(type_error(&self.path.key(key), "a string", other)),
        }
    }

    /// Returns a string attribute unless it is blank.
    pub fn non_blank_text(&self, key: &str) -> Result<Option<&'a str>, Rejection> {
        Ok(self.text(key)?.filter(|text| !text.trim().is_empty()))
    }

    pub fn required_text(&self, key: &'static str) -> Result<&'a str, Rejection> {
        self.non_blank_text(key)?
            .ok_or_else(|| (self.path.clone(), Fault::Missing(key)))
    }

    /// Returns a boolean attribute. As in Seata, any other type is treated as absent
    /// (`AbstractTaskStateParser.java`).
    pub fn flag(&self, key: &str, warnings: &mut Warnings) -> Option<bool> {
        match self.get(key)? {
            Value::Bool(flag) => Some(*flag),
            _ => {
                let message = "the value is not a boolean and is ignored";
                warnings.push((self.path.key(key), WarningKind::Misleading(message)));
                None
            }
        }
    }

    pub fn list(&self, key: &str) -> Result<Option<(&'a [Value], Path)>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::Array(list)) => Ok(Some((list, self.path.key(key)))),
            Some(other) => Err(type_error(&self.path.key(key), "a list", other)),
        }
    }

    pub fn object(&self, key: &str) -> Result<Option<JsonObject<'a>>, Rejection> {
        self.get(key)
            .map(|value| JsonObject::from_value(value, self.path.key(key)))
            .transpose()
    }

    pub fn string_list(&self, key: &str) -> Result<Option<Vec<Arc<str>>>, Rejection> {
        let Some((list, path)) = self.list(key)? else {
            return Ok(None);
        };

        let texts = list
            .iter()
            .enumerate()
            .map(|(index, value)| match value {
                Value::String(text) => Ok(text.as_str().into()),
                other => Err(type_error(&path.index(index), "a string", other)),
            })
            .collect::<Result<_, _>>()?;
        Ok(Some(texts))
    }

    pub fn number(&self, key: &str) -> Result<Option<f64>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(value) => match value.as_f64().filter(|number| *number >= 0.0) {
                Some(number) => Ok(Some(number)),
                None => Err(type_error(
                    &self.path.key(key),
                    "a non-negative number",
                    value,
                )),
            },
        }
    }

    pub fn count(&self, key: &str) -> Result<Option<u32>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(value) => match value.as_u64().and_then(|count| u32::try_from(count).ok()) {
                Some(count) => Ok(Some(count)),
                None => Err(type_error(
                    &self.path.key(key),
                    "a non-negative integer",
                    value,
                )),
            },
        }
    }
}

/// Parses an expression of `Choice`, `Status` or `CompletionCondition`.
pub(super) fn parse_expression(
    language: Language,
    text: &str,
    path: &Path,
) -> Result<Expr, Rejection> {
    Expr::parse_in_language(language, text).map_err(|error| {
        let text = text.chars().take(200).collect();
        (path.clone(), Fault::Expression { text, why: error })
    })
}

/// Parses a value of `Input` or `Output`.
pub(super) fn parse_template(
    language: Language,
    value: &Value,
    path: &Path,
) -> Result<Template, Rejection> {
    match value {
        Value::String(text) if text.starts_with('$') => Template::parse_in_language(language, text)
            .map_err(|error| {
                let text = text.chars().take(200).collect();
                (path.clone(), Fault::Expression { text, why: error })
            }),
        Value::Array(list) => {
            let parts = list
                .iter()
                .enumerate()
                .map(|(index, part)| parse_template(language, part, &path.index(index)))
                .collect::<Result<Vec<_>, _>>()?;
            Ok(Template::list(parts))
        }
        Value::Object(map) => {
            let parts = map
                .iter()
                .map(|(key, part)| {
                    Ok((key.clone(), parse_template(language, part, &path.key(key))?))
                })
                .collect::<Result<Vec<_>, Rejection>>()?;
            Ok(Template::map(parts))
        }
        other => Ok(Template::Literal(other.clone())),
    }
}
