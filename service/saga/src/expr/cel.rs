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

use super::arithmetic::values_equal;
use super::eval::{EvalError, EvalResult, Scope, traversal_cost, type_name};
use super::lex::{ParseError, Token};
use super::node::{Method, Node, Operator};
use super::parse::{NodeWithDepth, Parser};

impl Parser {
    /// Parses a primary expression that exists only in CEL. Returns `None` if there is none at this
    /// position.
    pub(super) fn parse_cel_primary(
        &mut self,
        outer_depth: usize,
    ) -> Result<Option<NodeWithDepth>, ParseError> {
        if self.take_symbol("[") {
            let (parts, depth) = self.parse_arguments(outer_depth + 1, "]")?;
            return Ok(Some((Node::List(parts), self.check_depth(depth + 1)?)));
        }

        if self.take_symbol("#") {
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

        // Both words name the root of the expression.
        if matches!(word.as_str(), "elContext" | "return") {
            self.take_word(&word);
            return Ok(Some((Node::Root, 1)));
        }

        if !matches!(word.as_str(), "size" | "has") {
            return Ok(None);
        }

        // Without a parenthesis, `size` and `has` are ordinary names.
        let start = self.position();
        self.take_word(&word);
        if !self.take_symbol("(") {
            self.rewind_to(start);
            return Ok(None);
        }

        let (mut arguments, depth) = self.parse_arguments(outer_depth + 1, ")")?;
        let depth = self.check_depth(depth + 1)?;
        // Both take exactly one argument.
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
    pub(super) fn eval_list(self, parts: &'a [Node]) -> EvalResult<'a> {
        let mut list = Vec::with_capacity(parts.len());
        for part in parts {
            let value = self.eval(part)?;
            self.charge_steps(traversal_cost(&value))?;
            list.push(value.into_owned());
        }
        Ok(Cow::Owned(Value::Array(list)))
    }

    pub(super) fn eval_has(self, of: &'a Node, name: &str) -> EvalResult<'a> {
        let is_present = if self.is_root(of) {
            self.root_entry(name)?.is_some()
        } else {
            match &*self.eval(of)? {
                Value::Object(map) => map.contains_key(name),
                other => return Err(EvalError::Type("has", type_name(other))),
            }
        };
        Ok(Cow::Owned(is_present.into()))
    }

    /// Evaluates `&&` or `||`. If one operand decides the result, an error in the other is ignored.
    pub(super) fn eval_cel_logic(
        self,
        operator: Operator,
        left: &'a Node,
        right: &'a Node,
    ) -> EvalResult<'a> {
        let deciding = operator == Operator::Or;
        let truth = |node| {
            self.eval(node)
                .and_then(|value| self.to_condition_result(&value))
        };
        let left = truth(left);

        let result = match left {
            Ok(left) if left == deciding => deciding,
            left => match (left, truth(right)) {
                (_, Ok(right)) if right == deciding => deciding,
                (Err(error), _) | (Ok(_), Err(error)) => return Err(error),
                (Ok(_), Ok(right)) => right,
            },
        };

        Ok(Cow::Owned(result.into()))
    }
}

/// Evaluates the `in` operator.
pub(super) fn is_in(needle: &Value, collection: &Value, has_java: bool) -> Result<bool, EvalError> {
    match (needle, collection) {
        (needle, Value::Array(list)) => Ok(list
            .iter()
            .any(|other| values_equal(other, needle, has_java))),
        (Value::String(key), Value::Object(map)) => Ok(map.contains_key(key)),
        (_, other) => Err(EvalError::Type("in", type_name(other))),
    }
}

/// Rejects operand types that SpEL accepts but CEL does not.
pub(super) fn check_operand_types(
    operator: Operator,
    left: &Value,
    right: &Value,
) -> Result<(), EvalError> {
    let type_error = |operation, value| Err(EvalError::Type(operation, type_name(value)));
    match operator {
        Operator::Plus if left.is_string() != right.is_string() => type_error(
            "string concatenation",
            if left.is_string() { right } else { left },
        ),
        Operator::Less | Operator::LessOrEqual | Operator::Greater | Operator::GreaterOrEqual
            if left.is_null() || right.is_null() =>
        {
            type_error("a comparison", &Value::Null)
        }
        _ => Ok(()),
    }
}
