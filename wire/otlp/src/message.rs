//! OTLP's messages.
//! Source: open-telemetry/opentelemetry-proto:opentelemetry/proto/{collector/trace/v1/trace_service,trace/v1/trace,common/v1/common}.proto

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::json::{AnyValueJson, enumerated, id, is_default, number, or_default};

/// Span kinds.
pub mod kind {
    pub const INTERNAL: i32 = 1;
    pub const SERVER: i32 = 2;
    pub const CLIENT: i32 = 3;
    pub const PRODUCER: i32 = 4;
    pub const CONSUMER: i32 = 5;
}

/// Codes of a [`Status`](crate::Status).
pub mod status {
    pub const OK: i32 = 1;
    pub const ERROR: i32 = 2;
}

/// Defines messages with both a protobuf and a JSON encoding. Missing fields get their defaults.
macro_rules! messages {
    ($($(#[$about:meta])* $name:ident { $($(#[$field_about:meta])* $field:ident: $type:ty,)* })*) => {
        $(
            $(#[$about])*
            #[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
            #[serde(rename_all = "camelCase", default)]
            pub struct $name { $($(#[$field_about])* pub $field: $type,)* }
        )*
    };
}

messages! {
    ExportTraceServiceRequest {
        #[prost(message, repeated, tag = "1")]
        #[serde(deserialize_with = "or_default")]
        resource_spans: Vec<ResourceSpans>,
    }
    ExportTraceServiceResponse {
        #[prost(message, optional, tag = "1")]
        #[serde(skip_serializing_if = "Option::is_none")]
        partial_success: Option<ExportTracePartialSuccess>,
    }
    ExportTracePartialSuccess {
        #[prost(int64, tag = "1")]
        #[serde(with = "number")]
        rejected_spans: i64,
        #[prost(string, tag = "2")]
        #[serde(deserialize_with = "or_default")]
        error_message: String,
    }
    ResourceSpans {
        #[prost(message, optional, tag = "1")]
        resource: Option<Resource>,
        #[prost(message, repeated, tag = "2")]
        #[serde(deserialize_with = "or_default")]
        scope_spans: Vec<ScopeSpans>,
        #[prost(string, tag = "3")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        schema_url: String,
    }
    Resource {
        #[prost(message, repeated, tag = "1")]
        #[serde(deserialize_with = "or_default")]
        attributes: Vec<KeyValue>,
        #[prost(uint32, tag = "2")]
        #[serde(deserialize_with = "number::deserialize", skip_serializing_if = "is_default")]
        dropped_attributes_count: u32,
        #[prost(message, repeated, tag = "3")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        entity_refs: Vec<EntityRef>,
        /// The `schema_url` of the enclosing [`ResourceSpans`], while this message is stored without it.
        /// OTLP has no such field.
        #[prost(string, tag = "1000")]
        #[serde(skip)]
        stored_schema_url: String,
    }
    EntityRef {
        #[prost(string, tag = "1")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        schema_url: String,
        #[prost(string, tag = "2")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        r#type: String,
        #[prost(string, repeated, tag = "3")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        id_keys: Vec<String>,
        #[prost(string, repeated, tag = "4")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        description_keys: Vec<String>,
    }
    ScopeSpans {
        #[prost(message, optional, tag = "1")]
        scope: Option<InstrumentationScope>,
        #[prost(message, repeated, tag = "2")]
        #[serde(deserialize_with = "or_default")]
        spans: Vec<Span>,
        #[prost(string, tag = "3")]
        #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
        schema_url: String,
    }
    InstrumentationScope {
        #[prost(string, tag = "1")]
        #[serde(deserialize_with = "or_default")]
        name: String,
        #[prost(string, tag = "2")]
        #[serde(deserialize_with = "or_default")]
        version: String,
        #[prost(message, repeated, tag = "3")]
        #[serde(deserialize_with = "or_default")]
        attributes: Vec<KeyValue>,
        #[prost(uint32, tag = "4")]
        #[serde(deserialize_with = "number::deserialize", skip_serializing_if = "is_default")]
        dropped_attributes_count: u32,
        /// The `schema_url` of the enclosing [`ScopeSpans`], while this message is stored without it.
        /// OTLP has no such field.
        #[prost(string, tag = "1000")]
        #[serde(skip)]
        stored_schema_url: String,
    }
    Span {
        #[prost(bytes = "bytes", tag = "1")]
        #[serde(with = "id")]
        trace_id: Bytes,
        #[prost(bytes = "bytes", tag = "2")]
        #[serde(with = "id")]
        span_id: Bytes,
        #[prost(string, tag = "3")]
        #[serde(deserialize_with = "or_default")]
        trace_state: String,
        #[prost(bytes = "bytes", tag = "4")]
        #[serde(with = "id")]
        parent_span_id: Bytes,
        #[prost(fixed32, tag = "16")]
        #[serde(deserialize_with = "number::deserialize")]
        flags: u32,
        #[prost(string, tag = "5")]
        #[serde(deserialize_with = "or_default")]
        name: String,
        #[prost(int32, tag = "6")]
        #[serde(deserialize_with = "enumerated")]
        kind: i32,
        #[prost(fixed64, tag = "7")]
        #[serde(with = "number")]
        start_time_unix_nano: u64,
        #[prost(fixed64, tag = "8")]
        #[serde(with = "number")]
        end_time_unix_nano: u64,
        #[prost(message, repeated, tag = "9")]
        #[serde(deserialize_with = "or_default")]
        attributes: Vec<KeyValue>,
        #[prost(uint32, tag = "10")]
        #[serde(deserialize_with = "number::deserialize")]
        dropped_attributes_count: u32,
        #[prost(message, repeated, tag = "11")]
        #[serde(deserialize_with = "or_default")]
        events: Vec<Event>,
        #[prost(uint32, tag = "12")]
        #[serde(deserialize_with = "number::deserialize")]
        dropped_events_count: u32,
        #[prost(message, repeated, tag = "13")]
        #[serde(deserialize_with = "or_default")]
        links: Vec<Link>,
        #[prost(uint32, tag = "14")]
        #[serde(deserialize_with = "number::deserialize")]
        dropped_links_count: u32,
        #[prost(message, optional, tag = "15")]
        status: Option<Status>,
    }
    Event {
        #[prost(fixed64, tag = "1")]
        #[serde(with = "number")]
        time_unix_nano: u64,
        #[prost(string, tag = "2")]
        #[serde(deserialize_with = "or_default")]
        name: String,
        #[prost(message, repeated, tag = "3")]
        #[serde(deserialize_with = "or_default")]
        attributes: Vec<KeyValue>,
        #[prost(uint32, tag = "4")]
        #[serde(deserialize_with = "number::deserialize")]
        dropped_attributes_count: u32,
    }
    Link {
        #[prost(bytes = "bytes", tag = "1")]
        #[serde(with = "id")]
        trace_id: Bytes,
        #[prost(bytes = "bytes", tag = "2")]
        #[serde(with = "id")]
        span_id: Bytes,
        #[prost(string, tag = "3")]
        #[serde(deserialize_with = "or_default")]
        trace_state: String,
        #[prost(message, repeated, tag = "4")]
        #[serde(deserialize_with = "or_default")]
        attributes: Vec<KeyValue>,
        #[prost(uint32, tag = "5")]
        #[serde(deserialize_with = "number::deserialize")]
        dropped_attributes_count: u32,
        #[prost(fixed32, tag = "6")]
        #[serde(deserialize_with = "number::deserialize")]
        flags: u32,
    }
    Status {
        #[prost(string, tag = "2")]
        #[serde(deserialize_with = "or_default")]
        message: String,
        #[prost(int32, tag = "3")]
        #[serde(deserialize_with = "enumerated")]
        code: i32,
    }
    KeyValue {
        #[prost(string, tag = "1")]
        #[serde(deserialize_with = "or_default")]
        key: String,
        #[prost(message, optional, tag = "2")]
        value: Option<AnyValue>,
    }
    ArrayValue {
        #[prost(message, repeated, tag = "1")]
        #[serde(deserialize_with = "or_default")]
        values: Vec<AnyValue>,
    }
    KeyValueList {
        #[prost(message, repeated, tag = "1")]
        #[serde(deserialize_with = "or_default")]
        values: Vec<KeyValue>,
    }
}

#[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
#[serde(from = "AnyValueJson", into = "AnyValueJson")]
pub struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub value: Option<Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Value {
    #[prost(string, tag = "1")]
    String(String),
    #[prost(bool, tag = "2")]
    Bool(bool),
    #[prost(int64, tag = "3")]
    Int(i64),
    #[prost(double, tag = "4")]
    Double(f64),
    #[prost(message, tag = "5")]
    Array(ArrayValue),
    #[prost(message, tag = "6")]
    List(KeyValueList),
    #[prost(bytes = "vec", tag = "7")]
    Bytes(Vec<u8>),
}

impl KeyValue {
    /// Creates an attribute with a string value.
    pub fn text(key: &str, value: impl Into<String>) -> Self {
        Self::new(key, Value::String(value.into()))
    }

    pub fn new(key: &str, value: Value) -> Self {
        Self {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
        }
    }

    pub fn value(&self) -> Option<&Value> {
        self.value.as_ref()?.value.as_ref()
    }

    /// Returns the value as a string. A list or a map is written as JSON.
    pub fn value_text(&self) -> String {
        match to_plain_json(self.value()) {
            serde_json::Value::String(text) => text,
            serde_json::Value::Null => String::new(),
            other => other.to_string(),
        }
    }
}

fn to_plain_json(value: Option<&Value>) -> serde_json::Value {
    use base64::Engine as _;

    match value {
        None => serde_json::Value::Null,
        Some(Value::String(text)) => text.clone().into(),
        Some(Value::Bool(flag)) => (*flag).into(),
        Some(Value::Int(number)) => (*number).into(),
        Some(Value::Double(number)) if number.fract().abs() > 0.0 => (*number).into(),
        Some(Value::Double(number)) => number.to_string().into(),
        Some(Value::Bytes(bytes)) => base64::engine::general_purpose::STANDARD
            .encode(bytes)
            .into(),
        Some(Value::Array(array)) => array
            .values
            .iter()
            .map(|item| to_plain_json(item.value.as_ref()))
            .collect(),
        Some(Value::List(list)) => list
            .values
            .iter()
            .map(|item| (&*item.key, to_plain_json(item.value())))
            .collect(),
    }
}

impl ResourceSpans {
    /// Creates the spans of one resource, without an instrumentation scope.
    pub fn new(resource: Resource, spans: Vec<Span>) -> Self {
        Self {
            resource: Some(resource),
            scope_spans: vec![ScopeSpans {
                spans,
                ..ScopeSpans::default()
            }],
            ..Self::default()
        }
    }
}

impl Resource {
    pub fn new(attributes: Vec<KeyValue>) -> Self {
        Self {
            attributes,
            ..Self::default()
        }
    }

    /// Returns the `service.name` attribute, or `unknown_service` if it is missing.
    pub fn service(&self) -> &str {
        let mut names = self.attributes.iter();
        match names
            .find(|attribute| attribute.key == "service.name")
            .map(KeyValue::value)
        {
            Some(Some(Value::String(name))) if !name.is_empty() => name,
            _ => "unknown_service",
        }
    }
}

impl Span {
    pub fn is_error(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(|status| status.code == status::ERROR)
    }

    pub fn duration_ns(&self) -> u64 {
        self.end_time_unix_nano
            .saturating_sub(self.start_time_unix_nano)
    }
}
