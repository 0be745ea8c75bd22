//! Interning of values that many transactions share, such as client names and resource IDs.

use std::borrow::Borrow;
use std::hash::Hash;
use std::sync::Arc;

use foldhash::quality::RandomState;
use hashbrown::HashSet;

/// Minimum pool size at which unused values are removed.
const SWEEP_SIZE_MIN: usize = 1_024;

/// A set of interned values. Unused ones are removed when the set grows.
#[derive(Debug)]
pub(super) struct InternPool<T: ?Sized> {
    values: HashSet<Arc<T>, RandomState>,
    /// Size at which unused values are next removed.
    next_sweep_size: usize,
}

impl<T: ?Sized> Default for InternPool<T> {
    fn default() -> Self {
        Self {
            values: HashSet::default(),
            next_sweep_size: SWEEP_SIZE_MIN,
        }
    }
}

impl<T: Hash + Eq + ?Sized> InternPool<T> {
    /// Returns a shared copy of `value`.
    pub(super) fn intern(&mut self, value: impl Borrow<T> + Into<Arc<T>>) -> Arc<T> {
        if let Some(existing) = self.values.get(value.borrow()) {
            return existing.clone();
        }
        if self.values.len() >= self.next_sweep_size {
            self.values
                .retain(|existing| Arc::strong_count(existing) > 1);
            self.next_sweep_size = SWEEP_SIZE_MIN.max(2 * self.values.len());
        }
        let value = value.into();
        self.values.insert(value.clone());
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_values_are_removed_as_the_pool_grows() {
        let mut pool = InternPool::<str>::default();
        let kept = pool.intern("kept");
        for number in 0..10 * SWEEP_SIZE_MIN {
            pool.intern(number.to_string());
        }
        assert!(pool.values.len() <= SWEEP_SIZE_MIN);
        assert!(Arc::ptr_eq(&kept, &pool.intern("kept")));
    }
}
