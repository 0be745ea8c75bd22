//! Span attributes.

use std::borrow::Cow;

use diwan_wire_otlp::KeyValue;

/// Value of a span attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum AttributeValue {
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
    /// A string.
    Text(Cow<'static, str>),
}

macro_rules! from {
    ($($type:ty => |$value:ident| $made:expr,)*) => {
        $(impl From<$type> for AttributeValue {
            fn from($value: $type) -> Self {
                $made
            }
        })*
    };
}

from! {
    bool => |value| Self::Bool(value),
    i32 => |value| Self::Int(value.into()),
    u32 => |value| Self::Int(value.into()),
    i64 => |value| Self::Int(value),
    f64 => |value| Self::Double(value),
    &'static str => |value| Self::Text(value.into()),
    String => |value| Self::Text(value.into()),
}

/// An attribute's name and value.
pub(crate) type Attribute = (Cow<'static, str>, AttributeValue);

/// Converts an attribute to its OpenTelemetry form.
pub(crate) fn to_key_value((key, value): &Attribute) -> KeyValue {
    use diwan_wire_otlp::Value;
    let value = match value {
        AttributeValue::Bool(value) => Value::Bool(*value),
        AttributeValue::Int(value) => Value::Int(*value),
        AttributeValue::Double(value) => Value::Double(*value),
        AttributeValue::Text(text) => Value::String(text.clone().into_owned()),
    };
    KeyValue::new(key, value)
}
