//! Formatting of values in the way of Go's `fmt` package and of Prometheus' `humanize_number`
//! functions.

use super::{TemplateError, TemplateValue, check_size, template_error};

/// Maximum width and precision in a format.
const WIDTH_MAX: usize = 1_000;

/// Formats a number like `%e`. Without a precision, it uses the fewest digits that are exact.
pub(in crate::rules) fn format_exponential(value: f64, precision: Option<usize>) -> String {
    let text = precision.map_or_else(
        || format!("{value:e}"),
        |digits| format!("{value:.digits$e}"),
    );
    match text.split_once('e') {
        Some((mantissa, exponent)) => format!("{mantissa}e{:+03}", exponent.parse().unwrap_or(0)),
        None => diwan_core_promql::format_value(value),
    }
}

/// Formats a number like `%g`.
pub(super) fn format_general(value: f64, precision: Option<usize>) -> String {
    let digits = precision.map(|count| count.max(1));
    let rounded = format_exponential(value, digits.map(|count| count - 1));
    let Some((mantissa, exponent)) = rounded.split_once('e') else {
        return rounded;
    };

    if (-4..digits.unwrap_or(6) as i32).contains(&exponent.parse().unwrap_or(0)) {
        rounded.parse().unwrap_or(value).to_string()
    } else if mantissa.contains('.') {
        format!(
            "{}e{exponent}",
            mantissa.trim_end_matches('0').trim_end_matches('.')
        )
    } else {
        rounded
    }
}

/// Formats a number with four significant digits.
pub(super) fn format_four_digits(value: f64) -> String {
    format_general(value, Some(4))
}

/// Divides a large number by `base` until it is below that, and appends the matching prefix.
pub(super) fn format_with_prefix(mut value: f64, base: f64, prefixes: [&str; 8]) -> String {
    let mut prefix = "";
    for next in prefixes {
        if value.is_finite() && value.abs() >= base {
            (value, prefix) = (value / base, next);
        }
    }
    format_four_digits(value) + prefix
}

/// Formats a number with an SI prefix.
pub(super) fn humanize_number(mut value: f64) -> String {
    if value.abs() >= 1.0 {
        return format_with_prefix(value, 1e3, ["k", "M", "G", "T", "P", "E", "Z", "Y"]);
    }
    let mut prefix = "";
    for next in ["m", "u", "n", "p", "f", "a", "z", "y"] {
        if value != 0.0 && value.abs() < 1.0 {
            (value, prefix) = (value * 1e3, next);
        }
    }
    format_four_digits(value) + prefix
}

pub(super) fn humanize_duration(seconds: f64) -> String {
    if !seconds.is_finite() {
        return format_four_digits(seconds);
    } else if seconds.abs() < 60.0 {
        return humanize_number(seconds) + "s";
    }

    let sign = if seconds < 0.0 { "-" } else { "" };
    let total = seconds.abs() as u64;
    let parts = [
        (total / 86_400, 'd'),
        (total / 3_600 % 24, 'h'),
        (total / 60 % 60, 'm'),
        (total % 60, 's'),
    ];

    let parts = parts
        .iter()
        .skip_while(|(count, _)| *count == 0)
        .map(|(count, unit)| format!("{count}{unit}"));
    sign.to_owned() + &Vec::from_iter(parts).join(" ")
}

pub(super) fn humanize_timestamp(seconds: f64) -> String {
    match jiff::Timestamp::from_millisecond((seconds * 1e9) as i64 / 1_000_000) {
        Ok(time) if seconds.is_finite() => {
            time.strftime("%Y-%m-%d %H:%M:%S%.f +0000 UTC").to_string()
        }
        _ => format_four_digits(seconds),
    }
}

fn format_verb(verb: char, precision: Option<usize>, value: &TemplateValue) -> Option<String> {
    Some(match (verb, value) {
        ('f' | 'F', TemplateValue::Float(operand)) if operand.is_finite() => {
            format!("{operand:.*}", precision.unwrap_or(6))
        }
        ('e', TemplateValue::Float(operand)) => format_exponential(*operand, precision.or(Some(6))),
        ('f' | 'F' | 'g' | 'v', TemplateValue::Float(operand)) => {
            format_general(*operand, precision)
        }
        ('d', TemplateValue::Integer(operand)) => operand.to_string(),
        ('x', TemplateValue::Integer(operand)) => format!("{operand:x}"),
        ('s' | 'v', TemplateValue::Text(operand)) => operand
            .chars()
            .take(precision.unwrap_or(usize::MAX))
            .collect(),
        ('q', TemplateValue::Text(operand)) => format!("{operand:?}"),
        ('v', _) | ('t', TemplateValue::Bool(_)) | ('s', TemplateValue::Labels(_)) => {
            value.to_string()
        }
        _ => return None,
    })
}

/// Removes the prefix of `text` that consists of `characters`, and returns it.
fn take_prefix<'a>(text: &mut &'a str, characters: &str) -> &'a str {
    let taken;
    (taken, *text) = text.split_at(
        text.find(|character| !characters.contains(character))
            .unwrap_or(text.len()),
    );
    taken
}

fn take_number(text: &mut &str) -> Result<usize, TemplateError> {
    match take_prefix(text, "0123456789") {
        "" => Ok(0),
        digits => digits
            .parse()
            .ok()
            .filter(|number| *number <= WIDTH_MAX)
            .map_or_else(|| template_error("a width or precision is too large"), Ok),
    }
}

/// Formats like Go's `fmt.Sprintf`, including its markers for a missing or wrong argument.
pub(super) fn format_printf(
    mut format: &str,
    arguments: &[TemplateValue],
) -> Result<String, TemplateError> {
    let mut output = String::new();
    let mut arguments = arguments.iter();
    while let Some((text, mut rest)) = format.split_once('%') {
        output += text;
        check_size(output.len())?;

        let flags = take_prefix(&mut rest, "+-# 0");
        let width = take_number(&mut rest)?;
        let precision = if take_prefix(&mut rest, ".").is_empty() {
            None
        } else {
            Some(take_number(&mut rest)?)
        };

        let mut characters = rest.chars();
        let verb = characters.next();
        format = characters.as_str();

        output += &match verb {
            None => "%!(NOVERB)".to_owned(),
            Some('%') => "%".to_owned(),
            Some(verb) => match arguments.next() {
                None => format!("%!{verb}(MISSING)"),
                Some(value) => {
                    let is_number =
                        matches!(value, TemplateValue::Float(_) | TemplateValue::Integer(_));
                    match format_verb(verb, precision, value) {
                        Some(text) => pad_to_width(text, flags, width, is_number),
                        None => format!("%!{verb}({}={value})", value.go_type_name()),
                    }
                }
            },
        };
    }

    Ok(output + format)
}

fn pad_to_width(mut text: String, flags: &str, width: usize, is_number: bool) -> String {
    if is_number && flags.contains('+') && !text.starts_with(['+', '-']) {
        text.insert(0, '+');
    }
    if flags.contains('-') {
        format!("{text:<width$}")
    } else if flags.contains('0') {
        let (sign, digits) = text.split_at(usize::from(is_number && text.starts_with(['+', '-'])));
        format!("{sign}{digits:0>0$}", width.saturating_sub(sign.len()))
    } else {
        format!("{text:>width$}")
    }
}
