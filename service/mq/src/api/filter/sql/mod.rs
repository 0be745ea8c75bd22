//! SQL92 filter expressions over message properties.
//!
//! The grammar and the results are RocketMQ's, including its type conversions, so that a group
//! receives the same messages before and after a migration. One difference is deliberate: RocketMQ
//! ignores the text that follows a complete expression, and Diwan rejects it. RocketMQ reads
//! `name LIKE 'a%'` as `name`, which matches no message.
//!
//! Sources:
//! apache/rocketmq:filter/src/main/java/org/apache/rocketmq/filter/parser/SelectorParser.jj,
//! apache/rocketmq:filter/src/main/java/org/apache/rocketmq/filter/expression/ComparisonExpression.java

mod evaluate;
mod lexer;
mod parser;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(in crate::api) use evaluate::EvaluationError;

/// Maximum length of an expression, in bytes.
const EXPRESSION_BYTES_MAX: usize = 64 << 10;
/// Maximum nesting depth. It bounds the recursion of the parser and of the evaluator. A sequence
/// of `AND` or `OR` operands is one level, however long it is.
const DEPTH_MAX: usize = 64;

/// Reason why an expression is invalid. Offsets are in bytes from the start of the expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::api) enum SyntaxError {
    #[error("the expression has {0} bytes, which exceeds the maximum of {EXPRESSION_BYTES_MAX}")]
    TooLong(usize),
    #[error("the expression is nested more than {DEPTH_MAX} levels deep at offset {0}")]
    TooDeep(usize),
    #[error("unexpected character {character:?} at offset {offset}")]
    Character { offset: usize, character: char },
    #[error("the string or comment at offset {0} is not terminated")]
    Unterminated(usize),
    #[error("the number at offset {0} is out of range or has a leading zero")]
    Number(usize),
    #[error("expected {expected} at offset {offset}")]
    Expected {
        offset: usize,
        expected: &'static str,
    },
    #[error("invalid operand for the operator at offset {offset}: {rule}")]
    Operand { offset: usize, rule: &'static str },
}

/// A parsed filter expression.
#[derive(Debug)]
pub(in crate::api) struct Expression(ExpressionNode);

impl Expression {
    pub(in crate::api) fn parse(text: &str) -> Result<Self, SyntaxError> {
        if text.len() > EXPRESSION_BYTES_MAX {
            return Err(SyntaxError::TooLong(text.len()));
        }
        parser::parse_expression(text).map(Self)
    }

    /// Evaluates the expression with the properties that `property` looks up. `None` is SQL's
    /// unknown.
    pub(in crate::api) fn evaluate<'a>(
        &'a self,
        property: &dyn Fn(&str) -> Option<&'a str>,
    ) -> Result<Option<bool>, EvaluationError> {
        self.0.evaluate_condition(property)
    }
}

#[derive(Debug)]
struct ExpressionNode {
    kind: NodeKind,
    /// Number of levels of the tree that starts at this node.
    height: usize,
}

#[derive(Debug)]
enum NodeKind {
    Null,
    Boolean(bool),
    Number(Number),
    String(String),
    Property(String),
    Negate(Box<ExpressionNode>),
    Not(Box<ExpressionNode>),
    And(Vec<ExpressionNode>),
    Or(Vec<ExpressionNode>),
    Equal(Box<[ExpressionNode; 2]>),
    IsNull(Box<ExpressionNode>),
    Compare(Comparison, Box<[ExpressionNode; 2]>),
    Between {
        /// The value, the lower bound and the upper bound.
        operands: Box<[ExpressionNode; 3]>,
        is_negated: bool,
    },
    In {
        property: String,
        values: BTreeSet<String>,
        is_negated: bool,
    },
    Search {
        operand: Box<ExpressionNode>,
        anchor: SearchAnchor,
        pattern: String,
        is_negated: bool,
    },
}

/// A numeric literal. Its type determines how a property is converted for a comparison.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Number {
    Int(i32),
    Long(i64),
    Double(f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The part of a string in which `CONTAINS`, `STARTSWITH` or `ENDSWITH` searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SearchAnchor {
    Anywhere,
    Start,
    End,
}
