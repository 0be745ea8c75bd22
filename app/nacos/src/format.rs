//! Deserialization of configuration. In YAML and properties, the Rust type decides whether a scalar
//! is a string, a number or a boolean, as the Java type does in Spring.

use diwan_core_document::{Entry, Node, Value};
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};

/// Maximum number of parts of a property's key.
const DEPTH_MAX: usize = 64;

/// A configuration is malformed, or does not match the requested type.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct FormatError(String);

pub(crate) fn parse_config<T: DeserializeOwned>(
    name: &str,
    content: &str,
) -> Result<T, FormatError> {
    let tree = match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("json") => {
            return serde_json::from_str(content).map_err(|error| FormatError(error.to_string()));
        }
        // The full message quotes the content, which may be secret.
        Some("toml") => {
            return toml::from_str(content)
                .map_err(|error| FormatError(error.message().to_owned()));
        }
        Some("yaml" | "yml") => {
            let parsed = diwan_core_document::parse(content, true);
            parsed
                .map_err(|error| FormatError(format!("line {}: {}", error.line, error.problem)))?
                .value
        }
        _ => {
            let pairs = diwan_wire_properties::parse(content);
            let mut pairs: Vec<_> = pairs
                .iter()
                .map(|(key, value)| (key.splitn(DEPTH_MAX, '.').collect(), &**value))
                .collect();
            pairs.sort();
            build_tree(&pairs, 0)
        }
    };

    T::deserialize(ValueDeserializer(tree)).map_err(|error| FormatError(error.to_string()))
}

/// Builds the tree of sorted properties whose keys share their first `depth` parts.
fn build_tree(pairs: &[(Vec<&str>, &str)], depth: usize) -> Value {
    let pairs = match pairs {
        [(key, value)] if key.len() == depth => return Value::Text((*value).to_owned()),
        // A key that is also the prefix of others cannot be represented.
        [(key, _), rest @ ..] if key.len() == depth => rest,
        all => all,
    };

    let groups = pairs.chunk_by(|(left, _), (right, _)| left[depth] == right[depth]);
    let entries = groups.map(|group| Entry {
        key: group[0].0[depth].to_owned(),
        line: 0,
        node: Node {
            line: 0,
            value: build_tree(group, depth + 1),
        },
    });
    Value::Map(entries.collect())
}

struct ValueDeserializer(Value);

impl IntoDeserializer<'_> for ValueDeserializer {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! scalars {
    ($($method:ident $visit:ident $what:literal,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.0 {
                Value::Text(text) | Value::Number(text) => {
                    visitor.$visit(text.trim().parse().map_err(|_| Error::custom(concat!("expected ", $what)))?)
                }
                other => Self(other).deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for ValueDeserializer {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(flag),
            Value::Number(text) => match (text.parse(), text.parse()) {
                (Ok(whole), _) => visitor.visit_i64(whole),
                (_, Ok(real)) => visitor.visit_f64(real),
                _ => visitor.visit_string(text),
            },
            Value::Text(text) => visitor.visit_string(text),
            Value::List(items) => {
                SeqDeserializer::new(items.into_iter().map(|item| Self(item.value)))
                    .deserialize_any(visitor)
            }
            Value::Map(entries) => {
                let entries = entries
                    .into_iter()
                    .map(|entry| (Self(Value::Text(entry.key)), Self(entry.node.value)));
                MapDeserializer::new(entries).deserialize_any(visitor)
            }
        }
    }

    scalars! {
        deserialize_bool visit_bool "true or false",
        deserialize_i8 visit_i64 "an integer",
        deserialize_i16 visit_i64 "an integer",
        deserialize_i32 visit_i64 "an integer",
        deserialize_i64 visit_i64 "an integer",
        deserialize_u8 visit_u64 "an integer that is not negative",
        deserialize_u16 visit_u64 "an integer that is not negative",
        deserialize_u32 visit_u64 "an integer that is not negative",
        deserialize_u64 visit_u64 "an integer that is not negative",
        deserialize_f32 visit_f64 "a number",
        deserialize_f64 visit_f64 "a number",
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Number(text) => visitor.visit_string(text),
            Value::Bool(flag) => visitor.visit_string(flag.to_string()),
            other => Self(other).deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0 == Value::Null {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    /// A string is a list of comma-separated items.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Text(text) = self.0 else {
            return self.deserialize_any(visitor);
        };
        let items = text
            .split_terminator(',')
            .map(|item| Self(Value::Text(item.trim().to_owned())));
        SeqDeserializer::new(items).deserialize_any(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Text(name) => visitor.visit_enum(name.into_deserializer()),
            other => Self(other).deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        char str bytes byte_buf unit unit_struct tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Settings {
        pool: Pool,
        pin: String,
        ports: Vec<u16>,
        note: Option<String>,
    }

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Pool {
        size: u8,
        fair: bool,
    }

    #[test]
    fn every_format_gives_the_same_value() {
        let expected = Settings {
            pool: Pool {
                size: 8,
                fair: true,
            },
            pin: "1234".into(),
            ports: vec![1, 2],
            note: None,
        };

        for (name, content) in [
            (
                "a.json",
                r#"{"pool": {"size": 8, "fair": true}, "pin": "1234", "ports": [1, 2]}"#,
            ),
            (
                "a.yml",
                "pool:\n  size: 8\n  fair: true\npin: 1234\nports: [1, 2]\nnote:",
            ),
            (
                "a.toml",
                "pin = '1234'\nports = [1, 2]\n[pool]\nsize = 8\nfair = true",
            ),
            (
                "a",
                "pool.size=8\npin=1234\npool=x\npool.fair=true\nports=1, 2",
            ),
        ] {
            assert_eq!(
                parse_config(name, content).as_ref(),
                Ok(&expected),
                "{name}"
            );
            // 800 does not fit the field's type.
            assert!(
                parse_config::<Settings>(name, &content.replace('8', "800")).is_err(),
                "{name}"
            );
            // Truncated content must not cause a panic.
            for end in 0..content.len() {
                let _ = parse_config::<Settings>(name, &content[..end]);
            }
        }
    }
}
