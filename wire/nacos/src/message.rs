//! Lenient JSON deserialization for Nacos clients in different languages.

use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// Deserializes null as the default value, because clients may send null for unset fields.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Defines message structs whose fields may be missing or null.
macro_rules! messages {
    ($($(#[$about:meta])* $name:ident { $($(#[$field_about:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {$(
            $(#[$field_about])*
            #[serde(deserialize_with = "crate::message::or_default")]
            pub $field: $type,
        )*}
    )*};
}
pub(crate) use messages;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Deserializes the fields that a struct does not name, without those that are null.
pub(crate) fn without_nulls<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Map<String, Value>, D::Error> {
    let mut fields = Map::deserialize(deserializer)?;
    fields.retain(|_, value| !value.is_null());
    Ok(fields)
}

/// Defines structs for JSON documents that are stored and returned. Like [`messages`], but a field
/// with its default value is omitted, and unknown fields are kept.
macro_rules! documents {
    ($($(#[$about:meta])* $name:ident { $($(#[$field_about:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$about])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            $(
                $(#[$field_about])*
                #[serde(deserialize_with = "crate::message::or_default")]
                #[serde(skip_serializing_if = "crate::message::is_default")]
                pub $field: $type,
            )*
            /// The fields that the server does not interpret.
            #[serde(flatten, deserialize_with = "crate::message::without_nulls")]
            pub other: serde_json::Map<String, serde_json::Value>,
        }
    )*};
}
pub(crate) use documents;
