//! The Java objects that a JDBC driver returns for a column, as Jackson writes them.
//!
//! A string, an `Integer`, a `Double` and a `Boolean` are plain JSON. Every other object is a pair
//! of its class and its content, such as `["java.lang.Long", 7]`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;

use crate::error::{ExplainError, Result};
use crate::table::{Column, ColumnKind};
use crate::value::Value;
use crate::zone::{DateClass, GREGORIAN_START_MS, Zones};

/// The part of an undecodable value that an error message shows.
const SHOWN_CHARS_MAX: usize = 80;

pub(crate) fn decode_value(json: &RawValue, column: &Column, zones: &Zones) -> Result<Value> {
    let json = json.get();
    let (class, content) = match serde_json::from_str::<(&str, &RawValue)>(json) {
        Ok((class, content)) => (class, content.get()),
        Err(_) => ("", json),
    };

    let kind = column.kind;
    let value = match class {
        "java.sql.Date" => decode_date(DateClass::SqlDate, content, kind, zones)?,
        "java.sql.Timestamp" => decode_date(DateClass::SqlTimestamp, content, kind, zones)?,
        "java.time.LocalDateTime" => decode_date(DateClass::LocalDateTime, content, kind, zones)?,
        "[B" | "javax.sql.rowset.serial.SerialBlob" => decode_bytes(content, kind),
        ""
        | "java.lang.Byte"
        | "java.lang.Short"
        | "java.lang.Long"
        | "java.lang.Float"
        | "java.math.BigInteger"
        | "java.math.BigDecimal"
        | "java.sql.Time"
        | "javax.sql.rowset.serial.SerialClob"
        | "java.util.UUID" => decode_scalar(content, kind),
        _ => None,
    };
    value.ok_or_else(|| ExplainError::Value {
        column: column.name.clone(),
        value: json.chars().take(SHOWN_CHARS_MAX).collect(),
    })
}

fn decode_scalar(json: &str, kind: ColumnKind) -> Option<Value> {
    match json {
        "null" => Some(Value::Null),
        "true" | "false" => Some(Value::Flag(json == "true")),
        _ if json.starts_with(['[', '{']) => None,
        _ if json.starts_with('"') => Value::parse(
            kind,
            serde_json::from_str::<String>(json).ok()?.into_bytes(),
        ),
        _ => Value::parse(kind, json.into()),
    }
}

fn decode_bytes(json: &str, kind: ColumnKind) -> Option<Value> {
    let bytes = STANDARD
        .decode(serde_json::from_str::<String>(json).ok()?)
        .ok()?;
    if kind != ColumnKind::Bit {
        return Value::parse(kind, bytes);
    }

    let append = |number: u64, byte: &u8| Some(number.checked_mul(256)? + u64::from(*byte));
    Some(Value::Exact(bytes.iter().try_fold(0, append)?.to_string()))
}

/// Decodes `MILLISECONDS` or `[MILLISECONDS, NANOSECONDS_OF_THE_SECOND]`.
fn decode_date(
    class: DateClass,
    json: &str,
    kind: ColumnKind,
    zones: &Zones,
) -> Result<Option<Value>> {
    let (unix_ms, nanos) = match json.parse::<i64>() {
        Ok(unix_ms) => (unix_ms, unix_ms.rem_euclid(1_000) * 1_000_000),
        Err(_) => match serde_json::from_str(json) {
            Ok((unix_ms, nanos @ 0..1_000_000_000)) => (unix_ms, nanos),
            _ => return Ok(None),
        },
    };
    if class != DateClass::LocalDateTime && unix_ms < GREGORIAN_START_MS {
        return Ok(None);
    }

    let local = zones.local_time(class, unix_ms)?;
    let text = match (kind, class) {
        (ColumnKind::Year, _) => local.date.year.to_string(),
        (_, DateClass::SqlDate) => local.date.to_string(),
        _ => format!("{} {:.8}.{nanos:09}", local.date, local.time().to_string()),
    };
    Ok(Value::parse(kind, text.into_bytes()))
}
