//! The functions that templates can call.

use std::cmp::Ordering;
use std::net::IpAddr;

use regex::{Regex, RegexBuilder};

use super::TemplateValue::{Bool, Element, Float, Integer, Labels, Text, Vector};
use super::{
    TemplateEnvironment, TemplateError, TemplateValue, check_size, format, template_error,
};

#[rustfmt::skip]
pub(super) const FUNCTION_NAMES: &[&str] = &[
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "print", "println",
    "printf", "urlquery", "query", "first", "label", "value", "sortByLabel", "match",
    "reReplaceAll", "title", "toUpper", "toLower", "stripPort", "stripDomain", "safeHtml",
    "urlQueryEscape", "graphLink", "tableLink", "externalURL", "pathPrefix", "now", "parseDuration",
    "humanize", "humanize1024", "humanizeDuration", "humanizePercentage", "humanizeTimestamp",
];

/// Maximum size of a compiled regular expression.
const REGEX_BYTES_MAX: usize = 1 << 20;

fn to_number(value: &TemplateValue) -> Result<f64, TemplateError> {
    match value {
        Float(number) => Ok(*number),
        Integer(number) => Ok(*number as f64),
        Text(text) => text
            .parse()
            .or_else(|_| template_error(format_args!("`{text:.100}` is not a number"))),
        other => template_error(format_args!("a {} is not a number", other.go_type_name())),
    }
}

/// Compares two values. Unlike Go, it also compares an integer with a float.
fn compare_values(
    left: &TemplateValue,
    right: &TemplateValue,
) -> Result<Option<Ordering>, TemplateError> {
    match (left, right) {
        (Text(left), Text(right)) => Ok(left.partial_cmp(right)),
        (Bool(left), Bool(right)) => Ok(left.partial_cmp(right)),
        (Float(_) | Integer(_), Float(_) | Integer(_)) => {
            Ok(to_number(left)?.partial_cmp(&to_number(right)?))
        }
        _ => template_error(format_args!(
            "cannot compare a {} with a {}",
            left.go_type_name(),
            right.go_type_name()
        )),
    }
}

fn compile_regex(pattern: &str) -> Result<Regex, TemplateError> {
    let result = diwan_core_promql::translate_go_regex(pattern).and_then(|translation| {
        Ok(RegexBuilder::new(&translation)
            .size_limit(REGEX_BYTES_MAX)
            .build()?)
    });
    result.or_else(|_| {
        template_error(format_args!(
            "`{pattern:.100}` is not a valid regular expression"
        ))
    })
}

fn replace_all(pattern: &str, replacement: &str, text: &str) -> Result<String, TemplateError> {
    let mut output = String::new();
    let mut end = 0;
    let references = replacement.matches('$').count();

    for captures in compile_regex(pattern)?.captures_iter(text) {
        let Some(matched) = captures.get(0) else {
            continue;
        };
        // Each reference can repeat the match, so the size is checked before the expansion.
        check_size(output.len() + references * matched.len())?;
        output += &text[end..matched.start()];
        captures.expand(replacement, &mut output);
        end = matched.end();
    }

    Ok(output + &text[end..])
}

fn join_values(
    values: &[TemplateValue],
    needs_space: fn(&TemplateValue, &TemplateValue) -> bool,
) -> Result<String, TemplateError> {
    let mut output = String::new();
    for (index, value) in values.iter().enumerate() {
        if index > 0 && needs_space(&values[index - 1], value) {
            output.push(' ');
        }
        output += &value.to_string();
        check_size(output.len())?;
    }

    Ok(output)
}

fn to_title_case(text: &str) -> String {
    let words = text.split_inclusive(|character: char| {
        !character.is_alphanumeric() && !"_'.".contains(character)
    });
    let capitalize = |word: &str| {
        let mut characters = word.chars();
        String::from_iter(
            characters
                .next()
                .into_iter()
                .flat_map(char::to_uppercase)
                .chain(characters),
        )
    };

    words.map(capitalize).collect()
}

/// Splits `HOST:PORT` or `[HOST]:PORT`.
fn split_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    let bracketed = host
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    Some((
        bracketed.or(Some(host).filter(|text| !text.contains(':')))?,
        port,
    ))
}

fn strip_domain(address: &str) -> String {
    let (host, port) = split_port(address).unwrap_or((address, ""));
    match (host.split('.').next().unwrap_or(host), port) {
        _ if host.parse::<IpAddr>().is_ok() => address.to_owned(),
        (name, "") => name.to_owned(),
        (name, port) => format!("{name}:{port}"),
    }
}

fn escape_url_query(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Calls a function of Go's templates or of Prometheus with evaluated arguments.
pub(super) fn call_function(
    name: &str,
    arguments: &[TemplateValue],
    environment: &TemplateEnvironment<'_>,
) -> Result<TemplateValue, TemplateError> {
    Ok(match (name, arguments) {
        // The caller has already checked the other arguments.
        ("and" | "or", [.., last]) => last.clone(),
        ("not", [value]) => Bool(!value.is_true()),
        ("eq", [left, others @ ..]) if !others.is_empty() => {
            let orders: Result<Vec<_>, _> = others
                .iter()
                .map(|right| compare_values(left, right))
                .collect();
            Bool(orders?.contains(&Some(Ordering::Equal)))
        }
        ("ne", [left, right]) => Bool(compare_values(left, right)? != Some(Ordering::Equal)),
        ("lt", [left, right]) => Bool(compare_values(left, right)?.is_some_and(Ordering::is_lt)),
        ("le", [left, right]) => Bool(compare_values(left, right)?.is_some_and(Ordering::is_le)),
        ("gt", [left, right]) => Bool(compare_values(left, right)?.is_some_and(Ordering::is_gt)),
        ("ge", [left, right]) => Bool(compare_values(left, right)?.is_some_and(Ordering::is_ge)),
        ("len", [Text(text)]) => Integer(text.len() as i64),
        ("len", [Labels(labels)]) => Integer(labels.iter().count() as i64),
        ("len", [Vector(elements)]) => Integer(elements.len() as i64),
        ("index", [Labels(labels), Text(name)]) => labels.get(name).into(),
        ("index", [Vector(elements), Integer(index)]) => match elements.get(*index as usize) {
            Some(element) => Element(element.clone()),
            None => return template_error("the index is out of range"),
        },
        // As in Go, a space separates two operands only if neither is a string.
        ("print", values) => join_values(values, |left, right| {
            !matches!(left, Text(_)) && !matches!(right, Text(_))
        })?
        .into(),
        ("println", values) => (join_values(values, |_, _| true)? + "\n").into(),
        ("printf", [Text(format), values @ ..]) => format::format_printf(format, values)?.into(),
        ("query", [Text(expression)]) => Vector((environment.query)(expression)?.into()),
        ("first", [Vector(elements)]) => match elements.first() {
            Some(element) => Element(element.clone()),
            None => return template_error("the vector is empty"),
        },
        ("label", [Text(name), Element(element)]) => element.labels.get(name).into(),
        ("value", [Element(element)]) => Float(element.value),
        ("sortByLabel", [Text(name), Vector(elements)]) => {
            let mut sorted = elements.to_vec();
            sorted.sort_by(|left, right| left.labels.get(name).cmp(right.labels.get(name)));
            Vector(sorted.into())
        }
        ("match", [Text(pattern), Text(text)]) => Bool(compile_regex(pattern)?.is_match(text)),
        ("reReplaceAll", [Text(pattern), Text(replacement), Text(text)]) => {
            replace_all(pattern, replacement, text)?.into()
        }
        ("title", [Text(text)]) => to_title_case(text).into(),
        ("toUpper", [Text(text)]) => text.to_uppercase().into(),
        ("toLower", [Text(text)]) => text.to_lowercase().into(),
        ("stripPort", [Text(address)]) => split_port(address)
            .map_or(&**address, |(host, _)| host)
            .into(),
        ("stripDomain", [Text(address)]) => strip_domain(address).into(),
        ("safeHtml", [text @ Text(_)]) => text.clone(),
        ("urlquery" | "urlQueryEscape", [value]) => escape_url_query(&value.to_string()).into(),
        ("graphLink", [Text(expression)]) => {
            format!("/graph?g0.expr={}&g0.tab=0", escape_url_query(expression)).into()
        }
        ("tableLink", [Text(expression)]) => {
            format!("/graph?g0.expr={}&g0.tab=1", escape_url_query(expression)).into()
        }
        ("externalURL", []) => environment.external_url().into(),
        ("pathPrefix", []) => "".into(),
        ("now", []) => Float(environment.time_ms as f64 / 1e3),
        ("parseDuration", [Text(text)]) => match diwan_core_promql::parse_duration_ms(text) {
            Some(ms) => Float(ms as f64 / 1e3),
            None => return template_error(format_args!("`{text:.100}` is not a duration")),
        },
        ("humanize", [value]) => format::humanize_number(to_number(value)?).into(),
        ("humanize1024", [value]) => format::format_with_prefix(
            to_number(value)?,
            1024.0,
            ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"],
        )
        .into(),
        ("humanizeDuration", [value]) => format::humanize_duration(to_number(value)?).into(),
        ("humanizePercentage", [value]) => {
            (format::format_four_digits(to_number(value)? * 100.0) + "%").into()
        }
        ("humanizeTimestamp", [value]) => format::humanize_timestamp(to_number(value)?).into(),
        _ => {
            let kinds = Vec::from_iter(arguments.iter().map(TemplateValue::go_type_name).take(8));
            return template_error(format_args!(
                "it does not accept the arguments ({})",
                kinds.join(", ")
            ));
        }
    })
}
