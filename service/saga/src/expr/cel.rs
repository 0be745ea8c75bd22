//! Syntax and semantics specific to the Common Expression Language (CEL).
//!
//! Supported are list literals, `in`, `size(...)` and `has(...)`. `&&` and `||` ignore an error on
//! one side if the other side decides the result. List macros, conversions and regular expressions
//! are not supported.
//!
//! Names refer to entries of the root object. The root can be written as `elContext`
//! (`apache/incubator-seata-go:pkg/saga/statemachine/engine/expr/cel_expression.go`), or as `return` or `#root`,
//! as in seata-go's own definitions. Integers and floating-point numbers may be mixed, because JSON
//! does not distinguish them.

use std::borrow::Cow;

use serde_json::Value;

use super::arithmetic::equal;
use super::eval::{EvalError, Result2, Scope, kind, weight};
use super::lex::{ParseError, Token};
use super::node::{Method, Node, Operator};
use super::parse::{Deep, Parser};

impl Parser {
    /// Parses a primary expression that exists only in CEL. Returns `None` if there is none at this
    /// position.
    pub(super) fn cel_primary(&mut self, outer: usize) -> Result<Option<Deep>, ParseError> {
        if self.take("[") {
            let (parts, depth) = self.arguments(outer + 1, "]")?;
            return Ok(Some((Node::List(parts), self.check(depth + 1)?)));
        }
        if self.take("#") {
            return if self.take_word("root") {
                Ok(Some((Node::Root, 1)))
            } else {
                Err(self.error("in CEL, `#` is valid only in `#root`"))
            };
        }
        let Some(Token::Word(word)) = self.peek() else {
            return Ok(None);
        };
        let word = word.clone();
        if matches!(word.as_str(), "elContext" | "return") {
            self.take_word(&word);
            return Ok(Some((Node::Root, 1)));
        }
        if !matches!(word.as_str(), "size" | "has") {
            return Ok(None);
        }
        let before = self.at();
        self.take_word(&word);
        if !self.take("(") {
            self.back_to(before);
            return Ok(None);
        }
        let (mut arguments, depth) = self.arguments(outer + 1, ")")?;
        let depth = self.check(depth + 1)?;
        match (word.as_str(), arguments.pop(), arguments.is_empty()) {
            ("has", Some(Node::Property { of, name, .. }), true) => {
                Ok(Some((Node::Has { of, name }, depth)))
            }
            ("has", ..) => Err(self.error("`has` requires a field selection, such as `has(a.b)`")),
            (_, Some(of), true) => {
                let node = Node::Call {
                    of: Box::new(of),
                    method: Method::Size,
                    arguments: Vec::new(),
                    safe: false,
                };
                Ok(Some((node, depth)))
            }
            _ => Err(self.error("`size` takes one argument")),
        }
    }
}

impl<'a> Scope<'a, '_> {
    pub(super) fn list(self, parts: &'a [Node]) -> Result2<'a> {
        let mut list = Vec::with_capacity(parts.len());
        for part in parts {
            let value = self.eval(part)?;
            self.spend(weight(&value))?;
            list.push(value.into_owned());
        }
        Ok(Cow::Owned(Value::Array(list)))
    }

    pub(super) fn has(self, of: &'a Node, name: &str) -> Result2<'a> {
        let has = if self.is_root(of) {
            self.entry(name)?.is_some()
        } else {
            match &*self.eval(of)? {
                Value::Object(map) => map.contains_key(name),
                other => return Err(EvalError::Type("has", kind(other))),
            }
        };
        Ok(Cow::Owned(has.into()))
    }

    /// Evaluates `&&` or `||`. If one operand decides the result, an error in the other is ignored.
    pub(super) fn either_side(
        self,
        operator: Operator,
        left: &'a Node,
        right: &'a Node,
    ) -> Result2<'a> {
        let deciding = operator == Operator::Or;
        let truth = |node| self.eval(node).and_then(|value| self.truth(&value));
        let left = truth(left);
        let answer = match left {
            Ok(left) if left == deciding => deciding,
            left => match (left, truth(right)) {
                (_, Ok(right)) if right == deciding => deciding,
                (Err(error), _) | (Ok(_), Err(error)) => return Err(error),
                (Ok(_), Ok(right)) => right,
            },
        };
        Ok(Cow::Owned(answer.into()))
    }
}

/// Evaluates the `in` operator.
pub(super) fn is_in(one: &Value, of: &Value, has_java: bool) -> Result<bool, EvalError> {
    match (one, of) {
        (one, Value::Array(list)) => Ok(list.iter().any(|other| equal(other, one, has_java))),
        (Value::String(key), Value::Object(map)) => Ok(map.contains_key(key)),
        (_, other) => Err(EvalError::Type("in", kind(other))),
    }
}

/// Rejects operand types that SpEL accepts but CEL does not.
pub(super) fn check(operator: Operator, left: &Value, right: &Value) -> Result<(), EvalError> {
    let wrong = |what, value| Err(EvalError::Type(what, kind(value)));
    match operator {
        Operator::Plus if left.is_string() != right.is_string() => wrong(
            "string concatenation",
            if left.is_string() { right } else { left },
        ),
        Operator::Less | Operator::LessOrEqual | Operator::Greater | Operator::GreaterOrEqual
            if left.is_null() || right.is_null() =>
        {
            wrong("a comparison", &Value::Null)
        }
        _ => Ok(()),
    }
}
