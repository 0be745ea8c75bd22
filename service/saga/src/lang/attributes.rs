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
pub(super) struct Object<'a> {
    pub map: &'a Map<String, Value>,
    pub path: Path,
}

pub(super) fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

pub(super) fn wrong(path: &Path, expected: &'static str, value: &Value) -> Rejection {
    let found = kind_of(value);
    (path.clone(), Fault::Type { expected, found })
}

impl<'a> Object<'a> {
    pub fn of(value: &'a Value, path: Path) -> Result<Self, Rejection> {
        match value {
            Value::Object(map) => Ok(Self { map, path }),
            other => Err(wrong(&path, "an object", other)),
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
            Some(other) => Err(wrong(&self.path.key(key), "a string", other)),
        }
    }

    /// Returns a string attribute unless it is blank.
    pub fn name(&self, key: &str) -> Result<Option<&'a str>, Rejection> {
        Ok(self.text(key)?.filter(|text| !text.trim().is_empty()))
    }

    pub fn must_name(&self, key: &'static str) -> Result<&'a str, Rejection> {
        self.name(key)?
            .ok_or_else(|| (self.path.clone(), Fault::Missing(key)))
    }

    /// Returns a boolean attribute. As in Seata, any other type is treated as absent
    /// (`AbstractTaskStateParser.java`).
    pub fn flag(&self, key: &str, doubts: &mut Warnings) -> Option<bool> {
        match self.get(key)? {
            Value::Bool(flag) => Some(*flag),
            _ => {
                let what = "the value is not a boolean and is ignored";
                doubts.push((self.path.key(key), WarningKind::Misleading(what)));
                None
            }
        }
    }

    pub fn list(&self, key: &str) -> Result<Option<(&'a [Value], Path)>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::Array(list)) => Ok(Some((list, self.path.key(key)))),
            Some(other) => Err(wrong(&self.path.key(key), "a list", other)),
        }
    }

    pub fn object(&self, key: &str) -> Result<Option<Object<'a>>, Rejection> {
        self.get(key)
            .map(|value| Object::of(value, self.path.key(key)))
            .transpose()
    }

    pub fn texts(&self, key: &str) -> Result<Option<Vec<Arc<str>>>, Rejection> {
        let Some((list, path)) = self.list(key)? else {
            return Ok(None);
        };
        let texts = list
            .iter()
            .enumerate()
            .map(|(index, value)| match value {
                Value::String(text) => Ok(text.as_str().into()),
                other => Err(wrong(&path.index(index), "a string", other)),
            })
            .collect::<Result<_, _>>()?;
        Ok(Some(texts))
    }

    pub fn number(&self, key: &str) -> Result<Option<f64>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(value) => match value.as_f64().filter(|number| *number >= 0.0) {
                Some(number) => Ok(Some(number)),
                None => Err(wrong(&self.path.key(key), "a non-negative number", value)),
            },
        }
    }

    pub fn count(&self, key: &str) -> Result<Option<u32>, Rejection> {
        match self.get(key) {
            None => Ok(None),
            Some(value) => match value.as_u64().and_then(|count| u32::try_from(count).ok()) {
                Some(count) => Ok(Some(count)),
                None => Err(wrong(&self.path.key(key), "a non-negative integer", value)),
            },
        }
    }
}

/// Parses an expression of `Choice`, `Status` or `CompletionCondition`.
pub(super) fn expression(language: Language, text: &str, path: &Path) -> Result<Expr, Rejection> {
    Expr::read(language, text).map_err(|why| {
        let text = text.chars().take(200).collect();
        (path.clone(), Fault::Expression { text, why })
    })
}

/// Parses a value of `Input` or `Output`.
pub(super) fn template(
    language: Language,
    value: &Value,
    path: &Path,
) -> Result<Template, Rejection> {
    match value {
        Value::String(text) if text.starts_with('$') => {
            Template::read(language, text).map_err(|why| {
                let text = text.chars().take(200).collect();
                (path.clone(), Fault::Expression { text, why })
            })
        }
        Value::Array(list) => {
            let parts = list
                .iter()
                .enumerate()
                .map(|(index, part)| template(language, part, &path.index(index)))
                .collect::<Result<Vec<_>, _>>()?;
            Ok(Template::list(parts))
        }
        Value::Object(map) => {
            let parts = map
                .iter()
                .map(|(key, part)| Ok((key.clone(), template(language, part, &path.key(key))?)))
                .collect::<Result<Vec<_>, Rejection>>()?;
            Ok(Template::map(parts))
        }
        other => Ok(Template::Literal(other.clone())),
    }
}
