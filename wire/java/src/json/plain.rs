//! JSON as Jackson and fastjson write it by default: without class names and type markers.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_hessian::Value;
use serde_json::Value as Json;

use super::{ConversionError, to_value};
use crate::Types;

/// Maximum number of marked numbers in one text. Each needs a few hundred bytes of memory.
const MARKERS_MAX: usize = 500_000;

/// Formats the result of [`from_value`](super::from_value) without its markers. A date becomes its
/// milliseconds, a decimal becomes a number with all its digits, and bytes become Base64.
pub fn to_plain_json(json: &Json) -> String {
    let mut out = String::new();
    write(json, &mut out);
    out
}

fn write(json: &Json, out: &mut String) {
    match json {
        Json::Array(items) => write_all(items, ['[', ']'], out, write),
        Json::Object(fields) => {
            let fields = fields.iter().filter(|(key, _)| *key != "$class");
            let fields: Vec<(&String, &Json)> = fields.collect();
            if let [(marker, inner)] = fields[..]
                && write_marked(marker, inner, out).is_some()
            {
                return;
            }
            write_all(fields, ['{', '}'], out, |(key, value), out| {
                write_entry(key, value, out);
            });
        }
        // Writing into a string cannot fail.
        scalar => drop(write!(out, "{scalar}")),
    }
}

/// Writes the value of a marker. Returns `None`, and writes nothing, if the key is not a marker.
fn write_marked(marker: &str, inner: &Json, out: &mut String) -> Option<()> {
    match marker.strip_prefix('$')? {
        "decimal" | "integer" => match inner.as_str() {
            Some(text) if text.parse::<serde_json::Number>().is_ok() => out.push_str(text),
            _ => write(inner, out),
        },
        "bytes" => {
            let bytes = hex::decode(inner.as_str()?).ok()?;
            write(&STANDARD.encode(bytes).into(), out);
        }
        "enum" => write(&inner.as_str()?.rsplit('.').next()?.into(), out),
        "cycle" => out.push_str("null"),
        "map" => write_all(inner.as_array()?, ['{', '}'], out, |pair, out| {
            let key = pair[0].as_str().map(str::to_owned);
            write_entry(
                &key.unwrap_or_else(|| to_plain_json(&pair[0])),
                &pair[1],
                out,
            );
        }),
        "int" | "long" | "double" | "float" | "short" | "byte" | "date" | "uuid" => {
            write(inner, out);
        }
        _ => {
            super::time::class_of(marker)?;
            write(inner, out);
        }
    }
    Some(())
}

fn write_entry(key: &str, value: &Json, out: &mut String) {
    write(&key.into(), out);
    out.push(':');
    write(value, out);
}

fn write_all<T>(
    items: impl IntoIterator<Item = T>,
    [open, close]: [char; 2],
    out: &mut String,
    mut write_one: impl FnMut(T, &mut String),
) {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write_one(item, out);
    }
    out.push(close);
}

/// Parses JSON without losing digits. A number that neither a long nor a double reproduces becomes
/// a `$decimal` or an `$integer`.
pub fn parse_exact_json(text: &[u8]) -> serde_json::Result<Json> {
    // Validate the original first, so that an error names a position in it.
    let parsed = serde_json::from_slice(text)?;
    let (mut marked, mut markers, mut copied, mut at) = (Vec::new(), 0, 0, 0);
    while let Some(&byte) = text.get(at) {
        let start = at;
        at += 1;
        if byte == b'"' {
            while text[at] != b'"' {
                at += if text[at] == b'\\' { 2 } else { 1 };
            }
            at += 1;
        } else if byte == b'-' || byte.is_ascii_digit() {
            let is_part = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
            at += text[at..].iter().take_while(is_part).count();
            let number = String::from_utf8_lossy(&text[start..at]);
            if let Some(marker) = marker_of(&number) {
                markers += 1;
                if markers > MARKERS_MAX {
                    return Err(serde::de::Error::custom("too many decimal numbers"));
                }
                marked.extend_from_slice(&text[copied..start]);
                marked.extend_from_slice(format!(r#"{{"{marker}":"{number}"}}"#).as_bytes());
                copied = at;
            }
        }
    }
    if copied == 0 {
        return Ok(parsed);
    }
    marked.extend_from_slice(&text[copied..]);
    serde_json::from_slice(&marked)
}

/// Returns the marker that preserves a number, or `None` if it needs none.
fn marker_of(number: &str) -> Option<&'static str> {
    if !number.contains(['.', 'e', 'E']) {
        return number.parse::<i64>().is_err().then_some("$integer");
    }
    // serde_json may be off by one unit in the last place, so compare what it produces.
    let double = serde_json::from_str::<f64>(number).ok();
    (double.is_none_or(|double| double.to_string() != number)).then_some("$decimal")
}

/// Converts plain JSON to a value for a decoder that accepts plain values. `declared` is the Java
/// type, if it is known. It is only needed for the JDK's classes, such as `java.time.LocalDate`.
pub fn from_plain_json(
    json: &Json,
    declared: Option<&str>,
) -> Result<Value<'static>, ConversionError> {
    let declared = declared.filter(|class| class.starts_with("java.") || !class.contains('.'));
    to_value(json, declared, &Types::default()).map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_keep_their_digits() {
        let text = r#"[1.5,1.50,"\"1.50",-7,98765432109876543210,0.10000000000000000001,true]"#;
        let parsed = parse_exact_json(text.as_bytes()).unwrap();
        assert_eq!(
            (&parsed[0], &parsed[1]),
            (&json!(1.5), &json!({"$decimal": "1.50"}))
        );
        assert_eq!(to_plain_json(&parsed), text);
        assert!(parse_exact_json(br#"["1"#).is_err());
    }

    #[test]
    fn markers_are_removed() {
        for (marked, plain) in [
            (
                json!({"$class": "com.x.A", "b": [1, "\""]}),
                r#"{"b":[1,"\""]}"#,
            ),
            (
                json!({"$decimal": "98765432109876543210.10"}),
                "98765432109876543210.10",
            ),
            (json!({"$decimal": "1},{"}), r#""1},{""#),
            (json!({"$date": 7, "$class": "java.sql.Date"}), "7"),
            (json!({"$bytes": "00ff"}), r#""AP8=""#),
            (json!({"$enum": "com.x.Color.RED"}), r#""RED""#),
            (json!({"$localDate": "2024-02-29"}), r#""2024-02-29""#),
            (json!({"$map": [[1, true]]}), r#"{"1":true}"#),
            (json!({"$ref": "x"}), r#"{"$ref":"x"}"#),
        ] {
            assert_eq!(to_plain_json(&marked), plain);
        }
    }
}
