//! Checks that an application reads a secret's value exactly as it is stored.
//!
//! Valid syntax is not enough: YAML ends a plain value at ` #`, and a properties file drops a
//! backslash. No error of this module quotes a value or a parser's message about one.
//!
//! An editor chooses the template and sees the result. So no check may compare a value with the
//! template's text, as a parser does with duplicate keys and closing tags.

use std::collections::BTreeMap;

use diwan_wire_properties as properties;
use saphyr_parser::{Event, Parser, ScalarStyle};

use super::{check_syntax, is_too_large_for_yaml};
use crate::state::replace_placeholders;

/// A value that the format of its configuration would break or alter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value of the secret {name} would not be read unchanged as {kind}: {advice}")]
pub struct SubstitutionError {
    name: String,
    kind: &'static str,
    advice: &'static str,
}

/// The values of secrets by name.
type Values<'a> = BTreeMap<&'a str, String>;

struct Format {
    name: &'static str,
    /// Returns whether a parser finds the values at the places of their placeholders.
    keeps_values: fn(template: &str, values: &Values<'_>) -> bool,
    advice: &'static str,
}

const PROPERTIES: Format = Format {
    name: "properties",
    keeps_values: properties_keep_values,
    advice: "use a value without backslashes, line breaks and leading spaces",
};
const FORMATS: [Format; 5] = [
    PROPERTIES,
    Format {
        name: "yaml",
        keeps_values: yaml_keeps_values,
        advice: "put the placeholder in quotes that the value does not contain, or use another value",
    },
    Format {
        name: "json",
        keeps_values: |template, values| string_keeps_values("json", template, values),
        advice: STRING_ADVICE,
    },
    Format {
        name: "toml",
        keeps_values: |template, values| string_keeps_values("toml", template, values),
        advice: STRING_ADVICE,
    },
    Format {
        name: "xml",
        keeps_values: |template, values| {
            !has_special_character(values, "<&") && keeps_syntax("xml", template, values)
        },
        advice: "use a value without <, &, line breaks and the quotes around the placeholder",
    },
];
const DELIMITERS: [&str; 5] = ["'", "\"", "]]>", "--", "?>"];
const STRING_ADVICE: &str = "use a value without quotes, backslashes and line breaks";

/// Checks `template` in its declared format `kind`, and in the format of the data ID's extension.
/// Without either, Spring and Apollo read properties.
pub(crate) fn check_substitution(
    kind: &str,
    data_id: &str,
    template: &str,
    values: &Values<'_>,
) -> Result<(), SubstitutionError> {
    let template = template.strip_prefix('\u{feff}').unwrap_or(template);
    let (_, extension) = data_id.rsplit_once('.').unwrap_or_default();
    let names = [kind, extension].map(|name| name.to_ascii_lowercase().replace("yml", "yaml"));
    let mut formats = Vec::from_iter(
        FORMATS
            .iter()
            .filter(|it| names.iter().any(|name| name == it.name)),
    );

    // A file that consists of secrets, such as a private key, has no format.
    let has_other_text = !replace_placeholders(template, |_| Some(""))
        .trim()
        .is_empty();
    if formats.is_empty() && has_other_text {
        formats.push(&PROPERTIES);
    }

    if let Some(format) = formats.first()
        && let Some((name, _)) = values.iter().find(|(_, value)| value.contains("${"))
    {
        return Err(SubstitutionError {
            name: (*name).to_owned(),
            kind: format.name,
            advice: "use a value without ${, where Spring would start a placeholder",
        });
    }

    let Some(format) = formats
        .iter()
        .find(|it| !(it.keeps_values)(template, values))
    else {
        return Ok(());
    };
    let fails_alone = |(name, value): &(&&str, &String)| {
        !(format.keeps_values)(template, &Values::from([(**name, (*value).clone())]))
    };
    let culprit = values.iter().find(fails_alone).or(values.first_key_value());
    Err(SubstitutionError {
        name: culprit
            .map(|(name, _)| (*name).to_owned())
            .unwrap_or_default(),
        kind: format.name,
        advice: format.advice,
    })
}

fn insert_values(template: &str, values: &Values<'_>) -> String {
    replace_placeholders(template, |name| values.get(name).map(String::as_str))
}

fn has_special_character(values: &Values<'_>, special: &str) -> bool {
    let is_special = |character: char| character.is_control() || special.contains(character);
    values.values().any(|value| value.contains(is_special))
}

/// Parses the template with only those parts of the values that can end a string or a comment.
fn keeps_syntax(kind: &str, template: &str, values: &Values<'_>) -> bool {
    let stand_ins = values.iter().map(|(name, value)| {
        let delimiters = DELIMITERS.into_iter().filter(|it| value.contains(it));
        (*name, format!("x{}x", Vec::from_iter(delimiters).join("x")))
    });
    check_syntax(kind, &insert_values(template, &stand_ins.collect())).is_ok()
        || check_syntax(kind, template).is_err()
}

fn string_keeps_values(kind: &str, template: &str, values: &Values<'_>) -> bool {
    !has_special_character(values, "\"\\") && keeps_syntax(kind, template, values)
}

fn properties_keep_values(template: &str, values: &Values<'_>) -> bool {
    let expected = properties::parse(template)
        .into_iter()
        .map(|(key, value)| (key, insert_values(&value, values)));
    expected.eq(properties::parse(&insert_values(template, values)))
}

fn yaml_keeps_values(template: &str, values: &Values<'_>) -> bool {
    // YAML 1.1 rejects these characters, or reads them as line breaks.
    let is_altered =
        |it: char| it.is_control() && !"\n\t".contains(it) || "\u{2028}\u{2029}".contains(it);
    if values.values().any(|value| value.contains(is_altered)) {
        return false;
    }

    let content = insert_values(template, values);
    if is_too_large_for_yaml(&content) || Parser::new_from_str(template).any(|event| event.is_err())
    {
        // The structure is unknown, so a value must be safe in every place.
        let is_word =
            |value: &String| value.chars().all(char::is_alphanumeric) && !is_converted(value);
        return values.values().all(is_word);
    }

    let mut actual_events = Parser::new_from_str(&content);
    Parser::new_from_str(template)
        .flatten()
        .all(|(expected, _)| {
            let Some(Ok((actual, _))) = actual_events.next() else {
                return false;
            };
            match (&expected, &actual) {
                (Event::Scalar(text, style, ..), Event::Scalar(actual_text, ..)) => {
                    let is_typed = *style == ScalarStyle::Plain && text != actual_text;
                    insert_values(text, values) == *actual_text
                        && !(is_typed && is_converted(actual_text))
                }
                _ => expected == actual,
            }
        })
}

/// Returns whether YAML 1.1 may read a plain scalar as null, a boolean or a number whose text
/// differs, as with `no` and `0123`.
fn is_converted(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let unsigned = lower.trim_start_matches(['-', '+']);
    let is_word = [
        "~", "null", "yes", "no", "on", "off", "true", "false", ".inf", ".nan", "<<",
    ]
    .contains(&unsigned);

    let is_numeric = |character: char| character.is_ascii_digit() || "_:".contains(character);
    let is_number = unsigned.replace('_', "").parse::<f64>().is_ok()
        && unsigned.contains(is_numeric)
        || !unsigned.is_empty() && unsigned.replacen('.', "", 1).chars().all(is_numeric)
        || ["0x", "0b"]
            .iter()
            .filter_map(|prefix| unsigned.strip_prefix(prefix))
            .any(|digits| {
                digits
                    .chars()
                    .all(|digit| digit.is_ascii_hexdigit() || digit == '_')
            });

    // A bound on the number would let an editor find a value's digits by adding a prefix.
    let digits = text.strip_prefix('-').unwrap_or(text);
    let is_canonical = ["true", "false", "0"].contains(&text)
        || !digits.starts_with('0') && digits.chars().all(|it| it.is_ascii_digit());
    (is_word || is_number) && !is_canonical
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_accepted_only_if_a_parser_returns_it_unchanged() {
        for (data_id, template, value, is_accepted) in [
            ("a.yaml", "p: @", "s3cr#t!", true),
            ("a.yaml", "p: @", "123456", true),
            ("a.yaml", "p: @", "10.0.0.1", true),
            ("a.yaml", "url: db://u:@/x # @", "a:b", true),
            ("a.yaml", "p: @", "a #b", false),
            ("a.yaml", "p: @", "*a", false),
            ("a.yaml", "p: @", "!a", false),
            ("a.yaml", "p: @", "'a'", false),
            ("a.yaml", "p: @", "[a]", false),
            ("a.yaml", "p: @", "a\nb: c", false),
            ("a.yaml", "p: @", "0123", false),
            ("a.yaml", "p: @", "12e3", false),
            ("a.yaml", "p: @", "No", false),
            ("a.yaml", "p: '@'", "0123 #\\\"", true),
            ("a.YML", "p: '@'", "it's", false),
            ("a.yaml", "p: \"@\"", "a\\nb", false),
            ("a.yaml", "p: |-\n  @\n", "'\"\\ #", true),
            ("a.properties", "p=@", "a=b #\"é", true),
            ("a.properties", "p=@", "a\\b", false),
            ("a.properties", "p=@", " a", false),
            ("application", "p=@", "a\nq=b", false),
            ("a.json", "{\"p\": \"@\"}", "it's", true),
            ("a.json", "{\"p\": \"@\"}", "a\", \"q\": \"b", false),
            ("a.toml", "p = '@'", "it's", false),
            ("a.xml", "<p a='@'/>", "a>b", true),
            ("a.xml", "<p>@</p>", "a&amp;b", false),
            ("a.toml", "\"@\" = 1\n\"guess\" = 2", "guess", true),
            ("a.xml", "<p a='@'/>", "it's", false),
            (
                "a.yaml",
                "p: 1701411834604692317316873037158841@",
                "99999",
                true,
            ),
            ("a.yaml", "p: '@'", "a${b:c}", false),
            ("a.yaml", "p: '@'", "a\u{85}b", false),
            ("a.yaml", "p: @", "<<", false),
            ("key.pem", "@\n", "BEGIN\nabc\nEND", true),
        ] {
            let template = template.replace('@', "${secret:s}");
            let values = Values::from([("s", value.to_owned())]);
            let result = check_substitution("text", data_id, &template, &values);
            assert_eq!(result.is_ok(), is_accepted, "{template:?} with {value:?}");
        }
    }
}
