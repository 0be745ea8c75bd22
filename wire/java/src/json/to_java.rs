//! Conversion of JSON to Java values. The type comes from the declaration, then from known classes,
//! and otherwise from the shape of the JSON.

use diwan_wire_hessian::{BigInteger, Decoder, Dialect, Encoder, Value, array_class, element_of};
use serde_json::{Map, Number, Value as Json};

use super::markers::{class_of_marker, escape_map, find_marker, is_class_key};
use super::time;
use crate::types::{Types, raw_type_name, type_argument};

/// A JSON value does not fit its Java type. The message names the field.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConversionError {
    /// `value` describes the JSON value, and `expected` names the Java type.
    #[error("{value} is not a valid {expected}")]
    Mismatch { value: String, expected: String },
    #[error(
        "{text:?} is not a valid {class} (expected milliseconds, 2020-09-13 20:26:40 or 2020-09-13T20:26:40+08:00)"
    )]
    Date { text: String, class: String },
    #[error("{text:?} is not a valid {class} (expected one of {})", constants.join(", "))]
    EnumConstant {
        text: String,
        class: String,
        constants: Vec<String>,
    },
    /// A marker such as `$enum` has a value of the wrong form.
    #[error("\"{marker}\" must be {expected}")]
    Marker {
        marker: &'static str,
        expected: &'static str,
    },
    #[error("a value with a cycle cannot be sent")]
    Cycle,
    /// An error inside a list element, a map entry or a field, which `location` names.
    #[error("{location}: {error}")]
    Nested { location: String, error: Box<Self> },
}

impl ConversionError {
    fn mismatch(value: impl ToString, expected: &str) -> Self {
        Self::Mismatch {
            value: value.to_string(),
            expected: expected.to_owned(),
        }
    }

    fn marker(marker: &'static str, expected: &'static str) -> Self {
        Self::Marker { marker, expected }
    }

    fn at(self, location: String) -> Self {
        Self::Nested {
            location,
            error: Box::new(self),
        }
    }
}

type Converted = Result<Value<'static>, ConversionError>;

/// Converts JSON to a value of the declared type, or of an inferred type if there is none. Also
/// returns the type's name for the method signature.
pub fn to_value(
    json: &Json,
    declared: Option<&str>,
    types: &Types,
) -> Result<(Value<'static>, String), ConversionError> {
    let value = convert_json(json, declared, types)?;
    let signature = match declared {
        Some(declared) => raw_type_name(declared).to_owned(),
        None => infer_type(json).signature().to_owned(),
    };
    Ok((value, signature))
}

/// Converts a string to a number, date, time or other value of the JDK's `class`.
pub fn convert_text(class: &str, text: &str) -> Option<Value<'static>> {
    convert_string(text, Some(class), &Types::default()).ok()
}

/// The type inferred for a JSON value that has no declared type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum InferredType {
    Null,
    Bool,
    Int,
    Long,
    Real,
    Text,
    List,
    Map,
    /// A type given explicitly by a marker such as `$class` or `$long`.
    Said(String),
}

impl InferredType {
    /// Returns the preferred Java type for this guess.
    pub fn signature(&self) -> &str {
        match self {
            Self::Null => "java.lang.Object",
            Self::Bool => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Real => "double",
            Self::Text => "java.lang.String",
            Self::List => "java.util.List",
            Self::Map => "java.util.Map",
            Self::Said(class) => class,
        }
    }
}

pub fn infer_type(json: &Json) -> InferredType {
    match json {
        Json::Null => InferredType::Null,
        Json::Bool(_) => InferredType::Bool,
        Json::Number(number) => match number.as_i64() {
            Some(long) if i32::try_from(long).is_ok() => InferredType::Int,
            Some(_) => InferredType::Long,
            None => InferredType::Real,
        },
        Json::String(_) => InferredType::Text,
        Json::Array(_) => InferredType::List,
        Json::Object(fields) => {
            if let Some((key, inner)) = find_marker(fields) {
                let marker_class = fields.get("$class").and_then(Json::as_str);
                let constant = || Some(inner.as_str()?.rsplit_once('.')?.0);
                return match (
                    key,
                    marker_class
                        .or_else(|| class_of_marker(key))
                        .or_else(constant),
                ) {
                    ("$map", _) | (_, None) => InferredType::Map,
                    (_, Some(class)) => InferredType::Said(class.to_owned()),
                };
            }

            match marked_class(fields) {
                Some(Json::String(class)) if is_application_class(class) => {
                    InferredType::Said(class.clone())
                }
                _ => InferredType::Map,
            }
        }
    }
}

/// Returns the class that an object names: in `$class`, or in `@type` as written by fastjson and
/// Jackson in Seata's saga definitions.
fn marked_class(fields: &Map<String, Json>) -> Option<&Json> {
    let fastjson_class = || fields.get("@type").filter(|class| class.is_string());
    fields.get("$class").or_else(fastjson_class)
}

/// Recognises Jackson's typed list form, `["java.util.ArrayList", [..]]`.
fn split_typed_list(items: &[Json]) -> Option<(&str, &[Json])> {
    let [Json::String(class), Json::Array(items)] = items else {
        return None;
    };
    let is_collection = class.starts_with("java.util.") && !is_map_class(class);
    (is_collection || is_array_class(class)).then_some((class, items))
}

/// Returns whether `class` is the name of an array class, such as `[J` or `[Lcom.x.Order;`.
fn is_array_class(class: &str) -> bool {
    let element = class.trim_start_matches('[');
    let is_primitive = element.len() == 1 && "ZBCSIJFD".contains(element);
    let is_object = element.starts_with('L') && element.ends_with(';');
    class.starts_with('[') && (is_primitive || is_object)
}

fn is_map_class(class: &str) -> bool {
    class.starts_with("java.util.") && class.ends_with("Map")
}

fn convert_json(json: &Json, declared: Option<&str>, types: &Types) -> Converted {
    let declared = declared.filter(|class| !is_general_type(raw_type_name(class)));
    match json {
        Json::Null => Ok(Value::null()),
        Json::Bool(flag) => match declared.map(raw_type_name) {
            Some("java.lang.String") => Ok(Value::str(flag.to_string())),
            Some(class) if is_numeric_type(class) || types.is_object(class) => Err(
                ConversionError::mismatch(flag, declared.unwrap_or_default()),
            ),
            _ => Ok(Value::bool(*flag)),
        },
        Json::Number(number) => convert_number(number, declared.map(raw_type_name), types),
        Json::String(text) => convert_string(text, declared.map(raw_type_name), types),
        Json::Array(items) => convert_list(items, declared, types),
        Json::Object(fields) => convert_object(fields, declared, types),
    }
}

/// Returns whether a declared type is too general to guide the conversion.
fn is_general_type(declared: &str) -> bool {
    matches!(
        declared,
        "java.lang.Object" | "java.io.Serializable" | "java.lang.Comparable" | "java.lang.Number"
    )
}

fn is_numeric_type(declared: &str) -> bool {
    matches!(
        declared,
        "int"
            | "long"
            | "short"
            | "byte"
            | "double"
            | "float"
            | "java.math.BigDecimal"
            | "java.math.BigInteger"
    ) || matches!(
        declared.strip_prefix("java.lang."),
        Some("Integer" | "Long" | "Short" | "Byte" | "Double" | "Float")
    )
}

/// Converts a number to the declared type. Without one, it becomes the first of `int`, `long` and
/// `double` that can hold it.
fn convert_number(number: &Number, declared: Option<&str>, types: &Types) -> Converted {
    let integer = number.as_i64();
    let mismatch = |expected: &str| ConversionError::mismatch(number, expected);
    let int_in_range = |expected: &str, min: i64, max: i64| {
        let int = integer
            .filter(|candidate| (min..=max).contains(candidate))
            .and_then(|candidate| i32::try_from(candidate).ok());
        int.map(Value::int).ok_or_else(|| mismatch(expected))
    };

    match declared {
        Some("long" | "java.lang.Long") => integer.map(Value::long).ok_or_else(|| mismatch("long")),
        Some("int" | "java.lang.Integer") => int_in_range("int", i32::MIN.into(), i32::MAX.into()),
        Some("short" | "java.lang.Short") => {
            int_in_range("short", i16::MIN.into(), i16::MAX.into())
        }
        Some("byte" | "java.lang.Byte") => int_in_range("byte", i8::MIN.into(), i8::MAX.into()),
        Some("double" | "float" | "java.lang.Double" | "java.lang.Float") => {
            let double = number
                .as_f64()
                .filter(|double| fits_declared_float(*double, declared));
            double
                .map(Value::double)
                .ok_or_else(|| mismatch(declared.unwrap_or_default()))
        }
        Some(
            "java.util.Date" | "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time"
            | "java.util.Calendar",
        ) => {
            let ms = integer.ok_or_else(|| mismatch("date in milliseconds"))?;
            Ok(date_value(ms, declared.unwrap_or_default()))
        }
        Some("boolean" | "java.lang.Boolean") => Err(mismatch("boolean")),
        Some("java.lang.String" | "java.math.BigDecimal" | "java.math.BigInteger") => {
            convert_string(&number.to_string(), declared, types)
        }
        Some(class) if types.is_object(class) => Err(mismatch(class)),
        _ => match (integer.map(i32::try_from), integer) {
            (Some(Ok(int)), _) => Ok(Value::int(int)),
            (_, Some(long)) => Ok(Value::long(long)),
            _ => {
                let double = number.as_f64();
                double
                    .map(Value::double)
                    .ok_or_else(|| mismatch("Java number"))
            }
        },
    }
}

/// Returns false if Java would turn a finite number into an infinite `float`.
fn fits_declared_float(number: f64, declared: Option<&str>) -> bool {
    let is_float = matches!(declared, Some("float" | "java.lang.Float"));
    !is_float || (number as f32).is_finite() == number.is_finite()
}

fn date_value(ms: i64, class: &str) -> Value<'static> {
    let date = Value::date_ms(ms);
    match class {
        "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time" => {
            Value::object(class, [("value", date)])
        }
        "java.util.Calendar" => {
            let fields = [("type", Value::null()), ("date", date)];
            Value::object("com.caucho.hessian.io.CalendarHandle", fields)
        }
        _ => date,
    }
}

/// Converts a string to the declared type, by parsing it unless that type is a string.
fn convert_string(text: &str, declared: Option<&str>, types: &Types) -> Converted {
    let as_string = || Ok(Value::str(text.to_owned()));
    let Some(class) = declared else {
        return as_string();
    };
    let mismatch = || string_mismatch(text, class);

    match class {
        "java.lang.String" | "java.lang.CharSequence" => as_string(),
        "char" | "java.lang.Character" => match text.encode_utf16().count() {
            1 => as_string(),
            _ => Err(mismatch()),
        },
        "java.math.BigDecimal" if is_decimal(text) => Ok(Value::object(
            class,
            [("value", Value::str(text.to_owned()))],
        )),
        "java.math.BigDecimal" => Err(mismatch()),
        "java.math.BigInteger" => parse_big_integer(text).ok_or_else(mismatch),
        "java.util.UUID" => parse_uuid(text).ok_or_else(mismatch),
        "boolean" | "java.lang.Boolean" => text.parse().map(Value::bool).map_err(|_| mismatch()),
        "java.util.Date" | "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time"
        | "java.util.Calendar" => convert_date(text, class),
        "double" | "float" | "java.lang.Double" | "java.lang.Float" => {
            let double = text
                .parse()
                .ok()
                .filter(|double| fits_declared_float(*double, declared));
            double.map(Value::double).ok_or_else(mismatch)
        }
        _ if is_numeric_type(class) => {
            let number: i64 = text.parse().map_err(|_| mismatch())?;
            convert_number(&number.into(), declared, types)
        }
        _ if time::is_known(class) => time::to_handle(class, text).ok_or_else(mismatch),
        // The enum's class is unknown here. The server uses the field's declared class.
        "java.lang.Enum" => Ok(enum_constant(class, text)),
        _ if class.starts_with("java.") || class.starts_with('[') => as_string(),
        // A string for an application class can only be an enum constant.
        _ => convert_enum_name(text, class, types),
    }
}

fn string_mismatch(text: &str, class: &str) -> ConversionError {
    ConversionError::mismatch(format_args!("{text:?}"), class)
}

/// Parses a `BigInteger`. Its Java fields are obtained by encoding it and decoding the result.
fn parse_big_integer(text: &str) -> Option<Value<'static>> {
    let number: BigInteger = text.parse().ok()?;
    let mut bytes = Vec::new();
    Encoder::new(Dialect::Draft, &mut bytes).value(&number);
    Some(Decoder::new(&bytes).value().ok()?.into_owned())
}

fn parse_uuid(text: &str) -> Option<Value<'static>> {
    let digits: String = text.split('-').collect();
    let is_uuid = text.len() == 36 && digits.len() == 32 && digits.is_ascii();
    if !is_uuid {
        return None;
    }

    let bits = |part: &str| {
        u64::from_str_radix(part, 16)
            .ok()
            .map(|half| Value::long(half as i64))
    };
    let fields = [
        ("mostSigBits", bits(&digits[..16])?),
        ("leastSigBits", bits(&digits[16..])?),
    ];
    Some(Value::object("java.util.UUID", fields))
}

/// Converts a date, or for `java.sql.Time` also a time of day, to the date class `class`.
fn convert_date(text: &str, class: &str) -> Converted {
    let parse_time_of_day =
        || time::parse_date_ms(&format!("1970-01-01T{text}")).filter(|_| class == "java.sql.Time");
    let ms = time::parse_date_ms(text)
        .or_else(parse_time_of_day)
        .ok_or_else(|| ConversionError::Date {
            text: text.to_owned(),
            class: class.to_owned(),
        })?;
    Ok(date_value(ms, class))
}

/// Converts a name to a constant of `class`. If the class is unknown, it is assumed to be an enum.
fn convert_enum_name(text: &str, class: &str, types: &Types) -> Converted {
    match types.enum_constants(class) {
        Some(constants) if constants.iter().any(|candidate| candidate == text) => {
            Ok(enum_constant(class, text))
        }
        Some(constants) => Err(ConversionError::EnumConstant {
            text: text.to_owned(),
            class: class.to_owned(),
            constants: constants.to_vec(),
        }),
        None if types.is_object(class) => Err(string_mismatch(text, class)),
        None => Ok(enum_constant(class, text)),
    }
}

fn is_decimal(text: &str) -> bool {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let digits = number.strip_prefix(['+', '-']).unwrap_or(number);
    let (integer_part, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    !(integer_part.is_empty() && fraction.is_empty())
        && is_digits(integer_part)
        && is_digits(fraction)
        && exponent.parse::<i32>().is_ok()
}

fn enum_constant(class: &str, name: &str) -> Value<'static> {
    Value::object(class, [("name", Value::str(name.to_owned()))])
}

/// Converts a JSON array to the declared array or collection, or else to an untyped list.
fn convert_list(items: &[Json], declared: Option<&str>, types: &Types) -> Converted {
    if let Some((class, items)) = split_typed_list(items) {
        return convert_list(items, declared.or(Some(class)), types);
    }

    let class = declared.map(raw_type_name);
    if let Some(class) = class
        && (is_numeric_type(class) || class == "java.lang.String" || types.is_object(class))
    {
        return Err(ConversionError::mismatch("a list", class));
    }

    // `byte[]` and `char[]` are not encoded as lists, but as bytes and as a string.
    let element = class
        .and_then(element_of)
        .filter(|element| !matches!(*element, "byte" | "char"));
    let array = element.map(array_class);
    let element_type = element.or_else(|| declared.and_then(|declared| type_argument(declared, 0)));

    // An untyped list becomes an `ArrayList`. Any other collection has to name its class.
    let class = match class {
        Some("java.util.Set") => Some("java.util.HashSet"),
        Some(class) if class.starts_with("java.util.") => {
            let is_class = !matches!(
                class,
                "java.util.List" | "java.util.Collection" | "java.util.ArrayList"
            );
            is_class.then_some(class)
        }
        _ => array.as_deref(),
    };

    let convert_item = |(index, item)| {
        convert_json(item, element_type, types)
            .map_err(|error| error.at(format!("element {index}")))
    };
    let items = items.iter().enumerate().map(convert_item);
    Ok(Value::list(class, items.collect::<Result<Vec<_>, _>>()?))
}

/// Converts a JSON object to the value that a marker describes, to an object of an application
/// class, or to a map.
fn convert_object(fields: &Map<String, Json>, declared: Option<&str>, types: &Types) -> Converted {
    // The keys of a declared map are the user's own.
    let is_declared_map = declared.map(raw_type_name).is_some_and(is_map_class);
    let marker = find_marker(fields).filter(|(key, _)| !is_declared_map || *key == "$map");
    if let Some((key, inner)) = marker {
        return convert_marker(key, inner, fields.get("$class"), declared, types);
    }

    let class = match marked_class(fields) {
        _ if is_declared_map => None,
        Some(Json::String(class)) => {
            Some(class.as_str()).filter(|class| is_application_class(class))
        }
        Some(_) => return Err(ConversionError::marker("$class", "a string")),
        // Without an explicit class, use the declared type.
        None => declared
            .map(raw_type_name)
            .filter(|class| is_application_class(class)),
    };

    match class {
        Some(class) => convert_to_class(fields, class, types),
        None => convert_to_map(fields, declared, types),
    }
}

/// Converts a JSON object to a map, whose key and value types come from `declared`.
fn convert_to_map(fields: &Map<String, Json>, declared: Option<&str>, types: &Types) -> Converted {
    if let Some(declared) = declared
        && (is_numeric_type(declared)
            || matches!(
                raw_type_name(declared),
                "java.lang.String" | "boolean" | "java.util.List"
            ))
    {
        return Err(ConversionError::mismatch("an object", declared));
    }

    // An entry such as `"@type": "java.util.HashMap"` describes the map, and is not part of it.
    let is_declared_map = declared.map(raw_type_name).is_some_and(is_map_class);
    let names_jdk_class = |key: &str, value: &Json| {
        is_class_key(key)
            && value.as_str().is_some_and(|name| {
                is_map_class(name) || !is_declared_map && name.starts_with("java.")
            })
    };

    let type_hint = |index| declared.and_then(|declared| type_argument(declared, index));
    let mut entries = Vec::with_capacity(fields.len());
    for (key, json) in fields
        .iter()
        .filter(|(key, value)| !names_jdk_class(key, value))
    {
        let escaped = type_hint(1)
            .filter(|class| is_general_type(class))
            .map(|_| escape_unknown_types(json, types));
        let value = convert_json(escaped.as_ref().unwrap_or(json), type_hint(1), types)
            .map_err(|error| error.at(key.clone()))?;
        entries.push((
            convert_json(&Json::from(key.as_str()), type_hint(0), types)?,
            value,
        ));
    }
    Ok(Value::map(None, entries))
}

/// Converts a JSON object to an object or an enum constant of an application class.
fn convert_to_class(fields: &Map<String, Json>, class: &str, types: &Types) -> Converted {
    if types.enum_constants(class).is_some()
        && let Some(Json::String(name)) = fields.get("name")
    {
        return convert_string(name, Some(class), types);
    }

    // Dubbo 3.3 creates objects without running their initialisers.
    let mut omitted = types.initial_values(class);
    omitted.retain(|name, _| !fields.contains_key(*name));
    let given_fields = fields.iter().map(|(name, json)| (name.as_str(), json));

    let mut values = Vec::with_capacity(fields.len());
    for (name, json) in given_fields
        .filter(|(name, _)| !is_class_key(name))
        .chain(omitted)
    {
        let type_hint = types.field_type(class, name);
        if type_hint.is_none() && is_list_of_maps(json) {
            types.warn_about_untyped_list(class, name);
        }
        let value = convert_json(json, type_hint, types);
        values.push((
            name,
            value.map_err(|error| error.at(format!("{class}.{name}")))?,
        ));
    }
    Ok(Value::object(class, values))
}

/// Keeps `@type` as an ordinary key unless it names a known class. JSON-LD and Protobuf use the same
/// key in their data.
fn escape_unknown_types(json: &Json, types: &Types) -> Json {
    match json {
        Json::Array(items) => items
            .iter()
            .map(|item| escape_unknown_types(item, types))
            .collect(),
        Json::Object(fields) if !fields.contains_key("$class") => {
            let class = fields.get("@type").and_then(Json::as_str);
            if class.is_some_and(|class| types.is_object(class) || class.starts_with("java.")) {
                return json.clone();
            }

            let fields = fields.iter();
            let fields =
                fields.map(|(key, value)| (key.clone(), escape_unknown_types(value, types)));
            match class {
                Some(_) => escape_map(fields.collect()),
                None => Json::Object(fields.collect()),
            }
        }
        _ => json.clone(),
    }
}

fn is_list_of_maps(json: &Json) -> bool {
    let first = json.as_array().and_then(|items| items.first());
    first.is_some_and(|first| first.is_object() && infer_type(first) == InferredType::Map)
}

/// Returns whether a JSON object of this type becomes a Java object rather than a map.
fn is_application_class(class: &str) -> bool {
    let is_jdk_class = class.starts_with("java.") || class.starts_with("javax.");
    let is_name = class
        .chars()
        .all(|character| character.is_alphanumeric() || "._$".contains(character));
    !is_jdk_class && is_name && class.contains('.')
}

/// Converts an object with a marker, such as `{"$decimal": "1.5"}`. `inner` is the marker's value,
/// and `class` that of an additional `$class`.
fn convert_marker(
    key: &str,
    inner: &Json,
    class: Option<&Json>,
    declared: Option<&str>,
    types: &Types,
) -> Converted {
    match key {
        "$bytes" => return convert_hex_bytes(inner),
        "$enum" => {
            let class_and_name = inner.as_str().and_then(|text| text.rsplit_once('.'));
            let (class, name) = class_and_name.ok_or(ConversionError::marker(
                "$enum",
                "a string such as com.x.Color.RED",
            ))?;
            return Ok(enum_constant(class, name));
        }
        "$map" => {
            let not_pairs = || ConversionError::marker("$map", "a list of pairs");
            let pairs = inner.as_array().ok_or_else(not_pairs)?;
            let argument_type =
                |index| declared.and_then(|declared| type_argument(declared, index));
            let pair = |pair: &Json| match pair.as_array().map(Vec::as_slice) {
                Some([key, value]) => Ok((
                    convert_json(key, argument_type(0), types)?,
                    convert_json(value, argument_type(1), types)?,
                )),
                _ => Err(not_pairs()),
            };
            let pairs: Result<Vec<_>, _> = pairs.iter().map(pair).collect();
            return Ok(Value::map(None, pairs?));
        }
        _ => {}
    }

    // `$cycle` is the only other marker without a class.
    let marker_class = class_of_marker(key).ok_or(ConversionError::Cycle)?;
    // A declared numeric or string type overrides a numeric marker, such as `$decimal` for a
    // `double`.
    let marker_class = class.and_then(Json::as_str).unwrap_or(marker_class);
    let overrides_marker = |declared: &&str| {
        is_numeric_type(marker_class)
            && (is_numeric_type(declared) || *declared == "java.lang.String")
    };
    match declared.map(raw_type_name).filter(overrides_marker) {
        Some(declared) => convert_json(inner, Some(declared), types),
        None => convert_json(inner, Some(marker_class), types),
    }
}

fn convert_hex_bytes(json: &Json) -> Converted {
    let bytes = json
        .as_str()
        .and_then(|digits| hex::decode(digits).ok())
        .ok_or(ConversionError::marker(
            "$bytes",
            "an even number of hexadecimal digits",
        ))?;
    Ok(Value::bytes(bytes))
}
