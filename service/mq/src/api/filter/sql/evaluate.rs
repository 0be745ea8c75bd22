//! Evaluation of filter expressions in three-valued logic.
//!
//! Every property is a string. It is converted to the type of the value that it is compared with,
//! by the rules of Java's `Integer.valueOf`, `Long.valueOf`, `Double.valueOf` and
//! `Boolean.valueOf`.

use std::cmp::Ordering;

use super::{Comparison, ExpressionNode, NodeKind, Number, SearchAnchor};

/// Reason why an expression has no result for a message. It applies to the whole expression, even
/// if a later `OR` operand is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::api) enum EvaluationError {
    #[error("a value that is compared with a 32-bit integer is not such an integer")]
    NotInt,
    #[error("a value that is compared with a 64-bit integer is not such an integer")]
    NotLong,
    #[error("a value in a numeric comparison is not a number")]
    NotNumber,
    #[error("a truth value is compared with a string")]
    BooleanWithString,
}

type PropertyLookup<'a, 'f> = &'f dyn Fn(&str) -> Option<&'a str>;
/// A truth value, in which `None` is unknown.
type TruthResult = Result<Option<bool>, EvaluationError>;

#[derive(Clone, Copy)]
enum OperandValue<'a> {
    Null,
    Boolean(bool),
    Number(Number),
    String(&'a str),
}

impl ExpressionNode {
    fn evaluate_value<'a>(
        &'a self,
        property: PropertyLookup<'a, '_>,
    ) -> Result<OperandValue<'a>, EvaluationError> {
        Ok(match &self.kind {
            NodeKind::Number(number) => OperandValue::Number(*number),
            NodeKind::String(text) => OperandValue::String(text),
            NodeKind::Property(name) => {
                property(name).map_or(OperandValue::Null, OperandValue::String)
            }
            NodeKind::Negate(operand) => match operand.evaluate_value(property)? {
                OperandValue::Number(number) => OperandValue::Number(number.negate()),
                _ => OperandValue::Null,
            },
            _ => self
                .evaluate_condition(property)?
                .map_or(OperandValue::Null, OperandValue::Boolean),
        })
    }

    /// Evaluates this node as a condition in SQL's three-valued logic, in which `None` is unknown.
    pub(super) fn evaluate_condition<'a>(
        &'a self,
        property: PropertyLookup<'a, '_>,
    ) -> TruthResult {
        Ok(match &self.kind {
            // The parser accepts only `Null` of these as a condition.
            NodeKind::Null | NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Negate(_) => {
                None
            }
            NodeKind::Boolean(value) => Some(*value),
            // A property alone is not converted, so even the string "true" is false.
            NodeKind::Property(name) => property(name).map(|_| false),
            NodeKind::Not(operand) => operand.evaluate_condition(property)?.map(|value| !value),
            NodeKind::And(operands) => combine_truth_values(
                operands
                    .iter()
                    .map(|operand| operand.evaluate_condition(property)),
                false,
            )?,
            NodeKind::Or(operands) => combine_truth_values(
                operands
                    .iter()
                    .map(|operand| operand.evaluate_condition(property)),
                true,
            )?,
            NodeKind::Equal(operands) => {
                let [left, right] = &**operands;
                evaluate_equality(
                    left.evaluate_value(property)?,
                    right.evaluate_value(property)?,
                )?
            }
            NodeKind::IsNull(operand) => Some(matches!(
                operand.evaluate_value(property)?,
                OperandValue::Null
            )),
            NodeKind::Compare(comparison, operands) => {
                let [left, right] = &**operands;
                comparison.apply(left.evaluate_value(property)?, right, property)?
            }
            NodeKind::Between {
                operands,
                is_negated,
            } => {
                let [value, low, high] = &**operands;
                let value = value.evaluate_value(property)?;
                let bounds = if *is_negated {
                    [(Comparison::Less, low), (Comparison::Greater, high)]
                } else {
                    [
                        (Comparison::GreaterOrEqual, low),
                        (Comparison::LessOrEqual, high),
                    ]
                };

                let results = bounds
                    .into_iter()
                    .map(|(comparison, bound)| comparison.apply(value, bound, property));
                // `BETWEEN` needs both comparisons to hold, and `NOT BETWEEN` either.
                combine_truth_values(results, *is_negated)?
            }
            NodeKind::In {
                property: name,
                values,
                is_negated,
            } => property(name).map(|value| values.contains(value) != *is_negated),
            NodeKind::Search {
                operand,
                anchor,
                pattern,
                is_negated,
            } => {
                // An empty pattern or a missing property gives false, with or without `NOT`.
                Some(
                    !pattern.is_empty()
                        && matches!(operand.evaluate_value(property)?, OperandValue::String(text)
                            if anchor.matches_pattern(pattern, text) != *is_negated),
                )
            }
        })
    }
}

/// Combines truth values from left to right, and stops at the first `decisive` one. That is true
/// for `OR` and false for `AND`.
fn combine_truth_values(
    operands: impl Iterator<Item = TruthResult>,
    decisive: bool,
) -> TruthResult {
    let mut result = Some(!decisive);
    for operand in operands {
        match operand? {
            Some(value) if value == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

fn evaluate_equality(left: OperandValue<'_>, right: OperandValue<'_>) -> TruthResult {
    Ok(Some(match (left, right) {
        // RocketMQ departs from SQL for a missing right operand: the result is never unknown.
        (left, OperandValue::Null) => matches!(left, OperandValue::Null),
        (OperandValue::Null, _) => return Ok(None),
        (OperandValue::String(left), OperandValue::String(right)) => left == right,
        (OperandValue::Boolean(left), OperandValue::Boolean(right)) => left == right,
        (OperandValue::String(left), OperandValue::Boolean(right)) => {
            left.eq_ignore_ascii_case("true") == right
        }
        (OperandValue::Boolean(_), OperandValue::String(_)) => {
            return Err(EvaluationError::BooleanWithString);
        }
        (left, right) => numeric_order(left, right)?.is_some_and(Ordering::is_eq),
    }))
}

/// Compares two values as numbers. Returns `None` if one of them is null or a truth value.
fn numeric_order(
    left: OperandValue<'_>,
    right: OperandValue<'_>,
) -> Result<Option<Ordering>, EvaluationError> {
    let (left, right) = match (left, right) {
        (OperandValue::Number(left), OperandValue::Number(right)) => (left, right),
        (OperandValue::Number(left), OperandValue::String(right)) => {
            (left, left.parse_as_same_type(right)?)
        }
        (OperandValue::String(left), OperandValue::Number(right)) => {
            (right.parse_as_same_type(left)?, right)
        }
        (OperandValue::String(left), OperandValue::String(right)) => {
            (parse_java_double(left)?, parse_java_double(right)?)
        }
        _ => return Ok(None),
    };
    Ok(Some(left.compare(right)))
}

/// Parses a decimal floating-point number in Java's syntax.
fn parse_java_double(text: &str) -> Result<Number, EvaluationError> {
    let text = text.trim_matches(|character| character <= ' ');
    let value = match text.strip_prefix(['+', '-']).unwrap_or(text) {
        "NaN" => Some(f64::NAN.abs()),
        "Infinity" => text.parse().ok(),
        // Rust would also accept other spellings of those two words.
        digits if digits.starts_with(|first: char| first.is_ascii_digit() || first == '.') => {
            let number = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
            number.parse().ok()
        }
        _ => None,
    };

    value.map(Number::Double).ok_or(EvaluationError::NotNumber)
}

impl Comparison {
    fn apply<'a>(
        self,
        left: OperandValue<'a>,
        right: &'a ExpressionNode,
        property: PropertyLookup<'a, '_>,
    ) -> TruthResult {
        if let OperandValue::Null = left {
            return Ok(None);
        }
        let order = numeric_order(left, right.evaluate_value(property)?)?;
        Ok(order.map(match self {
            Self::Less => Ordering::is_lt,
            Self::LessOrEqual => Ordering::is_le,
            Self::Greater => Ordering::is_gt,
            Self::GreaterOrEqual => Ordering::is_ge,
        }))
    }
}

impl SearchAnchor {
    fn matches_pattern(self, pattern: &str, text: &str) -> bool {
        match self {
            Self::Anywhere => text.contains(pattern),
            Self::Start => text.starts_with(pattern),
            Self::End => text.ends_with(pattern),
        }
    }
}

impl Number {
    /// Orders numbers as Java's `compareTo` does: -0.0 is below 0.0, and NaN is above all others.
    pub(super) fn compare(self, other: Self) -> Ordering {
        match self.as_i64().zip(other.as_i64()) {
            Some((left, right)) => left.cmp(&right),
            None => self.to_f64().total_cmp(&other.to_f64()),
        }
    }

    fn as_i64(self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(value.into()),
            Self::Long(value) => Some(value),
            Self::Double(_) => None,
        }
    }

    fn to_f64(self) -> f64 {
        match self {
            Self::Int(value) => value.into(),
            Self::Long(value) => value as f64,
            Self::Double(value) => value,
        }
    }

    fn negate(self) -> Self {
        match self {
            Self::Int(value) => Self::Int(value.wrapping_neg()),
            Self::Long(value) => Self::Long(value.wrapping_neg()),
            Self::Double(value) => Self::Double(-value),
        }
    }

    /// Parses `text` as a number of the same type as this one.
    fn parse_as_same_type(self, text: &str) -> Result<Self, EvaluationError> {
        match self {
            Self::Int(_) => text.parse().map(Self::Int).or(Err(EvaluationError::NotInt)),
            Self::Long(_) => text
                .parse()
                .map(Self::Long)
                .or(Err(EvaluationError::NotLong)),
            Self::Double(_) => parse_java_double(text),
        }
    }
}
