//! Evaluation of expressions with Groovy's semantics: division yields a decimal, and a remainder
//! has the dividend's sign.

use std::cmp::Ordering;
use std::fmt;

use super::parse::Expression;
use super::{NAMES_MAX, Value};
use crate::key::{Key, integer_part};

/// Scale of a quotient that has no exact decimal representation.
const QUOTIENT_SCALE: u32 = 10;

/// The reason why an expression has no value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EvaluationError {
    #[error("{0} has no value")]
    UnknownVariable(String),
    /// The operands are boxed to keep the error small.
    #[error("cannot evaluate {} {operator} {}", operands[0], operands[1])]
    InvalidOperands {
        operator: &'static str,
        operands: Box<[Value; 2]>,
    },
    #[error("{0} and {1} cannot be compared")]
    NotComparable(Key, Key),
    #[error("{0}..{1}: range bounds must be numbers")]
    NonNumericRange(Key, Key),
    #[error("the range {0}..{1} is too long")]
    RangeTooLong(Key, Key),
    #[error("collect needs a list or a range")]
    CollectWithoutList,
    #[error("collect cannot be applied to {0}")]
    InvalidCollectItem(Value),
    #[error("collect cannot be nested")]
    NestedCollect,
    #[error("the closure of collect must return a single value")]
    CollectReturnsList,
    #[error("cannot convert {value} to {kind}")]
    NotConvertible { value: Value, kind: String },
    #[error("cannot convert '{text}' to {kind}")]
    NotNumeric { text: String, kind: String },
    #[error("unsupported type {0}")]
    UnsupportedType(String),
    #[error("unsupported method {class}.{name}")]
    UnsupportedStaticMethod { class: String, name: String },
    /// The receiver is null, a boolean or a list.
    #[error("{receiver} has no method {name}()")]
    NoMethods { receiver: Value, name: String },
    #[error("{receiver} has no method {name}() with {argument_count} arguments")]
    UnsupportedMethod {
        receiver: Key,
        name: String,
        argument_count: usize,
    },
    #[error("String.format needs a format string")]
    MissingFormat,
    #[error("unsupported format string '{0}'")]
    UnsupportedFormat(String),
}

impl EvaluationError {
    fn invalid_operands(operator: &'static str, left: Value, right: Value) -> Self {
        Self::InvalidOperands {
            operator,
            operands: Box::new([left, right]),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Key(key) => write!(f, "{key}"),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(ToString::to_string).collect();
                write!(f, "[{}]", items.join(", "))
            }
        }
    }
}

impl Expression {
    /// Evaluates the expression. The names of `variables` are case-insensitive.
    pub(super) fn evaluate(&self, variables: &[(&str, &Key)]) -> Result<Value, EvaluationError> {
        match self {
            Self::Constant(value) => Ok(value.clone()),
            Self::Variable(name) => {
                let variable = variables
                    .iter()
                    .find(|(key, _)| key.eq_ignore_ascii_case(name));
                match variable {
                    Some((_, key)) => Ok(Value::Key((*key).clone())),
                    None => Err(EvaluationError::UnknownVariable(name.clone())),
                }
            }
            Self::List(items) => {
                let items: Result<_, _> =
                    items.iter().map(|item| item.evaluate(variables)).collect();
                Ok(Value::List(items?))
            }
            Self::Unary('!', value) => Ok(Value::Bool(!is_true(&value.evaluate(variables)?))),
            // The only other unary operator is negation.
            Self::Unary(_, value) => {
                let zero = Value::Key(Key::Int(0));
                apply_binary_operator("-", zero, value.evaluate(variables)?)
            }
            Self::Binary("&&", left, right) => Ok(Value::Bool(
                is_true(&left.evaluate(variables)?) && is_true(&right.evaluate(variables)?),
            )),
            Self::Binary("||", left, right) => Ok(Value::Bool(
                is_true(&left.evaluate(variables)?) || is_true(&right.evaluate(variables)?),
            )),

            Self::Binary(operator, left, right) => apply_binary_operator(
                operator,
                left.evaluate(variables)?,
                right.evaluate(variables)?,
            ),

            Self::Choice(condition, left, right) => {
                if is_true(&condition.evaluate(variables)?) {
                    left.evaluate(variables)
                } else {
                    right.evaluate(variables)
                }
            }

            Self::Collect(list, name, body) => {
                evaluate_collect(list.evaluate(variables)?, name, body, variables)
            }

            Self::As(value, kind) => convert_to_type(value.evaluate(variables)?, kind),
            Self::Call(value, name, arguments) => {
                let arguments: Result<Vec<Value>, _> = arguments
                    .iter()
                    .map(|item| item.evaluate(variables))
                    .collect();
                let arguments = arguments?;
                match &**value {
                    // A capitalized name, such as `Math`, is a class.
                    Self::Variable(class) if class.starts_with(char::is_uppercase) => {
                        call_static_method(class, name, arguments)
                    }
                    value => call_method(value.evaluate(variables)?, name, &arguments),
                }
            }
        }
    }
}

/// Evaluates `list.collect { name -> body }`, which applies `body` to each item.
fn evaluate_collect(
    list: Value,
    name: &str,
    body: &Expression,
    variables: &[(&str, &Key)],
) -> Result<Value, EvaluationError> {
    let Value::List(items) = list else {
        return Err(EvaluationError::CollectWithoutList);
    };

    let mut results = Vec::with_capacity(items.len());
    for item in &items {
        let Value::Key(key) = item else {
            return Err(EvaluationError::InvalidCollectItem(item.clone()));
        };

        // A closure that contained another one could run for a very long time.
        if variables.iter().any(|(outer, _)| outer.is_empty()) {
            return Err(EvaluationError::NestedCollect);
        }

        // The variable with the empty name marks that evaluation is inside a closure.
        let inner = [&[(name, key), ("", key)], variables].concat();
        match body.evaluate(&inner)? {
            Value::List(_) => {
                return Err(EvaluationError::CollectReturnsList);
            }
            result => results.push(result),
        }
    }
    Ok(Value::List(results))
}

fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Key(Key::Text(text)) => !text.is_empty(),
        Value::Key(key) => key.long_value() != Some(0),
        Value::List(items) => !items.is_empty(),
    }
}

/// The numeric types from narrowest to widest. An operation has the type of its wider operand.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NumericRank {
    Int,
    Long,
    Big,
    Decimal,
    Double,
}

fn numeric_rank(key: &Key) -> Option<NumericRank> {
    match key {
        Key::Int(_) => Some(NumericRank::Int),
        Key::Long(_) => Some(NumericRank::Long),
        Key::Big(_) => Some(NumericRank::Big),
        Key::Decimal(..) => Some(NumericRank::Decimal),
        Key::Double(_) => Some(NumericRank::Double),
        Key::Text(_) | Key::Time(_) => None,
    }
}

/// Converts the result of an integer operation to the type `rank`. It overflows as in Java.
fn wrap_integer(value: i128, rank: NumericRank) -> Key {
    match rank {
        NumericRank::Int => Key::Int(value as i32),
        NumericRank::Long => Key::Long(value as i64),
        _ => Key::Big(value),
    }
}

fn to_integer(key: &Key) -> i128 {
    match key {
        Key::Big(value) => *value,
        Key::Decimal(digits, scale) => integer_part(*digits, *scale),
        key => i128::from(key.long_value().unwrap_or_default()),
    }
}

fn to_double(key: &Key) -> f64 {
    match key {
        Key::Double(value) => *value,
        Key::Decimal(digits, scale) => *digits as f64 / 10f64.powi(*scale as i32),
        key => to_integer(key) as f64,
    }
}

/// Returns the unscaled values of both operands at the larger scale, and that scale.
fn align_scales(left: &Key, right: &Key) -> Option<(i128, i128, u32)> {
    let parts = |key: &Key| match key {
        Key::Decimal(digits, scale) => (*digits, *scale),
        key => (to_integer(key), 0),
    };
    let (left, left_scale) = parts(left);
    let (right, right_scale) = parts(right);
    let scale = left_scale.max(right_scale);
    let raise = |digits: i128, from: u32| digits.checked_mul(10i128.checked_pow(scale - from)?);
    Some((raise(left, left_scale)?, raise(right, right_scale)?, scale))
}

/// Applies any binary operator except `&&` and `||`, which evaluate their operands lazily.
fn apply_binary_operator(
    operator: &'static str,
    left: Value,
    right: Value,
) -> Result<Value, EvaluationError> {
    // Other values than keys can only be compared for equality, or be appended to a list.
    let (left, right) = match (left, right) {
        (Value::Key(left), Value::Key(right)) => (left, right),
        (Value::List(mut left), right) if operator == "+" => {
            match right {
                Value::List(right) => left.extend(right),
                right => left.push(right),
            }
            return Ok(Value::List(left));
        }
        (left, right) => {
            return match operator {
                "==" => Ok(Value::Bool(left == right)),
                "!=" => Ok(Value::Bool(left != right)),
                _ => Err(EvaluationError::invalid_operands(operator, left, right)),
            };
        }
    };

    let make_error = || {
        EvaluationError::invalid_operands(
            operator,
            Value::Key(left.clone()),
            Value::Key(right.clone()),
        )
    };
    match operator {
        "==" | "!=" | "<" | "<=" | ">" | ">=" => {
            let order = compare_keys(&left, &right)?;
            Ok(Value::Bool(match operator {
                "==" => order.is_eq(),
                "!=" => order.is_ne(),
                "<" => order.is_lt(),
                "<=" => order.is_le(),
                ">" => order.is_gt(),
                _ => order.is_ge(),
            }))
        }
        "&" | "|" | "^" | "<<" | ">>" | ">>>" => apply_bitwise_operator(operator, &left, &right)
            .map(Value::Key)
            .ok_or_else(make_error),
        ".." | "..<" => expand_range(&left, &right, operator == "..<"),
        // `+` concatenates unless both operands are numbers.
        "+" if numeric_rank(&left).is_none() || numeric_rank(&right).is_none() => {
            Ok(Value::Key(Key::Text(format!("{left}{right}"))))
        }
        _ => apply_arithmetic_operator(operator, &left, &right)
            .map(Value::Key)
            .ok_or_else(make_error),
    }
}

/// Applies `+`, `-`, `*`, `/`, `%` or `**`. Returns `None` if an operand is not a number, or if the
/// result is undefined or too large.
fn apply_arithmetic_operator(operator: &str, left: &Key, right: &Key) -> Option<Key> {
    let result_rank = numeric_rank(left)?.max(numeric_rank(right)?);
    match (operator, result_rank) {
        (_, NumericRank::Double) => {
            let left = to_double(left);
            let right = to_double(right);
            Some(Key::Double(match operator {
                "+" => left + right,
                "-" => left - right,
                "*" => left * right,
                "/" => left / right,
                "%" => left % right,
                _ => left.powf(right),
            }))
        }
        ("/", _) => divide_as_decimal(left, right),
        (_, NumericRank::Decimal) => apply_decimal_operator(operator, left, right),
        _ => {
            let left = to_integer(left);
            let right = to_integer(right);
            let value = match operator {
                "+" => left.checked_add(right),
                "-" => left.checked_sub(right),
                "*" => left.checked_mul(right),
                "%" => left.checked_rem(right),
                _ => u32::try_from(right)
                    .ok()
                    .and_then(|right| left.checked_pow(right)),
            };

            // Only exponentiation widens its result instead of overflowing.
            value.map(|value| match operator {
                "**" => Key::from_integer(value),
                _ => wrap_integer(value, result_rank),
            })
        }
    }
}

/// Applies a bitwise operator. A shift has the type of its left operand, and uses only the low bits
/// of its distance.
fn apply_bitwise_operator(operator: &str, left: &Key, right: &Key) -> Option<Key> {
    let left_rank = numeric_rank(left).filter(|rank| *rank <= NumericRank::Long)?;
    let right_rank = numeric_rank(right).filter(|rank| *rank <= NumericRank::Long)?;
    let value = left.long_value()?;
    let operand = right.long_value()?;
    let is_long = left_rank == NumericRank::Long
        || right_rank == NumericRank::Long && !operator.starts_with(['<', '>']);
    let distance = operand & if is_long { 63 } else { 31 };

    let result = match operator {
        "&" => value & operand,
        "|" => value | operand,
        "^" => value ^ operand,
        "<<" => value << distance,
        ">>" => value >> distance,
        _ if is_long => (value as u64 >> distance) as i64,
        _ => i64::from(value as u32 >> distance),
    };
    Some(if is_long {
        Key::Long(result)
    } else {
        Key::Int(result as i32)
    })
}

fn apply_decimal_operator(operator: &str, left: &Key, right: &Key) -> Option<Key> {
    if operator == "*" {
        let scale = |key: &Key| match key {
            Key::Decimal(_, scale) => *scale,
            _ => 0,
        };
        let digits = |key: &Key| match key {
            Key::Decimal(digits, _) => *digits,
            key => to_integer(key),
        };
        let product = digits(left).checked_mul(digits(right))?;
        return Some(Key::Decimal(product, scale(left) + scale(right)));
    }

    let (left, right, scale) = align_scales(left, right)?;
    let digits = match operator {
        "+" => left.checked_add(right)?,
        "-" => left.checked_sub(right)?,
        "%" => left.checked_rem(right)?,
        _ => return None,
    };
    Some(Key::Decimal(digits, scale))
}

/// Returns the exact quotient if it has at most 10 decimals, and otherwise rounds to 10.
fn divide_as_decimal(left: &Key, right: &Key) -> Option<Key> {
    let (left, right, _) = align_scales(left, right)?;
    for scale in 0..=QUOTIENT_SCALE {
        let digits = left.checked_mul(10i128.pow(scale))?;
        if digits.checked_rem(right)? == 0 {
            return Some(Key::Decimal(digits / right, scale));
        }
    }

    let digits = left.checked_mul(10i128.pow(QUOTIENT_SCALE))?;
    let quotient = digits / right;
    let rest = digits % right;
    let rounds_up = rest.unsigned_abs() * 2 >= right.unsigned_abs();
    let sign = if (left < 0) == (right < 0) { 1 } else { -1 };
    Some(Key::Decimal(
        quotient + i128::from(rounds_up) * sign,
        QUOTIENT_SCALE,
    ))
}

/// Compares two values. A one-character string is compared with a number by its character code.
fn compare_keys(left: &Key, right: &Key) -> Result<Ordering, EvaluationError> {
    let letter = |key: &Key| match key {
        Key::Text(text) if text.chars().count() == 1 => {
            text.chars().next().map(|letter| Key::Int(letter as i32))
        }
        _ => None,
    };

    let make_error = || EvaluationError::NotComparable(left.clone(), right.clone());
    match (left, right) {
        (Key::Text(left), Key::Text(right)) => return Ok(left.cmp(right)),
        (Key::Time(left), Key::Time(right)) => return Ok(left.cmp(right)),
        (Key::Text(_), _) => return compare_keys(&letter(left).ok_or_else(make_error)?, right),
        (_, Key::Text(_)) => return compare_keys(left, &letter(right).ok_or_else(make_error)?),
        _ => {}
    }

    if numeric_rank(left) == Some(NumericRank::Double)
        || numeric_rank(right) == Some(NumericRank::Double)
    {
        return to_double(left)
            .partial_cmp(&to_double(right))
            .ok_or_else(make_error);
    }
    let (left, right, _) = align_scales(left, right).ok_or_else(make_error)?;
    Ok(left.cmp(&right))
}

fn expand_range(left: &Key, right: &Key, is_exclusive: bool) -> Result<Value, EvaluationError> {
    if numeric_rank(left).is_none() || numeric_rank(right).is_none() {
        return Err(EvaluationError::NonNumericRange(
            left.clone(),
            right.clone(),
        ));
    }
    let from = to_integer(left);
    let to = to_integer(right);
    if to.saturating_sub(from).unsigned_abs() > NAMES_MAX as u128 {
        return Err(EvaluationError::RangeTooLong(left.clone(), right.clone()));
    }

    let item = |value| Value::Key(Key::from_integer(value));
    let mut items: Vec<Value> = if from <= to {
        (from..=to).map(item).collect()
    } else {
        (to..=from).rev().map(item).collect()
    };
    if is_exclusive {
        items.pop();
    }
    Ok(Value::List(items))
}

fn convert_to_type(value: Value, kind: &str) -> Result<Value, EvaluationError> {
    let Value::Key(key) = &value else {
        return Err(EvaluationError::NotConvertible {
            value,
            kind: kind.to_owned(),
        });
    };
    let number = match key {
        Key::Text(text) => {
            Key::from_integer(
                text.trim()
                    .parse()
                    .map_err(|_| EvaluationError::NotNumeric {
                        text: text.clone(),
                        kind: kind.to_owned(),
                    })?,
            )
        }
        Key::Time(_) if kind != "String" => {
            return Err(EvaluationError::NotConvertible {
                value,
                kind: kind.to_owned(),
            });
        }
        key => key.clone(),
    };

    Ok(Value::Key(match kind {
        "int" | "Integer" => Key::Int(to_integer(&number) as i32),
        "long" | "Long" => Key::Long(to_integer(&number) as i64),
        "BigInteger" => Key::Big(to_integer(&number)),
        "double" | "Double" => Key::Double(to_double(&number)),
        "String" => Key::Text(key.to_string()),
        _ => return Err(EvaluationError::UnsupportedType(kind.to_owned())),
    }))
}

/// Calls one of the supported static methods of `Math`, `String`, `Long` and `Integer`.
fn call_static_method(
    class: &str,
    name: &str,
    mut arguments: Vec<Value>,
) -> Result<Value, EvaluationError> {
    let unsupported_error = || EvaluationError::UnsupportedStaticMethod {
        class: class.to_owned(),
        name: name.to_owned(),
    };
    if (class, name) == ("String", "format") {
        return format_text(&arguments);
    }

    // All other methods take one or two arguments.
    let second = (arguments.len() == 2).then(|| arguments.pop()).flatten();
    let (Some(first), true) = (arguments.pop(), arguments.is_empty()) else {
        return Err(unsupported_error());
    };

    match (class, name, second) {
        ("Math", "abs", None) => match first {
            Value::Key(Key::Int(value)) => Ok(Value::Key(Key::Int(value.wrapping_abs()))),
            Value::Key(Key::Long(value)) => Ok(Value::Key(Key::Long(value.wrapping_abs()))),
            Value::Key(Key::Double(value)) => Ok(Value::Key(Key::Double(value.abs()))),
            _ => Err(unsupported_error()),
        },
        // `(a % b + b) % b` has the sign of the divisor.
        ("Math", "floorMod", Some(second)) => {
            let rest = apply_binary_operator("%", first, second.clone())?;
            let sum = apply_binary_operator("+", rest, second.clone())?;
            apply_binary_operator("%", sum, second)
        }
        ("Math", "max" | "min", Some(second)) => {
            let is_less =
                apply_binary_operator("<", first.clone(), second.clone())? == Value::Bool(true);
            Ok(if is_less == (name == "min") {
                first
            } else {
                second
            })
        }
        ("Long", "parseLong" | "valueOf", None) => convert_to_type(first, "Long"),
        ("Integer", "parseInt" | "valueOf", None) => convert_to_type(first, "Integer"),
        ("String", "valueOf", None) => convert_to_type(first, "String"),
        _ => Err(unsupported_error()),
    }
}

/// Implements `String.format` for `%d`, `%s` and zero-padded forms such as `%02d`.
fn format_text(arguments: &[Value]) -> Result<Value, EvaluationError> {
    let Some((Value::Key(Key::Text(pattern)), values)) = arguments.split_first() else {
        return Err(EvaluationError::MissingFormat);
    };

    let unsupported_error = || EvaluationError::UnsupportedFormat(pattern.clone());
    let mut text = String::new();
    let mut values = values.iter();
    let mut parts = pattern.split('%');
    text.push_str(parts.next().unwrap_or_default());

    for part in parts {
        let end = part.find(['d', 's']).ok_or_else(unsupported_error)?;
        let value = values.next().ok_or_else(unsupported_error)?.to_string();
        let digits = match part[..end].strip_prefix('0') {
            Some(digits) => digits
                .parse::<usize>()
                .ok()
                .filter(|&item| item < 100)
                .ok_or_else(unsupported_error)?,
            None if end == 0 => 0,
            None => return Err(unsupported_error()),
        };
        text.push_str(&format!("{value:0>digits$}{}", &part[end + 1..]));
    }

    Ok(Value::Key(Key::Text(text)))
}

/// Calls a method of a number or a string. Only the methods that are useful for computing a shard's
/// name are supported.
fn call_method(value: Value, name: &str, arguments: &[Value]) -> Result<Value, EvaluationError> {
    let Value::Key(key) = &value else {
        return Err(EvaluationError::NoMethods {
            receiver: value,
            name: name.to_owned(),
        });
    };

    let unsupported_error = || EvaluationError::UnsupportedMethod {
        receiver: key.clone(),
        name: name.to_owned(),
        argument_count: arguments.len(),
    };

    match (name, arguments) {
        ("toString", []) => Ok(Value::Key(Key::Text(key.to_string()))),
        ("hashCode", []) => Ok(Value::Key(Key::Int(key.java_hash_code()))),
        ("intValue" | "longValue", []) if numeric_rank(key).is_none() => Err(unsupported_error()),
        ("intValue" | "toInteger", []) => convert_to_type(value, "int"),
        ("longValue" | "toLong", []) => convert_to_type(value, "long"),
        ("toBigInteger", []) => convert_to_type(value, "BigInteger"),
        ("mod", [other]) => apply_binary_operator("%", value, other.clone()),
        ("abs", []) => call_static_method("Math", "abs", vec![value]),
        ("intdiv", [Value::Key(divisor)]) => divide_integers(key, divisor)
            .map(Value::Key)
            .ok_or_else(unsupported_error),
        _ => match key {
            Key::Text(receiver) => call_string_method(receiver, name, arguments)
                .map(Value::Key)
                .ok_or_else(unsupported_error),
            _ => Err(unsupported_error()),
        },
    }
}

/// Implements `intdiv`. Returns `None` unless both operands are integers and the division is
/// defined.
fn divide_integers(dividend: &Key, divisor: &Key) -> Option<Key> {
    let rank = numeric_rank(dividend)?.max(numeric_rank(divisor)?);
    if rank > NumericRank::Big {
        return None;
    }
    let quotient = to_integer(dividend).checked_div(to_integer(divisor))?;
    Some(wrap_integer(quotient, rank))
}

/// Calls a method of `java.lang.String`. Returns `None` for an unknown method or invalid arguments.
fn call_string_method(receiver: &str, name: &str, arguments: &[Value]) -> Option<Key> {
    let number_argument = |index: usize| match arguments.get(index) {
        Some(Value::Key(key)) => key.long_value().and_then(|item| usize::try_from(item).ok()),
        _ => None,
    };
    // Java measures lengths and offsets in UTF-16 code units.
    let units: Vec<u16> = receiver.encode_utf16().collect();

    Some(match (name, arguments.len()) {
        ("length" | "size", 0) => Key::Int(units.len() as i32),
        ("toUpperCase", 0) => Key::Text(receiver.to_uppercase()),
        ("toLowerCase", 0) => Key::Text(receiver.to_lowercase()),
        ("trim", 0) => Key::Text(receiver.trim().to_owned()),
        ("substring", 1 | 2) => {
            let from = number_argument(0)?;
            let to = if arguments.len() == 2 {
                number_argument(1)?
            } else {
                units.len()
            };
            Key::Text(String::from_utf16_lossy(units.get(from..to)?))
        }
        ("padLeft", 1 | 2) => {
            let length = number_argument(0).filter(|&length| length < 100)?;
            let filler = arguments.get(1).map_or(" ".to_owned(), ToString::to_string);
            let missing = length.saturating_sub(units.len());
            Key::Text(format!("{}{receiver}", filler.repeat(missing)))
        }
        _ => return None,
    })
}
