//! Lists, sets and maps.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash};

use crate::decode::{Decode, Decoder, ListHead};
use crate::encode::{Encode, Encoder};
use crate::error::{Error, Result};
use crate::java_type::JavaType;

/// Returns the capacity to reserve for a list. The declared length is untrusted, so the allocation
/// is capped at the size of the remaining input.
fn bounded_capacity<T>(d: &Decoder<'_>, head: &ListHead<'_>) -> usize {
    head.len_hint()
        .min(d.remaining_bytes() / size_of::<T>().max(1))
}

pub(super) fn encode_items<'i, T: Encode + 'i>(
    e: &mut Encoder<'_>,
    class: Option<&str>,
    items: impl ExactSizeIterator<Item = &'i T>,
) {
    e.list_begin(class, items.len());
    items.for_each(|item| item.encode(e));
    e.list_end();
}

/// Decodes a list of any class, passing each item to `push`. Null is an empty list.
fn decode_items<'de, T: Decode<'de>>(d: &mut Decoder<'de>, mut push: impl FnMut(T)) -> Result<()> {
    let start = d.position();
    let mut head = match d.list_begin() {
        Ok(Some(head)) => head,
        Ok(None) => return Ok(()),
        Err(error @ Error::Tag { .. }) => {
            d.rewind(start);
            return decode_serialization_proxy(d, error, &mut push);
        }
        Err(error) => return Err(error),
    };

    while d.list_more(&mut head)? {
        d.charge_for_size_of::<T>()?;
        push(T::decode(d)?);
    }
    Ok(())
}

/// Decodes a serialization proxy: an object whose `elements` field holds the items of a collection
/// such as `EnumSet` or Guava's `ImmutableList`.
///
/// Returns `error` if the value is not an object. `List.of(..)` of Java 9 and later writes a proxy
/// without its elements, so no decoder can recover them.
#[cold]
fn decode_serialization_proxy<'de, T: Decode<'de>>(
    d: &mut Decoder<'de>,
    error: Error,
    push: &mut dyn FnMut(T),
) -> Result<()> {
    let offset = d.position();
    let head = match d.object_begin() {
        Ok(Some(head)) => head,
        Ok(None) | Err(Error::Tag { .. }) => return Err(error),
        Err(object_error) => return Err(object_error),
    };

    let mut has_read_elements = false;
    for index in 0..d.field_count(head) {
        let name = d.field_bytes(head, index);
        let is_enum_set_field =
            name == b"objects" && d.class_name(head).ends_with(".EnumSetHandler");
        if (name != b"elements" && !is_enum_set_field) || has_read_elements {
            d.skip()?;
            continue;
        }

        has_read_elements = true;
        let Some(mut items) = d.list_begin()? else {
            continue;
        };
        while d.list_more(&mut items)? {
            d.charge_for_size_of::<T>()?;
            push(T::decode(d)?);
        }
    }

    let class_name = d.class_name(head);
    d.object_end(head)?;
    if has_read_elements {
        Ok(())
    } else {
        Err(Error::Class {
            offset,
            expected: "java.util.Collection",
            found: class_name.into(),
        })
    }
}

fn encode_entries<'i, K: Encode + 'i, V: Encode + 'i>(
    e: &mut Encoder<'_>,
    entries: impl Iterator<Item = (&'i K, &'i V)>,
) {
    e.map_begin(None);
    for (key, value) in entries {
        key.encode(e);
        value.encode(e);
    }
    e.map_end();
}

/// Decodes a map of any class, passing each entry to `insert`. Null is an empty map.
fn decode_entries<'de, K: Decode<'de>, V: Decode<'de>>(
    d: &mut Decoder<'de>,
    mut insert: impl FnMut(K, V),
) -> Result<()> {
    let Some(mut head) = d.map_begin()? else {
        return Ok(());
    };

    while d.map_more(&mut head)? {
        d.charge_for_size_of::<(K, V)>()?;
        let key = K::decode(d)?;
        insert(key, V::decode(d)?);
    }
    Ok(())
}

/// Encodes an untyped list, which Java decodes as `java.util.ArrayList`.
impl<T: Encode> Encode for Vec<T> {
    #[inline]
    fn encode(&self, e: &mut Encoder<'_>) {
        encode_items(e, None, self.iter());
    }
}

impl<T: Encode> Encode for [T] {
    fn encode(&self, e: &mut Encoder<'_>) {
        encode_items(e, None, self.iter());
    }
}

/// Decodes a list, set or array of any class. Null decodes as an empty vector.
impl<'de, T: Decode<'de>> Decode<'de> for Vec<T> {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        let start = d.position();
        let mut head = match d.list_begin() {
            Ok(Some(head)) => head,
            Ok(None) => return Ok(Vec::new()),
            Err(error @ Error::Tag { .. }) => {
                d.rewind(start);
                let mut items = Vec::new();
                decode_serialization_proxy(d, error, &mut |item| items.push(item))?;
                return Ok(items);
            }
            Err(error) => return Err(error),
        };

        let mut items = Vec::with_capacity(bounded_capacity::<T>(d, &head));
        while d.list_more(&mut head)? {
            d.charge_for_size_of::<T>()?;
            items.push(T::decode(d)?);
        }
        Ok(items)
    }

    fn absent() -> Option<Self> {
        Some(Vec::new())
    }
}

impl<T: JavaType> JavaType for Vec<T> {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.util.List")
    }
}

impl<T: JavaType> JavaType for [T] {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.util.List")
    }
}

macro_rules! set {
    ($set:ty, $class:literal, [$($bounds:tt)*], [$($key:tt)*]) => {
        impl<T: Encode $($bounds)*> Encode for $set {
            fn encode(&self, e: &mut Encoder<'_>) {
                encode_items(e, Some($class), self.iter());
            }
        }

        /// Decodes a list, set or array of any class. Null decodes as an empty set.
        impl<'de, T: Decode<'de> + $($key)*> Decode<'de> for $set {
            fn decode(d: &mut Decoder<'de>) -> Result<Self> {
                let mut set = Self::default();
                decode_items(d, |item| {
                    set.insert(item);
                })?;
                Ok(set)
            }

            fn absent() -> Option<Self> {
                Some(Self::default())
            }
        }

        impl<T: JavaType $($bounds)*> JavaType for $set {
            fn java_type() -> Cow<'static, str> {
                Cow::Borrowed("java.util.Set")
            }
        }
    };
}

set!(HashSet<T, S>, "java.util.HashSet", [, S], [Eq + Hash, S: BuildHasher + Default]);
set!(BTreeSet<T>, "java.util.TreeSet", [], [Ord]);

macro_rules! map {
    ($map:ty, [$($hasher:tt)*], [$($key:tt)*]) => {
        /// Encodes an untyped map, which Java decodes as `java.util.HashMap`.
        impl<K: Encode, V: Encode $($hasher)*> Encode for $map {
            fn encode(&self, e: &mut Encoder<'_>) {
                encode_entries(e, self.iter());
            }
        }

        /// Decodes a map of any class. Null decodes as an empty map.
        impl<'de, K: Decode<'de> + $($key)*> Decode<'de> for $map {
            fn decode(d: &mut Decoder<'de>) -> Result<Self> {
                let mut map = Self::default();
                decode_entries(d, |key, value| {
                    map.insert(key, value);
                })?;
                Ok(map)
            }

            fn absent() -> Option<Self> {
                Some(Self::default())
            }
        }

        impl<K: JavaType, V: JavaType $($hasher)*> JavaType for $map {
            fn java_type() -> Cow<'static, str> {
                Cow::Borrowed("java.util.Map")
            }
        }
    };
}

map!(HashMap<K, V, S>, [, S], [Eq + Hash, V: Decode<'de>, S: BuildHasher + Default]);
map!(BTreeMap<K, V>, [], [Ord, V: Decode<'de>]);

/// A map that preserves the order of its entries and any duplicate keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JavaMap<K, V>(pub Vec<(K, V)>);

impl<K, V> Default for JavaMap<K, V> {
    fn default() -> Self {
        JavaMap(Vec::new())
    }
}

impl<K: Encode, V: Encode> Encode for JavaMap<K, V> {
    fn encode(&self, e: &mut Encoder<'_>) {
        encode_entries(e, self.0.iter().map(|(key, value)| (key, value)));
    }
}

/// Decodes a map of any class. Null decodes as an empty map.
impl<'de, K: Decode<'de>, V: Decode<'de>> Decode<'de> for JavaMap<K, V> {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        let mut entries = Vec::new();
        decode_entries(d, |key, value| entries.push((key, value)))?;
        Ok(JavaMap(entries))
    }

    fn absent() -> Option<Self> {
        Some(Self::default())
    }
}

impl<K: JavaType, V: JavaType> JavaType for JavaMap<K, V> {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.util.Map")
    }
}
