//! Expressions in saga definitions.
//!
//! Supported are the subset of the Spring Expression Language (SpEL) that Seata definitions use,
//! the subset of CEL that seata-go definitions use, and Groovy scripts made of expressions,
//! conditions and `throw` statements. Length, nesting depth and evaluation steps are limited. An
//! expression can access nothing but its input.

mod arithmetic;
mod cel;
mod eval;
mod java;
mod lex;
mod node;
mod parse;
mod reads;
mod script;
mod template;
pub(crate) mod vars;

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;

pub use eval::EvalError;
pub use lex::ParseError;
pub use script::{Program, Thrown};
pub use template::{Parts, Sequence, Template};
pub use vars::{Root, Variable, Vars};

/// Maximum length of an expression, in bytes.
pub const TEXT_BYTES_MAX: usize = 64 << 10;
/// Maximum nesting depth of an expression. Each operator in a chain adds a level.
pub const DEPTH_MAX: usize = 128;
/// Maximum number of steps in one evaluation.
pub const STEPS_MAX: u32 = 100_000;
/// Maximum length of a string that an evaluation produces, in bytes.
pub const RESULT_BYTES_MAX: usize = 1 << 20;

/// Expression language of a saga definition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// The Spring Expression Language, as in Seata for Java.
    #[default]
    Spring,
    /// The Common Expression Language, as in seata-go.
    Cel,
}

/// Feature version of the saga log that enables the extended language described at [`Language`].
pub(crate) const VERSION: u32 = 2;

/// A dialect at a given feature version of the log. A command must give the same result on every
/// replica, whichever release applies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Language {
    pub dialect: Dialect,
    /// Whether tagged Java values are interpreted (`{"$decimal": "1.50"}` is a number) and the
    /// extended syntax is enabled. True from log version 2.
    pub has_java: bool,
}

/// Selects the newest version of the dialect.
impl From<Dialect> for Language {
    fn from(dialect: Dialect) -> Self {
        Self {
            dialect,
            has_java: true,
        }
    }
}

/// A parsed expression.
#[derive(Debug)]
pub struct Expr {
    language: Language,
    node: node::Node,
    variable: Option<Arc<str>>,
}

impl Expr {
    /// Parses a SpEL expression, with or without the `$.` prefix that `Input` and `Output` require
    /// (`apache/incubator-seata:saga/seata-saga-engine`, `DefaultExpressionResolver.java`).
    ///
    /// An expression that starts with `$CEL.` or `$el.` is parsed as CEL
    /// (`apache/incubator-seata-go:pkg/saga/statemachine/engine/config/default_statemachine_config.go`).
    ///
    /// # Errors
    ///
    /// Returns an error if the syntax is invalid or unsupported, or if a limit is exceeded.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Self::parse_in(Dialect::Spring, text)
    }

    /// Parses an expression in `dialect`, unless its prefix selects another one.
    ///
    /// # Errors
    ///
    /// See [`Expr::parse`].
    pub fn parse_in(dialect: Dialect, text: &str) -> Result<Self, ParseError> {
        Self::parse_in_language(dialect.into(), text)
    }

    /// Parses an expression in a specific version of a dialect.
    pub(crate) fn parse_in_language(
        mut language: Language,
        text: &str,
    ) -> Result<Self, ParseError> {
        let body = match template::split_type_prefix(text)? {
            Some(("", body)) => body,
            Some(("CEL" | "el", body)) => {
                language.dialect = Dialect::Cel;
                body
            }
            Some((kind, _)) => return Err(ParseError::unsupported_kind(kind)),
            None => text,
        };

        let dialect = language.dialect;
        let node = parse::parse_expression(body, language)?;
        let variable = match &node {
            node::Node::Name(name) if dialect == Dialect::Cel => Some(Arc::clone(name)),
            node::Node::Index { of, index } if dialect == Dialect::Spring => {
                match (&**of, &**index) {
                    (node::Node::Root | node::Node::This, node::Node::Name(name)) => {
                        Some(Arc::clone(name))
                    }
                    _ => None,
                }
            }
            _ => None,
        };

        Ok(Self {
            language,
            node,
            variable,
        })
    }

    /// Evaluates the expression.
    ///
    /// # Errors
    ///
    /// Returns an error on a type mismatch, a missing value or an exceeded limit.
    pub fn eval<'a>(&'a self, root: Root<'a>) -> Result<Cow<'a, Value>, EvalError> {
        eval::evaluate_expression(&self.node, root, self.language)
    }

    /// Returns whether the expression is just the root object.
    pub(crate) fn is_root(&self) -> bool {
        matches!(self.node, node::Node::Root | node::Node::This)
    }

    /// Returns the variable's name if the expression is just `[name]`, or `name` in CEL. In a
    /// template, a missing variable yields null.
    pub(crate) fn as_variable(&self) -> Option<&str> {
        self.variable.as_deref()
    }

    /// Returns whether the expression evaluates to the boolean `true`. Any other value counts as
    /// false.
    ///
    /// # Errors
    ///
    /// See [`Expr::eval`].
    pub fn holds(&self, root: Root<'_>) -> Result<bool, EvalError> {
        Ok(*self.eval(root)? == Value::Bool(true))
    }
}
