//! Storage of live sagas in numbered, reusable slots.
//!
//! The slots can be frozen in constant time for a snapshot. The frozen contents are read in chunks,
//! and a slot that changes before it has been read is copied first.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use super::command::SagaKey;
use super::saga::Saga;

/// Generation of a slot (the number of earlier occupants) and its saga.
pub(super) type Slot = (u32, Option<Box<Saga>>);

#[derive(Debug, Default)]
pub(super) struct Slots {
    all: Vec<Slot>,
    /// Free slots. The next one to use is last.
    free: Vec<u32>,
    frozen: Option<FrozenSlots>,
}

/// Copy-on-write snapshot of all slots, kept as long as its `view` is alive.
#[derive(Debug)]
struct FrozenSlots {
    view: Weak<()>,
    /// Index of the next slot to read.
    next: usize,
    /// Number of slots at the time of the snapshot.
    end: usize,
    /// Original contents of the slots that changed before they were read.
    changed: BTreeMap<usize, Slot>,
}

/// Handle to a frozen snapshot of the sagas.
#[derive(Clone, Debug)]
pub struct View(Arc<()>);

impl Slots {
    /// Restores the slots from a snapshot.
    pub fn restore(all: Vec<Slot>, free: Vec<u32>) -> Self {
        Self {
            all,
            free,
            frozen: None,
        }
    }

    /// Returns the number of live sagas.
    pub fn len(&self) -> usize {
        self.all.len() - self.free.len()
    }

    pub fn get(&self, key: SagaKey) -> Option<&Saga> {
        let (generation, saga) = self.all.get(key.slot as usize)?;
        saga.as_deref().filter(|_| *generation == key.generation)
    }

    pub fn get_mut(&mut self, key: SagaKey) -> Option<&mut Saga> {
        self.slot_for_update(key)?.as_deref_mut()
    }

    /// Takes a saga out of its slot temporarily. The caller must put it back.
    pub fn take(&mut self, key: SagaKey) -> Option<Box<Saga>> {
        self.slot_for_update(key)?.take()
    }

    /// Puts a saga into the slot given by its key.
    pub fn put(&mut self, saga: Box<Saga>) {
        let slot = saga.key.slot as usize;
        self.all[slot].1 = Some(saga);
    }

    /// Removes a saga permanently and frees its slot.
    pub fn remove(&mut self, key: SagaKey) -> Option<Box<Saga>> {
        let saga = self.take(key)?;
        let generation = &mut self.all[key.slot as usize].0;
        *generation = generation.wrapping_add(1);
        self.free.push(key.slot);
        Some(saga)
    }

    /// Allocates a slot for a new saga. Returns `None` if slot numbers are exhausted.
    pub fn allocate(&mut self) -> Option<SagaKey> {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.preserve_for_snapshot(slot as usize);
                slot
            }
            None => {
                let slot = u32::try_from(self.all.len()).ok()?;
                self.all.push((0, None));
                slot
            }
        };

        let generation = self.all[slot as usize].0;
        Some(SagaKey { slot, generation })
    }

    pub fn iter(&self) -> impl Iterator<Item = &Saga> {
        self.all.iter().filter_map(|(_, saga)| saga.as_deref())
    }

    /// Iterates over the sagas in a range of slots. Returns `None` beyond the last slot.
    pub fn iter_range(&self, slots: Range<usize>) -> Option<impl Iterator<Item = &Saga>> {
        let slots = self.all.get(slots.start..slots.end.min(self.all.len()))?;
        let sagas = slots.iter().filter_map(|(_, saga)| saga.as_deref());
        (!slots.is_empty()).then_some(sagas)
    }

    pub fn all(&self) -> &[Slot] {
        &self.all
    }

    pub fn free_slots(&self) -> &[u32] {
        &self.free
    }

    /// Freezes the current contents of all slots. This invalidates any earlier view.
    pub fn freeze(&mut self) -> View {
        let view = View(Arc::new(()));
        self.frozen = Some(FrozenSlots {
            view: Arc::downgrade(&view.0),
            next: 0,
            end: self.all.len(),
            changed: BTreeMap::new(),
        });
        view
    }

    /// Returns up to `count` more slots of the frozen snapshot, or an empty list at the end.
    /// Returns `None` if `view` is not the latest view.
    pub fn next_frozen_slots(&mut self, view: &View, count: usize) -> Option<Vec<Slot>> {
        let frozen = self.frozen.as_mut()?;
        if frozen.view.as_ptr() != Arc::as_ptr(&view.0) {
            return None;
        }

        let slots = frozen.next..frozen.end.min(frozen.next + count);
        frozen.next = slots.end;
        let changed = &mut frozen.changed;

        let kept = slots.map(|slot| {
            changed
                .remove(&slot)
                .unwrap_or_else(|| self.all[slot].clone())
        });
        Some(kept.collect())
    }

    /// Returns a slot for modification, after saving a copy if a snapshot still needs it.
    fn slot_for_update(&mut self, key: SagaKey) -> Option<&mut Option<Box<Saga>>> {
        let slot = key.slot as usize;
        if self.frozen.is_some() {
            self.preserve_for_snapshot(slot);
        }
        let (generation, saga) = self.all.get_mut(slot)?;
        (*generation == key.generation).then_some(saga)
    }

    #[cold]
    fn preserve_for_snapshot(&mut self, slot: usize) {
        let Some(frozen) = &mut self.frozen else {
            return;
        };
        if frozen.view.strong_count() == 0 {
            self.frozen = None;
        } else if (frozen.next..frozen.end).contains(&slot) {
            let current = || self.all[slot].clone();
            frozen.changed.entry(slot).or_insert_with(current);
        }
    }
}
