//! Arithmetic and comparison operators. Integer overflow is an error, as is a result that JSON
//! cannot represent.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::{Number, Value};

use super::RESULT_BYTES_MAX;
use super::eval::{EvalError, Result2, kind};
use super::java::{self, Decimal, JavaNumber};
use super::node::{Method, Operator};

#[derive(Clone, Copy)]
pub(super) enum Num {
    Whole(i128),
    Real(f64),
    Decimal(Decimal),
}

impl Num {
    fn real(self) -> f64 {
        match self {
            Self::Whole(number) => number as f64,
            Self::Real(number) => number,
            Self::Decimal(number) => number.real(),
        }
    }

    fn decimal(self) -> Option<Decimal> {
        match self {
            Self::Whole(number) => Some(Decimal::whole(number)),
            Self::Real(number) => Decimal::of_real(number),
            Self::Decimal(number) => Some(number),
        }
    }

    /// Converts both operands to decimals if either is a decimal.
    fn decimals(self, other: Self) -> Option<Result<(Decimal, Decimal), EvalError>> {
        if !matches!(self, Self::Decimal(_)) && !matches!(other, Self::Decimal(_)) {
            return None;
        }
        let both = self.decimal().zip(other.decimal());
        Some(both.ok_or(EvalError::TooLarge))
    }
}

/// Reads a JSON number, or a Java numeric value if `has_java` is set.
pub(super) fn number(value: &Value, has_java: bool) -> Option<Num> {
    let Value::Number(number) = value else {
        return match java::number(value).filter(|_| has_java)? {
            JavaNumber::Number(number) => self::number(number, false),
            JavaNumber::Decimal(number) => Some(Num::Decimal(number)),
            JavaNumber::Whole(number) => Some(Num::Whole(number)),
        };
    };
    let whole = number
        .as_i64()
        .map(i128::from)
        .or_else(|| number.as_u64().map(i128::from));
    match whole {
        Some(whole) => Some(Num::Whole(whole)),
        None => number.as_f64().map(Num::Real),
    }
}

pub(super) fn whole<'a>(number: i128) -> Result2<'a> {
    let number = i64::try_from(number)
        .map(Number::from)
        .or_else(|_| u64::try_from(number).map(Number::from))
        .map_err(|_| EvalError::TooLarge)?;
    Ok(Cow::Owned(number.into()))
}

pub(super) fn real<'a>(number: f64) -> Result2<'a> {
    let number = Number::from_f64(number).ok_or(EvalError::TooLarge)?;
    Ok(Cow::Owned(number.into()))
}

pub(super) fn equal(left: &Value, right: &Value, has_java: bool) -> bool {
    match (number(left, has_java), number(right, has_java)) {
        (Some(Num::Whole(left)), Some(Num::Whole(right))) => left == right,
        (Some(left), Some(right)) => match left.decimals(right) {
            Some(Ok((left, right))) => left.compare(right).is_some_and(Ordering::is_eq),
            _ => left.real() == right.real(),
        },
        _ if has_java && java::compare(left, right).is_some_and(Ordering::is_eq) => true,
        _ => left == right,
    }
}

/// Compares two values. Null is less than any other value.
pub(super) fn order(left: &Value, right: &Value, has_java: bool) -> Result<Ordering, EvalError> {
    match (left, right) {
        (Value::Null, Value::Null) => Ok(Ordering::Equal),
        (Value::Null, _) => Ok(Ordering::Less),
        (_, Value::Null) => Ok(Ordering::Greater),
        (Value::String(left), Value::String(right)) => Ok(left.cmp(right)),
        (Value::Bool(left), Value::Bool(right)) if has_java => Ok(left.cmp(right)),
        _ => match (number(left, has_java), number(right, has_java)) {
            (Some(Num::Whole(left)), Some(Num::Whole(right))) => Ok(left.cmp(&right)),
            (Some(left), Some(right)) => match left.decimals(right) {
                Some(both) => {
                    let (left, right) = both?;
                    left.compare(right).ok_or(EvalError::TooLarge)
                }
                None => left
                    .real()
                    .partial_cmp(&right.real())
                    .ok_or(EvalError::TooLarge),
            },
            (None, None) if has_java => {
                java::compare(left, right).ok_or(EvalError::Type("a comparison", kind(left)))
            }
            (None, _) => Err(EvalError::Type("a comparison", kind(left))),
            (_, None) => Err(EvalError::Type("a comparison", kind(right))),
        },
    }
}

pub(super) fn calculate<'a>(
    operator: Operator,
    left: &Value,
    right: &Value,
    has_java: bool,
) -> Result2<'a> {
    if operator == Operator::Plus && (left.is_string() || right.is_string()) {
        let text = plain(left, has_java) + &plain(right, has_java);
        if text.len() > RESULT_BYTES_MAX {
            return Err(EvalError::TooLong);
        }
        return Ok(Cow::Owned(text.into()));
    }
    let (Some(one), Some(other)) = (number(left, has_java), number(right, has_java)) else {
        let is_left = number(left, has_java).is_none();
        let wrong = if is_left { left } else { right };
        return Err(EvalError::Type("arithmetic", kind(wrong)));
    };
    if let Some(both) = one.decimals(other) {
        let (one, other) = both?;
        let answer = match operator {
            Operator::Plus => one.plus(other),
            Operator::Minus => one.minus(other),
            Operator::Times => one.times(other),
            _ if other.is_zero() => return Err(EvalError::DivisionByZero),
            Operator::Divided => one.divided(other),
            _ => one.rest(other),
        };
        return Ok(Cow::Owned(answer.ok_or(EvalError::TooLarge)?.value()));
    }
    if let (Num::Whole(one), Num::Whole(other)) = (one, other) {
        let answer = match operator {
            Operator::Plus => one.checked_add(other),
            Operator::Minus => one.checked_sub(other),
            Operator::Times => one.checked_mul(other),
            _ if other == 0 => return Err(EvalError::DivisionByZero),
            Operator::Divided => one.checked_div(other),
            _ => one.checked_rem(other),
        };
        let answer = answer.ok_or(EvalError::TooLarge)?;
        let is_big = left.is_object() || right.is_object();
        if is_big && i64::try_from(answer).is_err() {
            return Ok(Cow::Owned(
                serde_json::json!({ "$integer": answer.to_string() }),
            ));
        }
        return whole(answer);
    }
    // Use exact decimal arithmetic for JSON amounts, so that 0.1 + 0.2 is 0.3.
    if has_java && let Some((one, other)) = one.decimal().zip(other.decimal()) {
        let exact = match operator {
            Operator::Plus => one.plus(other),
            Operator::Minus => one.minus(other),
            Operator::Times => one.times(other),
            _ => None,
        };
        if let Some(exact) = exact {
            return real(exact.real());
        }
    }
    let (one, other) = (one.real(), other.real());
    real(match operator {
        Operator::Plus => one + other,
        Operator::Minus => one - other,
        Operator::Times => one * other,
        _ if other == 0.0 => return Err(EvalError::DivisionByZero),
        Operator::Divided => one / other,
        _ => one % other,
    })
}

/// Converts a value to a string for concatenation.
pub(super) fn plain(value: &Value, has_java: bool) -> String {
    if has_java && let Some(text) = java::text(value) {
        return text.into_owned();
    }
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Implements the conversion methods of `java.lang.Number`.
pub(super) fn converted<'a>(value: &Value, to: Method) -> Result2<'a> {
    let number = number(value, true).ok_or(EvalError::Type("this method", kind(value)))?;
    let truncated = match number {
        Num::Whole(number) => number,
        // The cast saturates.
        Num::Real(number) => number as i128,
        Num::Decimal(number) => number.truncated(),
    };
    match (to, number) {
        (Method::DoubleValue, number) => real(number.real()),
        (Method::Signum, Num::Decimal(number)) => whole(number.signum().into()),
        (Method::Signum, _) => whole(truncated.signum()),
        (Method::IntValue, _) if i32::try_from(truncated).is_err() => Err(EvalError::TooLarge),
        _ if i64::try_from(truncated).is_err() => Err(EvalError::TooLarge),
        _ => whole(truncated),
    }
}
