//! An ordered map that can be cloned in constant time.

use std::borrow::Borrow;
use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The maximum number of entries in a leaf.
const LEAF_MAX: usize = 256;

/// An ordered map whose clones share their memory. The first write after a clone copies one leaf
/// and one pointer per leaf, so a reader can scan a clone without holding the state lock.
///
/// It is serialized as a sequence of pairs.
#[derive(Clone, Debug)]
pub(super) struct SharedMap<K, V> {
    /// Sorted, non-empty runs of entries.
    leaves: Arc<VecDeque<Leaf<K, V>>>,
    len: usize,
}

type Leaf<K, V> = Arc<Vec<(K, V)>>;

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self {
            leaves: Arc::default(),
            len: 0,
        }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the leaf of `key` and its position there, or the position at which to insert it.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let next_leaf = self
            .leaves
            .partition_point(|leaf| leaf[0].0.borrow() <= key);
        let leaf = next_leaf.saturating_sub(1);
        let position = self.leaves.get(leaf).map_or(Err(0), |leaf| {
            leaf.binary_search_by(|(candidate, _)| candidate.borrow().cmp(key))
        });
        (leaf, position)
    }

    fn leaf_mut(&mut self, leaf: usize) -> &mut Vec<(K, V)> {
        Arc::make_mut(&mut Arc::make_mut(&mut self.leaves)[leaf])
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (leaf, position) = self.search(key);
        position.ok().map(|position| &self.leaves[leaf][position].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (leaf, position) = self.search(key);
        let position = position.ok()?;
        Some(&mut self.leaf_mut(leaf)[position].1)
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        let (leaf, position) = self.search(&key);
        let position = match position {
            Ok(position) => {
                self.leaf_mut(leaf)[position].1 = value;
                return;
            }
            Err(position) => position,
        };

        self.len += 1;
        // Ascending keys fill each leaf completely, which a split would not do.
        if self.leaves.is_empty() || (position == LEAF_MAX && leaf + 1 == self.leaves.len()) {
            Arc::make_mut(&mut self.leaves).push_back(Arc::new(vec![(key, value)]));
            return;
        }

        let entries = self.leaf_mut(leaf);
        entries.insert(position, (key, value));
        if entries.len() > LEAF_MAX {
            let upper = entries.split_off(LEAF_MAX / 2);
            entries.shrink_to(LEAF_MAX);
            Arc::make_mut(&mut self.leaves).insert(leaf + 1, Arc::new(upper));
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (leaf, position) = self.search(key);
        let position = position.ok()?;
        self.len -= 1;
        let entries = self.leaf_mut(leaf);
        let (_, value) = entries.remove(position);
        if entries.is_empty() {
            Arc::make_mut(&mut self.leaves).remove(leaf);
        } else if entries.len() * 4 < entries.capacity() {
            entries.shrink_to(entries.len() * 2);
        }
        Some(value)
    }

    pub(super) fn first_key(&self) -> Option<&K> {
        self.leaves.front().map(|leaf| &leaf[0].0)
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + Clone {
        let entries = self.leaves.iter().flat_map(|leaf| leaf.iter());
        entries.map(|(key, value)| (key, value))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    /// Iterates over the entries whose keys are not less than `from`.
    pub(super) fn iter_from(&self, from: K) -> impl Iterator<Item = (&K, &V)> {
        let (leaf, Ok(position) | Err(position)) = self.search(&from);
        let entries = self.leaves.range(leaf..).flat_map(|leaf| leaf.iter());
        entries.skip(position).map(|(key, value)| (key, value))
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord + Clone + Serialize, V: Clone + Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<(K, V)>::deserialize(deserializer).map(Self::from_iter)
    }
}

/// Serializes a [`SharedMap`] without values as a sequence of its keys.
pub(super) mod keys {
    use super::{Deserialize, Deserializer, Serialize, Serializer, SharedMap};

    pub(in crate::state) fn serialize<K: Ord + Clone + Serialize, S: Serializer>(
        set: &SharedMap<K, ()>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(set.iter().map(|(key, ())| key))
    }

    pub(in crate::state) fn deserialize<'de, K, D>(input: D) -> Result<SharedMap<K, ()>, D::Error>
    where
        K: Ord + Clone + Deserialize<'de>,
        D: Deserializer<'de>,
    {
        let keys = Vec::<K>::deserialize(input)?;
        Ok(keys.into_iter().map(|key| (key, ())).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn behaves_like_a_btree_map_and_clones_do_not_change(
            ascending in 0..700u16,
            steps in prop::collection::vec((0..1_500u16, any::<u32>(), 0..8u8), 0..3_000),
        ) {
            let mut model: BTreeMap<u16, u32> = (0..ascending).map(|key| (key, 0)).collect();
            let mut map: SharedMap<u16, u32> = model.clone().into_iter().collect();
            let mut clones = Vec::new();
            for (key, value, operation) in steps {
                match operation {
                    0 if clones.len() < 4 => clones.push((map.clone(), model.clone())),
                    1 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    2 => {
                        let first = map.first_key().copied();
                        let removed = first.and_then(|key| Some((key, map.remove(&key)?)));
                        prop_assert_eq!(removed, model.pop_first());
                    }
                    _ => {
                        map.insert(key, value);
                        model.insert(key, value);
                    }
                }
                prop_assert_eq!(map.get(&key), model.get(&key));
                prop_assert_eq!(map.iter_from(key).next(), model.range(key..).next());
            }
            clones.push((map, model));
            for (map, model) in clones {
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.iter().eq(model.iter()));
            }
        }
    }
}
