//! JSON encodings of OTLP values: IDs as hex, 64-bit integers as strings, and bytes as base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize};

use crate::message::{AnyValue, ArrayValue, KeyValueList, Value, kind, status};

/// Any JSON scalar as a string, or `None` for null.
#[derive(Deserialize)]
#[serde(from = "Scalar")]
pub(crate) struct ScalarText(pub(crate) Option<String>);

#[derive(Deserialize)]
#[serde(untagged)]
enum Scalar {
    Text(String),
    Whole(i64),
    Large(u64),
    Fraction(f64),
    Bool(bool),
    Null(()),
}

impl From<Scalar> for ScalarText {
    fn from(scalar: Scalar) -> Self {
        Self(match scalar {
            Scalar::Text(text) => Some(text),
            Scalar::Whole(number) => Some(number.to_string()),
            Scalar::Large(number) => Some(number.to_string()),
            Scalar::Fraction(number) => Some(number.to_string()),
            Scalar::Bool(flag) => Some(flag.to_string()),
            Scalar::Null(()) => None,
        })
    }
}

/// Deserializes null as the default value.
pub(crate) fn or_default<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Returns whether a value is the default, which protobuf's JSON mapping omits.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Deserializes a span kind, a status code or a temporality from its number or its name.
pub(crate) fn enumerated<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    let text = ScalarText::deserialize(deserializer)?.0.unwrap_or_default();
    Ok(match text.as_str() {
        "SPAN_KIND_INTERNAL" => kind::INTERNAL,
        "SPAN_KIND_SERVER" => kind::SERVER,
        "SPAN_KIND_CLIENT" => kind::CLIENT,
        "SPAN_KIND_PRODUCER" => kind::PRODUCER,
        "SPAN_KIND_CONSUMER" => kind::CONSUMER,
        "STATUS_CODE_OK" => status::OK,
        "STATUS_CODE_ERROR" => status::ERROR,
        "AGGREGATION_TEMPORALITY_DELTA" => crate::metrics::DELTA,
        other => other.parse().unwrap_or(0),
    })
}

pub(crate) mod id {
    use bytes::Bytes;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&crate::to_hex(id))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Bytes, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
        if text.is_empty() {
            return Ok(Bytes::new());
        }

        // The ID has 8 or 16 bytes, depending on the number of digits. The caller validates its
        // length.
        let id = match text.len() {
            ..=16 => crate::from_hex::<8>(&text).map(|id| Bytes::copy_from_slice(&id)),
            _ => crate::from_hex::<16>(&text).map(|id| Bytes::copy_from_slice(&id)),
        };
        // An ID of an invalid length makes the caller reject only this span.
        Ok(id.unwrap_or(Bytes::from_static(&[0; 17])))
    }
}

pub(crate) mod number {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::ScalarText;

    pub(crate) fn serialize<T: Display, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(crate) fn deserialize<'de, T, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: Display> + Default,
    {
        let ScalarText(Some(text)) = ScalarText::deserialize(deserializer)? else {
            return Ok(T::default());
        };
        text.parse()
            .map_err(|error| D::Error::custom(format_args!("{text:?}: {error}")))
    }

    /// A number that JSON has as a number or as a string.
    #[derive(serde::Deserialize)]
    #[serde(bound = "T: FromStr<Err: Display> + Default")]
    struct Number<T>(#[serde(deserialize_with = "deserialize")] T);

    pub(crate) fn optional<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<f64>, D::Error> {
        Ok(Option::deserialize(deserializer)?.map(|Number(number)| number))
    }

    pub(crate) fn list<'de, T, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<T>, D::Error>
    where
        T: FromStr<Err: Display> + Default,
    {
        let numbers: Vec<Number<T>> = super::or_default(deserializer)?;
        Ok(numbers.into_iter().map(|Number(number)| number).collect())
    }
}

/// JSON form of `AnyValue`, in which the key names the value's type.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct AnyValueJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    string_value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bool_value: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    int_value: Option<JsonInt>,
    #[serde(skip_serializing_if = "Option::is_none")]
    double_value: Option<JsonDouble>,
    #[serde(skip_serializing_if = "Option::is_none")]
    array_value: Option<ArrayValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kvlist_value: Option<KeyValueList>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes_value: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct JsonInt(#[serde(with = "number")] i64);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum JsonDouble {
    Number(f64),
    /// `NaN` or `Infinity`, which JSON numbers cannot represent.
    Text(String),
}

impl From<AnyValueJson> for AnyValue {
    fn from(json: AnyValueJson) -> Self {
        let double = json.double_value.map(|double| match double {
            JsonDouble::Number(number) => number,
            JsonDouble::Text(text) => text.parse().unwrap_or(f64::NAN),
        });

        let bytes = json.bytes_value;
        let value = (json.string_value.map(Value::String))
            .or(json.bool_value.map(Value::Bool))
            .or(json.int_value.map(|JsonInt(int)| Value::Int(int)))
            .or(double.map(Value::Double))
            .or(json.array_value.map(Value::Array))
            .or(json.kvlist_value.map(Value::List))
            .or(bytes.map(|text| match STANDARD.decode(&text) {
                Ok(bytes) => Value::Bytes(bytes),
                Err(_) => Value::String(text),
            }));
        Self { value }
    }
}

impl From<AnyValue> for AnyValueJson {
    fn from(any: AnyValue) -> Self {
        let mut json = Self::default();
        match any.value {
            None => {}
            Some(Value::String(text)) => json.string_value = Some(text),
            Some(Value::Bool(flag)) => json.bool_value = Some(flag),
            Some(Value::Int(int)) => json.int_value = Some(JsonInt(int)),
            Some(Value::Double(double)) if double.is_finite() => {
                json.double_value = Some(JsonDouble::Number(double));
            }
            Some(Value::Double(double)) => {
                let text = match double {
                    _ if double.is_nan() => "NaN",
                    _ if double > 0.0 => "Infinity",
                    _ => "-Infinity",
                };
                json.double_value = Some(JsonDouble::Text(text.to_owned()));
            }
            Some(Value::Array(array)) => json.array_value = Some(array),
            Some(Value::List(list)) => json.kvlist_value = Some(list),
            Some(Value::Bytes(bytes)) => json.bytes_value = Some(STANDARD.encode(bytes)),
        }
        json
    }
}
