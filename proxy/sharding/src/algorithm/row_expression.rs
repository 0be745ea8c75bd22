//! Lists of names, such as `actualDataNodes`, in the notations that a prefix selects. Source:
//! apache/shardingsphere:infra/expr

use super::interval::Interval;
use super::pattern::DateTimePattern;
use super::read::{AlgorithmError, parse_unit};
use crate::groovy;

const INTERVAL_KEYS: [&str; 7] = ["P", "SP", "DIA", "DIU", "DL", "DU", "C"];

/// Expands a list of names. Without a prefix, it is a Groovy expression.
pub(crate) fn expand_names(text: &str) -> Result<Vec<String>, AlgorithmError> {
    let prefixed = text
        .trim()
        .strip_prefix('<')
        .and_then(|rest| rest.split_once('>'));
    let (notation, expression) = prefixed.unwrap_or(("GROOVY", text));

    match &*notation.to_ascii_uppercase() {
        "GROOVY" => Ok(groovy::expand_names(expression)?),
        "LITERAL" => {
            let names = expression.split(',').map(str::trim);
            Ok(names
                .filter(|name| !name.is_empty())
                .map(str::to_owned)
                .collect())
        }
        "INTERVAL" => expand_interval(expression),
        _ => Err(AlgorithmError::UnknownNotation(notation.to_owned())),
    }
}

/// Expands an expression such as `P=ds_0.t_;SP=yyyyMM;DIA=1;DIU=Months;DL=202601;DU=202612`.
fn expand_interval(expression: &str) -> Result<Vec<String>, AlgorithmError> {
    let kind = "<INTERVAL>";
    let properties: Vec<(&str, &str)> = expression
        .split(';')
        .map(str::trim)
        .filter(|property| !property.is_empty())
        .map(|property| property.split_once('=').unwrap_or((property, "")))
        .collect();
    for &(name, value) in &properties {
        // `C` selects the calendar.
        if !INTERVAL_KEYS.contains(&name) || name == "C" && !value.eq_ignore_ascii_case("ISO") {
            let name = format!("{name}={value}");
            return Err(AlgorithmError::UnknownProperty { kind, name });
        }
    }

    let required = |name: &'static str| {
        let property = properties.iter().find(|(key, _)| *key == name);
        property
            .map(|(_, value)| *value)
            .ok_or(AlgorithmError::MissingProperty { kind, name })
    };
    let suffix = DateTimePattern::read(required("SP")?)?;
    let bound = |name: &'static str| {
        let value = required(name)?.to_owned();
        suffix
            .parse(&value)
            .ok_or(AlgorithmError::NotDatetime { name, value })
    };
    let amount = super::read::parse_integer("DIA", required("DIA")?)?;
    if amount <= 0 {
        return Err(AlgorithmError::NotPositive {
            name: "DIA",
            value: amount,
        });
    }

    let prefix = required("P")?;
    let last = bound("DU")?;
    let interval = Interval {
        pattern: suffix.clone(),
        from: bound("DL")?,
        to: Some(last),
        suffix: suffix.clone(),
        amount,
        unit: parse_unit(required("DIU")?)?,
    };
    let names: Vec<String> = (0..)
        .map_while(|index| {
            interval
                .interval_start(index)
                .filter(|start| *start <= last)
        })
        .take(groovy::NAMES_MAX + 1)
        .map(|start| format!("{prefix}{}", suffix.format(start)))
        .collect();
    if names.len() > groovy::NAMES_MAX {
        return Err(groovy::ExpressionError::TooManyNames.into());
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_notations_expand_to_the_same_names() {
        for text in [
            "d.t_${[202612, 202701]}",
            "<GROOVY>d.t_${[202612, 202701]}",
            "<LITERAL>d.t_202612, d.t_202701",
            "<INTERVAL>P=d.t_;SP=yyyyMM;DIA=1;DIU=Months;DL=202612;DU=202701",
        ] {
            assert_eq!(
                expand_names(text).unwrap(),
                ["d.t_202612", "d.t_202701"],
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_expressions_are_explained() {
        let days = "<INTERVAL>P=d.t_;SP=yyyyMMdd;DIU=Days;DL=20260101";
        for (text, error) in [
            ("<ESPRESSO>d.t".to_owned(), "unsupported prefix <ESPRESSO>"),
            (format!("{days};DIA=1"), "<INTERVAL> needs DU"),
            (
                format!("{days};DIA=0;DU=20260102"),
                "DIA: 0 must be greater than 0",
            ),
            (
                format!("{days};DIA=1;DU=99990101"),
                "the expression expands to more than",
            ),
            (
                format!("{days};C=Japanese"),
                "<INTERVAL> has no property C=Japanese",
            ),
        ] {
            let message = expand_names(&text).unwrap_err().to_string();
            assert!(message.starts_with(error), "{message}");
        }
    }
}
