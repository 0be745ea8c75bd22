//! The value of a column, in one form for undo logs and for query results.

use std::fmt;

use crate::sql::{quote_bytes, quote_text};
use crate::table::ColumnKind;

/// `BigDecimal` writes small numbers with an exponent. A `DECIMAL` has at most 65 digits.
const EXPONENT_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    /// A `TINYINT(1)` or `BIT(1)` in an undo log. The driver has kept only whether it was zero.
    Flag(bool),
    /// An integer or a decimal, without an exponent and without redundant zeros.
    Exact(String),
    Float(String),
    Double(String),
    /// A date, a time or both, without redundant zeros in the fraction.
    Temporal(String),
    Bytes(Vec<u8>),
    Text(String),
}

impl Value {
    /// Parses a value in the form in which the server sends it. Returns `None` if it is invalid.
    pub(crate) fn parse(kind: ColumnKind, bytes: Vec<u8>) -> Option<Self> {
        if kind == ColumnKind::Binary {
            return Some(Self::Bytes(bytes));
        }

        let text = String::from_utf8(bytes).ok()?;
        let is_float = || text.parse::<f64>().is_ok_and(f64::is_finite);
        match kind {
            ColumnKind::Exact | ColumnKind::Bit | ColumnKind::Year => {
                plain_decimal(&text).map(Self::Exact)
            }
            ColumnKind::Float => is_float().then_some(Self::Float(text)),
            ColumnKind::Double => is_float().then_some(Self::Double(text)),
            ColumnKind::Temporal => Some(Self::Temporal(trim_fraction(&text).to_owned())),
            ColumnKind::Binary | ColumnKind::Text => Some(Self::Text(text)),
        }
    }

    /// Returns whether Seata's client finds this value of an image equal to the `current` one.
    pub(crate) fn matches(&self, current: &Self) -> bool {
        match (self, current) {
            (Self::Flag(flag), Self::Exact(number)) => *flag == (number != "0"),
            (Self::Double(image), Self::Double(current)) => {
                image.parse::<f64>() == current.parse::<f64>()
            }
            (Self::Float(image), Self::Float(current)) => {
                // A query returns six digits, but a prepared statement gave the client all of them.
                let image = image.parse::<f32>().unwrap_or_default();
                let current = current.parse::<f32>();
                current == Ok(image) || current == format!("{image:.5e}").parse()
            }
            _ => self == current,
        }
    }

    pub(crate) fn literal(&self) -> String {
        match self {
            Self::Null => "NULL".to_owned(),
            Self::Flag(flag) => u8::from(*flag).to_string(),
            Self::Exact(number) | Self::Float(number) | Self::Double(number) => number.clone(),
            Self::Temporal(text) | Self::Text(text) => quote_text(text),
            Self::Bytes(bytes) => quote_bytes(bytes),
        }
    }

    /// Returns `self - (after - before)` for numbers of up to 38 digits.
    pub(crate) fn without_increment(&self, before: &Self, after: &Self) -> Option<Self> {
        let [current, before, after] = [self, before, after].map(|value| match value {
            Self::Exact(text) | Self::Float(text) | Self::Double(text) => plain_decimal(text),
            _ => None,
        });
        let (current, before, after) = (&current?, &before?, &after?);

        let parts = [current, before, after].map(|text| text.split_once('.').unwrap_or((text, "")));
        let scale = parts.iter().map(|(_, fraction)| fraction.len()).max()?;
        let [current, before, after] = parts
            .map(|(whole, fraction)| format!("{whole}{fraction:0<scale$}").parse::<i128>().ok());

        let result = current?.checked_sub(after?.checked_sub(before?)?)?;
        let number = plain_decimal(&format!("{result}E-{scale}"))?;
        Some(match self {
            Self::Float(_) => Self::Float(number),
            Self::Double(_) => Self::Double(number),
            _ => Self::Exact(number),
        })
    }
}

/// Formats the value for a reader. Text is quoted, with escape sequences for control characters.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Temporal(text) => write!(f, "{}", text.escape_debug()),
            _ => f.write_str(&self.literal()),
        }
    }
}

fn trim_fraction(text: &str) -> &str {
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    }
}

/// Rewrites a number such as `007.50` or `1.0E-9` without an exponent and without redundant zeros.
fn plain_decimal(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['E', 'e']).unwrap_or((text, "0"));
    let exponent = exponent.parse::<isize>().ok()?;
    let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));

    let shift = exponent.unsigned_abs();
    if whole.is_empty() || shift > EXPONENT_MAX {
        return None;
    }
    let padding = "0".repeat(shift);
    let digits = format!("{padding}{whole}{fraction}{padding}");
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let (whole, fraction) = digits.split_at((shift + whole.len()).checked_add_signed(exponent)?);
    let number = format!("{:0>1}.{fraction}", whole.trim_start_matches('0'));
    let number = trim_fraction(&number);
    let is_negative = mantissa.starts_with('-') && number != "0";
    Some(format!("{}{number}", if is_negative { "-" } else { "" }))
}
