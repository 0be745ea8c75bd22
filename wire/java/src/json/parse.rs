//! Parsers for JSON that keep every digit of a number, and its scale.

use serde_json::{Number, Value as Json};

use super::markers::escape_map;

/// Maximum number of marked numbers in one text. Each needs a few hundred bytes of memory.
const MARKERS_MAX: usize = 500_000;

/// Parses JSON in which the author may select Java types with markers. A number that neither a long
/// nor a double reproduces becomes a `$decimal` or an `$integer`.
pub fn parse_exact_json(text: &[u8]) -> serde_json::Result<Json> {
    let rounded = serde_json::from_slice(text)?;
    Ok(parse_with_marked_numbers(text)?.unwrap_or(rounded))
}

/// Like [`parse_exact_json`], for JSON in which no key is a marker, such as a response.
pub fn parse_plain_json(text: &[u8]) -> serde_json::Result<Json> {
    let rounded = serde_json::from_slice(text)?;
    Ok(escape_with_exact_numbers(
        rounded,
        parse_with_marked_numbers(text)?,
    ))
}

/// Escapes the objects of a value in which no key is a marker.
pub fn escape_markers(plain: Json) -> Json {
    escape_with_exact_numbers(plain, None)
}

/// Escapes the objects of `rounded`, and takes its numbers from `exact`, which has the same shape.
fn escape_with_exact_numbers(rounded: Json, mut exact: Option<Json>) -> Json {
    match rounded {
        Json::Number(_) => exact.unwrap_or(rounded),
        Json::Array(items) => {
            let items = items.into_iter().enumerate().map(|(index, item)| {
                let exact = exact.as_mut().map(|list| list[index].take());
                escape_with_exact_numbers(item, exact)
            });
            items.collect()
        }
        Json::Object(entries) => {
            let entries = entries.into_iter().map(|(key, value)| {
                let exact = exact.as_mut().map(|object| object[&key].take());
                (key, escape_with_exact_numbers(value, exact))
            });
            escape_map(entries.collect())
        }
        other => other,
    }
}

/// Parses `text`, which must be valid JSON. Returns `None` if no number needs a marker.
fn parse_with_marked_numbers(text: &[u8]) -> serde_json::Result<Option<Json>> {
    let mut marked_text = Vec::new();
    let mut marker_count = 0;
    let mut copied_end = 0;
    let mut position = 0;

    while let Some(&byte) = text.get(position) {
        let start = position;
        position += 1;
        if byte == b'"' {
            while text[position] != b'"' {
                position += if text[position] == b'\\' { 2 } else { 1 };
            }
            position += 1;
        } else if byte == b'-' || byte.is_ascii_digit() {
            let is_number_byte = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
            position += text[position..].iter().take_while(is_number_byte).count();
            let number = String::from_utf8_lossy(&text[start..position]);
            let Some(marker) = marker_for_number(&number) else {
                continue;
            };

            marker_count += 1;
            if marker_count > MARKERS_MAX {
                return Err(serde::de::Error::custom("too many decimal numbers"));
            }
            marked_text.extend_from_slice(&text[copied_end..start]);
            marked_text.extend_from_slice(format!(r#"{{"{marker}":"{number}"}}"#).as_bytes());
            copied_end = position;
        }
    }

    if marker_count == 0 {
        return Ok(None);
    }
    marked_text.extend_from_slice(&text[copied_end..]);
    serde_json::from_slice(&marked_text).map(Some)
}

/// Returns the marker that preserves a number, or `None` if it needs none.
fn marker_for_number(number: &str) -> Option<&'static str> {
    if !number.contains(['.', 'e', 'E']) {
        return number.parse::<i64>().is_err().then_some("$integer");
    }

    // serde_json may be off by one unit in the last place, so compare what it produces.
    let parsed = number.parse::<Number>();
    let is_kept = parsed.is_ok_and(|parsed| parsed.to_string() == number);
    (!is_kept).then_some("$decimal")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use diwan_wire_hessian::{Decoder, Dialect, Encoder};
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::{from_plain_json, from_value, to_plain_json};

    #[test]
    fn only_a_number_that_would_change_gets_a_marker() {
        let text = br#"[1.5,1.0,"\"1.50",-7,1.50,98765432109876543210,1E3]"#;
        let expected = json!([1.5, 1.0, "\"1.50", -7, {"$decimal": "1.50"},
            {"$integer": "98765432109876543210"}, {"$decimal": "1E3"}]);

        assert_eq!(parse_exact_json(text).unwrap(), expected);
        assert!(parse_exact_json(br#"["1"#).is_err());
    }

    /// Generates compact JSON with awkward numbers, and with keys that look like markers.
    fn any_json_text() -> impl Strategy<Value = String> {
        let number = r"(0|-?[1-9][0-9]{0,24})(\.[0-9]{1,24})?([eE][+-]?[0-9]{1,2})?";
        let string = r#""(java\.util\.HashMap|com\.x\.Order|\[x\]|2024-02-29|[a-z0-9. ]{0,6})""#;
        let key =
            r"\$(class|ref|date|decimal|long|map|enum|bytes|cycle|localDate)|@type|class|name|a";

        prop_oneof!["null|true|false", number, string].prop_recursive(4, 24, 3, move |inner| {
            let list = prop::collection::vec(inner.clone(), 0..3);
            let object = prop::collection::btree_map(key, inner, 0..3);
            prop_oneof![
                list.prop_map(|items| format!("[{}]", items.join(","))),
                object.prop_map(|entries| {
                    let entries = entries
                        .iter()
                        .map(|(key, value)| format!("\"{key}\":{value}"));
                    format!("{{{}}}", entries.collect::<Vec<_>>().join(","))
                }),
            ]
        })
    }

    proptest! {
        #[test]
        fn json_survives_the_log_and_java(text in any_json_text(), is_draft: bool) {
            let parsed = parse_plain_json(text.as_bytes()).unwrap();
            let logged: Json = serde_json::from_str(&parsed.to_string()).unwrap();

            let dialect = if is_draft { Dialect::Draft } else { Dialect::Final };
            let mut bytes = Vec::new();
            Encoder::new(dialect, &mut bytes).value(&from_plain_json(&logged, None).unwrap());
            let received = Decoder::with(&bytes, Some(dialect), Default::default()).value().unwrap();

            prop_assert_eq!(to_plain_json(&from_value(&received)), text);
        }
    }
}
