//! Templates for `Input` and `Output`: JSON values that contain expressions
//! (`apache/incubator-seata:saga/seata-saga-engine`, `ParameterUtils.java`).

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::eval::EvalError;
use super::lex::ParseError;
use super::vars::{Root, Variable, Vars};
use super::{Dialect, Expr, Language, TEXT_BYTES_MAX};

/// A JSON value that may contain expressions.
#[derive(Debug)]
pub enum Template {
    /// A constant value.
    Literal(Value),
    /// `$.expression`
    Expr(Expr),
    /// `$Sequence.ENTITY|RULE`: a generated unique value.
    Sequence {
        /// Entity for which the value is generated.
        entity: String,
        /// Generation rule, which Seata's generator ignores.
        rule: String,
    },
    /// An object. Entries that evaluate to null are omitted.
    Map(Parts),
    /// A list. Null elements are kept.
    List(Vec<Template>),
}

/// The entries of an object template.
#[derive(Debug)]
pub struct Parts {
    list: Vec<(String, Template)>,
    /// The object with all values set to null. Cloning it avoids rehashing the keys.
    blank: Map<String, Value>,
}

impl Parts {
    /// Iterates over the names of the entries.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.list.iter().map(|(name, _)| &**name)
    }

    fn eval(
        &self,
        root: Root<'_>,
        sequence: &mut Sequence<'_>,
    ) -> Result<Map<String, Value>, EvalError> {
        let mut map = self.blank.clone();
        let mut has_null = false;
        for ((_, part), value) in self.list.iter().zip(map.values_mut()) {
            *value = match part.variable_value(root) {
                Some(found) => found.map(|found| Value::clone(found)).unwrap_or_default(),
                None => part.eval(root, sequence)?,
            };
            has_null |= value.is_null();
        }

        if has_null {
            map.retain(|_, value| !value.is_null());
        }
        Ok(map)
    }
}

/// Generator of `$Sequence` values, which consist of the saga ID and a counter.
#[derive(Debug)]
pub struct Sequence<'a> {
    /// Saga ID.
    pub saga: &'a str,
    /// Next value of the saga's counter.
    pub next: &'a mut u32,
    /// First generated value, which becomes the business key of the state.
    pub first: Option<String>,
}

impl Sequence<'_> {
    fn next_value(&mut self) -> String {
        let value = format!("{}-{}", self.saga, self.next);
        *self.next = self.next.wrapping_add(1);
        self.first.get_or_insert_with(|| value.clone());
        value
    }
}

impl Template {
    /// Parses a string. It is an expression if it starts with `$`, and a literal otherwise.
    ///
    /// # Errors
    ///
    /// Returns an error if the expression is invalid.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Self::parse_in(Dialect::Spring, text)
    }

    /// Parses a string, using `dialect` unless the expression's prefix selects another one.
    ///
    /// # Errors
    ///
    /// See [`Template::parse`].
    pub fn parse_in(dialect: Dialect, text: &str) -> Result<Self, ParseError> {
        Self::parse_in_language(dialect.into(), text)
    }

    /// Parses a string in a specific version of a dialect.
    pub(crate) fn parse_in_language(language: Language, text: &str) -> Result<Self, ParseError> {
        match split_type_prefix(text)? {
            Some(("Sequence" | "SEQUENCE" | "SEQ", body)) => {
                let (entity, rule) = body.split_once('|').unwrap_or((body, ""));
                Ok(Self::Sequence {
                    entity: entity.into(),
                    rule: rule.into(),
                })
            }
            Some(_) => Ok(match Expr::parse_in_language(language, text)? {
                Expr {
                    node: super::node::Node::Literal(value),
                    ..
                } => Self::Literal(value),
                expression => Self::Expr(expression),
            }),
            None => Ok(Self::Literal(text.into())),
        }
    }

    /// Creates an object template. The names must be unique.
    #[must_use]
    pub(crate) fn map(parts: Vec<(String, Self)>) -> Self {
        if parts
            .iter()
            .all(|(_, part)| matches!(part, Self::Literal(_)))
        {
            let map = parts.into_iter().filter_map(|(key, part)| match part {
                Self::Literal(value) if !value.is_null() => Some((key, value)),
                _ => None,
            });
            return Self::Literal(Value::Object(map.collect()));
        }

        let names = parts.iter().map(|(name, _)| name.clone());
        let blank: Map<_, _> = names.map(|name| (name, Value::Null)).collect();
        debug_assert_eq!(blank.len(), parts.len());
        Self::Map(Parts { list: parts, blank })
    }

    /// Creates a list template.
    #[must_use]
    pub fn list(parts: Vec<Self>) -> Self {
        if parts.iter().all(|part| matches!(part, Self::Literal(_))) {
            let list = parts.into_iter().filter_map(|part| match part {
                Self::Literal(value) => Some(value),
                _ => None,
            });
            return Self::Literal(list.collect());
        }
        Self::List(parts)
    }

    /// Returns the root entries that the template reads, or `None` if it depends on the whole root.
    pub(crate) fn reads(&self) -> Option<BTreeSet<Arc<str>>> {
        let parts: Vec<&Self> = match self {
            Self::Expr(expression) => return expression.reads(),
            Self::Literal(_) | Self::Sequence { .. } => Vec::new(),
            Self::Map(parts) => parts.list.iter().map(|(_, part)| part).collect(),
            Self::List(parts) => parts.iter().collect(),
        };

        let mut names = BTreeSet::new();
        for part in parts {
            names.extend(part.reads()?);
        }
        Some(names)
    }

    /// Evaluates the template with `value` as its root. If the template is just the root, the value
    /// is shared instead of copied.
    ///
    /// # Errors
    ///
    /// See [`Template::eval`].
    pub fn of_value(
        &self,
        value: &Arc<Value>,
        sequence: &mut Sequence<'_>,
    ) -> Result<Arc<Value>, EvalError> {
        match self {
            Self::Expr(expression) if expression.is_root() => Ok(Arc::clone(value)),
            other => Ok(Arc::new(other.eval(Root::Value(value), sequence)?)),
        }
    }

    /// Evaluates the template on a saga's variables. If the template is just a variable, its value
    /// is shared instead of copied.
    ///
    /// # Errors
    ///
    /// See [`Template::eval`].
    pub fn of_vars(
        &self,
        vars: &Vars,
        overrides: &[Variable],
        sequence: &mut Sequence<'_>,
    ) -> Result<Arc<Value>, EvalError> {
        let root = Root::Vars {
            vars,
            over: overrides,
        };
        if let Some(found) = self.variable_value(root) {
            return Ok(found.cloned().unwrap_or_default());
        }

        Ok(Arc::new(match self {
            Self::Map(parts) => Value::Object(parts.eval(root, sequence)?),
            other => other.eval(root, sequence)?,
        }))
    }

    /// If the template is just a variable, returns its value, which may be missing. Returns `None`
    /// for other templates.
    #[inline]
    fn variable_value<'a>(&self, root: Root<'a>) -> Option<Option<&'a Arc<Value>>> {
        match (self, root) {
            (
                Self::Expr(expression),
                Root::Vars {
                    vars,
                    over: overrides,
                },
            ) => {
                let name = expression.as_variable()?;
                let mut overrides = overrides.iter();
                let found = overrides.find(|(candidate, _)| **candidate == *name);
                Some(
                    found
                        .map(|(_, value)| value)
                        .or_else(|| vars.get_shared(name)),
                )
            }
            _ => None,
        }
    }

    /// Evaluates the template.
    ///
    /// # Errors
    ///
    /// Returns an error if one of its expressions cannot be evaluated.
    pub fn eval(&self, root: Root<'_>, sequence: &mut Sequence<'_>) -> Result<Value, EvalError> {
        match self {
            Self::Literal(value) => Ok(value.clone()),
            Self::Expr(expression) => match self.variable_value(root) {
                Some(found) => Ok(found.map(|found| Value::clone(found)).unwrap_or_default()),
                None => Ok(expression.eval(root)?.into_owned()),
            },
            Self::Sequence { .. } => Ok(sequence.next_value().into()),
            Self::Map(parts) => Ok(Value::Object(parts.eval(root, sequence)?)),
            Self::List(parts) => {
                let list: Result<Vec<_>, _> =
                    parts.iter().map(|part| part.eval(root, sequence)).collect();
                Ok(Value::Array(list?))
            }
        }
    }
}

/// Splits `$type.body` or `$type{body}` into type and body. Returns `None` if the string does not
/// start with `$`.
pub(super) fn split_type_prefix(text: &str) -> Result<Option<(&str, &str)>, ParseError> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!(
            "the expression has {} bytes, but the maximum is {TEXT_BYTES_MAX}",
            text.len()
        );
        return Err(ParseError::new(0, message));
    }

    let Some(rest) = text.strip_prefix('$') else {
        return Ok(None);
    };
    let Some(end) = rest.find(['.', '{']) else {
        return Err(ParseError::new(
            0,
            "expected `.` or `{` after the expression type",
        ));
    };

    let kind = &rest[..end];
    let body = &rest[end + 1..];
    if rest[end..].starts_with('.') {
        return Ok(Some((kind, body)));
    }

    let close = body
        .find('}')
        .ok_or_else(|| ParseError::new(text.len(), "expected `}`"))?;
    Ok(Some((kind, &body[..close])))
}
