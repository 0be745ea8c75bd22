//! Constants in a statement, and their conversion to shard keys.

use jiff::civil::DateTime;

use crate::key::Key;
use crate::lexer::{Lexed, TokenKind};
use crate::schema::{Column, TypeClass};
use crate::syntax::{Expression, ExpressionKind};
use crate::{Context, Value};

/// Magnitude above which a DOUBLE cannot represent every integer (2^53).
const DOUBLE_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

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
pub(crate) enum KeyMatch {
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
        let (index, is_negative) = match expression.kind {
            ExpressionKind::Constant(index) => (index, false),
            ExpressionKind::Negative(index) => (index, true),
            _ => return None,
        };
        let literal = self.token_value(index)?;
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
    pub(crate) fn known_value(&self, expression: &Expression) -> Option<Literal> {
        let lexed = self.lexed;
        let index = expression.span.from;
        match &expression.kind {
            ExpressionKind::Call(call)
                if lexed.token_is(call.name, "LAST_INSERT_ID") && !sets_last_insert_id(lexed) =>
            {
                Some(Literal::Integer(self.context.last_insert_id.into()))
            }
            ExpressionKind::Other(_)
                if expression.span.to == index + 1
                    && lexed.kind(index) == Some(TokenKind::UserVariable) =>
            {
                let value = self
                    .context
                    .integers
                    .get(&lexed.text(index)[1..].to_ascii_lowercase())?;
                let is_assigned = (0..lexed.tokens.len()).any(|index| lexed.token_is(index, ":="));
                (!is_assigned).then_some(Literal::Integer(*value))
            }
            _ => self.value(expression),
        }
    }

    pub(crate) fn token_value(&self, index: usize) -> Option<Literal> {
        let text = self.lexed.text(index);
        match self.lexed.kind(index)? {
            TokenKind::Parameter => {
                match self.parameters.get(self.lexed.parameter_index(index)?)? {
                    Value::Null => Some(Literal::Null),
                    Value::Integer(value) => Some(Literal::Integer(*value)),
                    Value::Double(value) => Some(Literal::Double(*value)),
                    Value::Text(text) => self.text_literal(text.clone(), None),
                }
            }
            TokenKind::Text => {
                let value = self.lexed.string_value(index, self.context);
                let previous = index
                    .checked_sub(1)
                    .map(|previous| self.lexed.text(previous));
                self.text_literal(value, previous.filter(|word| word.starts_with(b"_")))
            }
            TokenKind::Integer | TokenKind::Decimal => parse_decimal(text),
            TokenKind::Float => String::from_utf8_lossy(text)
                .parse()
                .ok()
                .map(Literal::Double),
            TokenKind::Word if text.eq_ignore_ascii_case(b"NULL") => Some(Literal::Null),
            TokenKind::Word if text.eq_ignore_ascii_case(b"TRUE") => Some(Literal::Integer(1)),
            TokenKind::Word if text.eq_ignore_ascii_case(b"FALSE") => Some(Literal::Integer(0)),
            _ => None,
        }
    }
}

impl Constants<'_> {
    /// Returns a string literal if it is ASCII, or is UTF-8 according to its introducer or the
    /// client's collation. Other encodings cannot be interpreted.
    fn text_literal(&self, text: Vec<u8>, introducer: Option<&[u8]>) -> Option<Literal> {
        let is_utf8 = match introducer {
            Some(name) => name.to_ascii_lowercase().starts_with(b"_utf8"),
            None => is_utf8(self.context.collation),
        };
        (is_utf8 || text.is_ascii()).then_some(Literal::Text(text))
    }
}

/// Returns whether a statement calls `LAST_INSERT_ID` with an argument, which sets the value.
pub(crate) fn sets_last_insert_id(lexed: &Lexed<'_>) -> bool {
    (0..lexed.tokens.len()).any(|index| {
        lexed.token_is(index, "LAST_INSERT_ID")
            && lexed.token_is(index + 1, "(")
            && !lexed.token_is(index + 2, ")")
    })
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
    pub(crate) fn as_integer(&self) -> Option<i128> {
        match matching_integer_key(self) {
            KeyMatch::Key(Key::Int(value)) => Some(i128::from(value)),
            KeyMatch::Key(Key::Long(value)) => Some(i128::from(value)),
            KeyMatch::Key(Key::Big(value)) => Some(value),
            _ => None,
        }
    }
}

/// Parses a number such as `-12` or `1.50`.
pub(crate) fn parse_decimal(text: &[u8]) -> Option<Literal> {
    let text = std::str::from_utf8(text).ok()?;
    let (integer_part, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = integer_part
        .strip_prefix(['-', '+'])
        .unwrap_or(integer_part);
    if !is_digits(unsigned) || !is_digits(fraction) || unsigned.is_empty() && fraction.is_empty() {
        return None;
    }

    let digits = format!("{integer_part}{fraction}").parse().ok()?;
    Some(match fraction.len() {
        0 => Literal::Integer(digits),
        scale => Literal::Decimal(digits, scale as u32),
    })
}

/// Determines which integer key equals a literal.
fn matching_integer_key(literal: &Literal) -> KeyMatch {
    let value = match literal {
        Literal::Null => None,
        Literal::Integer(value) => Some(*value),
        Literal::Decimal(digits, scale) => match 10i128.checked_pow(*scale) {
            Some(divisor) => (digits % divisor == 0).then(|| digits / divisor),
            None => return KeyMatch::Anything,
        },
        Literal::Double(value) if value.abs() > DOUBLE_INTEGER_MAX || value.is_nan() => {
            return KeyMatch::Anything;
        }
        Literal::Double(value) => (value.fract() == 0.0).then_some(*value as i128),
        // A non-numeric string can still match: the server compares '7abc' as 7, with a warning.
        Literal::Text(text) => match parse_decimal(text.trim_ascii()) {
            Some(number) => return matching_integer_key(&number),
            None => return KeyMatch::Anything,
        },
    };

    value.map_or(KeyMatch::Nothing, |value| {
        KeyMatch::Key(Key::from_integer(value))
    })
}

/// Converts a literal to a key according to the column's type. For a numeric column, 7, 7.0 and '7'
/// are the same key.
///
/// `wants_text` requests a date or time as a text key instead of a time key.
pub(crate) fn matching_keys(
    literal: &Literal,
    column: Option<&Column>,
    wants_text: bool,
) -> KeyMatch {
    if *literal == Literal::Null {
        return KeyMatch::Nothing;
    }

    let Some(column) = column else {
        // Without the column's type, the literal's own type decides, and no shard is excluded for a
        // value that is not an integer.
        return match literal {
            Literal::Text(text) => match String::from_utf8(text.clone()) {
                Ok(text) => KeyMatch::Key(Key::Text(text)),
                Err(_) => KeyMatch::Anything,
            },
            literal => match matching_integer_key(literal) {
                KeyMatch::Nothing => KeyMatch::Anything,
                key_match => key_match,
            },
        };
    };

    match (&column.class, literal) {
        (TypeClass::Integer { .. } | TypeClass::Decimal(0), _) => {
            // The key must have the column's Java type, which affects its hash code and arithmetic.
            let is_narrow = column.class == TypeClass::Integer { is_narrow: true };
            match matching_integer_key(literal) {
                KeyMatch::Key(Key::Int(value)) if !is_narrow => {
                    KeyMatch::Key(Key::Long(i64::from(value)))
                }
                key_match => key_match,
            }
        }

        (TypeClass::Decimal(_), Literal::Text(text)) => match parse_decimal(text.trim_ascii()) {
            Some(number) => matching_keys(&number, Some(column), wants_text),
            None => KeyMatch::Anything,
        },
        (TypeClass::Decimal(scale), Literal::Integer(value)) => {
            matching_decimal_key(*value, 0, *scale)
        }
        (TypeClass::Decimal(scale), Literal::Decimal(digits, literal_scale)) => {
            matching_decimal_key(*digits, *literal_scale, *scale)
        }

        (TypeClass::Double, Literal::Integer(value)) => KeyMatch::Key(Key::Double(*value as f64)),
        (TypeClass::Double, Literal::Double(value)) => KeyMatch::Key(Key::Double(*value)),

        (
            TypeClass::Text {
                is_exact,
                is_unpadded,
                ..
            },
            Literal::Text(text),
        ) => matching_text_key(text, *is_exact, *is_unpadded),

        (TypeClass::Binary, Literal::Text(text)) => match std::str::from_utf8(text) {
            Ok(text) => KeyMatch::Key(Key::Text(text.to_owned())),
            Err(_) => KeyMatch::Anything,
        },

        (TypeClass::Time { has_clock, .. }, Literal::Text(text)) => {
            matching_time_key(text, *has_clock, wants_text)
        }

        // A string column is compared with a number numerically, so both '07' and '7' equal 7.
        _ => KeyMatch::Anything,
    }
}

/// Converts the decimal `digits` × 10^-`literal_scale` to a key with the column's scale.
fn matching_decimal_key(digits: i128, literal_scale: u32, column_scale: u32) -> KeyMatch {
    column_scale
        .checked_sub(literal_scale)
        .and_then(|missing_digits| 10i128.checked_pow(missing_digits))
        .and_then(|factor| digits.checked_mul(factor))
        .map_or(KeyMatch::Anything, |digits| {
            KeyMatch::Key(Key::Decimal(digits, column_scale))
        })
}

/// Converts a string to the key of a text column. The flags are those of [`TypeClass::Text`].
fn matching_text_key(text: &[u8], is_exact: bool, is_unpadded: bool) -> KeyMatch {
    let text = if is_unpadded {
        text
    } else {
        without_trailing_spaces(text)
    };

    // Under an inexact collation, letters also equal their case and accent variants, which
    // may hash to other shards.
    let has_variants = |byte: &u8| !byte.is_ascii_graphic() || byte.is_ascii_alphabetic();
    match std::str::from_utf8(text) {
        Ok(text) if is_exact || !text.as_bytes().iter().any(has_variants) => {
            KeyMatch::Key(Key::Text(text.to_owned()))
        }
        _ => KeyMatch::Anything,
    }
}

pub(crate) fn without_trailing_spaces(text: &[u8]) -> &[u8] {
    let spaces = text.iter().rev().take_while(|byte| **byte == b' ').count();
    &text[..text.len() - spaces]
}

/// Converts a string to the key of a DATE column, or of a DATETIME column if `has_clock` is set.
fn matching_time_key(text: &[u8], has_clock: bool, wants_text: bool) -> KeyMatch {
    let time = std::str::from_utf8(text)
        .ok()
        .and_then(|text| parse_datetime(text, has_clock));
    match time {
        None => KeyMatch::Anything,
        Some(time) if wants_text => {
            let format = if has_clock {
                "%Y-%m-%d %H:%M:%S"
            } else {
                "%Y-%m-%d"
            };
            KeyMatch::Key(Key::Text(time.strftime(format).to_string()))
        }
        Some(time) => KeyMatch::Key(Key::Time(time)),
    }
}

/// Parses a date such as `2026-12-21` or a datetime such as `2026-12-21 02:19:18.5`.
pub(crate) fn parse_datetime(text: &str, has_clock: bool) -> Option<DateTime> {
    // The parser would ignore a UTC offset and accept a leap second, unlike a server.
    let text = text.trim();
    let clock = text
        .split_once([' ', 'T', 't'])
        .map_or("", |(_, clock)| clock);
    if clock.contains(['+', '-', '[', ',']) || clock.contains(":60") {
        return None;
    }

    let time: DateTime = text.parse().ok()?;
    let is_midnight = time == time.date().at(0, 0, 0, 0);
    (has_clock || is_midnight).then_some(time)
}

/// Returns the key that a column holds after `literal` has been written to it.
///
/// The error is the reason why the key cannot be determined, worded to follow the name of the key.
pub(crate) fn stored_key(
    literal: &Literal,
    column: Option<&Column>,
    wants_text: bool,
) -> Result<Key, &'static str> {
    let text = match (column.map(|column| &column.class), literal) {
        (Some(TypeClass::Text { is_unpadded, .. }), literal) => {
            let text = match literal {
                Literal::Text(text) => std::str::from_utf8(text)
                    .map_err(|_| "is not valid UTF-8")?
                    .to_owned(),
                Literal::Integer(value) => value.to_string(),
                // The server writes larger or fractional numbers in a format of its own.
                Literal::Double(value) if value.fract() == 0.0 && value.abs() < 1e15 => {
                    format!("{value:.0}")
                }
                _ => return Err("is not a string"),
            };
            if text.ends_with(' ') && (!is_unpadded || column.is_some_and(Column::is_char)) {
                return Err("ends with a space, which the column ignores");
            }
            text
        }

        (Some(TypeClass::Binary), Literal::Text(text))
            if column.is_some_and(|column| column.pads(text)) =>
        {
            return Err("is shorter than its BINARY column, which would pad it");
        }

        (Some(TypeClass::Time { digits, .. }), Literal::Text(text))
            if is_rounded(text, *digits) =>
        {
            return Err("has more fractional digits than the column and would be rounded");
        }

        (
            Some(TypeClass::Time {
                has_clock: false, ..
            }),
            Literal::Text(text),
        ) if text.trim_ascii().len() > DATE_BYTES => {
            // A DATE column discards the time of day.
            let time = parse_datetime(&String::from_utf8_lossy(text), true);
            let date = time.ok_or("is not a date without a time zone")?.date();
            let text = date.to_string().bytes().take(DATE_BYTES).collect();
            return stored_key(&Literal::Text(text), column, wants_text);
        }

        _ => {
            return match matching_keys(literal, column, wants_text) {
                KeyMatch::Key(key) => Ok(key),
                KeyMatch::Nothing if *literal == Literal::Null => Err("is NULL"),
                _ => Err("does not have the column's type"),
            };
        }
    };

    Ok(Key::Text(text))
}

/// Returns whether fractional seconds have more significant digits than the column stores.
pub(crate) fn is_rounded(text: &[u8], digits: u8) -> bool {
    let fraction = text
        .iter()
        .position(|&byte| byte == b'.')
        .map(|index| &text[index + 1..]);
    let extra_digits = fraction.and_then(|fraction| fraction.get(usize::from(digits)..));
    extra_digits.is_some_and(|extra_digits| extra_digits.iter().any(|&byte| byte != b'0'))
}
