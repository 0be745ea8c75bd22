//! Zipkin v2 spans and their conversion to OTLP. Source:
//! openzipkin/zipkin-api:{zipkin.proto,zipkin2-api.yaml}

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, Ipv6Addr};

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize};

use crate::json::{ScalarText, id, number, or_default};
use crate::message::{Event, KeyValue, Resource, ResourceSpans, Span, Status, Value};
use crate::message::{kind, status};
use crate::{ElementBudget, Error, MessageType, from_hex};

/// A bit of a span's flags that OTLP does not use. It marks a Zipkin span without a timestamp, whose
/// start is that of its first annotation. Such a span is usually a late part of another one.
pub const INFERRED_START: u32 = 1 << 31;

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
struct ZipkinSpanList {
    #[prost(message, repeated, tag = "1")]
    spans: Vec<ZipkinSpan>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ZipkinSpan {
    #[prost(bytes = "bytes", tag = "1")]
    #[serde(with = "id")]
    trace_id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    #[serde(with = "id")]
    parent_id: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    #[serde(with = "id")]
    id: Bytes,
    #[prost(int32, tag = "4")]
    #[serde(with = "kinds")]
    kind: i32,
    #[prost(string, optional, tag = "5")]
    name: Option<String>,
    /// Start time. All Zipkin times are in microseconds.
    #[prost(fixed64, tag = "6")]
    #[serde(with = "number")]
    timestamp: u64,
    #[prost(uint64, tag = "7")]
    #[serde(with = "number")]
    duration: u64,
    #[prost(message, optional, tag = "8")]
    local_endpoint: Option<Endpoint>,
    #[prost(message, optional, tag = "9")]
    remote_endpoint: Option<Endpoint>,
    #[prost(message, repeated, tag = "10")]
    #[serde(deserialize_with = "or_default")]
    annotations: Vec<Annotation>,
    #[prost(btree_map = "string, string", tag = "11")]
    #[serde(deserialize_with = "deserialize_tags")]
    tags: BTreeMap<String, String>,
    #[prost(bool, optional, tag = "12")]
    debug: Option<bool>,
    /// Whether the span has the ID of its client's span.
    #[prost(bool, optional, tag = "13")]
    shared: Option<bool>,
}

/// Deserializes tags. Numbers are accepted as strings, as in Zipkin's own decoder.
fn deserialize_tags<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let tags: BTreeMap<String, ScalarText> = or_default(deserializer)?;
    let non_null_tag = |(key, ScalarText(value))| Some((key, value?));
    Ok(tags.into_iter().filter_map(non_null_tag).collect())
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Endpoint {
    #[prost(string, optional, tag = "1")]
    service_name: Option<String>,
    #[prost(bytes = "bytes", tag = "2")]
    #[serde(skip)]
    ipv4_bytes: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    #[serde(skip)]
    ipv6_bytes: Bytes,
    #[prost(int32, optional, tag = "4")]
    port: Option<i32>,
    /// The address as a string, used only in JSON. The protobuf message has no field with this
    /// number.
    #[prost(string, optional, tag = "101")]
    ipv4: Option<String>,
    #[prost(string, optional, tag = "102")]
    ipv6: Option<String>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
#[serde(default)]
struct Annotation {
    #[prost(fixed64, tag = "1")]
    #[serde(with = "number")]
    timestamp: u64,
    #[prost(string, tag = "2")]
    value: String,
}

mod kinds {
    use serde::{Deserialize as _, Deserializer, Serializer};

    const NAMES: [&str; 5] = ["", "CLIENT", "SERVER", "PRODUCER", "CONSUMER"];

    pub(super) fn serialize<S: Serializer>(kind: &i32, serializer: S) -> Result<S::Ok, S::Error> {
        let name = usize::try_from(*kind).ok().and_then(|kind| NAMES.get(kind));
        serializer.serialize_str(name.unwrap_or(&""))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
        let name = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
        let index = NAMES.iter().position(|candidate| *candidate == name);
        Ok(index.unwrap_or(0) as i32)
    }
}

/// Decodes a JSON list of Zipkin spans.
///
/// # Errors
///
/// Returns an error if the list is malformed or has too many elements.
pub fn read_zipkin_json(bytes: &[u8]) -> Result<Vec<ResourceSpans>, Error> {
    ElementBudget::default().count_json(bytes, 2, true)?;
    Ok(group_by_service(serde_json::from_slice(bytes)?))
}

/// Decodes a protobuf `ListOfSpans`.
///
/// # Errors
///
/// Returns an error if the list is malformed or has too many elements.
pub fn read_zipkin_protobuf(bytes: Bytes) -> Result<Vec<ResourceSpans>, Error> {
    ElementBudget::default().count_message(MessageType::ZipkinSpans, &bytes)?;
    Ok(group_by_service(ZipkinSpanList::decode(bytes)?.spans))
}

/// Converts spans to OTLP, grouped by their local service.
fn group_by_service(spans: Vec<ZipkinSpan>) -> Vec<ResourceSpans> {
    let mut index_by_service = HashMap::new();
    let mut resources = Vec::new();

    for mut span in spans {
        let local = span.local_endpoint.as_mut();
        let service = local
            .and_then(|endpoint| endpoint.service_name.take())
            .unwrap_or_default();
        let index = *index_by_service.entry(service.clone()).or_insert_with(|| {
            let resource = Resource::new(vec![KeyValue::text("service.name", service)]);
            resources.push(ResourceSpans::new(resource, Vec::new()));
            resources.len() - 1
        });
        resources[index].scope_spans[0].spans.push(span.into());
    }

    resources
}

/// Returns whether SOFATracer's `result.code` means success: `00`, `0`, `success` or an HTTP status
/// below 400.
pub fn is_success(result: &str) -> bool {
    matches!(result, "00" | "0" | "success") || result.len() == 3 && result < "400"
}

impl From<ZipkinSpan> for Span {
    /// Converts a Zipkin span, whose times are in microseconds, to an OTLP span.
    fn from(span: ZipkinSpan) -> Self {
        // A span without a timestamp starts at its first annotation.
        let times = span.annotations.iter().map(|item| item.timestamp);
        let inferred_start = times.filter(|time| span.timestamp == 0 && *time > 0).min();
        let start = inferred_start
            .unwrap_or(span.timestamp)
            .saturating_mul(1_000);

        let mut attributes: Vec<KeyValue> = Vec::new();
        for (side, endpoint) in [
            ("peer", span.remote_endpoint),
            ("local", span.local_endpoint),
        ] {
            attributes.extend(
                endpoint
                    .into_iter()
                    .flat_map(|item| item.into_attributes(side)),
            );
        }
        for (key, flag) in [("zipkin.debug", span.debug), ("zipkin.shared", span.shared)] {
            if flag == Some(true) {
                attributes.push(KeyValue::new(key, Value::Bool(true)));
            }
        }
        // A tag replaces the attribute that was derived under its name.
        attributes.retain(|derived| !span.tags.contains_key(&derived.key));

        // The tag `error` is a flag or a message.
        let error_message = match span.tags.get("error").map(String::as_str) {
            Some("true") => Some(String::new()),
            Some(error_message) if error_message != "false" => Some(error_message.to_owned()),
            // SOFARPC clients report an exception only through `result.code`.
            _ => {
                let failure_code = span
                    .tags
                    .get("result.code")
                    .filter(|code| !is_success(code));
                failure_code.map(|code| format!("result code {code}"))
            }
        };
        let error = error_message.map(|message| Status {
            message,
            code: status::ERROR,
        });

        let tags = span.tags.into_iter().filter(|(key, _)| key != "error");
        attributes.extend(tags.map(|(key, value)| KeyValue::text(&key, value)));
        let event = |annotation: Annotation| Event {
            time_unix_nano: annotation.timestamp.saturating_mul(1_000),
            name: annotation.value,
            ..Event::default()
        };

        Self {
            trace_id: pad_id::<16>(span.trace_id),
            span_id: pad_id::<8>(span.id),
            parent_span_id: span.parent_id,
            name: span.name.unwrap_or_default(),
            kind: match span.kind {
                1 => kind::CLIENT,
                2 => kind::SERVER,
                3 => kind::PRODUCER,
                4 => kind::CONSUMER,
                _ => kind::INTERNAL,
            },
            start_time_unix_nano: start,
            end_time_unix_nano: start.saturating_add(span.duration.saturating_mul(1_000)),
            attributes,
            events: span.annotations.into_iter().map(event).collect(),
            status: error,
            flags: inferred_start.map_or(0, |_| INFERRED_START),
            ..Self::default()
        }
    }
}

/// Pads an ID with leading zeros, because older Zipkin trace IDs have only 64 bits.
fn pad_id<const N: usize>(id: Bytes) -> Bytes {
    match id.len() {
        0 => id,
        length if length < N => {
            from_hex::<N>(&crate::to_hex(&id)).map_or(id, |id| Bytes::copy_from_slice(&id))
        }
        _ => id,
    }
}

impl Endpoint {
    /// Converts the endpoint to OpenTelemetry attributes. `side` is `local` or `peer`.
    fn into_attributes(self, side: &str) -> impl Iterator<Item = KeyValue> + use<> {
        let v4 = <[u8; 4]>::try_from(&self.ipv4_bytes[..]).ok();
        let v6 = <[u8; 16]>::try_from(&self.ipv6_bytes[..]).ok();
        let v4 = self.ipv4.or(v4.map(|ip| Ipv4Addr::from(ip).to_string()));
        let mut v6 = self.ipv6.or(v6.map(|ip| Ipv6Addr::from(ip).to_string()));
        let address = v4.or_else(|| v6.take());

        let key = |name: &str| format!("network.{side}.{name}");
        let port = self.port.filter(|port| *port > 0);
        [
            self.service_name
                .map(|name| KeyValue::text("peer.service", name)),
            address.map(|ip| KeyValue::text(&key("address"), ip)),
            v6.map(|ip| KeyValue::text(&key("ipv6"), ip)),
            port.map(|port| KeyValue::new(&key("port"), Value::Int(port.into()))),
        ]
        .into_iter()
        .flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_and_server_spans_are_grouped_by_service() {
        let json = br#"[{"traceId":"5af7183fb1d4cf5f","id":"352bff9a74ca9ad2","parentId":"6b221d5bc9e6496c","kind":"CLIENT",
            "name":"get","timestamp":1556604172355737,"duration":1431,"localEndpoint":{"serviceName":"frontend","ipv4":"192.168.99.1"},
            "remoteEndpoint":{"serviceName":"backend","ipv4":"172.19.0.2","port":58648},"tags":{"http.method":"GET","error":"refused"},
            "annotations":[{"timestamp":1556604172355800,"value":"sent"}]},
            {"traceId":"5af7183fb1d4cf5f","id":"352bff9a74ca9ad2","kind":"SERVER","shared":true,"localEndpoint":{"serviceName":"backend"}}]"#;
        let spans = read_zipkin_json(json).unwrap();
        assert_eq!(spans.len(), 2);

        let client = &spans[0].scope_spans[0].spans[0];
        assert_eq!(
            crate::to_hex(&client.trace_id),
            "00000000000000005af7183fb1d4cf5f"
        );
        assert_eq!(client.duration_ns(), 1_431_000);
        assert!(client.is_error() && client.kind == kind::CLIENT);
        assert!(
            client
                .attributes
                .contains(&KeyValue::text("peer.service", "backend"))
        );
        assert_eq!(spans[1].resource.as_ref().unwrap().service(), "backend");

        let list = ZipkinSpanList {
            spans: serde_json::from_slice(json).unwrap(),
        };
        let decoded = read_zipkin_protobuf(list.encode_to_vec().into()).unwrap();
        assert_eq!(decoded, spans);
    }

    #[test]
    fn sofatracer_result_code_determines_the_error_status() {
        for (tags, is_error) in [
            (r#""result.code":"01""#, true),
            (r#""result.code":"503""#, true),
            (r#""result.code":"200""#, false),
            (r#""result.code":"00","error":"false""#, false),
            (r#""error":"""#, true),
        ] {
            let resources =
                read_zipkin_json(format!("[{{\"tags\":{{{tags}}}}}]").as_bytes()).unwrap();
            assert_eq!(
                resources[0].scope_spans[0].spans[0].is_error(),
                is_error,
                "{tags}"
            );
        }
    }
}
