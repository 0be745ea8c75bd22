//! A copy-on-write hash table for state machines with large state, which makes snapshots cheap.

use std::borrow::Borrow;
use std::hash::{BuildHasher as _, Hash};
use std::sync::Arc;

use foldhash::quality::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// Average number of entries per bucket. A write after a clone copies one bucket.
const BUCKET_ENTRIES: usize = 128;

type Bucket<K, V> = HashTable<(K, V)>;

/// A copy-on-write hash map. Cloning copies one pointer per 128 entries.
///
/// The first write to a bucket that is shared with a clone copies that bucket. The table grows one
/// bucket at a time (linear hashing), so no single write is slow.
#[derive(Clone, Debug)]
pub struct Table<K, V> {
    buckets: Vec<Arc<Bucket<K, V>>>,
    entries: usize,
    hasher: FixedState,
}

impl<K: Hash + Eq + Clone, V: Clone> Table<K, V> {
    /// Creates an empty map.
    ///
    /// The seed determines which keys share a bucket, so it must be secret if keys come from
    /// untrusted clients. Its only visible effect is the order of [`Table::iter`].
    pub fn new(seed: u64) -> Self {
        Self {
            buckets: vec![Arc::default()],
            entries: 0,
            hasher: FixedState::with_seed(seed),
        }
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries
    }

    /// Returns whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Returns a reference to the value of `key`.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (hash, index) = self.locate_key(key);
        let bucket = &self.buckets[index];
        let found = bucket.find(hash, |(stored_key, _)| stored_key.borrow() == key);
        found.map(|(_, value)| value)
    }

    /// Returns a mutable reference to the value of `key`.
    pub fn get_mut<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (hash, index) = self.locate_key(key);
        let bucket = &mut self.buckets[index];
        // Look the key up first, to avoid copying a shared bucket if it is missing.
        bucket.find(hash, |(stored_key, _)| stored_key.borrow() == key)?;
        let found =
            Arc::make_mut(bucket).find_mut(hash, |(stored_key, _)| stored_key.borrow() == key);
        found.map(|(_, value)| value)
    }

    /// Sets the value of `key` and returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (hash, index) = self.locate_key(&key);
        let bucket = Arc::make_mut(&mut self.buckets[index]);
        let state = &self.hasher;

        match bucket.entry(
            hash,
            |(stored_key, _)| *stored_key == key,
            |(key, _)| state.hash_one(key),
        ) {
            Entry::Occupied(mut occupied) => {
                Some(std::mem::replace(&mut occupied.get_mut().1, value))
            }
            Entry::Vacant(vacant) => {
                vacant.insert((key, value));
                self.entries += 1;
                if self.entries > self.buckets.len() * BUCKET_ENTRIES {
                    self.split_bucket();
                }
                None
            }
        }
    }

    /// Removes `key` and returns its value.
    pub fn remove<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (hash, index) = self.locate_key(key);
        let bucket = &mut self.buckets[index];
        bucket.find(hash, |(stored_key, _)| stored_key.borrow() == key)?;
        let found =
            Arc::make_mut(bucket).find_entry(hash, |(stored_key, _)| stored_key.borrow() == key);
        let ((_, value), _) = found.ok()?.remove();
        self.entries -= 1;
        Some(value)
    }

    /// Iterates over all entries in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.buckets.iter().flat_map(|bucket| bucket.iter());
        entries.map(|(key, value)| (key, value))
    }

    /// Returns the hash of a key and the index of its bucket.
    fn locate_key<Q: Hash + ?Sized>(&self, key: &Q) -> (u64, usize) {
        let hash = self.hasher.hash_one(key);
        (hash, bucket_index(hash, self.buckets.len()))
    }

    /// Adds a bucket by splitting an existing one.
    fn split_bucket(&mut self) {
        let count = self.buckets.len() + 1;

        // The bucket to split has the new bucket's index without its highest bit.
        let split_index = (count - 1) ^ (1 << (count - 1).ilog2());
        let old_bucket = std::mem::take(&mut self.buckets[split_index]);
        let mut kept = Bucket::new();
        let mut moved = Bucket::new();
        let entries = Arc::unwrap_or_clone(old_bucket);

        for (key, value) in entries {
            let hash = self.hasher.hash_one(&key);
            let bucket = if bucket_index(hash, count) == split_index {
                &mut kept
            } else {
                &mut moved
            };
            bucket.insert_unique(hash, (key, value), |(key, _)| self.hasher.hash_one(key));
        }

        self.buckets[split_index] = Arc::new(kept);
        self.buckets.push(Arc::new(moved));
    }
}

/// Returns the bucket index of a hash. Uses the middle bits, because each bucket's own table uses
/// the low bits and the top seven.
fn bucket_index(hash: u64, buckets: usize) -> usize {
    let hash = (hash >> 24) as usize;
    let rounded_count = buckets.next_power_of_two();
    let index = hash & (rounded_count - 1);
    if index < buckets {
        index
    } else {
        index & (rounded_count / 2 - 1)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn sorted_entries(table: &Table<u16, u32>) -> Vec<(u16, u32)> {
        let mut entries: Vec<_> = table.iter().map(|(key, value)| (*key, *value)).collect();
        entries.sort_unstable();
        entries
    }

    proptest! {
        /// The table behaves like a map, and clones are unaffected by later writes.
        #[test]
        fn table_behaves_like_a_map_and_clones_are_isolated(
            steps in prop::collection::vec((0..2_000u16, any::<u32>(), 0..8u8), 0..3_000),
            seed: u64,
        ) {
            let mut table = Table::new(seed);
            let mut model = BTreeMap::new();
            let mut frozen = Vec::new();
            for (key, value, action) in steps {
                match action {
                    0 if frozen.len() < 4 => frozen.push((table.clone(), model.clone())),
                    1 | 2 => prop_assert_eq!(table.remove(&key), model.remove(&key)),
                    _ => prop_assert_eq!(table.insert(key, value), model.insert(key, value)),
                }
                prop_assert_eq!(table.get(&key), model.get(&key));
            }
            frozen.push((table, model));
            for (table, model) in frozen {
                prop_assert_eq!(table.len(), model.len());
                prop_assert_eq!(sorted_entries(&table), model.into_iter().collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn buckets_stay_small() {
        let mut table = Table::new(7);
        for key in 0..200_000u64 {
            table.insert(key, ());
        }
        let largest = table.buckets.iter().map(|bucket| bucket.len()).max();
        assert!(largest < Some(4 * BUCKET_ENTRIES), "{largest:?}");
    }
}
