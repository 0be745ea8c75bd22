//! A map with least-recently-used eviction.

use std::hash::BuildHasher as _;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::value::Value;

const NO_SLOT: u32 = u32::MAX;

#[derive(Clone, Debug)]
struct Slot<V> {
    key: Value<'static>,
    value: V,
    newer: u32,
    older: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct LruMap<V> {
    capacity: usize,
    hasher: RandomState,
    indexes: HashTable<u32>,
    slots: Vec<Slot<V>>,
    newest: u32,
    oldest: u32,
}

impl<V> LruMap<V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            hasher: RandomState::default(),
            indexes: HashTable::new(),
            slots: Vec::new(),
            newest: NO_SLOT,
            oldest: NO_SLOT,
        }
    }

    pub(crate) fn get(&self, key: &Value<'_>) -> Option<&V> {
        let has_key = |index: &u32| self.slots[*index as usize].key == *key;
        let index = self.indexes.find(self.hasher.hash_one(key), has_key)?;
        Some(&self.slots[*index as usize].value)
    }

    pub(crate) fn get_mut(&mut self, key: &Value<'_>) -> Option<&mut V> {
        let has_key = |index: &u32| self.slots[*index as usize].key == *key;
        let index = *self.indexes.find(self.hasher.hash_one(key), has_key)?;
        self.touch(index);
        Some(&mut self.slots[index as usize].value)
    }

    /// Returns the value for `key`, inserting it if absent, and whether it was already present.
    pub(crate) fn get_or_insert_with(
        &mut self,
        key: &Value<'_>,
        value: impl FnOnce() -> V,
    ) -> (&mut V, bool) {
        let hash = self.hasher.hash_one(key);
        let has_key = |index: &u32| self.slots[*index as usize].key == *key;
        if let Some(index) = self.indexes.find(hash, has_key).copied() {
            self.touch(index);
            return (&mut self.slots[index as usize].value, true);
        }

        let slot = Slot {
            key: key.to_owned(),
            value: value(),
            newer: NO_SLOT,
            older: NO_SLOT,
        };

        // When the map is full, evict the least recently used entry and reuse its slot.
        let index = if self.slots.len() < self.capacity {
            self.slots.push(slot);
            (self.slots.len() - 1) as u32
        } else {
            let index = self.oldest;
            self.unlink(index);
            let evicted_hash = self.hasher.hash_one(&self.slots[index as usize].key);
            if let Ok(entry) = self
                .indexes
                .find_entry(evicted_hash, |other| *other == index)
            {
                entry.remove();
            }
            self.slots[index as usize] = slot;
            index
        };

        // The key is known to be absent, so the lookup does not need to compare keys.
        let rehash = |index: &u32| self.hasher.hash_one(&self.slots[*index as usize].key);
        if let Entry::Vacant(entry) = self.indexes.entry(hash, |_| false, rehash) {
            entry.insert(index);
        }

        self.link_as_newest(index);
        (&mut self.slots[index as usize].value, false)
    }

    /// Iterates over all entries, most recently used first.
    pub(crate) fn iter_newest_first(&self) -> impl Iterator<Item = (&Value<'static>, &V)> {
        let slot = |index: u32| self.slots.get(index as usize);
        let slots = std::iter::successors(slot(self.newest), move |current| slot(current.older));
        slots.map(|slot| (&slot.key, &slot.value))
    }

    fn touch(&mut self, index: u32) {
        if self.newest != index {
            self.unlink(index);
            self.link_as_newest(index);
        }
    }

    fn unlink(&mut self, index: u32) {
        let newer = self.slots[index as usize].newer;
        let older = self.slots[index as usize].older;
        match newer {
            NO_SLOT => self.newest = older,
            newer => self.slots[newer as usize].older = older,
        }
        match older {
            NO_SLOT => self.oldest = newer,
            older => self.slots[older as usize].newer = newer,
        }
    }

    fn link_as_newest(&mut self, index: u32) {
        self.slots[index as usize].newer = NO_SLOT;
        self.slots[index as usize].older = self.newest;
        match self.newest {
            NO_SLOT => self.oldest = index,
            newest => self.slots[newest as usize].newer = index,
        }
        self.newest = index;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_entry_is_evicted() {
        let mut recent = LruMap::new(2);
        let key = Value::from;
        assert!(!recent.get_or_insert_with(&key(1), || 'a').1);
        recent.get_or_insert_with(&key(2), || 'b');
        assert_eq!(recent.get_or_insert_with(&key(1), || 'x'), (&mut 'a', true));
        recent.get_or_insert_with(&key(3), || 'c');

        assert_eq!(recent.get(&key(1)), Some(&'a'));
        assert_eq!(recent.get(&key(2)), None);
        assert_eq!(recent.get_mut(&key(3)), Some(&mut 'c'));

        recent.get_or_insert_with(&key(4), || 'd');
        assert_eq!(recent.get(&key(1)), None);

        for number in 0..100_000 {
            recent.get_or_insert_with(&key(number), || 'e');
        }
        assert_eq!(recent.slots.len(), 2);
        assert_eq!(recent.indexes.len(), 2);
    }
}
