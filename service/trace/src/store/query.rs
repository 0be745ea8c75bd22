//! Trace search queries and attribute conditions.

use diwan_wire_otlp::Value;
use serde::{Deserialize, Serialize};

use super::SpanFilter;

/// An inclusive range of nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NanosecondRange {
    /// Inclusive lower bound.
    pub min: u64,
    /// Inclusive upper bound.
    pub max: u64,
}

impl Default for NanosecondRange {
    fn default() -> Self {
        Self {
            min: 0,
            max: u64::MAX,
        }
    }
}

impl NanosecondRange {
    /// Returns whether `value` is in the range.
    pub fn contains(&self, value: u64) -> bool {
        (self.min..=self.max).contains(&value)
    }
}

/// Search criteria, all of which one span must meet. The default query matches every span.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SpanQuery {
    /// Service name.
    pub service: Option<String>,
    /// Span name.
    pub operation: Option<String>,
    /// Range of the start time, in nanoseconds since the Unix epoch.
    pub start: NanosecondRange,
    /// Approximate maximum time since the node received the span, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub came_within_ms: Option<u64>,
    /// Range of the duration, in nanoseconds.
    pub duration: NanosecondRange,
    /// Required error status, or `None` for any.
    pub is_error: Option<bool>,
    /// Conditions on span attributes or resource attributes.
    pub conditions: Vec<Condition>,
    /// Additional filter expressions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<SpanFilter>,
    /// Maximum number of traces to return.
    pub limit: usize,
}

impl Default for SpanQuery {
    fn default() -> Self {
        Self {
            service: None,
            operation: None,
            start: NanosecondRange::default(),
            came_within_ms: None,
            duration: NanosecondRange::default(),
            is_error: None,
            conditions: Vec::new(),
            filters: Vec::new(),
            limit: 20,
        }
    }
}

/// Comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=`
    Unequal,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

/// A comparison of an attribute with a constant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// Attribute key.
    pub key: String,
    /// Comparison operator.
    pub comparison: Comparison,
    /// Constant to compare with. Two numbers are compared numerically, but a string attribute is
    /// equal only to the identical string.
    pub value: String,
}

const COMPARISONS: [(&str, Comparison); 7] = [
    ("!=", Comparison::Unequal),
    ("<=", Comparison::LessOrEqual),
    (">=", Comparison::GreaterOrEqual),
    ("==", Comparison::Equal),
    ("=", Comparison::Equal),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

/// The reason why a string is not a [`Condition`]. Each variant contains the string.
#[derive(Debug, thiserror::Error)]
pub enum ConditionError {
    #[error("{0:?} contains more than one condition: pass each separately, and all must match")]
    Several(String),
    #[error(
        "invalid operator in {0:?}: use = != < <= > or >=, and quote a value that starts with an operator character"
    )]
    Operator(String),
    #[error("invalid condition {0:?}: expected a comparison such as 'amount > 1000'")]
    Syntax(String),
}

impl std::str::FromStr for Condition {
    type Err = ConditionError;

    /// Parses a condition such as `amount > 1000`.
    fn from_str(text: &str) -> Result<Self, ConditionError> {
        let operator_index = text.find(['=', '!', '<', '>']);
        let parts = operator_index.and_then(|operator_index| {
            let rest = &text[operator_index..];
            let mut operators = COMPARISONS.iter();
            let (sign, comparison) = operators.find(|(sign, _)| rest.starts_with(sign))?;
            Some((
                text[..operator_index].trim(),
                *comparison,
                rest[sign.len()..].trim(),
            ))
        });

        let has_more_conditions = |value: &str| {
            // A quoted string, such as an SQL statement, is a single value.
            let quoted = value
                .strip_prefix(['"', '\''])
                .and_then(|rest| rest.split_once(&value[..1]));
            let value = quoted.map_or(value, |(_, rest)| rest);
            let mut words = value.split_whitespace();
            words.any(|word| ["and", "or", "&&", "||"].contains(&&*word.to_lowercase()))
                && value.contains(['=', '<', '>'])
        };

        match parts {
            Some((.., value)) if has_more_conditions(value) => {
                Err(ConditionError::Several(text.to_owned()))
            }
            Some((.., value)) if value.starts_with(['=', '<', '>', '~']) => {
                Err(ConditionError::Operator(text.to_owned()))
            }
            Some((key, comparison, value)) if !key.is_empty() => Ok(Self {
                key: key.to_owned(),
                comparison,
                value: value.trim_matches(['"', '\'']).to_owned(),
            }),
            _ => Err(ConditionError::Syntax(text.to_owned())),
        }
    }
}

impl Comparison {
    /// Returns whether the comparison of `value` with `expected` is true.
    pub(super) fn evaluate(self, value: &Value, expected: &str) -> bool {
        use std::cmp::Ordering::{Equal, Greater, Less};
        let finite = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite());
        let number = match value {
            Value::Int(int) => Some(*int as f64),
            Value::Double(double) => Some(*double),
            // Versions and IDs only look like numbers: 1.1 is not equal to 1.10.
            Value::String(_) if matches!(self, Self::Equal | Self::Unequal) => None,
            Value::String(text) => finite(text),
            _ => None,
        };

        let text = crate::trace::value_to_text(value);
        let order = match (number, finite(expected)) {
            _ if text == expected => Some(Equal),
            // Compare integers exactly, because IDs can have more digits than an `f64` preserves.
            (Some(number), Some(expected_number)) => {
                match (text.parse::<i128>(), expected.parse::<i128>()) {
                    (Ok(integer), Ok(expected)) => Some(integer.cmp(&expected)),
                    _ => number.partial_cmp(&expected_number),
                }
            }
            (None, None) => Some(text.as_str().cmp(expected)),
            // A non-numeric value and a number have no order.
            _ => None,
        };

        match self {
            Self::Equal => order == Some(Equal),
            Self::Unequal => order != Some(Equal),
            Self::Less => order == Some(Less),
            Self::LessOrEqual => matches!(order, Some(Less | Equal)),
            Self::Greater => order == Some(Greater),
            Self::GreaterOrEqual => matches!(order, Some(Greater | Equal)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_compare_numbers_as_numbers() {
        let accepts = |condition: &str, value| {
            let condition: Condition = condition.parse().unwrap();
            condition.comparison.evaluate(&value, &condition.value)
        };

        assert!(accepts("amount > 1000", Value::Int(1001)));
        assert!(!accepts("amount > 1000", Value::Int(999)));
        assert!(accepts("amount<=1e3", Value::Double(1000.0)));
        assert!(accepts("amount = 'a b'", Value::String("a b".into())));
        assert!(accepts("amount != a", Value::Bool(true)));
        assert!(!accepts("amount > 1000", Value::String("unknown".into())));
        assert!(accepts("amount != 1000", Value::String("unknown".into())));
        assert!(!accepts(
            "order = 1234567890123456789",
            Value::Int(1_234_567_890_123_456_790)
        ));
        assert!(accepts("amount > 1000", Value::String("1000.50".into())));
        assert!(!accepts("amount > 1000", Value::String("Infinity".into())));
        assert!(!accepts("version = 1.10", Value::String("1.1".into())));
        assert!(!accepts("hash = 12e4567", Value::String("98e7654".into())));
        assert!(accepts(
            "name = this and that",
            Value::String("this and that".into())
        ));
        assert!(accepts(
            "sql = 'a = 1 or b = 2'",
            Value::String("a = 1 or b = 2".into())
        ));

        for invalid in [
            "amount",
            "= 1",
            "a => 1",
            "a =~ b",
            "a > 1 and b = 2",
            "a = 'x' OR b = 'y'",
        ] {
            assert!(invalid.parse::<Condition>().is_err(), "{invalid}");
        }
    }
}
