//! Interning of values that many transactions share, such as client names and resource IDs.

use std::borrow::Borrow;
use std::hash::Hash;
use std::sync::Arc;

use foldhash::quality::RandomState;
use hashbrown::HashSet;

/// Minimum pool size at which unused values are removed.
const SWEPT_MIN: usize = 1_024;

/// A set of interned values. Unused ones are removed when the set grows.
#[derive(Debug)]
pub(super) struct Pool<T: ?Sized> {
    values: HashSet<Arc<T>, RandomState>,
    /// Size at which unused values are next removed.
    swept_at: usize,
}

impl<T: ?Sized> Default for Pool<T> {
    fn default() -> Self {
        Self {
            values: HashSet::default(),
            swept_at: SWEPT_MIN,
        }
    }
}

impl<T: Hash + Eq + ?Sized> Pool<T> {
    /// Returns a shared copy of `value`.
    pub(super) fn share(&mut self, value: impl Borrow<T> + Into<Arc<T>>) -> Arc<T> {
        if let Some(known) = self.values.get(value.borrow()) {
            return known.clone();
        }
        if self.values.len() >= self.swept_at {
            self.values.retain(|known| Arc::strong_count(known) > 1);
            self.swept_at = SWEPT_MIN.max(2 * self.values.len());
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
    fn what_nobody_uses_goes() {
        let mut pool = Pool::<str>::default();
        let kept = pool.share("kept");
        for number in 0..10 * SWEPT_MIN {
            pool.share(number.to_string());
        }
        assert!(pool.values.len() <= SWEPT_MIN);
        assert!(Arc::ptr_eq(&kept, &pool.share("kept")));
    }
}
