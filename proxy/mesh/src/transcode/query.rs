//! Takes the arguments of a Java method from a query string.

use diwan_wire_java::Types;
use serde_json::{Map, Value as Json, json};

use super::invalid_request;
use crate::failure::Failure;

/// Maximum number of parts in a name such as `filter.page.size`.
const DEPTH_MAX: usize = 16;

/// Converts a URL query to arguments by parameter name, with strings as their values. A dotted
/// name, such as `user.id`, sets a field of an argument.
///
/// A name whose first part is not a parameter is ignored, because it may be meant for a filter.
pub(super) fn query_arguments<'t>(
    query: &str,
    class_of_parameter: impl Fn(&str) -> Option<&'t str>,
    types: &'t Types,
) -> Result<Map<String, Json>, Failure> {
    let mut arguments = Map::new();

    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let mut parts = name.splitn(DEPTH_MAX, '.');
        let parameter = parts.next().unwrap_or_default();
        let Some(mut class) = class_of_parameter(parameter) else {
            continue;
        };
        // The parser replaces invalid UTF-8 with this character.
        if value.contains(char::REPLACEMENT_CHARACTER) {
            return Err(invalid_request(format!(
                "the query parameter {name} is not UTF-8"
            )));
        }

        let repeated_error = || invalid_request(format!("the query sets {name} more than once"));
        // Descend to the field, and create the objects that are missing on the way.
        let mut target = arguments.entry(parameter).or_insert(Json::Null);
        for field in parts {
            if target.is_null() {
                *target = json!({});
            }
            target = target
                .as_object_mut()
                .ok_or_else(repeated_error)?
                .entry(field)
                .or_insert(Json::Null);
            class = types.field_type(class, field).unwrap_or_default();
        }

        // Only a collection may be given several times.
        match target {
            Json::Null if is_collection(class) => *target = json!([value]),
            Json::Null => *target = value.into(),
            Json::Array(items) => items.push(value.into()),
            _ => return Err(repeated_error()),
        }
    }
    Ok(arguments)
}

fn is_collection(class: &str) -> bool {
    let class = class.split('<').next().unwrap_or_default();
    let is_array =
        (class.starts_with('[') || class.ends_with("[]")) && !["[B", "byte[]"].contains(&class);

    is_array
        || class.starts_with("java.util.")
            && ["List", "Set", "Collection"]
                .iter()
                .any(|kind| class.ends_with(kind))
}
