//! A hierarchical timer wheel for timeouts that rarely fire. Inserting into or cancelling from a
//! [`Wheel`] costs a few memory accesses, regardless of its size. It reads no clock, and the owner
//! chooses the unit of a tick. [`Backoff`] computes the delays between retries, and
//! [`BytePacer`] and [`LogRateLimiter`] limit rates.
//!
//! # Design
//!
//! There are eleven levels of 64 slots, and each slot spans the whole level below it. This covers
//! every 64-bit tick, so schedules of years and timeouts of milliseconds share one wheel without
//! clamping. (Varghese and Lauck, "Hashed and Hierarchical Timing Wheels", 1987.)

mod backoff;
mod log_limiter;
mod pacer;

pub use backoff::Backoff;
pub use log_limiter::LogRateLimiter;
pub use pacer::BytePacer;

/// Number of tick bits that each level covers.
const SLOT_BITS: u32 = 6;
const SLOTS: usize = 1 << SLOT_BITS;
const LEVELS: usize = 64_usize.div_ceil(SLOT_BITS as usize);
/// Index of the list of entries that were already due when inserted.
const OVERDUE: usize = LEVELS * SLOTS;
const NONE: u32 = u32::MAX;

/// Handle for cancelling a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerKey {
    index: u32,
    generation: u32,
}

/// A timer wheel that stores values until their due tick.
#[derive(Debug)]
pub struct Wheel<T> {
    now: u64,
    /// The first entry of each slot.
    heads: Box<[u32; OVERDUE + 1]>,
    /// Bitmap of the non-empty slots of each level.
    occupied: [u64; LEVELS],
    entries: Vec<Entry<T>>,
    /// The first free entry.
    free: u32,
    len: usize,
}

#[derive(Debug)]
struct Entry<T> {
    due_tick: u64,
    value: Option<T>,
    list: u32,
    previous: u32,
    next: u32,
    generation: u32,
}

impl<T> Wheel<T> {
    /// Creates an empty wheel at tick `now`.
    pub fn new(now: u64) -> Self {
        Self {
            now,
            heads: Box::new([NONE; OVERDUE + 1]),
            occupied: [0; LEVELS],
            entries: Vec::new(),
            free: NONE,
            len: 0,
        }
    }

    /// Returns the number of pending values.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if no value is pending.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a value that is due at tick `due_tick`.
    ///
    /// # Panics
    ///
    /// Panics if the wheel holds more than `u32::MAX` values.
    pub fn insert(&mut self, due_tick: u64, value: T) -> TimerKey {
        let index = match self.free {
            NONE => {
                let index = u32::try_from(self.entries.len())
                    .expect("a timer wheel holds at most u32::MAX entries");
                self.entries.push(Entry {
                    due_tick,
                    value: None,
                    list: 0,
                    previous: NONE,
                    next: NONE,
                    generation: 0,
                });
                index
            }
            free => {
                self.free = self.entries[free as usize].next;
                free
            }
        };

        let entry = &mut self.entries[index as usize];
        entry.due_tick = due_tick;
        entry.value = Some(value);
        let generation = entry.generation;

        self.link(index);
        self.len += 1;
        TimerKey { index, generation }
    }

    /// Cancels a timeout and returns its value, or `None` if it has already fired or been
    /// cancelled.
    pub fn cancel(&mut self, key: TimerKey) -> Option<T> {
        let entry = self.entries.get(key.index as usize)?;
        if entry.generation != key.generation || entry.value.is_none() {
            return None;
        }
        self.unlink(key.index);
        self.release(key.index)
    }

    /// Returns the tick at which to call [`advance`](Self::advance) next. It may be earlier than
    /// the first due value, but never later.
    pub fn next_wakeup(&self) -> Option<u64> {
        if self.heads[OVERDUE] != NONE {
            return Some(self.now);
        }
        self.next_slot().map(|(_, start)| start)
    }

    /// Advances to tick `now` and passes each due value to `due`. Values that were overdue on
    /// insertion come first, then the rest in tick order.
    pub fn advance(&mut self, now: u64, mut due: impl FnMut(T)) {
        self.drain_list(OVERDUE, &mut due);
        while let Some((list, start)) = self.next_slot()
            && start <= now
        {
            self.now = start;
            self.drain_list(list, &mut due);
        }
        self.now = self.now.max(now);
    }

    /// Empties a list. Due values are passed to `due`, and the rest move to a lower level.
    fn drain_list(&mut self, list: usize, due: &mut impl FnMut(T)) {
        while let index = self.heads[list]
            && index != NONE
        {
            self.unlink(index);
            if self.entries[index as usize].due_tick > self.now {
                self.link(index);
            } else if let Some(value) = self.release(index) {
                due(value);
            }
        }
    }

    /// Returns the first non-empty slot and its start tick. Lower levels come first, because all
    /// their entries are due before those of higher levels.
    fn next_slot(&self) -> Option<(usize, u64)> {
        let level = self.occupied.iter().position(|&slots| slots != 0)?;
        let slot = self.occupied[level].trailing_zeros();
        let shift = level as u32 * SLOT_BITS;
        let above = self
            .now
            .checked_shr(shift + SLOT_BITS)
            .unwrap_or(0)
            .checked_shl(shift + SLOT_BITS)
            .unwrap_or(0);
        let start = above | u64::from(slot) << shift;
        Some((level * SLOTS + slot as usize, start))
    }

    fn link(&mut self, index: u32) {
        let due_tick = self.entries[index as usize].due_tick;
        let list = if due_tick <= self.now {
            OVERDUE
        } else {
            // The level is the highest group of bits in which the two ticks differ.
            let level = (63 - (due_tick ^ self.now).leading_zeros()) / SLOT_BITS;
            let slot = due_tick >> (level * SLOT_BITS) & (SLOTS as u64 - 1);
            self.occupied[level as usize] |= 1 << slot;
            level as usize * SLOTS + slot as usize
        };

        let next = std::mem::replace(&mut self.heads[list], index);
        if next != NONE {
            self.entries[next as usize].previous = index;
        }

        let entry = &mut self.entries[index as usize];
        entry.list = list as u32;
        entry.previous = NONE;
        entry.next = next;
    }

    fn unlink(&mut self, index: u32) {
        let Entry {
            list,
            previous,
            next,
            ..
        } = self.entries[index as usize];

        if next != NONE {
            self.entries[next as usize].previous = previous;
        }
        if previous != NONE {
            self.entries[previous as usize].next = next;
            return;
        }

        let list = list as usize;
        self.heads[list] = next;
        if next == NONE && list != OVERDUE {
            self.occupied[list / SLOTS] &= !(1 << (list % SLOTS));
        }
    }

    fn release(&mut self, index: u32) -> Option<T> {
        let entry = &mut self.entries[index as usize];
        entry.next = self.free;
        entry.generation = entry.generation.wrapping_add(1);
        self.free = index;
        self.len -= 1;
        entry.value.take()
    }
}
