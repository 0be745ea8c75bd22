//! Evaluation of expressions with Groovy's semantics: division yields a decimal, and a remainder
//! has the dividend's sign.

use std::cmp::Ordering;
use std::fmt;

use super::parse::Expression;
use super::{NAMES_MAX, Value};
use crate::key::{Key, whole};

/// Scale of a quotient that has no exact decimal representation.
const QUOTIENT_SCALE: u32 = 10;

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
    pub(super) fn evaluate(&self, variables: &[(&str, &Key)]) -> Result<Value, String> {
        match self {
            Self::Constant(value) => Ok(value.clone()),
            Self::Variable(name) => {
                let found = variables
                    .iter()
                    .find(|(key, _)| key.eq_ignore_ascii_case(name));
                match found {
                    Some((_, key)) => Ok(Value::Key((*key).clone())),
                    None => Err(format!("{name} has no value")),
                }
            }
            Self::List(items) => {
                let items: Result<_, _> = items.iter().map(|it| it.evaluate(variables)).collect();
                Ok(Value::List(items?))
            }
            Self::Unary('!', value) => Ok(Value::Bool(!is_true(&value.evaluate(variables)?))),
            Self::Unary(_, value) => {
                let zero = Value::Key(Key::Int(0));
                calculate("-", zero, value.evaluate(variables)?)
            }
            Self::Binary("&&", left, right) => Ok(Value::Bool(
                is_true(&left.evaluate(variables)?) && is_true(&right.evaluate(variables)?),
            )),
            Self::Binary("||", left, right) => Ok(Value::Bool(
                is_true(&left.evaluate(variables)?) || is_true(&right.evaluate(variables)?),
            )),
            Self::Binary(operator, left, right) => calculate(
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
                let Value::List(items) = list.evaluate(variables)? else {
                    return Err("collect needs a list or a range".to_owned());
                };
                let mut results = Vec::with_capacity(items.len());
                for item in &items {
                    let Value::Key(key) = item else {
                        return Err(format!("collect cannot be applied to {item}"));
                    };
                    // A closure that contained another one could run for a very long time.
                    if variables.iter().any(|(outer, _)| outer.is_empty()) {
                        return Err("collect cannot be nested".to_owned());
                    }
                    let inner = [&[(&**name, key), ("", key)], variables].concat();
                    match body.evaluate(&inner)? {
                        Value::List(_) => {
                            return Err(
                                "the closure of collect must return a single value".to_owned()
                            );
                        }
                        result => results.push(result),
                    }
                }
                Ok(Value::List(results))
            }
            Self::As(value, kind) => convert(value.evaluate(variables)?, kind),
            Self::Call(value, name, arguments) => {
                let arguments: Result<Vec<Value>, _> =
                    arguments.iter().map(|it| it.evaluate(variables)).collect();
                let arguments = arguments?;
                match &**value {
                    Self::Variable(class) if class.starts_with(char::is_uppercase) => {
                        call_class(class, name, arguments)
                    }
                    value => call(value.evaluate(variables)?, name, &arguments),
                }
            }
        }
    }
}

fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Key(Key::Text(text)) => !text.is_empty(),
        Value::Key(key) => key.long() != Some(0),
        Value::List(items) => !items.is_empty(),
    }
}

/// Ranks numeric types from narrowest to widest. An operation has the type of its wider operand.
fn width(key: &Key) -> Option<u8> {
    match key {
        Key::Int(_) => Some(0),
        Key::Long(_) => Some(1),
        Key::Big(_) => Some(2),
        Key::Decimal(..) => Some(3),
        Key::Double(_) => Some(4),
        Key::Text(_) | Key::Time(_) => None,
    }
}

fn integer(key: &Key) -> i128 {
    match key {
        Key::Big(value) => *value,
        Key::Decimal(digits, scale) => whole(*digits, *scale),
        key => i128::from(key.long().unwrap_or_default()),
    }
}

fn double(key: &Key) -> f64 {
    match key {
        Key::Double(value) => *value,
        Key::Decimal(digits, scale) => *digits as f64 / 10f64.powi(*scale as i32),
        key => integer(key) as f64,
    }
}

/// Returns the unscaled values of both operands at the larger scale, and that scale.
fn aligned(left: &Key, right: &Key) -> Option<(i128, i128, u32)> {
    let parts = |key: &Key| match key {
        Key::Decimal(digits, scale) => (*digits, *scale),
        key => (integer(key), 0),
    };
    let ((left, left_scale), (right, right_scale)) = (parts(left), parts(right));
    let scale = left_scale.max(right_scale);
    let raise = |digits: i128, from: u32| digits.checked_mul(10i128.checked_pow(scale - from)?);
    Some((raise(left, left_scale)?, raise(right, right_scale)?, scale))
}

fn calculate(operator: &str, left: Value, right: Value) -> Result<Value, String> {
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
                _ => Err(format!("cannot evaluate {left} {operator} {right}")),
            };
        }
    };
    let nothing = || format!("cannot evaluate {left} {operator} {right}");
    match operator {
        "==" | "!=" | "<" | "<=" | ">" | ">=" => {
            let order = compare(&left, &right)?;
            return Ok(Value::Bool(match operator {
                "==" => order.is_eq(),
                "!=" => order.is_ne(),
                "<" => order.is_lt(),
                "<=" => order.is_le(),
                ">" => order.is_gt(),
                _ => order.is_ge(),
            }));
        }
        "&" | "|" | "^" | "<<" | ">>" | ">>>" => {
            return bits(operator, &left, &right)
                .map(Value::Key)
                .ok_or_else(nothing);
        }
        ".." | "..<" => return range(&left, &right, operator == "..<"),
        "+" if width(&left).is_none() || width(&right).is_none() => {
            return Ok(Value::Key(Key::Text(format!("{left}{right}"))));
        }
        _ => {}
    }
    let wider = width(&left)
        .zip(width(&right))
        .map(|(left, right)| left.max(right))
        .ok_or_else(nothing)?;
    let value = match (operator, wider) {
        (_, 4) => {
            let (left, right) = (double(&left), double(&right));
            Some(Key::Double(match operator {
                "+" => left + right,
                "-" => left - right,
                "*" => left * right,
                "/" => left / right,
                "%" => left % right,
                _ => left.powf(right),
            }))
        }
        ("/", _) => divide(&left, &right),
        (_, 3) => decimal(operator, &left, &right),
        _ => {
            let (left, right) = (integer(&left), integer(&right));
            let value = match operator {
                "+" => left.checked_add(right),
                "-" => left.checked_sub(right),
                "*" => left.checked_mul(right),
                "%" => left.checked_rem(right),
                _ => u32::try_from(right)
                    .ok()
                    .and_then(|right| left.checked_pow(right)),
            };
            // Exponentiation widens its result. All other operations overflow as in Java.
            value.map(|value| match (operator, wider) {
                ("**", _) => Key::integer(value),
                (_, 0) => Key::Int(value as i32),
                (_, 1) => Key::Long(value as i64),
                _ => Key::Big(value),
            })
        }
    };
    value.map(Value::Key).ok_or_else(nothing)
}

/// Applies a bitwise operator. A shift has the type of its left operand, and uses only the low bits
/// of its distance.
fn bits(operator: &str, left: &Key, right: &Key) -> Option<Key> {
    let (own, other) = (
        width(left).filter(|it| *it < 2)?,
        width(right).filter(|it| *it < 2)?,
    );
    let (value, operand) = (left.long()?, right.long()?);
    let is_long = own == 1 || other == 1 && !operator.starts_with(['<', '>']);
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

fn decimal(operator: &str, left: &Key, right: &Key) -> Option<Key> {
    if operator == "*" {
        let scale = |key: &Key| match key {
            Key::Decimal(_, scale) => *scale,
            _ => 0,
        };
        let digits = |key: &Key| match key {
            Key::Decimal(digits, _) => *digits,
            key => integer(key),
        };
        let product = digits(left).checked_mul(digits(right))?;
        return Some(Key::Decimal(product, scale(left) + scale(right)));
    }
    let (left, right, scale) = aligned(left, right)?;
    let digits = match operator {
        "+" => left.checked_add(right)?,
        "-" => left.checked_sub(right)?,
        "%" => left.checked_rem(right)?,
        _ => return None,
    };
    Some(Key::Decimal(digits, scale))
}

/// Returns the exact quotient if it has at most 10 decimals, and otherwise rounds to 10.
fn divide(left: &Key, right: &Key) -> Option<Key> {
    let (left, right, _) = aligned(left, right)?;
    for scale in 0..=QUOTIENT_SCALE {
        let digits = left.checked_mul(10i128.pow(scale))?;
        if digits.checked_rem(right)? == 0 {
            return Some(Key::Decimal(digits / right, scale));
        }
    }
    let digits = left.checked_mul(10i128.pow(QUOTIENT_SCALE))?;
    let (quotient, rest) = (digits / right, digits % right);
    let is_up = rest.unsigned_abs() * 2 >= right.unsigned_abs();
    let sign = if (left < 0) == (right < 0) { 1 } else { -1 };
    Some(Key::Decimal(
        quotient + i128::from(is_up) * sign,
        QUOTIENT_SCALE,
    ))
}

/// Compares two values. A one-character string is compared with a number by its character code.
fn compare(left: &Key, right: &Key) -> Result<Ordering, String> {
    let letter = |key: &Key| match key {
        Key::Text(text) if text.chars().count() == 1 => {
            text.chars().next().map(|letter| Key::Int(letter as i32))
        }
        _ => None,
    };
    let nothing = || format!("{left} and {right} cannot be compared");
    match (left, right) {
        (Key::Text(left), Key::Text(right)) => return Ok(left.cmp(right)),
        (Key::Time(left), Key::Time(right)) => return Ok(left.cmp(right)),
        (Key::Text(_), _) => return compare(&letter(left).ok_or_else(nothing)?, right),
        (_, Key::Text(_)) => return compare(left, &letter(right).ok_or_else(nothing)?),
        _ => {}
    }
    if width(left) == Some(4) || width(right) == Some(4) {
        return double(left).partial_cmp(&double(right)).ok_or_else(nothing);
    }
    let (left, right, _) = aligned(left, right).ok_or_else(nothing)?;
    Ok(left.cmp(&right))
}

fn range(left: &Key, right: &Key, is_open: bool) -> Result<Value, String> {
    if width(left).is_none() || width(right).is_none() {
        return Err(format!("{left}..{right}: range bounds must be numbers"));
    }
    let (from, to) = (integer(left), integer(right));
    if to.saturating_sub(from).unsigned_abs() > NAMES_MAX as u128 {
        return Err(format!("the range {left}..{right} is too long"));
    }
    let item = |value| Value::Key(Key::integer(value));
    let mut items: Vec<Value> = if from <= to {
        (from..=to).map(item).collect()
    } else {
        (to..=from).rev().map(item).collect()
    };
    if is_open {
        items.pop();
    }
    Ok(Value::List(items))
}

fn convert(value: Value, kind: &str) -> Result<Value, String> {
    let Value::Key(key) = &value else {
        return Err(format!("cannot convert {value} to {kind}"));
    };
    let number = match key {
        Key::Text(text) => Key::integer(
            text.trim()
                .parse()
                .map_err(|_| format!("cannot convert '{text}' to {kind}"))?,
        ),
        Key::Time(_) if kind != "String" => return Err(format!("cannot convert {key} to {kind}")),
        key => key.clone(),
    };
    Ok(Value::Key(match kind {
        "int" | "Integer" => Key::Int(integer(&number) as i32),
        "long" | "Long" => Key::Long(integer(&number) as i64),
        "BigInteger" => Key::Big(integer(&number)),
        "double" | "Double" => Key::Double(double(&number)),
        "String" => Key::Text(key.to_string()),
        _ => return Err(format!("unsupported type {kind}")),
    }))
}

fn call_class(class: &str, name: &str, mut arguments: Vec<Value>) -> Result<Value, String> {
    let unknown = || format!("unsupported method {class}.{name}");
    if (class, name) == ("String", "format") {
        return format_text(&arguments);
    }
    let second = (arguments.len() == 2).then(|| arguments.pop()).flatten();
    let (Some(first), true) = (arguments.pop(), arguments.is_empty()) else {
        return Err(unknown());
    };
    match (class, name, second) {
        ("Math", "abs", None) => match first {
            Value::Key(Key::Int(value)) => Ok(Value::Key(Key::Int(value.wrapping_abs()))),
            Value::Key(Key::Long(value)) => Ok(Value::Key(Key::Long(value.wrapping_abs()))),
            Value::Key(Key::Double(value)) => Ok(Value::Key(Key::Double(value.abs()))),
            _ => Err(unknown()),
        },
        ("Math", "floorMod", Some(second)) => {
            let rest = calculate("%", first, second.clone())?;
            let sum = calculate("+", rest, second.clone())?;
            calculate("%", sum, second)
        }
        ("Math", "max" | "min", Some(second)) => {
            let is_less = calculate("<", first.clone(), second.clone())? == Value::Bool(true);
            Ok(if is_less == (name == "min") {
                first
            } else {
                second
            })
        }
        ("Long", "parseLong" | "valueOf", None) => convert(first, "Long"),
        ("Integer", "parseInt" | "valueOf", None) => convert(first, "Integer"),
        ("String", "valueOf", None) => convert(first, "String"),
        _ => Err(unknown()),
    }
}

/// Implements `String.format` for `%d`, `%s` and zero-padded forms such as `%02d`.
fn format_text(arguments: &[Value]) -> Result<Value, String> {
    let Some((Value::Key(Key::Text(pattern)), values)) = arguments.split_first() else {
        return Err("String.format needs a format string".to_owned());
    };
    let unknown = || format!("unsupported format string '{pattern}'");
    let mut text = String::new();
    let mut values = values.iter();
    let mut parts = pattern.split('%');
    text.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let end = part.find(['d', 's']).ok_or_else(unknown)?;
        let value = values.next().ok_or_else(unknown)?.to_string();
        let digits = match part[..end].strip_prefix('0') {
            Some(digits) => digits
                .parse::<usize>()
                .ok()
                .filter(|&it| it < 100)
                .ok_or_else(unknown)?,
            None if end == 0 => 0,
            None => return Err(unknown()),
        };
        text.push_str(&format!("{value:0>digits$}{}", &part[end + 1..]));
    }
    Ok(Value::Key(Key::Text(text)))
}

fn call(value: Value, name: &str, arguments: &[Value]) -> Result<Value, String> {
    let Value::Key(key) = &value else {
        return Err(format!("{value} has no method {name}()"));
    };
    let unknown = || {
        format!(
            "{key} has no method {name}() with {} arguments",
            arguments.len()
        )
    };
    let text = |text: String| Ok(Value::Key(Key::Text(text)));
    let number = |at: usize| match arguments.get(at) {
        Some(Value::Key(key)) => key.long().and_then(|it| usize::try_from(it).ok()),
        _ => None,
    };
    match (name, arguments) {
        ("toString", []) => return text(key.to_string()),
        ("hashCode", []) => return Ok(Value::Key(Key::Int(key.hash()))),
        ("intValue" | "longValue", []) if width(key).is_none() => return Err(unknown()),
        ("intValue" | "toInteger", []) => return convert(value, "int"),
        ("longValue" | "toLong", []) => return convert(value, "long"),
        ("toBigInteger", []) => return convert(value, "BigInteger"),
        ("mod", [other]) => return calculate("%", value, other.clone()),
        ("abs", []) => return call_class("Math", "abs", vec![value]),
        ("intdiv", [Value::Key(other)]) => {
            let is_whole = |key: &Key| width(key).is_some_and(|width| width < 3);
            if !is_whole(key) || !is_whole(other) {
                return Err(unknown());
            }
            let quotient = integer(key)
                .checked_div(integer(other))
                .ok_or_else(unknown)?;
            return Ok(Value::Key(match width(key).max(width(other)) {
                Some(0) => Key::Int(quotient as i32),
                Some(1) => Key::Long(quotient as i64),
                _ => Key::Big(quotient),
            }));
        }
        _ => {}
    }
    let Key::Text(own) = key else {
        return Err(unknown());
    };
    let units: Vec<u16> = own.encode_utf16().collect();
    match (name, arguments.len()) {
        ("length" | "size", 0) => Ok(Value::Key(Key::Int(units.len() as i32))),
        ("toUpperCase", 0) => text(own.to_uppercase()),
        ("toLowerCase", 0) => text(own.to_lowercase()),
        ("trim", 0) => text(own.trim().to_owned()),
        ("substring", 1 | 2) => {
            let from = number(0).ok_or_else(unknown)?;
            let to = if arguments.len() == 2 {
                number(1)
            } else {
                Some(units.len())
            };
            let part = to.and_then(|to| units.get(from..to)).ok_or_else(unknown)?;
            text(String::from_utf16_lossy(part))
        }
        ("padLeft", 1 | 2) => {
            let length = number(0).filter(|&it| it < 100).ok_or_else(unknown)?;
            let filler = arguments.get(1).map_or(" ".to_owned(), ToString::to_string);
            let missing = length.saturating_sub(units.len());
            text(format!("{}{own}", filler.repeat(missing)))
        }
        _ => Err(unknown()),
    }
}
