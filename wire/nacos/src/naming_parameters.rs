//! The HTTP parameters of naming requests that contain JSON.
//!
//! Nacos reads them with Jackson, which converts between strings, numbers and booleans.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::Instance;

fn parse_bounded_json(text: &str) -> Option<Value> {
    diwan_wire_limits::check_json(text.as_bytes()).ok()?;
    serde_json::from_str(text).ok()
}

/// Returns a scalar as text. The inner `None` is null, and the outer means that it is no scalar.
fn scalar_to_string(value: &Value) -> Option<Option<String>> {
    match value {
        Value::Null => Some(None),
        Value::String(text) => Some(Some(text.clone())),
        Value::Bool(_) | Value::Number(_) => Some(Some(value.to_string())),
        Value::Array(_) | Value::Object(_) => None,
    }
}

fn scalars_to_strings(object: &Map<String, Value>) -> Option<BTreeMap<String, Option<String>>> {
    let pairs = object.iter();
    pairs
        .map(|(name, value)| Some((name.clone(), scalar_to_string(value)?)))
        .collect()
}

/// Parses the parameter `metadata`, which is a JSON object or a list such as `a=1,b=2`.
///
/// Source: alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/misc/UtilsAndCommons.java
pub fn read_metadata(text: &str) -> Option<BTreeMap<String, Option<String>>> {
    match parse_bounded_json(text) {
        Some(Value::Object(object)) => return scalars_to_strings(&object),
        // The Java client sends this for an instance without metadata.
        Some(Value::Null) => return Some(BTreeMap::new()),
        _ => {}
    }

    let pairs = text
        .split(',')
        .filter(|pair| !pair.trim().is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=')?;
            Some((name.to_owned(), Some(value.to_owned())))
        });
    pairs.collect()
}

fn parse_instance(value: &Value) -> Option<Instance> {
    let object = value.as_object()?;
    let text = |name: &str| scalar_to_string(object.get(name)?)?;
    let cluster = text("cluster").filter(|cluster| !cluster.is_empty());

    Some(Instance {
        ip: text("ip")?,
        port: text("port")?.parse().ok()?,
        weight: text("weight").map_or(Some(1.0), |weight| weight.parse().ok())?,
        cluster_name: cluster.or_else(|| text("clusterName")).unwrap_or_default(),
        metadata: match object.get("metadata") {
            None | Some(Value::Null) => BTreeMap::new(),
            Some(metadata) => scalars_to_strings(metadata.as_object()?)?,
        },
        ..Instance::default()
    })
}

/// Parses the parameter `beat`, which describes the instance of a heartbeat.
///
/// Source: alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/healthcheck/RsInfo.java
pub fn read_beat(text: &str) -> Option<Instance> {
    parse_instance(&parse_bounded_json(text)?)
}

/// Parses the parameter `instances`, which selects the instances of a batch operation.
pub fn read_instances(text: &str) -> Option<Vec<Instance>> {
    parse_bounded_json(text)?
        .as_array()?
        .iter()
        .map(parse_instance)
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn scalars_are_coerced_like_in_jackson() {
        let expected = BTreeMap::from([
            ("a".to_owned(), Some("1".to_owned())),
            ("b".to_owned(), Some("true".to_owned())),
        ]);

        for text in ["a=1,b=true", r#"{"a":1,"b":true}"#] {
            assert_eq!(read_metadata(text).as_ref(), Some(&expected));
        }
        for text in ["a", r#"{"a":{}}"#, "[1]"] {
            assert_eq!(read_metadata(text), None, "{text}");
        }

        let beat = r#"{"ip":"::1","port":"80","cluster":"east","metadata":{"a":1,"b":true}}"#;
        let beat = read_beat(beat).unwrap();
        assert_eq!((beat.port, &*beat.cluster_name), (80, "east"));
        assert_eq!(beat.metadata, expected);
    }

    proptest! {
        #[test]
        fn metadata_survives_json(metadata in prop::collection::btree_map(".*", prop::option::of(".*"), 0..4)) {
            let text = serde_json::to_string(&metadata).unwrap();
            prop_assert_eq!(read_metadata(&text), Some(metadata));
        }
    }
}
