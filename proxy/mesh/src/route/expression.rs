//! The conditions of `dsl_expressions` (`mosn/mosn:pkg/router/dsl_rule.go`). They are written in CEL,
//! of which the proxy supports comparisons of strings and Boolean operators.

use std::borrow::Cow;

use regex_lite::Regex;

use super::{Scope, Variable};
use crate::request::Request;

/// Maximum length of an expression, in bytes, and maximum nesting. Both bound the recursion.
const BYTES_MAX: usize = 4096;
const DEPTH_MAX: usize = 32;

#[derive(Debug)]
pub(crate) enum Condition {
    Constant(bool),
    Not(Box<Self>),
    /// A condition, its result if it is true, and its result if it is false.
    If(Box<[Self; 3]>),
    Compare(Operand, fn(&str, &str) -> bool, Operand),
    Matches(Operand, Regex),
}

#[derive(Debug)]
pub(crate) enum Operand {
    Literal(String),
    Variable(Variable),
}

/// A syntax error or an unsupported part of CEL.
#[derive(Debug, thiserror::Error)]
#[error("expected {expected} at {rest:?}")]
pub(crate) struct SyntaxError {
    expected: &'static str,
    rest: String,
}

impl Condition {
    pub(crate) fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut parser = Parser {
            rest: text,
            depth: 0,
        };
        if text.len() > BYTES_MAX {
            return Err(parser.error("at most 4,096 bytes"));
        }

        let condition = parser.parse_or()?;
        if parser.rest.trim().is_empty() {
            Ok(condition)
        } else {
            Err(parser.error("the end"))
        }
    }

    /// Evaluates the condition. An attribute that the request lacks is the empty string.
    pub(crate) fn evaluate(&self, request: &dyn Request) -> bool {
        match self {
            Self::Constant(value) => *value,
            Self::Not(inner) => !inner.evaluate(request),
            Self::If(parts) => {
                parts[if parts[0].evaluate(request) { 1 } else { 2 }].evaluate(request)
            }
            Self::Compare(left, compare, right) => {
                compare(&left.value(request), &right.value(request))
            }
            Self::Matches(operand, regex) => regex.is_match(&operand.value(request)),
        }
    }
}

impl Operand {
    fn value<'a>(&'a self, request: &'a dyn Request) -> Cow<'a, str> {
        match self {
            Self::Literal(text) => text.into(),
            Self::Variable(variable) => variable
                .evaluate(Scope::for_request(request))
                .unwrap_or_default(),
        }
    }
}

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl Parser<'_> {
    fn error(&self, expected: &'static str) -> SyntaxError {
        SyntaxError {
            expected,
            rest: self.rest.chars().take(30).collect(),
        }
    }

    fn accept(&mut self, token: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn expect(&mut self, token: &'static str) -> Result<(), SyntaxError> {
        if self.accept(token) {
            Ok(())
        } else {
            Err(self.error(token))
        }
    }

    fn parse_or(&mut self) -> Result<Condition, SyntaxError> {
        let mut left = self.parse_and()?;
        while self.accept("||") {
            left = Condition::If(Box::new([
                left,
                Condition::Constant(true),
                self.parse_and()?,
            ]));
        }
        Ok(left)
    }

    fn parse_and(&mut self) -> Result<Condition, SyntaxError> {
        let mut left = self.parse_nested()?;
        while self.accept("&&") {
            left = Condition::If(Box::new([
                left,
                self.parse_nested()?,
                Condition::Constant(false),
            ]));
        }
        Ok(left)
    }

    fn parse_nested(&mut self) -> Result<Condition, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return Err(self.error("less nesting"));
        }
        self.depth += 1;
        let condition = self.parse_term();
        self.depth -= 1;
        condition
    }

    fn parse_term(&mut self) -> Result<Condition, SyntaxError> {
        if self.accept("!") {
            return Ok(Condition::Not(Box::new(self.parse_nested()?)));
        }
        if self.accept("(") {
            return self.parse_until(")");
        }
        if self.accept("conditional") {
            self.expect("(")?;
            return Ok(Condition::If(Box::new([
                self.parse_until(",")?,
                self.parse_until(",")?,
                self.parse_until(")")?,
            ])));
        }
        for (word, value) in [("true", true), ("false", false)] {
            if self.accept(word) {
                return Ok(Condition::Constant(value));
            }
        }
        self.parse_comparison()
    }

    fn parse_until(&mut self, token: &'static str) -> Result<Condition, SyntaxError> {
        let condition = self.parse_or()?;
        self.expect(token)?;
        Ok(condition)
    }

    fn parse_comparison(&mut self) -> Result<Condition, SyntaxError> {
        type Compare = fn(&str, &str) -> bool;
        const OPERATORS: [(&str, Compare); 5] = [
            ("==", |a, b| a == b),
            ("!=", |a, b| a != b),
            (".startsWith(", |a, b| a.starts_with(b)),
            (".endsWith(", |a, b| a.ends_with(b)),
            (".contains(", |a, b| a.contains(b)),
        ];

        let left = self.parse_operand()?;
        if self.accept(".matches(") {
            let regex = Regex::new(&self.parse_string()?)
                .map_err(|_| self.error("a valid regular expression"))?;
            self.expect(")")?;
            return Ok(Condition::Matches(left, regex));
        }

        let operator = OPERATORS.into_iter().find(|(token, _)| self.accept(token));
        let (token, compare) = operator.ok_or_else(|| self.error("a comparison of strings"))?;
        let right = self.parse_operand()?;
        if token.ends_with('(') {
            self.expect(")")?;
        }
        Ok(Condition::Compare(left, compare, right))
    }

    fn parse_operand(&mut self) -> Result<Operand, SyntaxError> {
        type KeyedVariable = fn(String) -> Variable;
        let maps: [(&str, KeyedVariable); 2] = [
            ("request.headers[", Variable::Header),
            ("request.query_params[", Variable::Parameter),
        ];
        if let Some((_, variable)) = maps.into_iter().find(|(name, _)| self.accept(name)) {
            let key = self.parse_string()?;
            self.expect("]")?;
            return Ok(Operand::Variable(variable(key)));
        }

        let attributes = [
            ("request.method", Variable::Method),
            ("request.host", Variable::Host),
            ("request.path", Variable::Path),
            ("request.url_path", Variable::Target),
            ("request.scheme", Variable::Scheme),
            (
                "request.useragent",
                Variable::Header("user-agent".to_owned()),
            ),
            ("request.referer", Variable::Header("referer".to_owned())),
        ];

        match attributes.into_iter().find(|(name, _)| self.accept(name)) {
            Some((_, variable)) => Ok(Operand::Variable(variable)),
            None => self.parse_string().map(Operand::Literal),
        }
    }

    fn parse_string(&mut self) -> Result<String, SyntaxError> {
        let mut characters = self.rest.trim_start().chars();
        let quote = characters
            .next()
            .filter(|quote| matches!(quote, '"' | '\''));
        let quote = quote.ok_or_else(|| self.error("a string or a supported attribute"))?;

        let mut text = String::new();
        loop {
            let character = match characters.next() {
                Some(end) if end == quote => break,
                Some('\\') => characters
                    .next()
                    .filter(|next| matches!(next, '\\' | '"' | '\'')),
                other => other,
            };
            text.push(character.ok_or_else(|| self.error("a complete string"))?);
        }
        self.rest = characters.as_str();
        Ok(text)
    }
}
