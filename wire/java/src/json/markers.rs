//! Keys that give a JSON value a Java type, and the escaping of maps that merely have such keys.

use serde_json::{Map, Value as Json};

use super::time;

/// Returns an object with one key.
pub(super) fn single_key_object(key: &str, value: Json) -> Json {
    Json::Object(Map::from_iter([(key.to_owned(), value)]))
}

/// Returns whether a key can name an object's class. fastjson and Jackson write `@type`.
pub(super) fn is_class_key(key: &str) -> bool {
    matches!(key, "$class" | "@type")
}

/// Returns the Java type of a marker. Returns `None` for `$enum`, whose value names the class, and
/// for `$map`.
pub(super) fn class_of_marker(key: &str) -> Option<&'static str> {
    Some(match key {
        "$int" => "int",
        "$long" => "long",
        "$double" => "double",
        "$float" => "float",
        "$short" => "short",
        "$byte" => "byte",
        "$decimal" => "java.math.BigDecimal",
        "$integer" => "java.math.BigInteger",
        "$uuid" => "java.util.UUID",
        "$date" => "java.util.Date",
        "$bytes" => "[B",
        key => return time::class_of(key),
    })
}

/// Returns the marker of an object, such as `$long`, and its value. The object must have no other
/// key except `$class`.
pub(super) fn find_marker(fields: &Map<String, Json>) -> Option<(&str, &Json)> {
    let (key, inner) = fields.iter().find(|(key, _)| *key != "$class")?;
    let is_alone = fields.len() == 1 || fields.len() == 2 && fields.contains_key("$class");
    let is_marker = class_of_marker(key).is_some() || ["$enum", "$map", "$cycle"].contains(&&**key);

    (is_alone && is_marker).then_some((key, inner))
}

/// Returns the JSON form of a map. It is a list of pairs if a key could be mistaken for a marker.
pub(super) fn escape_map(entries: Map<String, Json>) -> Json {
    // Saga expressions treat every single key with a dollar sign as a marker.
    let is_ambiguous =
        |key: &String| is_class_key(key) || entries.len() == 1 && key.starts_with('$');
    if !entries.keys().any(is_ambiguous) {
        return Json::Object(entries);
    }

    let pairs = entries
        .into_iter()
        .map(|(key, value)| Json::Array(vec![key.into(), value]));
    single_key_object("$map", pairs.collect())
}
