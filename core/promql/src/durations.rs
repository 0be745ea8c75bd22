//! Duration expressions such as `[2 * step()]` and `offset (1h - 5m)`.
//!
//! The parser accepts only literal durations, so expressions are replaced with their values first.
//!
//! Source: prometheus/prometheus:promql/{durations.go,parser/generated_parser.y}

use std::fmt::Write as _;

use crate::QueryError;
use crate::query::TIME_MS_MAX;

const DAY_MS: u64 = 86_400_000;

/// The values of `step()` and `range()`, in seconds.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueryTiming {
    pub(crate) step: f64,
    pub(crate) range: f64,
}

/// A query that contains only literal durations.
pub(crate) struct ResolvedQuery {
    pub(crate) text: String,
    /// Whether a duration depends on `step()` or `range()`.
    pub(crate) uses_timing: bool,
}

/// Parses a duration such as `1h30m`, or a number of seconds, to milliseconds.
pub fn parse_duration_ms(text: &str) -> Option<i64> {
    let ms = (literal_seconds(text)? * 1e3).round();
    (ms.abs() <= TIME_MS_MAX as f64).then_some(ms as i64)
}

fn literal_seconds(text: &str) -> Option<f64> {
    // The units must appear in this order.
    const UNITS: [(&str, f64); 7] = [
        ("y", 31_536e6),
        ("w", 604_800e3),
        ("d", 86_400e3),
        ("h", 3_600e3),
        ("m", 60e3),
        ("s", 1e3),
        ("ms", 1.0),
    ];

    if let Ok(seconds) = text.parse::<f64>() {
        return seconds.is_finite().then_some(seconds);
    }

    let mut rest = text;
    let mut units = UNITS.iter();
    let mut ms = 0.0;
    loop {
        let (number, tail) =
            rest.split_at(rest.find(|character: char| !character.is_ascii_digit())?);
        let end = tail.find(|character: char| character.is_ascii_digit());
        let (unit, tail) = tail.split_at(end.unwrap_or(tail.len()));
        ms += number.parse::<f64>().ok()? * units.find(|(name, _)| *name == unit)?.1;
        if tail.is_empty() {
            return Some(ms / 1e3);
        }
        rest = tail;
    }
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || "_.".contains(character)
}

/// Evaluates one expression. The limit on a query's tokens bounds the recursion.
struct DurationCalculator<'a> {
    rest: &'a str,
    timing: QueryTiming,
    uses_timing: bool,
}

impl DurationCalculator<'_> {
    fn take_symbol(&mut self, symbols: &str) -> Option<char> {
        let rest = self.rest.trim_start();
        let symbol = rest
            .chars()
            .next()
            .filter(|character| symbols.contains(*character))?;
        self.rest = &rest[1..];
        Some(symbol)
    }

    fn parse_sum(&mut self) -> Option<f64> {
        let mut value = self.parse_product()?;
        while let Some(operator) = self.take_symbol("+-") {
            let right = self.parse_product()?;
            value += if operator == '+' { right } else { -right };
        }
        Some(value)
    }

    fn parse_product(&mut self) -> Option<f64> {
        let mut value = self.parse_signed(Self::parse_power)?;
        while let Some(operator) = self.take_symbol("*/%") {
            let right = self.parse_signed(Self::parse_power)?;
            match operator {
                '*' => value *= right,
                '/' => value /= right,
                _ => value %= right,
            }
        }
        Some(value)
    }

    fn parse_signed(&mut self, operand: fn(&mut Self) -> Option<f64>) -> Option<f64> {
        match self.take_symbol("+-") {
            Some('-') => Some(-self.parse_signed(operand)?),
            Some(_) => self.parse_signed(operand),
            None => operand(self),
        }
    }

    fn parse_power(&mut self) -> Option<f64> {
        let base = self.parse_atom()?;
        match self.take_symbol("^") {
            Some(_) => Some(base.powf(self.parse_signed(Self::parse_power)?)),
            None => Some(base),
        }
    }

    fn parse_atom(&mut self) -> Option<f64> {
        let rest = self.rest.trim_start();
        let (word, rest) = rest.split_at(
            rest.find(|character| !is_word_character(character))
                .unwrap_or(rest.len()),
        );
        self.rest = rest;
        if let Some(seconds) = literal_seconds(word) {
            return Some(seconds);
        }

        self.take_symbol("(")?;
        let value = match &*word.to_ascii_lowercase() {
            "" => self.parse_sum()?,
            name @ ("step" | "range") => {
                self.uses_timing = true;
                let QueryTiming { step, range } = self.timing;
                if name == "step" { step } else { range }
            }
            name @ ("min_of" | "max_of") => {
                let left = self.parse_sum()?;
                let _ = self.take_symbol(",")?;
                let right = self.parse_sum()?;
                let pick = if name == "min_of" { f64::min } else { f64::max };
                pick(left, right)
            }
            _ => return None,
        };
        self.take_symbol(")").map(|_| value)
    }
}

/// Returns the length of the string, comment, word or single character that `text` starts with.
fn token_length(text: &str) -> usize {
    let mut characters = text.char_indices();
    let end = match characters.next() {
        Some((_, quote @ ('"' | '\'' | '`'))) => loop {
            match characters.next() {
                Some((_, '\\')) if quote != '`' => drop(characters.next()),
                Some((_, inside)) if inside != quote => {}
                _ => break characters.next(),
            }
        },
        Some((_, '#')) => characters.find(|(_, character)| "\r\n".contains(*character)),
        Some((_, first)) if is_word_character(first) => {
            characters.find(|(_, character)| !is_word_character(*character))
        }
        _ => characters.next(),
    };
    end.map_or(text.len(), |(index, _)| index)
}

/// Splits a query into strings, comments, words and single characters.
pub(crate) fn split_tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let token;
        (token, text) = text.split_at(token_length(text));
        (!token.is_empty()).then_some(token)
    })
}

/// Replaces each duration expression with its value. Invalid syntax is left for the parser to
/// report. Without `timing`, a duration that depends on it becomes one second.
pub(crate) fn resolve_durations(
    query: &str,
    timing: Option<QueryTiming>,
) -> Result<ResolvedQuery, QueryError> {
    let mut text = String::new();
    let mut uses_timing = false;
    let mut rest = query;
    let mut is_in_brackets = false;
    let mut follows_operand = false;
    while let Some(token) = split_tokens(rest).next() {
        rest = &rest[token.len()..];

        // A metric can be called `offset`.
        let is_offset = follows_operand && token.eq_ignore_ascii_case("offset");
        is_in_brackets = token == "[" || is_in_brackets && token != "]";
        if !token.starts_with(|character: char| character.is_whitespace() || character == '#') {
            follows_operand = token
                .ends_with(|character| is_word_character(character) || ")]}".contains(character));
        }

        // A duration can start only after `offset`, `[` or the colon of a subquery.
        let mut calculator = DurationCalculator {
            rest,
            timing: timing.unwrap_or_default(),
            uses_timing: false,
        };
        let seconds = match token {
            // In `x offset 1 + 2`, the addition applies to the series.
            _ if is_offset => calculator.parse_signed(DurationCalculator::parse_atom),
            "[" | ":" if is_in_brackets => calculator.parse_sum(),
            _ => None,
        };

        let Some(mut seconds) = seconds else {
            text.push_str(token);
            continue;
        };
        if calculator.uses_timing && timing.is_none() {
            (seconds, uses_timing) = (1.0, true);
        }

        // The addition absorbs the rounding error of a value such as 1.001.
        let ms = (seconds * 1e3 + 1e-6_f64.copysign(seconds)).trunc();
        if ms.is_nan() || ms.abs() > TIME_MS_MAX as f64 {
            let reason = "a duration is out of range or divides by zero";
            return Err(QueryError::Invalid(reason.to_owned()));
        } else if ms <= 0.0 && !is_offset {
            let reason = "duration must be greater than 0";
            return Err(QueryError::Invalid(reason.to_owned()));
        } else if ms != 0.0 {
            // The parser reads the number of each unit into 32 bits.
            let sign = if ms < 0.0 { "-" } else { "" };
            let days = ms.abs() as u64 / DAY_MS;
            let ms = ms.abs() as u64 % DAY_MS;
            let _ = write!(text, "{token} {sign}{days}d{ms}ms ");
        }

        (rest, follows_operand) = (calculator.rest, true);
    }
    Ok(ResolvedQuery { text, uses_timing })
}
