//! Java values in their tagged JSON form.
//!
//! A tagged value is an object with one key that starts with `$`, such as `{"$decimal": "1.50"}` or
//! `{"$date": 1600000000123}`. The tag preserves the Java type from one participant call to the
//! next. A map with non-string keys is `{"$map": [[key, value], ..]}`. An object stores its class
//! in `$class`.

use std::borrow::Cow;
use std::fmt;

use serde_json::Value;

use super::arithmetic::{compare_values, values_equal};
use super::eval::{EvalError, EvalResult, list_index, take_part, type_name};
use super::node::Method;

/// Returns the tag of a tagged value, without the `$`, and its content.
fn split_tag(value: &Value) -> Option<(&str, &Value)> {
    let Value::Object(map) = value else {
        return None;
    };
    let (key, inner) = map.iter().next()?;
    let name = key.strip_prefix('$').filter(|name| *name != "class")?;
    // A `$class` key is also present if several classes share one tag.
    let is_alone = map.len() == 1 || map.len() == 2 && map.contains_key("$class");
    is_alone.then_some((name, inner))
}

/// Returns whether a value is an instance of a Java class, which has fields instead of map entries.
pub(super) fn is_object(value: &Value) -> bool {
    value.get("$class").is_some_and(Value::is_string) && split_tag(value).is_none()
}

/// Returns whether a JSON object has neither a tag nor a class, and is therefore a plain map.
pub(super) fn is_plain_map(value: &Value) -> bool {
    value.get("$class").is_none() && split_tag(value).is_none()
}

/// Returns the cost of a lookup in a value. Tagged maps and strings are scanned linearly.
pub(super) fn lookup_cost(value: &Value) -> usize {
    match value {
        Value::String(text) => 1 + text.len() / 64,
        value => 1 + tagged_map_entries(value).map_or(0, Vec::len),
    }
}

/// Returns the entries of a tagged `$map`.
pub(super) fn tagged_map_entries(value: &Value) -> Option<&Vec<Value>> {
    match split_tag(value)? {
        ("map", Value::Array(pairs)) => Some(pairs),
        _ => None,
    }
}

/// Content of a tagged numeric value.
pub(super) enum JavaNumber<'a> {
    Number(&'a Value),
    Decimal(Decimal),
    Whole(i128),
}

pub(super) fn tagged_number(value: &Value) -> Option<JavaNumber<'_>> {
    match split_tag(value)? {
        ("long" | "int" | "short" | "byte" | "double" | "float", inner) => {
            inner.is_number().then_some(JavaNumber::Number(inner))
        }
        ("decimal", Value::String(text)) => Decimal::parse(text).map(JavaNumber::Decimal),
        ("decimal", Value::Number(number)) => {
            Decimal::parse(&number.to_string()).map(JavaNumber::Decimal)
        }
        ("integer", Value::String(text)) => text.parse().ok().map(JavaNumber::Whole),
        _ => None,
    }
}

fn date_ms(value: &Value) -> Option<i64> {
    match split_tag(value)? {
        ("date", inner) => inner.as_i64(),
        _ => None,
    }
}

/// Returns the name of an enum constant, which is encoded as an object with only a class and a
/// `name`.
fn enum_constant_name(value: &Value) -> Option<&str> {
    match value {
        Value::Object(map) if map.len() == 2 && map.contains_key("$class") => {
            map.get("name")?.as_str()
        }
        _ => None,
    }
}

/// Returns the equivalent of Java's `toString` for values that have a string form.
pub(super) fn to_java_string(value: &Value) -> Option<Cow<'_, str>> {
    if let Value::String(text) = value {
        return Some(Cow::Borrowed(text));
    }

    if let Some(name) = enum_constant_name(value) {
        return Some(Cow::Borrowed(name));
    }

    match split_tag(value)? {
        ("map" | "bytes" | "cycle", _) => None,
        ("date", inner) => Some(Cow::Owned(format_instant(inner.as_i64()?))),
        ("enum", Value::String(text)) => {
            Some(Cow::Borrowed(text.rsplit('.').next().unwrap_or_default()))
        }
        (_, Value::String(text)) => Some(Cow::Borrowed(text)),
        (_, Value::Number(number)) => Some(Cow::Owned(number.to_string())),
        _ => None,
    }
}

/// Formats Unix milliseconds as `2020-09-13T12:26:40.123Z`. It uses UTC, so all nodes agree.
fn format_instant(ms: i64) -> String {
    let date_time = diwan_wire_calendar::DateTime::from_unix_ms(ms);
    format!("{}T{}Z", date_time.date, date_time.time())
}

/// Tags whose string form sorts in chronological order.
const CHRONOLOGICAL_TAGS: &[&str] = &[
    "localDate",
    "localDateTime",
    "localTime",
    "instant",
    "year",
    "yearMonth",
];

/// Compares two non-numeric values. Returns `None` if they have no order.
pub(super) fn compare_tagged(left: &Value, right: &Value) -> Option<std::cmp::Ordering> {
    if let (Some(left), Some(right)) = (date_ms(left), date_ms(right)) {
        return Some(left.cmp(&right));
    }

    match (split_tag(left)?, split_tag(right)?) {
        ((left_tag, Value::String(left)), (right_tag, Value::String(right)))
            if left_tag == right_tag
                && (CHRONOLOGICAL_TAGS.contains(&left_tag) || left == right) =>
        {
            // Strip the trailing `Z`, so that a time with fractional seconds sorts after one
            // without.
            Some(left.trim_end_matches('Z').cmp(right.trim_end_matches('Z')))
        }
        _ => None,
    }
}

/// Reads a property or getter of a value.
pub(super) fn read_property<'a>(target: Cow<'a, Value>, name: &str) -> EvalResult<'a> {
    if target.is_null() {
        return Err(EvalError::OfNull("a property access"));
    }

    if let Some(ms) = date_ms(&target)
        && name == "time"
    {
        return Ok(Cow::Owned(ms.into()));
    }

    let missing = || EvalError::NoProperty(name.into());
    // A property of a map is one of its entries.
    if tagged_map_entries(&target).is_some() {
        let key = Value::from(name);
        let has_entry =
            tagged_map_entries(&target).is_some_and(|pairs| find_map_entry(pairs, &key).is_some());
        return if has_entry {
            Ok(take_part(target, |target| {
                find_map_entry(tagged_map_entries(target)?, &key)
            }))
        } else {
            Err(missing())
        };
    }

    let size = match &*target {
        Value::Array(list) => Some(list.len()),
        _ => None,
    };
    match (size, name) {
        (Some(size), "empty") => return Ok(Cow::Owned((size == 0).into())),
        (Some(size), "length") => return Ok(Cow::Owned(size.into())),
        _ => {}
    }

    let has_field = |name: &str| matches!(&*target, Value::Object(map) if map.contains_key(name));
    if has_field(name) && split_tag(&target).is_none() {
        return Ok(take_part(target, |target| target.get(name)));
    }

    // The field behind `isPaid()` may itself be named `isPaid`.
    let mut letters = name.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    let boolean_field = format!("is{}{}", first.unwrap_or_default(), letters.as_str());
    if is_object(&target) && has_field(&boolean_field) {
        Ok(take_part(target, |target| target.get(&boolean_field)))
    } else {
        Err(missing())
    }
}

fn find_map_entry<'a>(pairs: &'a [Value], key: &Value) -> Option<&'a Value> {
    let has_key = |pair: &&Value| {
        pair.get(0)
            .is_some_and(|candidate| values_equal(candidate, key, true))
    };
    pairs.iter().find(has_key)?.get(1)
}

/// Evaluates an index operation. A missing map key yields null, and a missing object field is an
/// error.
pub(super) fn index_value<'a>(target: Cow<'a, Value>, index: &Value) -> EvalResult<'a> {
    if tagged_map_entries(&target).is_some() {
        return Ok(take_part(target, |target| {
            find_map_entry(tagged_map_entries(target)?, index)
        }));
    }

    match (&*target, index) {
        (Value::Null, _) => Err(EvalError::OfNull("an index")),
        (Value::Object(_), Value::String(name)) if is_object(&target) => {
            read_property(target, name)
        }
        (Value::Object(_), _) if is_object(&target) || split_tag(&target).is_some() => {
            Err(EvalError::Type("this index", "an object"))
        }
        (Value::Object(_), Value::String(key)) => Ok(take_part(target, |target| target.get(key))),
        (Value::Object(_), Value::Null) => Ok(Cow::Owned(Value::Null)),
        (Value::Object(_), key) => {
            let key = to_java_string(key).ok_or(EvalError::Type("a map index", type_name(key)))?;
            Ok(take_part(target, |target| target.get(&*key)))
        }
        (Value::Array(list), Value::Number(position)) => {
            let position = list_index(list, position)?;
            Ok(take_part(target, |target| target.get(position)))
        }
        (other, _) => Err(EvalError::Type("this index", type_name(other))),
    }
}

/// Calls a method on a Java value. Returns `None` if the plain JSON implementation applies.
pub(super) fn call_java_method<'a>(
    target: &Cow<'a, Value>,
    method: Method,
    arguments: &[Cow<'_, Value>],
) -> Option<EvalResult<'a>> {
    let null = Cow::Borrowed(&Value::Null);
    let argument = arguments.first().unwrap_or(&null);
    let return_value = |value: Value| Some(Ok(Cow::Owned(value)));
    let type_error = || Some(Err(EvalError::Type("this method", type_name(target))));

    if let Some(pairs) = tagged_map_entries(target) {
        return match method {
            Method::Size => return_value(pairs.len().into()),
            Method::IsEmpty => return_value(pairs.is_empty().into()),
            Method::ContainsKey => return_value(find_map_entry(pairs, argument).is_some().into()),
            Method::Get => Some(index_value(target.clone(), argument)),
            Method::Equals => None,
            _ => type_error(),
        };
    }

    // `before` and `after` test the result of a comparison.
    let compare_with = |holds: fn(std::cmp::Ordering) -> bool| {
        if argument.is_null() {
            return Some(Err(EvalError::OfNull("a comparison")));
        }
        Some(
            compare_values(target, argument, true)
                .map(|ordering| Cow::Owned(holds(ordering).into())),
        )
    };

    match method {
        Method::CompareTo if argument.is_null() => Some(Err(EvalError::OfNull("a comparison"))),
        // An `Ordering` converts to -1, 0 or 1, like the result of Java's `compareTo`.
        Method::CompareTo => Some(
            compare_values(target, argument, true)
                .map(|ordering| Cow::Owned((ordering as i8).into())),
        ),
        Method::Before => compare_with(std::cmp::Ordering::is_lt),
        Method::After => compare_with(std::cmp::Ordering::is_gt),
        Method::ToString => return_value(super::arithmetic::to_concat_string(target, true).into()),
        Method::Name => match enum_constant_name(target) {
            Some(name) => return_value(name.into()),
            None => type_error(),
        },
        Method::IntValue | Method::LongValue | Method::DoubleValue | Method::Signum => {
            Some(super::arithmetic::convert_number(target, method))
        }
        // On an object these are getters or record accessors.
        Method::Size | Method::IsEmpty | Method::Length if is_object(target) => {
            let name = match method {
                Method::Size => "size",
                Method::IsEmpty => "empty",
                _ => "length",
            };
            Some(read_property(target.clone(), name))
        }
        Method::Get | Method::ContainsKey if is_object(target) => type_error(),
        Method::Get => Some(index_value(target.clone(), argument)),
        Method::Trim
        | Method::ToUpperCase
        | Method::ToLowerCase
        | Method::Substring
        | Method::IndexOf
        | Method::EqualsIgnoreCase => match &**target {
            Value::String(text) => Some(call_string_method(text, method, arguments)),
            _ => type_error(),
        },
        _ => None,
    }
}

/// Calls a string method. As in Java, indexes count UTF-16 code units.
fn call_string_method<'a>(
    text: &str,
    method: Method,
    arguments: &[Cow<'_, Value>],
) -> EvalResult<'a> {
    let argument = arguments
        .first()
        .map_or(&Value::Null, |argument| &**argument);
    let result: Value = match (method, argument) {
        (Method::Trim, _) => text.trim_matches(|c: char| c <= ' ').into(),
        (Method::ToUpperCase, _) => text.to_uppercase().into(),
        (Method::ToLowerCase, _) => text.to_lowercase().into(),
        (Method::EqualsIgnoreCase, Value::String(other)) => {
            (text.to_lowercase() == other.to_lowercase()).into()
        }
        (Method::EqualsIgnoreCase, _) => false.into(),
        (Method::IndexOf, Value::String(part)) => match text.find(part.as_str()) {
            Some(position) => text[..position].encode_utf16().count().into(),
            None => (-1).into(),
        },
        (Method::Substring, from) => {
            let units: Vec<u16> = text.encode_utf16().collect();
            let checked_index = |value: &Value| {
                let position = value
                    .as_i64()
                    .ok_or(EvalError::Type("this method", type_name(value)))?;
                let fits = usize::try_from(position)
                    .ok()
                    .filter(|position| *position <= units.len());
                fits.ok_or(EvalError::Beyond(position, units.len()))
            };

            let from = checked_index(from)?;
            let to = arguments
                .get(1)
                .map_or(Ok(units.len()), |to| checked_index(to))?;
            let part = units
                .get(from..to)
                .ok_or(EvalError::Beyond(to as i64, units.len()))?;
            String::from_utf16_lossy(part).into()
        }
        (_, other) => return Err(EvalError::Type("this method", type_name(other))),
    };
    Ok(Cow::Owned(result))
}

/// A decimal number with a scale, like Java's `BigDecimal`, for exact arithmetic on money.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decimal {
    digits: i128,
    scale: u32,
}

/// Maximum scale. An `i128` holds only 38 full decimal digits.
const SCALE_MAX: u32 = 38;

impl Decimal {
    /// Parses a decimal such as `-12.50` or `1E+3`.
    pub fn parse(text: &str) -> Option<Self> {
        let (number, exponent) = match text.split_once(['e', 'E']) {
            Some((number, exponent)) => (number, exponent.parse::<i32>().ok()?),
            None => (text, 0),
        };

        let (whole, part) = number.split_once('.').unwrap_or((number, ""));
        let has_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if !has_digits(part) || whole.len() + part.len() > 200 {
            return None;
        }

        let digits: i128 = format!("{whole}{part}").parse().ok()?;
        let scale = i32::try_from(part.len()).ok()?.checked_sub(exponent)?;
        if digits == 0 && scale < 0 {
            return Some(Self { digits, scale: 0 });
        }

        match u32::try_from(scale) {
            Ok(scale) => (scale <= SCALE_MAX).then_some(Self { digits, scale }),
            Err(_) => {
                let factor = 10_i128.checked_pow(scale.unsigned_abs())?;
                let digits = digits.checked_mul(factor)?;
                Some(Self { digits, scale: 0 })
            }
        }
    }

    pub fn from_integer(digits: i128) -> Self {
        Self { digits, scale: 0 }
    }

    /// Converts a double through its decimal string, as Java does.
    pub fn from_f64(number: f64) -> Option<Self> {
        Self::parse(&format!("{number}"))
    }

    pub fn to_f64(self) -> f64 {
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// Returns the integer part.
    pub fn truncated(self) -> i128 {
        self.digits / 10_i128.pow(self.scale)
    }

    pub fn signum(self) -> i64 {
        self.digits.signum() as i64
    }

    fn digits_at_scale(self, scale: u32) -> Option<i128> {
        self.digits
            .checked_mul(10_i128.checked_pow(scale.checked_sub(self.scale)?)?)
    }

    /// Returns the unscaled digits of both numbers at a common scale, and that scale.
    fn align_scales(self, other: Self) -> Option<(i128, i128, u32)> {
        let scale = self.scale.max(other.scale);
        Some((
            self.digits_at_scale(scale)?,
            other.digits_at_scale(scale)?,
            scale,
        ))
    }

    pub fn compare(self, other: Self) -> Option<std::cmp::Ordering> {
        let (left, other, _) = self.align_scales(other)?;
        Some(left.cmp(&other))
    }

    pub fn plus(self, other: Self) -> Option<Self> {
        let (left, other, scale) = self.align_scales(other)?;
        let digits = left.checked_add(other)?;
        Some(Self { digits, scale })
    }

    pub fn minus(self, other: Self) -> Option<Self> {
        let digits = other.digits.checked_neg()?;
        self.plus(Self { digits, ..other })
    }

    pub fn negated<'a>(self) -> EvalResult<'a> {
        let negated = Self::from_integer(0)
            .minus(self)
            .ok_or(EvalError::TooLarge)?;
        Ok(Cow::Owned(negated.to_value()))
    }

    pub fn times(self, other: Self) -> Option<Self> {
        let digits = self.digits.checked_mul(other.digits)?;
        let scale = self.scale + other.scale;
        (scale <= SCALE_MAX).then_some(Self { digits, scale })
    }

    /// Divides as Spring does (`OpDivide.java`): the result has the larger scale of the operands
    /// and is rounded half to even.
    pub fn divided(self, by: Self) -> Option<Self> {
        let scale = self.scale.max(by.scale);
        let left = self
            .digits_at_scale(scale)?
            .checked_mul(10_i128.checked_pow(scale)?)?;
        let by = by.digits_at_scale(scale)?;
        let quotient = left.checked_div(by)?;
        let rest = left.checked_rem(by)?;

        let twice = rest.unsigned_abs().checked_mul(2)?;
        let is_up = match twice.cmp(&by.unsigned_abs()) {
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => quotient % 2 != 0,
            std::cmp::Ordering::Greater => true,
        };

        let sign = if (left < 0) == (by < 0) { 1 } else { -1 };
        let digits = quotient + if is_up { sign } else { 0 };
        Some(Self { digits, scale })
    }

    pub fn remainder(self, by: Self) -> Option<Self> {
        let (left, by, scale) = self.align_scales(by)?;
        let digits = left.checked_rem(by)?;
        Some(Self { digits, scale })
    }

    pub fn is_zero(self) -> bool {
        self.digits == 0
    }

    pub fn to_value(self) -> Value {
        serde_json::json!({ "$decimal": self.to_string() })
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.scale == 0 {
            return write!(f, "{}", self.digits);
        }
        let sign = if self.digits < 0 { "-" } else { "" };
        let scale = self.scale as usize;
        let digits = format!("{:0>1$}", self.digits.unsigned_abs(), scale + 1);
        let (whole, part) = digits.split_at(digits.len() - scale);
        write!(f, "{sign}{whole}.{part}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_arithmetic_is_exact() {
        let decimal = |text: &str| Decimal::parse(text).unwrap();

        for (text, expected) in [
            ("199.90", "199.90"),
            ("-0.05", "-0.05"),
            ("1E+3", "1000"),
            ("1.5e-3", "0.0015"),
            ("0E+9", "0"),
        ] {
            assert_eq!(decimal(text).to_string(), expected);
        }

        // A quotient keeps the dividend's scale, and a comparison ignores the scale.
        assert_eq!(decimal("0.10").plus(decimal("0.2")), Some(decimal("0.30")));
        assert_eq!(
            decimal("10.00").divided(decimal("3")),
            Some(decimal("3.33"))
        );
        assert_eq!(
            decimal("-0.05").divided(decimal("2")),
            Some(decimal("-0.02"))
        );
        assert_eq!(
            decimal("1.00").compare(decimal("1")),
            Some(std::cmp::Ordering::Equal)
        );

        // Malformed numbers are rejected. Only `1.` may also be read as 1.
        for text in ["", "1.", "x", "1e99999999", "1.-5", "--1"] {
            assert!(
                Decimal::parse(text).is_none_or(|parsed| text == "1." && parsed == decimal("1")),
                "{text}"
            );
        }

        assert_eq!(
            format_instant(1_600_000_000_123),
            "2020-09-13T12:26:40.123Z"
        );
        assert_eq!(format_instant(-1), "1969-12-31T23:59:59.999Z");
    }
}
