//! Conversion of JSON to Java values. The type comes from the declaration, then from known classes,
//! and otherwise from the shape of the JSON.

use diwan_hessian::{BigInteger, Decoder, Dialect, Encoder, Value, array_class, element_of};
use serde_json::{Map, Number, Value as Json};

use super::markers::{class_of_marker, escape, is_class_key, marker_in};
use super::time;
use crate::types::{Types, of_type, raw};

/// A JSON value does not fit its Java type. The message names the field.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConversionError(String);

/// Converts JSON to a value of the declared type, or of an inferred type if there is none. Also
/// returns the type's name for the method signature.
pub fn to_value(
    json: &Json,
    declared: Option<&str>,
    types: &Types,
) -> Result<(Value<'static>, String), ConversionError> {
    let value = convert(json, declared, types).map_err(ConversionError)?;
    let signature = match declared {
        Some(declared) => raw(declared).to_owned(),
        None => guess(json).signature().to_owned(),
    };
    Ok((value, signature))
}

/// Converts a string to a number, date, time or other value of the JDK's `class`.
pub fn convert_text(class: &str, text: &str) -> Option<Value<'static>> {
    of_text(text, Some(class), &Types::default()).ok()
}

/// The type inferred for a JSON value that has no declared type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Guess {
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

impl Guess {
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

pub fn guess(json: &Json) -> Guess {
    match json {
        Json::Null => Guess::Null,
        Json::Bool(_) => Guess::Bool,
        Json::Number(number) => match number.as_i64() {
            Some(long) if i32::try_from(long).is_ok() => Guess::Int,
            Some(_) => Guess::Long,
            None => Guess::Real,
        },
        Json::String(_) => Guess::Text,
        Json::Array(_) => Guess::List,
        Json::Object(fields) => {
            if let Some((key, inner)) = marker_in(fields) {
                let marked = fields.get("$class").and_then(Json::as_str);
                let constant = || Some(inner.as_str()?.rsplit_once('.')?.0);
                return match (
                    key,
                    marked.or_else(|| class_of_marker(key)).or_else(constant),
                ) {
                    ("$map", _) | (_, None) => Guess::Map,
                    (_, Some(class)) => Guess::Said(class.to_owned()),
                };
            }
            match marked_class(fields) {
                Some(Json::String(class)) if is_class(class) => Guess::Said(class.clone()),
                _ => Guess::Map,
            }
        }
    }
}

/// Returns the class that an object names: in `$class`, or in `@type` as written by fastjson and
/// Jackson in Seata's saga definitions.
fn marked_class(fields: &Map<String, Json>) -> Option<&Json> {
    let of_fastjson = || fields.get("@type").filter(|class| class.is_string());
    fields.get("$class").or_else(of_fastjson)
}

/// Recognises Jackson's typed list form, `["java.util.ArrayList", [..]]`.
fn marked_list(items: &[Json]) -> Option<(&str, &[Json])> {
    let [Json::String(class), Json::Array(items)] = items else {
        return None;
    };
    let is_collection = class.starts_with("java.util.") && !is_map(class);
    (is_collection || is_array_class(class)).then_some((class, items))
}

/// Returns whether `class` is the name of an array class, such as `[J` or `[Lcom.x.Order;`.
fn is_array_class(class: &str) -> bool {
    let element = class.trim_start_matches('[');
    let is_primitive = element.len() == 1 && "ZBCSIJFD".contains(element);
    let is_object = element.starts_with('L') && element.ends_with(';');
    class.starts_with('[') && (is_primitive || is_object)
}

fn is_map(class: &str) -> bool {
    class.starts_with("java.util.") && class.ends_with("Map")
}

fn convert(json: &Json, declared: Option<&str>, types: &Types) -> Result<Value<'static>, String> {
    let declared = declared.filter(|of| !is_any(raw(of)));
    let no = |what: &str| format!("{what} is not a valid {}", declared.unwrap_or_default());
    match json {
        Json::Null => Ok(Value::null()),
        Json::Bool(flag) => match declared.map(raw) {
            Some("java.lang.String") => Ok(Value::str(flag.to_string())),
            Some(of) if is_number(of) || types.is_object(of) => Err(no(&flag.to_string())),
            _ => Ok(Value::bool(*flag)),
        },
        Json::Number(number) => of_number(number, declared.map(raw), types),
        Json::String(text) => of_text(text, declared.map(raw), types),
        Json::Array(items) => of_list(items, declared, types),
        Json::Object(fields) => of_object(fields, declared, types),
    }
}

/// Returns whether a declared type is too general to guide the conversion.
fn is_any(declared: &str) -> bool {
    matches!(
        declared,
        "java.lang.Object" | "java.io.Serializable" | "java.lang.Comparable" | "java.lang.Number"
    )
}

fn is_number(declared: &str) -> bool {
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

fn of_number(
    number: &Number,
    declared: Option<&str>,
    types: &Types,
) -> Result<Value<'static>, String> {
    let whole = number.as_i64();
    let problem = |wanted: &str| format!("{number} is not a valid {wanted}");
    let within = |wanted: &str, least: i64, most: i64| {
        let int = whole.filter(|it| (least..=most).contains(it));
        let int = int.and_then(|it| i32::try_from(it).ok());
        int.map(Value::int).ok_or_else(|| problem(wanted))
    };
    match declared {
        Some("long" | "java.lang.Long") => whole.map(Value::long).ok_or_else(|| problem("long")),
        Some("int" | "java.lang.Integer") => within("int", i32::MIN.into(), i32::MAX.into()),
        Some("short" | "java.lang.Short") => within("short", i16::MIN.into(), i16::MAX.into()),
        Some("byte" | "java.lang.Byte") => within("byte", i8::MIN.into(), i8::MAX.into()),
        Some("double" | "float" | "java.lang.Double" | "java.lang.Float") => {
            let double = number
                .as_f64()
                .filter(|double| is_in_range(*double, declared));
            double
                .map(Value::double)
                .ok_or_else(|| problem(declared.unwrap_or_default()))
        }
        Some(
            "java.util.Date" | "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time"
            | "java.util.Calendar",
        ) => {
            let ms = whole.ok_or_else(|| problem("date in milliseconds"))?;
            Ok(of_date(ms, declared.unwrap_or_default()))
        }
        Some("boolean" | "java.lang.Boolean") => Err(problem("boolean")),
        Some("java.lang.String" | "java.math.BigDecimal" | "java.math.BigInteger") => {
            of_text(&number.to_string(), declared, types)
        }
        Some(class) if types.is_object(class) => Err(problem(class)),
        _ => match (whole.map(i32::try_from), whole) {
            (Some(Ok(int)), _) => Ok(Value::int(int)),
            (_, Some(long)) => Ok(Value::long(long)),
            _ => {
                let double = number.as_f64();
                double
                    .map(Value::double)
                    .ok_or_else(|| problem("Java number"))
            }
        },
    }
}

/// Returns false if Java would turn a finite number into an infinite `float`.
fn is_in_range(number: f64, declared: Option<&str>) -> bool {
    let is_float = matches!(declared, Some("float" | "java.lang.Float"));
    !is_float || (number as f32).is_finite() == number.is_finite()
}

fn of_date(ms: i64, class: &str) -> Value<'static> {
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

fn of_text(text: &str, declared: Option<&str>, types: &Types) -> Result<Value<'static>, String> {
    let plain = || Ok(Value::str(text.to_owned()));
    let Some(class) = declared else {
        return plain();
    };
    let problem = || format!("{text:?} is not a valid {class}");
    match class {
        "java.lang.String" | "java.lang.CharSequence" => plain(),
        "char" | "java.lang.Character" => match text.encode_utf16().count() {
            1 => plain(),
            _ => Err(problem()),
        },
        "java.math.BigDecimal" => {
            if is_decimal(text) {
                Ok(Value::object(
                    class,
                    [("value", Value::str(text.to_owned()))],
                ))
            } else {
                Err(problem())
            }
        }
        "java.math.BigInteger" => {
            let number: BigInteger = text.parse().map_err(|_| problem())?;
            let mut bytes = Vec::new();
            Encoder::new(Dialect::Draft, &mut bytes).value(&number);
            let value = Decoder::new(&bytes).value().map_err(|_| problem())?;
            Ok(value.into_owned())
        }
        "java.util.UUID" => {
            let digits: String = text.split('-').collect();
            let is_uuid = text.len() == 36 && digits.len() == 32 && digits.is_ascii();
            let bits = |part: &str| {
                u64::from_str_radix(part, 16)
                    .ok()
                    .map(|it| Value::long(it as i64))
            };
            let most = is_uuid.then(|| bits(&digits[..16])).flatten();
            let (most, least) = most
                .zip(bits(digits.get(16..).unwrap_or("")))
                .ok_or_else(problem)?;
            Ok(Value::object(
                class,
                [("mostSigBits", most), ("leastSigBits", least)],
            ))
        }
        "boolean" | "java.lang.Boolean" => text.parse().map(Value::bool).map_err(|_| problem()),
        "java.util.Date" | "java.sql.Timestamp" | "java.sql.Date" | "java.sql.Time"
        | "java.util.Calendar" => {
            let of_time = || {
                time::date_ms(&format!("1970-01-01T{text}")).filter(|_| class == "java.sql.Time")
            };
            let ms = time::date_ms(text).or_else(of_time).ok_or_else(|| {
                format!(
                    "{} (expected milliseconds, 2020-09-13 20:26:40 or 2020-09-13T20:26:40+08:00)",
                    problem()
                )
            })?;
            Ok(of_date(ms, class))
        }
        "double" | "float" | "java.lang.Double" | "java.lang.Float" => {
            let double = text
                .parse()
                .ok()
                .filter(|double| is_in_range(*double, declared));
            double.map(Value::double).ok_or_else(problem)
        }
        _ if is_number(class) => {
            let number: i64 = text.parse().map_err(|_| problem())?;
            of_number(&number.into(), declared, types)
        }
        _ if time::is_known(class) => time::to_handle(class, text).ok_or_else(problem),
        // The enum's class is unknown here. The server uses the field's declared class.
        "java.lang.Enum" => Ok(constant(class, text)),
        _ if class.starts_with("java.") || class.starts_with('[') => plain(),
        // A string for an application class can only be an enum constant.
        _ => match types.constants(class) {
            Some(constants) if constants.iter().any(|known| known == text) => {
                Ok(constant(class, text))
            }
            Some(constants) => Err(format!(
                "{} (expected one of {})",
                problem(),
                constants.join(", ")
            )),
            None if types.is_object(class) => Err(problem()),
            None => Ok(constant(class, text)),
        },
    }
}

fn is_decimal(text: &str) -> bool {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let digits = number.strip_prefix(['+', '-']).unwrap_or(number);
    let (whole, part) = digits.split_once('.').unwrap_or((digits, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    !(whole.is_empty() && part.is_empty())
        && is_digits(whole)
        && is_digits(part)
        && exponent.parse::<i32>().is_ok()
}

fn constant(class: &str, name: &str) -> Value<'static> {
    Value::object(class, [("name", Value::str(name.to_owned()))])
}

fn of_list(
    items: &[Json],
    declared: Option<&str>,
    types: &Types,
) -> Result<Value<'static>, String> {
    if let Some((class, items)) = marked_list(items) {
        return of_list(items, declared.or(Some(class)), types);
    }
    let class = declared.map(raw);
    if let Some(class) = class
        && (is_number(class) || class == "java.lang.String" || types.is_object(class))
    {
        return Err(format!("a list is not a valid {class}"));
    }
    // `byte[]` and `char[]` are not encoded as lists, but as bytes and as a string.
    let element = class
        .and_then(element_of)
        .filter(|element| !matches!(*element, "byte" | "char"));
    let array = element.map(array_class);
    let of = element.or_else(|| declared.and_then(|declared| of_type(declared, 0)));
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
    let item =
        |(number, item)| convert(item, of, types).map_err(|why| format!("element {number}: {why}"));
    let items = items.iter().enumerate().map(item);
    Ok(Value::list(
        class,
        items.collect::<Result<Vec<_>, String>>()?,
    ))
}

fn of_object(
    fields: &Map<String, Json>,
    declared: Option<&str>,
    types: &Types,
) -> Result<Value<'static>, String> {
    // The keys of a declared map are the user's own.
    let is_declared_map = declared.map(raw).is_some_and(is_map);
    let marker = marker_in(fields).filter(|(key, _)| !is_declared_map || *key == "$map");
    if let Some((key, inner)) = marker {
        return of_marked(key, inner, fields.get("$class"), declared, types);
    }

    let class = match marked_class(fields) {
        _ if is_declared_map => None,
        Some(Json::String(class)) => Some(class.as_str()).filter(|class| is_class(class)),
        Some(_) => return Err("\"$class\" must be a string".into()),
        // Without an explicit class, use the declared type.
        None => declared.map(raw).filter(|class| is_class(class)),
    };
    let Some(class) = class else {
        let of = |index| declared.and_then(|declared| of_type(declared, index));
        if let Some(declared) = declared
            && (is_number(declared)
                || matches!(
                    raw(declared),
                    "java.lang.String" | "boolean" | "java.util.List"
                ))
        {
            return Err(format!("an object is not a valid {declared}"));
        }
        let names_jdk_class = |key: &str, value: &Json| {
            is_class_key(key)
                && value
                    .as_str()
                    .is_some_and(|it| is_map(it) || !is_declared_map && it.starts_with("java."))
        };
        let entries = fields.iter();
        let entries = entries.filter(|(key, value)| !names_jdk_class(key, value));
        let entries = entries.map(|(key, json)| {
            let data = of(1)
                .filter(|class| is_any(class))
                .map(|_| escape_unknown_types(json, types));
            let value = convert(data.as_ref().unwrap_or(json), of(1), types)
                .map_err(|why| format!("{key}: {why}"))?;
            Ok((convert(&Json::from(key.as_str()), of(0), types)?, value))
        });
        return Ok(Value::map(
            None,
            entries.collect::<Result<Vec<_>, String>>()?,
        ));
    };
    if types.constants(class).is_some()
        && let Some(Json::String(name)) = fields.get("name")
    {
        return of_text(name, Some(class), types);
    }

    // Dubbo 3.3 creates objects without running their initialisers.
    let mut omitted = types.initial_values(class);
    omitted.retain(|name, _| !fields.contains_key(*name));
    let given = fields.iter().map(|(name, json)| (name.as_str(), json));

    let mut values = Vec::with_capacity(fields.len());
    for (name, json) in given.filter(|(name, _)| !is_class_key(name)).chain(omitted) {
        let of = types.field(class, name);
        if of.is_none() && is_list_of_maps(json) {
            types.warn_of_maps(class, name);
        }
        let value = convert(json, of, types);
        values.push((name, value.map_err(|why| format!("{class}.{name}: {why}"))?));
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
                Some(_) => escape(fields.collect()),
                None => Json::Object(fields.collect()),
            }
        }
        _ => json.clone(),
    }
}

fn is_list_of_maps(json: &Json) -> bool {
    let first = json.as_array().and_then(|items| items.first());
    first.is_some_and(|first| first.is_object() && guess(first) == Guess::Map)
}

/// Returns whether a JSON object of this type becomes a Java object rather than a map.
fn is_class(class: &str) -> bool {
    let is_of_java = class.starts_with("java.") || class.starts_with("javax.");
    let is_name = class
        .chars()
        .all(|it| it.is_alphanumeric() || "._$".contains(it));
    !is_of_java && is_name && class.contains('.')
}

fn of_marked(
    key: &str,
    inner: &Json,
    class: Option<&Json>,
    declared: Option<&str>,
    types: &Types,
) -> Result<Value<'static>, String> {
    match key {
        "$bytes" => return bytes(inner),
        "$enum" => {
            let named = inner.as_str().and_then(|text| text.rsplit_once('.'));
            let (class, name) =
                named.ok_or("\"$enum\" must be a string such as com.x.Color.RED")?;
            return Ok(constant(class, name));
        }
        "$map" => {
            let pairs = inner.as_array().ok_or("\"$map\" must be a list of pairs")?;
            let of = |index| declared.and_then(|declared| of_type(declared, index));
            let pair = |pair: &Json| match pair.as_array().map(Vec::as_slice) {
                Some([key, value]) => {
                    Ok((convert(key, of(0), types)?, convert(value, of(1), types)?))
                }
                _ => Err("\"$map\" must be a list of pairs".to_owned()),
            };
            let pairs: Result<Vec<_>, String> = pairs.iter().map(pair).collect();
            return Ok(Value::map(None, pairs?));
        }
        _ => {}
    }
    let marked = class_of_marker(key).ok_or("a value with a cycle cannot be sent")?;
    // A declared numeric or string type overrides a numeric marker, such as `$decimal` for a
    // `double`.
    let marked = class.and_then(Json::as_str).unwrap_or(marked);
    let takes = |declared: &&str| {
        is_number(marked) && (is_number(declared) || *declared == "java.lang.String")
    };
    match declared.map(raw).filter(takes) {
        Some(declared) => convert(inner, Some(declared), types),
        None => convert(inner, Some(marked), types),
    }
}

fn bytes(json: &Json) -> Result<Value<'static>, String> {
    let bytes = json.as_str().and_then(|digits| hex::decode(digits).ok());
    let bytes = bytes.ok_or("\"$bytes\" must be an even number of hexadecimal digits")?;
    Ok(Value::bytes(bytes))
}
