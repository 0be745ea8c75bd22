//! Constants in a statement, and their conversion to shard keys.

use jiff::civil::{Date, DateTime};

use crate::key::Key;
use crate::lexer::{Kind, Lexed};
use crate::schema::{Class, Column};
use crate::syntax::{Expression, ExpressionKind};
use crate::{Context, Value};

/// Magnitude above which a DOUBLE cannot represent every integer (2^53).
const DOUBLE_WHOLE_MAX: f64 = 9_007_199_254_740_992.0;

const DATE_BYTES: usize = "2026-12-21".len();

/// The value of a literal or parameter.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Literal {
    Null,
    Integer(i128),
    /// A decimal as its unscaled value and scale.
    Decimal(i128, u32),
    Double(f64),
    Text(Vec<u8>),
}

/// The shard key values that can equal a constant.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reach {
    Key(Key),
    /// No key value can equal the constant.
    Nothing,
    /// The matching keys cannot be determined, so any shard may match.
    Anything,
}

/// Resolves the literals and parameters of a statement.
#[derive(Clone, Copy)]
pub(crate) struct Constants<'a> {
    pub lexed: &'a Lexed<'a>,
    pub parameters: &'a [Value],
    pub context: &'a Context,
}

impl Constants<'_> {
    /// Returns the value of a constant expression.
    pub(crate) fn value(&self, expression: &Expression) -> Option<Literal> {
        let (at, is_negative) = match expression.kind {
            ExpressionKind::Constant(at) => (at, false),
            ExpressionKind::Negative(at) => (at, true),
            _ => return None,
        };
        let literal = self.token(at)?;
        if !is_negative {
            return Some(literal);
        }
        match literal {
            Literal::Integer(value) => Some(Literal::Integer(-value)),
            Literal::Decimal(digits, scale) => Some(Literal::Decimal(-digits, scale)),
            Literal::Double(value) => Some(Literal::Double(-value)),
            Literal::Null | Literal::Text(_) => None,
        }
    }

    /// Returns the value of a constant, of `LAST_INSERT_ID()`, or of a user variable that holds an
    /// integer.
    pub(crate) fn known(&self, expression: &Expression) -> Option<Literal> {
        let (lexed, at) = (self.lexed, expression.span.from);
        match &expression.kind {
            ExpressionKind::Call(call)
                if lexed.is(call.name, "LAST_INSERT_ID") && !sets_last_insert_id(lexed) =>
            {
                Some(Literal::Integer(self.context.last_insert_id.into()))
            }
            ExpressionKind::Other(_)
                if expression.span.to == at + 1 && lexed.kind(at) == Some(Kind::UserVariable) =>
            {
                let value = self
                    .context
                    .integers
                    .get(&lexed.text(at)[1..].to_ascii_lowercase())?;
                let is_assigned = (0..lexed.tokens.len()).any(|at| lexed.is(at, ":="));
                (!is_assigned).then_some(Literal::Integer(*value))
            }
            _ => self.value(expression),
        }
    }

    pub(crate) fn token(&self, at: usize) -> Option<Literal> {
        let text = self.lexed.text(at);
        match self.lexed.kind(at)? {
            Kind::Parameter => match self.parameters.get(self.lexed.parameter(at)?)? {
                Value::Null => Some(Literal::Null),
                Value::Integer(value) => Some(Literal::Integer(*value)),
                Value::Double(value) => Some(Literal::Double(*value)),
                Value::Text(text) => self.text(text.clone(), None),
            },
            Kind::Text => {
                let value = self.lexed.string(at, self.context);
                let before = at.checked_sub(1).map(|before| self.lexed.text(before));
                self.text(value, before.filter(|word| word.starts_with(b"_")))
            }
            Kind::Integer | Kind::Decimal => decimal(text),
            Kind::Float => String::from_utf8_lossy(text)
                .parse()
                .ok()
                .map(Literal::Double),
            Kind::Word if text.eq_ignore_ascii_case(b"NULL") => Some(Literal::Null),
            Kind::Word if text.eq_ignore_ascii_case(b"TRUE") => Some(Literal::Integer(1)),
            Kind::Word if text.eq_ignore_ascii_case(b"FALSE") => Some(Literal::Integer(0)),
            _ => None,
        }
    }
}

impl Constants<'_> {
    /// Returns a string literal if it is ASCII, or is UTF-8 according to its introducer or the
    /// client's collation. Other encodings cannot be interpreted.
    fn text(&self, text: Vec<u8>, introducer: Option<&[u8]>) -> Option<Literal> {
        let is_utf8 = match introducer {
            Some(name) => name.to_ascii_lowercase().starts_with(b"_utf8"),
            None => is_utf8(self.context.collation),
        };
        (is_utf8 || text.is_ascii()).then_some(Literal::Text(text))
    }
}

/// Returns whether a statement calls `LAST_INSERT_ID` with an argument, which sets the value.
pub(crate) fn sets_last_insert_id(lexed: &Lexed<'_>) -> bool {
    (0..lexed.tokens.len())
        .any(|at| lexed.is(at, "LAST_INSERT_ID") && lexed.is(at + 1, "(") && !lexed.is(at + 2, ")"))
}

/// Returns whether a collation belongs to utf8mb3 or utf8mb4. 0 means that the session has not
/// specified one. Source: information_schema.COLLATIONS of MariaDB 10.11 and MySQL 8
pub(crate) fn is_utf8(collation: u16) -> bool {
    matches!(
        collation,
        0 | 33 | 45 | 46 | 83 | 192..=247 | 255..=323 | 576..=578 | 608..=610 | 1057 | 1069 | 1070 | 1107 | 1216..=1271 | 2048..
    )
}

impl Literal {
    /// Returns the integer value, if there is one. A driver may send 10 as 10.0 or '10'.
    pub(crate) fn whole(&self) -> Option<i128> {
        match whole(self) {
            Reach::Key(Key::Int(value)) => Some(i128::from(value)),
            Reach::Key(Key::Long(value)) => Some(i128::from(value)),
            Reach::Key(Key::Big(value)) => Some(value),
            _ => None,
        }
    }
}

/// Parses a number such as `-12` or `1.50`.
fn decimal(text: &[u8]) -> Option<Literal> {
    let text = std::str::from_utf8(text).ok()?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = whole.strip_prefix(['-', '+']).unwrap_or(whole);
    if !is_digits(unsigned) || !is_digits(fraction) || unsigned.is_empty() && fraction.is_empty() {
        return None;
    }
    let digits = format!("{whole}{fraction}").parse().ok()?;
    Some(match fraction.len() {
        0 => Literal::Integer(digits),
        scale => Literal::Decimal(digits, scale as u32),
    })
}

/// Determines which integer key equals a literal.
fn whole(literal: &Literal) -> Reach {
    let value = match literal {
        Literal::Null => None,
        Literal::Integer(value) => Some(*value),
        Literal::Decimal(digits, scale) => match 10i128.checked_pow(*scale) {
            Some(divisor) => (digits % divisor == 0).then(|| digits / divisor),
            None => return Reach::Anything,
        },
        Literal::Double(value) if value.abs() > DOUBLE_WHOLE_MAX || value.is_nan() => {
            return Reach::Anything;
        }
        Literal::Double(value) => (value.fract() == 0.0).then_some(*value as i128),
        // A non-numeric string can still match: the server compares '7abc' as 7, with a warning.
        Literal::Text(text) => match decimal(text.trim_ascii()) {
            Some(number) => return whole(&number),
            None => return Reach::Anything,
        },
    };
    value.map_or(Reach::Nothing, |value| Reach::Key(Key::integer(value)))
}

/// Converts a literal to a key according to the column's type. For a numeric column, 7, 7.0 and '7'
/// are the same key.
pub(crate) fn reach(literal: &Literal, column: Option<&Column>, wants_text: bool) -> Reach {
    if *literal == Literal::Null {
        return Reach::Nothing;
    }
    let Some(column) = column else {
        return match literal {
            Literal::Text(text) => match String::from_utf8(text.clone()) {
                Ok(text) => Reach::Key(Key::Text(text)),
                Err(_) => Reach::Anything,
            },
            literal => match whole(literal) {
                Reach::Nothing => Reach::Anything,
                reach => reach,
            },
        };
    };
    match (&column.class, literal) {
        (Class::Integer { .. } | Class::Decimal(0), _) => {
            let is_narrow = column.class == Class::Integer { is_narrow: true };
            match whole(literal) {
                Reach::Key(Key::Int(value)) if !is_narrow => {
                    Reach::Key(Key::Long(i64::from(value)))
                }
                reach => reach,
            }
        }
        (Class::Decimal(scale), Literal::Text(text)) => match decimal(text.trim_ascii()) {
            Some(number) => reach(&number, Some(column), wants_text),
            None => {
                let _ = scale;
                Reach::Anything
            }
        },
        (Class::Decimal(scale), Literal::Integer(_) | Literal::Decimal(..)) => {
            let (digits, from) = match literal {
                Literal::Decimal(digits, from) => (*digits, *from),
                Literal::Integer(value) => (*value, 0),
                _ => return Reach::Anything,
            };
            match from.cmp(scale) {
                std::cmp::Ordering::Greater => Reach::Anything,
                _ => match 10i128
                    .checked_pow(scale - from)
                    .and_then(|by| digits.checked_mul(by))
                {
                    Some(digits) => Reach::Key(Key::Decimal(digits, *scale)),
                    None => Reach::Anything,
                },
            }
        }
        (Class::Double, Literal::Integer(value)) => Reach::Key(Key::Double(*value as f64)),
        (Class::Double, Literal::Double(value)) => Reach::Key(Key::Double(*value)),
        (
            Class::Text {
                is_exact,
                is_unpadded,
                ..
            },
            Literal::Text(text),
        ) => {
            let text = if *is_unpadded {
                text
            } else {
                text.trim_ascii_end()
            };
            // Under an inexact collation, letters also equal their case and accent variants, which
            // may hash to other shards.
            let has_variants = |byte: &u8| !byte.is_ascii_graphic() || byte.is_ascii_alphabetic();
            match std::str::from_utf8(text) {
                Ok(text) if *is_exact || !text.as_bytes().iter().any(has_variants) => {
                    Reach::Key(Key::Text(text.to_owned()))
                }
                _ => Reach::Anything,
            }
        }
        (Class::Binary, Literal::Text(text)) => match std::str::from_utf8(text) {
            Ok(text) => Reach::Key(Key::Text(text.to_owned())),
            Err(_) => Reach::Anything,
        },
        (Class::Time { has_clock, .. }, Literal::Text(text)) => {
            let time = std::str::from_utf8(text)
                .ok()
                .and_then(|text| time(text, *has_clock));
            match time {
                None => Reach::Anything,
                Some(time) if wants_text => {
                    let format = if *has_clock {
                        "%Y-%m-%d %H:%M:%S"
                    } else {
                        "%Y-%m-%d"
                    };
                    Reach::Key(Key::Text(time.strftime(format).to_string()))
                }
                Some(time) => Reach::Key(Key::Time(time)),
            }
        }
        // A string column is compared with a number numerically, so both '07' and '7' equal 7.
        _ => Reach::Anything,
    }
}

/// Parses a date such as `2026-12-21` or a datetime such as `2026-12-21 02:19:18.5`.
fn time(text: &str, has_clock: bool) -> Option<DateTime> {
    let time: DateTime = text.trim().parse().ok()?;
    let is_midnight = time == time.date().at(0, 0, 0, 0);
    (has_clock || is_midnight).then_some(time)
}

/// Returns the key that a column holds after `literal` has been written to it.
pub(crate) fn written(
    literal: &Literal,
    column: Option<&Column>,
    wants_text: bool,
) -> Result<Key, &'static str> {
    let text = match (column.map(|column| &column.class), literal) {
        (Some(Class::Text { is_unpadded, .. }), literal) => {
            let text = match literal {
                Literal::Text(text) => std::str::from_utf8(text)
                    .map_err(|_| "is not valid UTF-8")?
                    .to_owned(),
                Literal::Integer(value) => value.to_string(),
                Literal::Double(value) if value.fract() == 0.0 && value.abs() < 1e15 => {
                    format!("{value:.0}")
                }
                _ => return Err("is not a string"),
            };
            if text.ends_with(' ') && !is_unpadded {
                return Err("ends with a space, which comparisons ignore");
            }
            text
        }
        (Some(Class::Time { digits, .. }), Literal::Text(text)) if is_rounded(text, *digits) => {
            return Err("has more fractional digits than the column and would be rounded");
        }
        (
            Some(Class::Time {
                has_clock: false, ..
            }),
            Literal::Text(text),
        ) if text.trim_ascii().len() > DATE_BYTES => {
            // A DATE column discards the time of day.
            let date: Date = String::from_utf8_lossy(text)
                .trim()
                .parse()
                .map_err(|_| "is not a date")?;
            let text = date.to_string().bytes().take(DATE_BYTES).collect();
            return written(&Literal::Text(text), column, wants_text);
        }
        _ => {
            return match reach(literal, column, wants_text) {
                Reach::Key(key) => Ok(key),
                Reach::Nothing if *literal == Literal::Null => Err("is NULL"),
                _ => Err("does not have the column's type"),
            };
        }
    };
    Ok(Key::Text(text))
}

/// Returns whether fractional seconds have more significant digits than the column stores.
fn is_rounded(text: &[u8], digits: u8) -> bool {
    let fraction = text
        .iter()
        .position(|&byte| byte == b'.')
        .map(|at| &text[at + 1..]);
    let cut = fraction.and_then(|fraction| fraction.get(usize::from(digits)..));
    cut.is_some_and(|cut| cut.iter().any(|&byte| byte != b'0'))
}
