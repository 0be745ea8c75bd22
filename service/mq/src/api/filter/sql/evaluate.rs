//! Evaluation of filter expressions in three-valued logic.
//!
//! Every property is a string. It is converted to the type of the value that it is compared with,
//! by the rules of Java's `Integer.valueOf`, `Long.valueOf`, `Double.valueOf` and
//! `Boolean.valueOf`.

use std::cmp::Ordering;

use super::{Anchor, Comparison, Kind, Node, Number};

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

type Lookup<'a, 'f> = &'f dyn Fn(&str) -> Option<&'a str>;
/// A truth value, in which `None` is unknown.
type Truth = Result<Option<bool>, EvaluationError>;

#[derive(Clone, Copy)]
enum Value<'a> {
    Null,
    Boolean(bool),
    Number(Number),
    String(&'a str),
}

impl Node {
    fn value<'a>(&'a self, property: Lookup<'a, '_>) -> Result<Value<'a>, EvaluationError> {
        Ok(match &self.kind {
            Kind::Number(number) => Value::Number(*number),
            Kind::String(text) => Value::String(text),
            Kind::Property(name) => property(name).map_or(Value::Null, Value::String),
            Kind::Negate(operand) => match operand.value(property)? {
                Value::Number(number) => Value::Number(number.negate()),
                _ => Value::Null,
            },
            _ => self
                .condition(property)?
                .map_or(Value::Null, Value::Boolean),
        })
    }

    pub(super) fn condition<'a>(&'a self, property: Lookup<'a, '_>) -> Truth {
        Ok(match &self.kind {
            // The parser accepts only `Null` of these as a condition.
            Kind::Null | Kind::Number(_) | Kind::String(_) | Kind::Negate(_) => None,
            Kind::Boolean(value) => Some(*value),
            // A property alone is not converted, so even the string "true" is false.
            Kind::Property(name) => property(name).map(|_| false),
            Kind::Not(operand) => operand.condition(property)?.map(|value| !value),
            Kind::And(operands) => {
                combine(operands.iter().map(|it| it.condition(property)), false)?
            }
            Kind::Or(operands) => combine(operands.iter().map(|it| it.condition(property)), true)?,
            Kind::Equal(operands) => {
                let [left, right] = &**operands;
                equal(left.value(property)?, right.value(property)?)?
            }
            Kind::IsNull(operand) => Some(matches!(operand.value(property)?, Value::Null)),
            Kind::Compare(comparison, operands) => {
                let [left, right] = &**operands;
                comparison.apply(left.value(property)?, right, property)?
            }
            Kind::Between {
                operands,
                is_negated,
            } => {
                let [value, low, high] = &**operands;
                let value = value.value(property)?;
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
                combine(results, *is_negated)?
            }
            Kind::In {
                property: name,
                values,
                is_negated,
            } => property(name).map(|value| values.contains(value) != *is_negated),
            Kind::Search {
                operand,
                anchor,
                pattern,
                is_negated,
            } => {
                // An empty pattern or a missing property gives false, with or without `NOT`.
                Some(
                    !pattern.is_empty()
                        && matches!(operand.value(property)?, Value::String(text)
                            if anchor.finds(pattern, text) != *is_negated),
                )
            }
        })
    }
}

/// Combines truth values from left to right, and stops at the first `decisive` one. That is true
/// for `OR` and false for `AND`.
fn combine(operands: impl Iterator<Item = Truth>, decisive: bool) -> Truth {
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

fn equal(left: Value<'_>, right: Value<'_>) -> Truth {
    Ok(Some(match (left, right) {
        // RocketMQ departs from SQL for a missing right operand: the result is never unknown.
        (left, Value::Null) => matches!(left, Value::Null),
        (Value::Null, _) => return Ok(None),
        (Value::String(left), Value::String(right)) => left == right,
        (Value::Boolean(left), Value::Boolean(right)) => left == right,
        (Value::String(left), Value::Boolean(right)) => left.eq_ignore_ascii_case("true") == right,
        (Value::Boolean(_), Value::String(_)) => return Err(EvaluationError::BooleanWithString),
        (left, right) => numeric_order(left, right)?.is_some_and(Ordering::is_eq),
    }))
}

/// Compares two values as numbers. Returns `None` if one of them is null or a truth value.
fn numeric_order(left: Value<'_>, right: Value<'_>) -> Result<Option<Ordering>, EvaluationError> {
    let (left, right) = match (left, right) {
        (Value::Number(left), Value::Number(right)) => (left, right),
        (Value::Number(left), Value::String(right)) => (left, left.parse_like(right)?),
        (Value::String(left), Value::Number(right)) => (right.parse_like(left)?, right),
        (Value::String(left), Value::String(right)) => (double(left)?, double(right)?),
        _ => return Ok(None),
    };
    Ok(Some(left.compare(right)))
}

/// Parses a decimal floating-point number in Java's syntax.
fn double(text: &str) -> Result<Number, EvaluationError> {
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
    fn apply<'a>(self, left: Value<'a>, right: &'a Node, property: Lookup<'a, '_>) -> Truth {
        if let Value::Null = left {
            return Ok(None);
        }
        let order = numeric_order(left, right.value(property)?)?;
        Ok(order.map(match self {
            Self::Less => Ordering::is_lt,
            Self::LessOrEqual => Ordering::is_le,
            Self::Greater => Ordering::is_gt,
            Self::GreaterOrEqual => Ordering::is_ge,
        }))
    }
}

impl Anchor {
    fn finds(self, pattern: &str, text: &str) -> bool {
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
        match self.integer().zip(other.integer()) {
            Some((left, right)) => left.cmp(&right),
            None => self.float().total_cmp(&other.float()),
        }
    }

    fn integer(self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(value.into()),
            Self::Long(value) => Some(value),
            Self::Double(_) => None,
        }
    }

    fn float(self) -> f64 {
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
    fn parse_like(self, text: &str) -> Result<Self, EvaluationError> {
        match self {
            Self::Int(_) => text.parse().map(Self::Int).or(Err(EvaluationError::NotInt)),
            Self::Long(_) => text
                .parse()
                .map(Self::Long)
                .or(Err(EvaluationError::NotLong)),
            Self::Double(_) => double(text),
        }
    }
}
