//! Java values in their tagged JSON form.
//!
//! A tagged value is an object with one key that starts with `$`, such as `{"$decimal": "1.50"}` or
//! `{"$date": 1600000000123}`. The tag preserves the Java type from one participant call to the
//! next. A map with non-string keys is `{"$map": [[key, value], ..]}`. An object stores its class
//! in `$class`.

use std::borrow::Cow;
use std::fmt;

use serde_json::Value;

use super::arithmetic::{equal, order};
use super::eval::{EvalError, Result2, kind, place, take};
use super::node::Method;

/// Returns the tag of a tagged value, without the `$`, and its content.
fn marked(value: &Value) -> Option<(&str, &Value)> {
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
    value.get("$class").is_some_and(Value::is_string) && marked(value).is_none()
}

/// Returns whether a JSON object has neither a tag nor a class, and is therefore a plain map.
pub(super) fn is_plain_map(value: &Value) -> bool {
    value.get("$class").is_none() && marked(value).is_none()
}

/// Returns the cost of a lookup in a value. Tagged maps and strings are scanned linearly.
pub(super) fn cost(value: &Value) -> usize {
    match value {
        Value::String(text) => 1 + text.len() / 64,
        value => 1 + pairs(value).map_or(0, Vec::len),
    }
}

/// Returns the entries of a tagged `$map`.
pub(super) fn pairs(value: &Value) -> Option<&Vec<Value>> {
    match marked(value)? {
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

pub(super) fn number(value: &Value) -> Option<JavaNumber<'_>> {
    match marked(value)? {
        ("long" | "int" | "short" | "byte" | "double" | "float", inner) => {
            inner.is_number().then_some(JavaNumber::Number(inner))
        }
        ("decimal", Value::String(text)) => Decimal::read(text).map(JavaNumber::Decimal),
        ("decimal", Value::Number(number)) => {
            Decimal::read(&number.to_string()).map(JavaNumber::Decimal)
        }
        ("integer", Value::String(text)) => text.parse().ok().map(JavaNumber::Whole),
        _ => None,
    }
}

fn date_ms(value: &Value) -> Option<i64> {
    match marked(value)? {
        ("date", inner) => inner.as_i64(),
        _ => None,
    }
}

/// Returns the name of an enum constant, which is encoded as an object with only a class and a
/// `name`.
fn constant(value: &Value) -> Option<&str> {
    match value {
        Value::Object(map) if map.len() == 2 && map.contains_key("$class") => {
            map.get("name")?.as_str()
        }
        _ => None,
    }
}

/// Returns the equivalent of Java's `toString` for values that have a string form.
pub(super) fn text(value: &Value) -> Option<Cow<'_, str>> {
    if let Value::String(text) = value {
        return Some(Cow::Borrowed(text));
    }
    if let Some(name) = constant(value) {
        return Some(Cow::Borrowed(name));
    }
    match marked(value)? {
        ("map" | "bytes" | "cycle", _) => None,
        ("date", inner) => Some(Cow::Owned(instant(inner.as_i64()?))),
        ("enum", Value::String(text)) => {
            Some(Cow::Borrowed(text.rsplit('.').next().unwrap_or_default()))
        }
        (_, Value::String(text)) => Some(Cow::Borrowed(text)),
        (_, Value::Number(number)) => Some(Cow::Owned(number.to_string())),
        _ => None,
    }
}

/// Formats Unix milliseconds as `2020-09-13T12:26:40.123Z`. It uses UTC, so all nodes agree.
fn instant(ms: i64) -> String {
    let at = diwan_calendar::DateTime::from_unix_ms(ms);
    format!("{}T{}Z", at.date, at.time())
}

/// Tags whose string form sorts in chronological order.
const ORDERED: &[&str] = &[
    "localDate",
    "localDateTime",
    "localTime",
    "instant",
    "year",
    "yearMonth",
];

/// Compares two non-numeric values. Returns `None` if they have no order.
pub(super) fn compare(left: &Value, right: &Value) -> Option<std::cmp::Ordering> {
    if let (Some(left), Some(right)) = (date_ms(left), date_ms(right)) {
        return Some(left.cmp(&right));
    }
    match (marked(left)?, marked(right)?) {
        ((of, Value::String(left)), (other, Value::String(right)))
            if of == other && (ORDERED.contains(&of) || left == right) =>
        {
            // Strip the trailing `Z`, so that a time with fractional seconds sorts after one
            // without.
            Some(left.trim_end_matches('Z').cmp(right.trim_end_matches('Z')))
        }
        _ => None,
    }
}

/// Reads a property or getter of a value.
pub(super) fn property<'a>(of: Cow<'a, Value>, name: &str) -> Result2<'a> {
    if of.is_null() {
        return Err(EvalError::OfNull("a property access"));
    }
    if let Some(ms) = date_ms(&of)
        && name == "time"
    {
        return Ok(Cow::Owned(ms.into()));
    }
    let missing = || EvalError::NoProperty(name.into());
    if pairs(&of).is_some() {
        let key = Value::from(name);
        let has = pairs(&of).is_some_and(|pairs| entry(pairs, &key).is_some());
        return if has {
            Ok(take(of, |of| entry(pairs(of)?, &key)))
        } else {
            Err(missing())
        };
    }
    let size = match &*of {
        Value::Array(list) => Some(list.len()),
        _ => None,
    };
    match (size, name) {
        (Some(size), "empty") => return Ok(Cow::Owned((size == 0).into())),
        (Some(size), "length") => return Ok(Cow::Owned(size.into())),
        _ => {}
    }
    let is_it = |name: &str| matches!(&*of, Value::Object(map) if map.contains_key(name));
    if is_it(name) && marked(&of).is_none() {
        return Ok(take(of, |of| of.get(name)));
    }
    // The field behind `isPaid()` may itself be named `isPaid`.
    let mut letters = name.chars();
    let first = letters.next().map(|first| first.to_ascii_uppercase());
    let flag = format!("is{}{}", first.unwrap_or_default(), letters.as_str());
    if is_object(&of) && is_it(&flag) {
        Ok(take(of, |of| of.get(&flag)))
    } else {
        Err(missing())
    }
}

fn entry<'a>(pairs: &'a [Value], key: &Value) -> Option<&'a Value> {
    let is = |pair: &&Value| pair.get(0).is_some_and(|known| equal(known, key, true));
    pairs.iter().find(is)?.get(1)
}

/// Evaluates an index operation. A missing map key yields null, and a missing object field is an
/// error.
pub(super) fn at<'a>(of: Cow<'a, Value>, index: &Value) -> Result2<'a> {
    if pairs(&of).is_some() {
        return Ok(take(of, |of| entry(pairs(of)?, index)));
    }
    match (&*of, index) {
        (Value::Null, _) => Err(EvalError::OfNull("an index")),
        (Value::Object(_), Value::String(name)) if is_object(&of) => property(of, name),
        (Value::Object(_), _) if is_object(&of) || marked(&of).is_some() => {
            Err(EvalError::Type("this index", "an object"))
        }
        (Value::Object(_), Value::String(key)) => Ok(take(of, |of| of.get(key))),
        (Value::Object(_), Value::Null) => Ok(Cow::Owned(Value::Null)),
        (Value::Object(_), key) => {
            let key = text(key).ok_or(EvalError::Type("a map index", kind(key)))?;
            Ok(take(of, |of| of.get(&*key)))
        }
        (Value::Array(list), Value::Number(at)) => {
            let at = place(list, at)?;
            Ok(take(of, |of| of.get(at)))
        }
        (other, _) => Err(EvalError::Type("this index", kind(other))),
    }
}

/// Calls a method on a Java value. Returns `None` if the plain JSON implementation applies.
pub(super) fn call<'a>(
    of: &Cow<'a, Value>,
    method: Method,
    arguments: &[Cow<'_, Value>],
) -> Option<Result2<'a>> {
    let null = Cow::Borrowed(&Value::Null);
    let argument = arguments.first().unwrap_or(&null);
    let answer = |value: Value| Some(Ok(Cow::Owned(value)));
    let wrong = || Some(Err(EvalError::Type("this method", kind(of))));
    if let Some(pairs) = pairs(of) {
        return match method {
            Method::Size => answer(pairs.len().into()),
            Method::IsEmpty => answer(pairs.is_empty().into()),
            Method::ContainsKey => answer(entry(pairs, argument).is_some().into()),
            Method::Get => Some(at(of.clone(), argument)),
            Method::Equals => None,
            _ => wrong(),
        };
    }
    let compared = |holds: fn(std::cmp::Ordering) -> bool| {
        if argument.is_null() {
            return Some(Err(EvalError::OfNull("a comparison")));
        }
        Some(order(of, argument, true).map(|found| Cow::Owned(holds(found).into())))
    };
    match method {
        Method::CompareTo if argument.is_null() => Some(Err(EvalError::OfNull("a comparison"))),
        Method::CompareTo => {
            Some(order(of, argument, true).map(|found| Cow::Owned((found as i8).into())))
        }
        Method::Before => compared(std::cmp::Ordering::is_lt),
        Method::After => compared(std::cmp::Ordering::is_gt),
        Method::ToString => answer(super::arithmetic::plain(of, true).into()),
        Method::Name => match constant(of) {
            Some(name) => answer(name.into()),
            None => wrong(),
        },
        Method::IntValue | Method::LongValue | Method::DoubleValue | Method::Signum => {
            Some(super::arithmetic::converted(of, method))
        }
        // On an object these are getters or record accessors.
        Method::Size | Method::IsEmpty | Method::Length if is_object(of) => {
            let name = match method {
                Method::Size => "size",
                Method::IsEmpty => "empty",
                _ => "length",
            };
            Some(property(of.clone(), name))
        }
        Method::Get | Method::ContainsKey if is_object(of) => wrong(),
        Method::Get => Some(at(of.clone(), argument)),
        Method::Trim
        | Method::ToUpperCase
        | Method::ToLowerCase
        | Method::Substring
        | Method::IndexOf
        | Method::EqualsIgnoreCase => match &**of {
            Value::String(text) => Some(of_text(text, method, arguments)),
            _ => wrong(),
        },
        _ => None,
    }
}

/// Calls a string method. As in Java, indexes count UTF-16 code units.
fn of_text<'a>(text: &str, method: Method, arguments: &[Cow<'_, Value>]) -> Result2<'a> {
    let argument = arguments.first().map_or(&Value::Null, |one| &**one);
    let answer: Value = match (method, argument) {
        (Method::Trim, _) => text.trim_matches(|c: char| c <= ' ').into(),
        (Method::ToUpperCase, _) => text.to_uppercase().into(),
        (Method::ToLowerCase, _) => text.to_lowercase().into(),
        (Method::EqualsIgnoreCase, Value::String(other)) => {
            (text.to_lowercase() == other.to_lowercase()).into()
        }
        (Method::EqualsIgnoreCase, _) => false.into(),
        (Method::IndexOf, Value::String(part)) => match text.find(part.as_str()) {
            Some(at) => text[..at].encode_utf16().count().into(),
            None => (-1).into(),
        },
        (Method::Substring, from) => {
            let units: Vec<u16> = text.encode_utf16().collect();
            let place = |value: &Value| {
                let at = value
                    .as_i64()
                    .ok_or(EvalError::Type("this method", kind(value)))?;
                let fits = usize::try_from(at).ok().filter(|at| *at <= units.len());
                fits.ok_or(EvalError::Beyond(at, units.len()))
            };
            let from = place(from)?;
            let to = arguments.get(1).map_or(Ok(units.len()), |to| place(to))?;
            let part = units
                .get(from..to)
                .ok_or(EvalError::Beyond(to as i64, units.len()))?;
            String::from_utf16_lossy(part).into()
        }
        (_, other) => return Err(EvalError::Type("this method", kind(other))),
    };
    Ok(Cow::Owned(answer))
}

/// A decimal number with a scale, like Java's `BigDecimal`, for exact arithmetic on money.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decimal {
    digits: i128,
    places: u32,
}

/// Maximum scale. An `i128` holds only 38 full decimal digits.
const PLACES_MAX: u32 = 38;

impl Decimal {
    /// Parses a decimal such as `-12.50` or `1E+3`.
    pub fn read(text: &str) -> Option<Self> {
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
        let places = i32::try_from(part.len()).ok()?.checked_sub(exponent)?;
        if digits == 0 && places < 0 {
            return Some(Self { digits, places: 0 });
        }
        match u32::try_from(places) {
            Ok(places) => (places <= PLACES_MAX).then_some(Self { digits, places }),
            Err(_) => {
                let factor = 10_i128.checked_pow(places.unsigned_abs())?;
                let digits = digits.checked_mul(factor)?;
                Some(Self { digits, places: 0 })
            }
        }
    }

    pub fn whole(digits: i128) -> Self {
        Self { digits, places: 0 }
    }

    /// Converts a double through its decimal string, as Java does.
    pub fn of_real(number: f64) -> Option<Self> {
        Self::read(&format!("{number}"))
    }

    pub fn real(self) -> f64 {
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// Returns the integer part.
    pub fn truncated(self) -> i128 {
        self.digits / 10_i128.pow(self.places)
    }

    pub fn signum(self) -> i64 {
        self.digits.signum() as i64
    }

    fn with_places(self, places: u32) -> Option<i128> {
        self.digits
            .checked_mul(10_i128.checked_pow(places.checked_sub(self.places)?)?)
    }

    /// Returns the unscaled digits of both numbers at a common scale, and that scale.
    fn aligned(self, other: Self) -> Option<(i128, i128, u32)> {
        let places = self.places.max(other.places);
        Some((
            self.with_places(places)?,
            other.with_places(places)?,
            places,
        ))
    }

    pub fn compare(self, other: Self) -> Option<std::cmp::Ordering> {
        let (one, other, _) = self.aligned(other)?;
        Some(one.cmp(&other))
    }

    pub fn plus(self, other: Self) -> Option<Self> {
        let (one, other, places) = self.aligned(other)?;
        let digits = one.checked_add(other)?;
        Some(Self { digits, places })
    }

    pub fn minus(self, other: Self) -> Option<Self> {
        let digits = other.digits.checked_neg()?;
        self.plus(Self { digits, ..other })
    }

    pub fn negated<'a>(self) -> Result2<'a> {
        let negated = Self::whole(0).minus(self).ok_or(EvalError::TooLarge)?;
        Ok(Cow::Owned(negated.value()))
    }

    pub fn times(self, other: Self) -> Option<Self> {
        let digits = self.digits.checked_mul(other.digits)?;
        let places = self.places + other.places;
        (places <= PLACES_MAX).then_some(Self { digits, places })
    }

    /// Divides as Spring does (`OpDivide.java`): the result has the larger scale of the operands
    /// and is rounded half to even.
    pub fn divided(self, by: Self) -> Option<Self> {
        let places = self.places.max(by.places);
        let one = self.with_places(places)?;
        let one = one.checked_mul(10_i128.checked_pow(places)?)?;
        let by = by.with_places(places)?;
        let (quotient, rest) = (one.checked_div(by)?, one.checked_rem(by)?);
        let twice = rest.unsigned_abs().checked_mul(2)?;
        let is_up = match twice.cmp(&by.unsigned_abs()) {
            std::cmp::Ordering::Less => false,
            std::cmp::Ordering::Equal => quotient % 2 != 0,
            std::cmp::Ordering::Greater => true,
        };
        let sign = if (one < 0) == (by < 0) { 1 } else { -1 };
        let digits = quotient + if is_up { sign } else { 0 };
        Some(Self { digits, places })
    }

    pub fn rest(self, by: Self) -> Option<Self> {
        let (one, by, places) = self.aligned(by)?;
        let digits = one.checked_rem(by)?;
        Some(Self { digits, places })
    }

    pub fn is_zero(self) -> bool {
        self.digits == 0
    }

    pub fn value(self) -> Value {
        serde_json::json!({ "$decimal": self.to_string() })
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.places == 0 {
            return write!(f, "{}", self.digits);
        }
        let sign = if self.digits < 0 { "-" } else { "" };
        let places = self.places as usize;
        let digits = format!("{:0>1$}", self.digits.unsigned_abs(), places + 1);
        let (whole, part) = digits.split_at(digits.len() - places);
        write!(f, "{sign}{whole}.{part}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_lose_no_cent() {
        let of = |text: &str| Decimal::read(text).unwrap();
        for (text, shown) in [
            ("199.90", "199.90"),
            ("-0.05", "-0.05"),
            ("1E+3", "1000"),
            ("1.5e-3", "0.0015"),
            ("0E+9", "0"),
        ] {
            assert_eq!(of(text).to_string(), shown);
        }
        assert_eq!(of("0.10").plus(of("0.2")), Some(of("0.30")));
        assert_eq!(of("10.00").divided(of("3")), Some(of("3.33")));
        assert_eq!(of("-0.05").divided(of("2")), Some(of("-0.02")));
        assert_eq!(of("1.00").compare(of("1")), Some(std::cmp::Ordering::Equal));
        for text in ["", "1.", "x", "1e99999999", "1.-5", "--1"] {
            assert!(
                Decimal::read(text).is_none_or(|found| text == "1." && found == of("1")),
                "{text}"
            );
        }
        assert_eq!(instant(1_600_000_000_123), "2020-09-13T12:26:40.123Z");
        assert_eq!(instant(-1), "1969-12-31T23:59:59.999Z");
    }
}
