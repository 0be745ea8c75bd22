//! A map with least-recently-used eviction.

use std::hash::BuildHasher as _;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use crate::value::Value;

const NONE: u32 = u32::MAX;

#[derive(Clone, Debug)]
struct Slot<V> {
    key: Value<'static>,
    value: V,
    newer: u32,
    older: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Recent<V> {
    max: usize,
    hasher: RandomState,
    places: HashTable<u32>,
    slots: Vec<Slot<V>>,
    newest: u32,
    oldest: u32,
}

impl<V> Recent<V> {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            hasher: RandomState::default(),
            places: HashTable::new(),
            slots: Vec::new(),
            newest: NONE,
            oldest: NONE,
        }
    }

    pub(crate) fn get(&self, key: &Value<'_>) -> Option<&V> {
        let same = |place: &u32| self.slots[*place as usize].key == *key;
        let place = self.places.find(self.hasher.hash_one(key), same)?;
        Some(&self.slots[*place as usize].value)
    }

    pub(crate) fn get_mut(&mut self, key: &Value<'_>) -> Option<&mut V> {
        let same = |place: &u32| self.slots[*place as usize].key == *key;
        let place = *self.places.find(self.hasher.hash_one(key), same)?;
        self.touch(place);
        Some(&mut self.slots[place as usize].value)
    }

    /// Returns the value for `key`, inserting it if absent, and whether it was already present.
    pub(crate) fn get_or(&mut self, key: &Value<'_>, value: impl FnOnce() -> V) -> (&mut V, bool) {
        let hash = self.hasher.hash_one(key);
        let same = |place: &u32| self.slots[*place as usize].key == *key;
        if let Some(place) = self.places.find(hash, same).copied() {
            self.touch(place);
            return (&mut self.slots[place as usize].value, true);
        }
        let slot = Slot {
            key: key.to_owned(),
            value: value(),
            newer: NONE,
            older: NONE,
        };
        let place = if self.slots.len() < self.max {
            self.slots.push(slot);
            (self.slots.len() - 1) as u32
        } else {
            let place = self.oldest;
            self.unlink(place);
            let gone = self.hasher.hash_one(&self.slots[place as usize].key);
            if let Ok(entry) = self.places.find_entry(gone, |other| *other == place) {
                entry.remove();
            }
            self.slots[place as usize] = slot;
            place
        };
        let rehash = |place: &u32| self.hasher.hash_one(&self.slots[*place as usize].key);
        if let Entry::Vacant(entry) = self.places.entry(hash, |_| false, rehash) {
            entry.insert(place);
        }
        self.link(place);
        (&mut self.slots[place as usize].value, false)
    }

    /// Iterates over all entries, most recently used first.
    pub(crate) fn newest(&self) -> impl Iterator<Item = (&Value<'static>, &V)> {
        let slot = |place: u32| self.slots.get(place as usize);
        let slots = std::iter::successors(slot(self.newest), move |one| slot(one.older));
        slots.map(|slot| (&slot.key, &slot.value))
    }

    fn touch(&mut self, place: u32) {
        if self.newest != place {
            self.unlink(place);
            self.link(place);
        }
    }

    fn unlink(&mut self, place: u32) {
        let (newer, older) = (
            self.slots[place as usize].newer,
            self.slots[place as usize].older,
        );
        match newer {
            NONE => self.newest = older,
            newer => self.slots[newer as usize].older = older,
        }
        match older {
            NONE => self.oldest = newer,
            older => self.slots[older as usize].newer = newer,
        }
    }

    fn link(&mut self, place: u32) {
        self.slots[place as usize].newer = NONE;
        self.slots[place as usize].older = self.newest;
        match self.newest {
            NONE => self.oldest = place,
            newest => self.slots[newest as usize].newer = place,
        }
        self.newest = place;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_used_longest_ago_is_forgotten() {
        let mut recent = Recent::new(2);
        let key = Value::from;
        assert!(!recent.get_or(&key(1), || 'a').1);
        recent.get_or(&key(2), || 'b');
        assert_eq!(recent.get_or(&key(1), || 'x'), (&mut 'a', true));
        recent.get_or(&key(3), || 'c');
        assert_eq!(recent.get(&key(1)), Some(&'a'));
        assert_eq!(recent.get(&key(2)), None);
        assert_eq!(recent.get_mut(&key(3)), Some(&mut 'c'));
        recent.get_or(&key(4), || 'd');
        assert_eq!(recent.get(&key(1)), None);
        for number in 0..100_000 {
            recent.get_or(&key(number), || 'e');
        }
        assert_eq!(recent.slots.len(), 2);
        assert_eq!(recent.places.len(), 2);
    }
}
