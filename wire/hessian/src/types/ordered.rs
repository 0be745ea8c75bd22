//! A map and a set that keep the order in which Java iterates over them.

use std::borrow::{Borrow, Cow};
use std::ops::Deref;

use super::collections::encode_items;
use crate::{Decode, Decoder, Encode, Encoder, Error, JavaType, Result, Value};

/// A `java.util.Map` whose entries keep their order in both directions.
///
/// A lookup scans the entries. Collect them into a `HashMap` for many lookups in a large map.
#[derive(Clone, Debug)]
pub struct OrderedMap<K, V> {
    entries: Vec<(K, V)>,
    /// Whether the sender used a `HashMap`, which is then also the class that Java gets back.
    is_hash_map: bool,
}

impl<K, V> OrderedMap<K, V> {
    /// Returns the value of a key.
    pub fn get<Q: PartialEq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let entry = self
            .entries
            .iter()
            .rfind(|(existing, _)| existing.borrow() == key);
        entry.map(|(_, value)| value)
    }

    /// Sets the value of a key, and returns the previous one. A new key becomes the last.
    pub fn insert(&mut self, key: K, value: V) -> Option<V>
    where
        K: PartialEq,
    {
        if let Some((_, existing)) = self
            .entries
            .iter_mut()
            .rfind(|(existing, _)| *existing == key)
        {
            return Some(std::mem::replace(existing, value));
        }

        self.entries.push((key, value));
        None
    }
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        Self::from_iter([])
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrderedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl<K, V> Deref for OrderedMap<K, V> {
    type Target = [(K, V)];

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

impl<K, V> FromIterator<(K, V)> for OrderedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self {
            entries: entries.into_iter().collect(),
            is_hash_map: false,
        }
    }
}

impl<K, V> IntoIterator for OrderedMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

impl<K: Encode, V: Encode> OrderedMap<K, V> {
    /// Encodes the entries as a map of the Java class `class`.
    pub fn encode_as(&self, class: Option<&str>, encoder: &mut Encoder<'_>) {
        encoder.map_begin(class);
        for (key, value) in &self.entries {
            key.encode(encoder);
            value.encode(encoder);
        }
        encoder.map_end();
    }
}

impl<K: Encode, V: Encode> Encode for OrderedMap<K, V> {
    fn encode(&self, encoder: &mut Encoder<'_>) {
        let class = (!self.is_hash_map).then_some("java.util.LinkedHashMap");
        self.encode_as(class, encoder);
    }
}

/// Decodes a map of any class. A null key is an error, unless the key's type can represent it.
impl<'de, K: Decode<'de> + Encode, V: Decode<'de>> Decode<'de> for OrderedMap<K, V> {
    fn decode(decoder: &mut Decoder<'de>) -> Result<Self> {
        let mut map = Self::default();
        let Some(mut head) = decoder.map_begin()? else {
            return Ok(map);
        };
        map.is_hash_map = matches!(head.class_bytes(), b"" | b"java.util.HashMap");

        while decoder.map_more(&mut head)? {
            decoder.charge_for_size_of::<(K, V)>()?;
            let offset = decoder.position();
            let is_null = decoder.peek()? == b'N';
            let key = K::decode(decoder)?;
            if is_null && !Value::from_typed(&key)?.is_null() {
                let expected = "a map key";
                return Err(Error::Null { offset, expected });
            }

            map.entries.push((key, V::decode(decoder)?));
        }
        Ok(map)
    }

    fn absent() -> Option<Self> {
        Some(Self::default())
    }
}

impl<K, V> JavaType for OrderedMap<K, V> {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.util.Map")
    }
}

/// A `java.util.Set` whose items keep their order in both directions. Java drops duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedSet<T>(pub Vec<T>);

impl<T> Default for OrderedSet<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Encode> Encode for OrderedSet<T> {
    fn encode(&self, encoder: &mut Encoder<'_>) {
        encode_items(encoder, Some("java.util.LinkedHashSet"), self.0.iter());
    }
}

impl<'de, T: Decode<'de>> Decode<'de> for OrderedSet<T> {
    fn decode(decoder: &mut Decoder<'de>) -> Result<Self> {
        Decode::decode(decoder).map(Self)
    }

    fn absent() -> Option<Self> {
        Some(Self::default())
    }
}

impl<T> JavaType for OrderedSet<T> {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.util.Set")
    }
}
