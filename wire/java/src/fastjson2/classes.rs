//! The class names of JSONB, which abbreviates those of the JDK
//! (`alibaba/fastjson2:core/src/main/java/com/alibaba/fastjson2/util/TypeUtils.java`).

use std::borrow::Cow;

pub(super) const STACK_FRAME_CLASS: &str = "java.lang.StackTraceElement";
const LINKED_MAP_CLASS: &str = "java.util.LinkedHashMap";

/// The name of an array's element in JSONB and in Hessian.
const ARRAY_ELEMENT_NAMES: [(&str, &str); 21] = [
    ("Z", "boolean"),
    ("B", "byte"),
    ("C", "char"),
    ("S", "short"),
    ("I", "int"),
    ("J", "long"),
    ("F", "float"),
    ("D", "double"),
    ("O", "object"),
    ("String", "string"),
    ("Date", "date"),
    ("Boolean", "java.lang.Boolean"),
    ("Byte", "java.lang.Byte"),
    ("Character", "java.lang.Character"),
    ("Short", "java.lang.Short"),
    ("Integer", "java.lang.Integer"),
    ("Long", "java.lang.Long"),
    ("Float", "java.lang.Float"),
    ("Double", "java.lang.Double"),
    ("BigDecimal", "java.math.BigDecimal"),
    ("BigInteger", "java.math.BigInteger"),
];

fn rename_element(array: &str, rename: impl Fn(&str) -> Option<&'static str>) -> String {
    let element = array.trim_start_matches('[');
    let brackets = &array[..array.len() - element.len()];
    format!("{brackets}{}", rename(element).unwrap_or(element))
}

/// The JDK's unmodifiable and synchronized collections have no constructor that Hessian can call.
fn is_jdk_class(class: &str) -> bool {
    class.starts_with("java.") || !class.contains('.')
}

/// Returns the Hessian class of a list, a set or an array.
pub(super) fn hessian_list_class(class: &str) -> Option<Cow<'_, str>> {
    if class.starts_with('[') {
        let rename = |element: &str| {
            Some(
                ARRAY_ELEMENT_NAMES
                    .iter()
                    .find(|names| names.0 == element)?
                    .1,
            )
        };
        return Some(rename_element(class, rename).into());
    }

    match class {
        _ if !is_jdk_class(class) => Some(class.into()),
        _ if class.contains("Set") => Some("java.util.LinkedHashSet".into()),
        _ => None,
    }
}

/// Returns the JSONB class of a list, a set or an array.
pub(super) fn jsonb_list_class(class: &str) -> Cow<'_, str> {
    if !class.starts_with('[') {
        return class.into();
    }
    let rename = |element: &str| {
        Some(
            ARRAY_ELEMENT_NAMES
                .iter()
                .find(|names| names.1 == element)?
                .0,
        )
    };
    rename_element(class, rename).into()
}

/// Returns the Hessian class of a map.
pub(super) fn hessian_map_class(class: &str) -> Option<&str> {
    match class {
        "M" | "java.util.HashMap" => None,
        _ if is_jdk_class(class) => Some(LINKED_MAP_CLASS),
        _ => Some(class),
    }
}

/// Returns whether an empty value of a class is a map, as opposed to an object without fields.
pub(super) fn is_map_class(class: &str) -> bool {
    is_jdk_class(class) && !class.ends_with("Exception") || class.ends_with("Map")
}

/// Returns the full name of an object's class.
pub(super) fn hessian_object_class(class: &str) -> Cow<'_, str> {
    match class {
        "IOException" | "UncheckedIOException" => format!("java.io.{class}").into(),
        "TimeUnit" => "java.util.concurrent.TimeUnit".into(),
        "Currency" => "java.util.Currency".into(),
        _ if class.contains('.') => class.into(),
        _ => format!("java.lang.{class}").into(),
    }
}
