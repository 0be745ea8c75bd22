//! Arithmetic and comparison operators. Integer overflow is an error, as is a result that JSON
//! cannot represent.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::{Number, Value};

use super::RESULT_BYTES_MAX;
use super::eval::{EvalError, EvalResult, type_name};
use super::java::{self, Decimal, JavaNumber};
use super::node::{Method, Operator};

#[derive(Clone, Copy)]
pub(super) enum Num {
    Whole(i128),
    Real(f64),
    Decimal(Decimal),
}

impl Num {
    fn to_f64(self) -> f64 {
        match self {
            Self::Whole(number) => number as f64,
            Self::Real(number) => number,
            Self::Decimal(number) => number.to_f64(),
        }
    }

    fn to_decimal(self) -> Option<Decimal> {
        match self {
            Self::Whole(number) => Some(Decimal::from_integer(number)),
            Self::Real(number) => Decimal::from_f64(number),
            Self::Decimal(number) => Some(number),
        }
    }

    /// Converts both operands to decimals if either is a decimal.
    fn to_decimal_pair(self, other: Self) -> Option<Result<(Decimal, Decimal), EvalError>> {
        if !matches!(self, Self::Decimal(_)) && !matches!(other, Self::Decimal(_)) {
            return None;
        }
        let both = self.to_decimal().zip(other.to_decimal());
        Some(both.ok_or(EvalError::TooLarge))
    }
}

/// Reads a JSON number, or a Java numeric value if `has_java` is set.
pub(super) fn read_number(value: &Value, has_java: bool) -> Option<Num> {
    let Value::Number(number) = value else {
        return match java::tagged_number(value).filter(|_| has_java)? {
            JavaNumber::Number(number) => self::read_number(number, false),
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

pub(super) fn integer_value<'a>(number: i128) -> EvalResult<'a> {
    let number = i64::try_from(number)
        .map(Number::from)
        .or_else(|_| u64::try_from(number).map(Number::from))
        .map_err(|_| EvalError::TooLarge)?;
    Ok(Cow::Owned(number.into()))
}

pub(super) fn float_value<'a>(number: f64) -> EvalResult<'a> {
    let number = Number::from_f64(number).ok_or(EvalError::TooLarge)?;
    Ok(Cow::Owned(number.into()))
}

pub(super) fn values_equal(left: &Value, right: &Value, has_java: bool) -> bool {
    match (read_number(left, has_java), read_number(right, has_java)) {
        (Some(Num::Whole(left)), Some(Num::Whole(right))) => left == right,
        (Some(left), Some(right)) => match left.to_decimal_pair(right) {
            Some(Ok((left, right))) => left.compare(right).is_some_and(Ordering::is_eq),
            _ => left.to_f64() == right.to_f64(),
        },
        _ if has_java && java::compare_tagged(left, right).is_some_and(Ordering::is_eq) => true,
        _ => left == right,
    }
}

/// Compares two values. Null is less than any other value.
pub(super) fn compare_values(
    left: &Value,
    right: &Value,
    has_java: bool,
) -> Result<Ordering, EvalError> {
    match (left, right) {
        (Value::Null, Value::Null) => Ok(Ordering::Equal),
        (Value::Null, _) => Ok(Ordering::Less),
        (_, Value::Null) => Ok(Ordering::Greater),
        (Value::String(left), Value::String(right)) => Ok(left.cmp(right)),
        (Value::Bool(left), Value::Bool(right)) if has_java => Ok(left.cmp(right)),
        _ => match (read_number(left, has_java), read_number(right, has_java)) {
            (Some(Num::Whole(left)), Some(Num::Whole(right))) => Ok(left.cmp(&right)),
            (Some(left), Some(right)) => match left.to_decimal_pair(right) {
                Some(both) => {
                    let (left, right) = both?;
                    left.compare(right).ok_or(EvalError::TooLarge)
                }
                None => left
                    .to_f64()
                    .partial_cmp(&right.to_f64())
                    .ok_or(EvalError::TooLarge),
            },
            (None, None) if has_java => java::compare_tagged(left, right)
                .ok_or(EvalError::Type("a comparison", type_name(left))),
            (None, _) => Err(EvalError::Type("a comparison", type_name(left))),
            (_, None) => Err(EvalError::Type("a comparison", type_name(right))),
        },
    }
}

/// Applies `+`, `-`, `*`, `/` or `%`. With a string operand, `+` concatenates. Numbers are combined
/// as decimals if one is a `BigDecimal`, as integers if both are, and otherwise as floats.
pub(super) fn apply_arithmetic<'a>(
    operator: Operator,
    left: &Value,
    right: &Value,
    has_java: bool,
) -> EvalResult<'a> {
    if operator == Operator::Plus && (left.is_string() || right.is_string()) {
        let text = to_concat_string(left, has_java) + &to_concat_string(right, has_java);
        if text.len() > RESULT_BYTES_MAX {
            return Err(EvalError::TooLong);
        }
        return Ok(Cow::Owned(text.into()));
    }

    let (Some(left_number), Some(right_number)) =
        (read_number(left, has_java), read_number(right, has_java))
    else {
        let is_left = read_number(left, has_java).is_none();
        let non_numeric = if is_left { left } else { right };
        return Err(EvalError::Type("arithmetic", type_name(non_numeric)));
    };

    if let Some(both) = left_number.to_decimal_pair(right_number) {
        let (left_number, right_number) = both?;
        let result = match operator {
            Operator::Plus => left_number.plus(right_number),
            Operator::Minus => left_number.minus(right_number),
            Operator::Times => left_number.times(right_number),
            // The remaining operators are `/` and `%`.
            _ if right_number.is_zero() => return Err(EvalError::DivisionByZero),
            Operator::Divided => left_number.divided(right_number),
            _ => left_number.remainder(right_number),
        };
        return Ok(Cow::Owned(result.ok_or(EvalError::TooLarge)?.to_value()));
    }

    if let (Num::Whole(left_number), Num::Whole(right_number)) = (left_number, right_number) {
        let result = match operator {
            Operator::Plus => left_number.checked_add(right_number),
            Operator::Minus => left_number.checked_sub(right_number),
            Operator::Times => left_number.checked_mul(right_number),
            _ if right_number == 0 => return Err(EvalError::DivisionByZero),
            Operator::Divided => left_number.checked_div(right_number),
            _ => left_number.checked_rem(right_number),
        };

        let result = result.ok_or(EvalError::TooLarge)?;
        // An operand that is an object is a tagged `BigInteger`, so the result may exceed 64 bits.
        let is_big = left.is_object() || right.is_object();
        if is_big && i64::try_from(result).is_err() {
            return Ok(Cow::Owned(
                serde_json::json!({ "$integer": result.to_string() }),
            ));
        }
        return integer_value(result);
    }

    // Use exact decimal arithmetic for JSON amounts, so that 0.1 + 0.2 is 0.3.
    if has_java
        && let Some((left_number, right_number)) =
            left_number.to_decimal().zip(right_number.to_decimal())
    {
        let exact = match operator {
            Operator::Plus => left_number.plus(right_number),
            Operator::Minus => left_number.minus(right_number),
            Operator::Times => left_number.times(right_number),
            _ => None,
        };
        if let Some(exact) = exact {
            return float_value(exact.to_f64());
        }
    }

    let left_number = left_number.to_f64();
    let right_number = right_number.to_f64();
    float_value(match operator {
        Operator::Plus => left_number + right_number,
        Operator::Minus => left_number - right_number,
        Operator::Times => left_number * right_number,
        _ if right_number == 0.0 => return Err(EvalError::DivisionByZero),
        Operator::Divided => left_number / right_number,
        _ => left_number % right_number,
    })
}

/// Converts a value to a string for concatenation.
pub(super) fn to_concat_string(value: &Value, has_java: bool) -> String {
    if has_java && let Some(text) = java::to_java_string(value) {
        return text.into_owned();
    }
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Implements the conversion methods of `java.lang.Number`.
pub(super) fn convert_number<'a>(value: &Value, to: Method) -> EvalResult<'a> {
    let number =
        read_number(value, true).ok_or(EvalError::Type("this method", type_name(value)))?;
    let truncated = match number {
        Num::Whole(number) => number,
        // The cast saturates.
        Num::Real(number) => number as i128,
        Num::Decimal(number) => number.truncated(),
    };

    match (to, number) {
        (Method::DoubleValue, number) => float_value(number.to_f64()),
        (Method::Signum, Num::Decimal(number)) => integer_value(number.signum().into()),
        (Method::Signum, _) => integer_value(truncated.signum()),
        (Method::IntValue, _) if i32::try_from(truncated).is_err() => Err(EvalError::TooLarge),
        _ if i64::try_from(truncated).is_err() => Err(EvalError::TooLarge),
        _ => integer_value(truncated),
    }
}
