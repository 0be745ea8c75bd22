//! Call arguments, as evaluated by hot parameter rules.

use std::borrow::Cow;

/// A call argument. As in Java, the `int` 1 and the `long` 1 are different values.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub enum Value<'a> {
    /// Java `null`, which is never limited.
    #[default]
    Null,
    /// A Java `boolean`.
    Bool(bool),
    /// A Java `byte`.
    Byte(i8),
    /// A Java `short`.
    Short(i16),
    /// A Java `int`.
    Int(i32),
    /// A Java `long`.
    Long(i64),
    /// The bits of a `float`.
    Float(u32),
    /// The bits of a `double`.
    Double(u64),
    /// A Java `char`.
    Char(char),
    /// A Java `String`.
    Text(Cow<'a, str>),
    /// A list. Each element is checked separately.
    List(Vec<Value<'a>>),
}

impl Value<'_> {
    /// Parses a rule's value from its string form and Java class name.
    pub(crate) fn parse_as_class(text: &str, class: &str) -> Option<Value<'static>> {
        Some(match class {
            "int" | "java.lang.Integer" => Value::Int(text.parse().ok()?),
            "long" | "java.lang.Long" => Value::Long(text.parse().ok()?),
            "byte" | "java.lang.Byte" => Value::Byte(text.parse().ok()?),
            "short" | "java.lang.Short" => Value::Short(text.parse().ok()?),
            "boolean" | "java.lang.Boolean" => Value::Bool(text.eq_ignore_ascii_case("true")),
            "double" | "java.lang.Double" => Value::Double(text.parse::<f64>().ok()?.to_bits()),
            "float" | "java.lang.Float" => Value::Float(text.parse::<f32>().ok()?.to_bits()),
            "char" => Value::Char(text.chars().next()?),
            _ => Value::Text(text.to_owned().into()),
        })
    }

    /// Returns an owned copy of the value.
    pub(crate) fn to_owned(&self) -> Value<'static> {
        match self {
            Value::Null => Value::Null,
            Value::Bool(value) => Value::Bool(*value),
            Value::Byte(value) => Value::Byte(*value),
            Value::Short(value) => Value::Short(*value),
            Value::Int(value) => Value::Int(*value),
            Value::Long(value) => Value::Long(*value),
            Value::Float(value) => Value::Float(*value),
            Value::Double(value) => Value::Double(*value),
            Value::Char(value) => Value::Char(*value),
            Value::Text(text) => Value::Text(text.to_string().into()),
            Value::List(values) => Value::List(values.iter().map(Value::to_owned).collect()),
        }
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Value::Text(text.into())
    }
}

impl From<i32> for Value<'_> {
    fn from(value: i32) -> Self {
        Value::Int(value)
    }
}

impl From<i64> for Value<'_> {
    fn from(value: i64) -> Self {
        Value::Long(value)
    }
}

impl From<&Value<'_>> for serde_json::Value {
    fn from(value: &Value<'_>) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => (*value).into(),
            Value::Byte(value) => (*value).into(),
            Value::Short(value) => (*value).into(),
            Value::Int(value) => (*value).into(),
            Value::Long(value) => (*value).into(),
            Value::Float(bits) => f32::from_bits(*bits).into(),
            Value::Double(bits) => f64::from_bits(*bits).into(),
            Value::Char(value) => value.to_string().into(),
            Value::Text(text) => text.as_ref().into(),
            Value::List(values) => values.iter().map(Self::from).collect(),
        }
    }
}

impl From<&serde_json::Value> for Value<'static> {
    /// Maps JSON to Java values in the same way as fastjson.
    fn from(json: &serde_json::Value) -> Self {
        use serde_json::Value as Json;
        match json {
            Json::Null | Json::Object(_) => Value::Null,
            Json::Bool(value) => Value::Bool(*value),
            Json::Number(number) => match number.as_i64() {
                Some(value) => i32::try_from(value).map_or(Value::Long(value), Value::Int),
                None => Value::Double(number.as_f64().unwrap_or_default().to_bits()),
            },
            Json::String(text) => Value::Text(text.clone().into()),
            Json::Array(values) => Value::List(values.iter().map(Value::from).collect()),
        }
    }
}
