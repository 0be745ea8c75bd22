//! Storage of live sagas in numbered, reusable slots.
//!
//! The slots can be frozen in constant time for a snapshot. The frozen contents are read in chunks,
//! and a slot that changes before it has been read is copied first.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Weak};

use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};

use super::command::{MachineId, SagaKey};
use super::parked::{ParkedSaga, SagaRef};
use super::saga::Saga;

/// Generation of a slot (the number of earlier occupants) and its saga, as a snapshot stores them.
pub(super) type Slot = (u32, Option<Box<Saga>>);

#[derive(Clone, Debug, Default)]
enum Occupant {
    #[default]
    None,
    Active(Box<Saga>),
    Parked(Box<ParkedSaga>),
}

impl Occupant {
    fn saga(&self) -> Option<SagaRef<'_>> {
        match self {
            Self::None => None,
            Self::Active(saga) => Some(SagaRef::Active(saga)),
            Self::Parked(parked) => Some(SagaRef::Parked(parked)),
        }
    }

    fn into_saga(self) -> Option<Box<Saga>> {
        match self {
            Self::None => None,
            Self::Active(saga) => Some(saga),
            Self::Parked(parked) => Some(parked.unpack()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Slots {
    all: Vec<(u32, Occupant)>,
    /// Free slots. The next one to use is last.
    free: Vec<u32>,
    frozen: Option<FrozenSlots>,
    parked_count: usize,
    /// Slots whose saga [`Slots::park_waiting_sagas`] must examine.
    to_park: Vec<usize>,
    dictionaries: BTreeMap<MachineId, Option<Arc<[u8]>>>,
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
    changed: BTreeMap<usize, (u32, Occupant)>,
}

/// Handle to a frozen snapshot of the sagas.
#[derive(Clone, Debug)]
pub struct View(Arc<()>);

/// Reads the slots of a snapshot. Each waiting saga is parked before the next one is read.
impl<'de> Deserialize<'de> for Slots {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for Slots {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of slots")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut slots: A) -> Result<Self, A::Error> {
        while let Some(slot) = slots.next_element()? {
            self.append_restored(slot);
        }
        Ok(self)
    }
}

impl Slots {
    /// Returns the key of the saga that has started a sub-saga, directly or not. A root saga's is
    /// its own.
    pub fn root_of(&self, mut key: SagaKey) -> SagaKey {
        while let Some((parent, _)) = self
            .get(key)
            .and_then(SagaRef::active)
            .and_then(|saga| saga.parent)
        {
            key = parent;
        }
        key
    }

    pub(super) fn append_restored(&mut self, (generation, saga): Slot) {
        self.to_park.push(self.all.len());
        let occupant = saga.map_or(Occupant::None, Occupant::Active);
        self.all.push((generation, occupant));
        self.park_waiting_sagas();
    }

    pub(super) fn restore_free_slots(&mut self, free: Vec<u32>) {
        self.free = free;
    }

    /// Returns the number of live sagas.
    pub(super) fn len(&self) -> usize {
        self.all.len() - self.free.len()
    }

    pub(super) fn parked_count(&self) -> usize {
        self.parked_count
    }

    pub(super) fn get(&self, key: SagaKey) -> Option<SagaRef<'_>> {
        let (generation, occupant) = self.all.get(key.slot as usize)?;
        occupant.saga().filter(|_| *generation == key.generation)
    }

    pub(super) fn get_mut(&mut self, key: SagaKey) -> Option<&mut Saga> {
        let saga = self.take(key)?;
        self.put(saga);
        match &mut self.all[key.slot as usize].1 {
            Occupant::Active(saga) => Some(saga),
            Occupant::None | Occupant::Parked(_) => None,
        }
    }

    /// Takes a saga out of its slot temporarily. The caller must put it back.
    pub(super) fn take(&mut self, key: SagaKey) -> Option<Box<Saga>> {
        let slot = key.slot as usize;
        if self.frozen.is_some() {
            self.preserve_for_snapshot(slot);
        }

        let (generation, occupant) = self.all.get_mut(slot)?;
        if *generation != key.generation {
            return None;
        }
        self.parked_count -= usize::from(matches!(occupant, Occupant::Parked(_)));
        std::mem::take(occupant).into_saga()
    }

    /// Puts a saga into the slot given by its key.
    pub(super) fn put(&mut self, saga: Box<Saga>) {
        let slot = saga.key.slot as usize;
        if saga.signal_waits().next().is_some() {
            self.to_park.push(slot);
        }
        self.all[slot].1 = Occupant::Active(saga);
    }

    /// Parks the changed sagas that only wait for signals.
    pub(super) fn park_waiting_sagas(&mut self) {
        while let Some(slot) = self.to_park.pop() {
            let occupant = &mut self.all[slot].1;
            if let Occupant::Active(saga) = occupant
                && saga.can_be_parked()
                && let Some(parked) =
                    ParkedSaga::pack(saga, self.dictionaries.entry(saga.machine).or_default())
            {
                *occupant = Occupant::Parked(Box::new(parked));
                self.parked_count += 1;
            }
        }
    }

    /// Removes a saga permanently and frees its slot.
    pub(super) fn remove(&mut self, key: SagaKey) -> Option<Box<Saga>> {
        let saga = self.take(key)?;
        let generation = &mut self.all[key.slot as usize].0;
        *generation = generation.wrapping_add(1);
        self.free.push(key.slot);
        Some(saga)
    }

    /// Allocates a slot for a new saga. Returns `None` if slot numbers are exhausted.
    pub(super) fn allocate(&mut self) -> Option<SagaKey> {
        let slot = match self.free.pop() {
            Some(slot) => {
                self.preserve_for_snapshot(slot as usize);
                slot
            }
            None => {
                let slot = u32::try_from(self.all.len()).ok()?;
                self.all.push((0, Occupant::None));
                slot
            }
        };

        let generation = self.all[slot as usize].0;
        Some(SagaKey { slot, generation })
    }

    /// Iterates over the generation and the saga of every slot.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, Option<SagaRef<'_>>)> {
        let slots = self.all.iter();
        slots.map(|(generation, occupant)| (*generation, occupant.saga()))
    }

    /// Iterates over the sagas in a range of slots. Returns `None` beyond the last slot.
    pub(super) fn iter_range(
        &self,
        slots: Range<usize>,
    ) -> Option<impl Iterator<Item = SagaRef<'_>>> {
        let slots = self.all.get(slots.start..slots.end.min(self.all.len()))?;
        let sagas = slots.iter().filter_map(|(_, occupant)| occupant.saga());
        (!slots.is_empty()).then_some(sagas)
    }

    pub(super) fn to_vec(&self) -> Vec<Slot> {
        let slots = self.all.iter().cloned();
        slots
            .map(|(generation, occupant)| (generation, occupant.into_saga()))
            .collect()
    }

    pub(super) fn free_slots(&self) -> &[u32] {
        &self.free
    }

    /// Freezes the current contents of all slots. This invalidates any earlier view.
    pub(super) fn freeze(&mut self) -> View {
        let view = View(Arc::new(()));
        self.frozen = Some(FrozenSlots {
            view: Arc::downgrade(&view.0),
            next: 0,
            end: self.all.len(),
            changed: BTreeMap::new(),
        });
        view
    }

    /// Copies up to `count` more slots of the frozen snapshot, or none at its end. Returns `None`
    /// if `view` is not the latest view. Parked sagas are unpacked during the iteration, for which
    /// the caller need not hold a lock.
    pub(super) fn next_frozen_slots(
        &mut self,
        view: &View,
        count: usize,
    ) -> Option<impl ExactSizeIterator<Item = Slot> + use<>> {
        let frozen = self.frozen.as_mut()?;
        if frozen.view.as_ptr() != Arc::as_ptr(&view.0) {
            return None;
        }

        let slots = frozen.next..frozen.end.min(frozen.next + count);
        frozen.next = slots.end;
        let changed = &mut frozen.changed;

        let copies = Vec::from_iter(slots.map(|slot| {
            changed
                .remove(&slot)
                .unwrap_or_else(|| self.all[slot].clone())
        }));
        let copies = copies.into_iter();
        Some(copies.map(|(generation, occupant)| (generation, occupant.into_saga())))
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
