//! Lenient JSON deserialization for Nacos clients in different languages.

use serde::{Deserialize, Deserializer};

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
