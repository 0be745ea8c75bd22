//! JSON as Jackson and fastjson write it by default: without class names and type markers.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_wire_hessian::Value;
use serde_json::Value as Json;

use super::{ConversionError, to_value};
use crate::Types;

/// Formats the result of [`from_value`](super::from_value) without its markers. A date becomes its
/// milliseconds, a decimal becomes a number with all its digits, and bytes become Base64.
pub fn to_plain_json(json: &Json) -> String {
    let mut out = String::new();
    write_json(json, &mut out);
    out
}

fn write_json(json: &Json, out: &mut String) {
    match json {
        Json::Array(items) => write_delimited(items, ['[', ']'], out, write_json),
        Json::Object(fields) => {
            let fields = fields.iter().filter(|(key, _)| *key != "$class");
            let fields: Vec<(&String, &Json)> = fields.collect();
            if let [(marker, inner)] = fields[..]
                && write_marker_value(marker, inner, out).is_some()
            {
                return;
            }
            write_delimited(fields, ['{', '}'], out, |(key, value), out| {
                write_entry(key, value, out);
            });
        }
        // Writing into a string cannot fail.
        scalar => drop(write!(out, "{scalar}")),
    }
}

/// Writes the value of a marker. Returns `None`, and writes nothing, if the key is not a marker.
fn write_marker_value(marker: &str, inner: &Json, out: &mut String) -> Option<()> {
    match marker.strip_prefix('$')? {
        "decimal" | "integer" => match inner.as_str() {
            Some(text) if text.parse::<serde_json::Number>().is_ok() => out.push_str(text),
            _ => write_json(inner, out),
        },
        "bytes" => {
            let bytes = hex::decode(inner.as_str()?).ok()?;
            write_json(&STANDARD.encode(bytes).into(), out);
        }
        "enum" => write_json(&inner.as_str()?.rsplit('.').next()?.into(), out),
        "cycle" => out.push_str("null"),
        "map" => write_delimited(inner.as_array()?, ['{', '}'], out, |pair, out| {
            let key = pair[0].as_str().map(str::to_owned);
            write_entry(
                &key.unwrap_or_else(|| to_plain_json(&pair[0])),
                &pair[1],
                out,
            );
        }),
        "int" | "long" | "double" | "float" | "short" | "byte" | "date" | "uuid" => {
            write_json(inner, out);
        }
        _ => {
            super::time::class_of(marker)?;
            write_json(inner, out);
        }
    }

    Some(())
}

fn write_entry(key: &str, value: &Json, out: &mut String) {
    write_json(&key.into(), out);
    out.push(':');
    write_json(value, out);
}

fn write_delimited<T>(
    items: impl IntoIterator<Item = T>,
    [open, close]: [char; 2],
    out: &mut String,
    mut write_item: impl FnMut(T, &mut String),
) {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        write_item(item, out);
    }
    out.push(close);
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
