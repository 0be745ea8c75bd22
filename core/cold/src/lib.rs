//! Variants of generic operations that compile to little code.
//!
//! The compiler emits Tokio's task code for each call of `tokio::spawn`, and a whole sort for each
//! call of `sort_by`, or of `collect` into a `BTreeMap`. The variants here share one copy, at the
//! cost of an allocation or an indirect call. Use them at startup, in background tasks and in the
//! admin API, but not on the path of a client's request.

use std::cmp::Ordering;
use std::pin::Pin;

use tokio::task::JoinHandle;

/// Like `tokio::spawn`.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
}

pub trait ColdCollect: Iterator + Sized {
    /// Like `collect`, but inserts the items one at a time.
    fn cold_collect<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> ColdCollect for I {}

/// Stable sorts, like those of a slice.
pub trait ColdSort<T> {
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }

    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_indexes(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        permute(sources, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..len).collect();
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves the element at `sources[i]` to `i`, by following each cycle of the permutation.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            // An index that is its own source is finished.
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::proptest;

    use super::*;

    proptest! {
        #[test]
        fn results_equal_those_of_the_standard_library(pairs in vec((0..20_u8, 0..255_u8), 0..200)) {
            let map: BTreeMap<_, _> = pairs.iter().copied().cold_collect();
            assert_eq!(map, pairs.iter().copied().collect());

            let mut sorted = pairs.clone();
            let mut expected = pairs;
            sorted.cold_sort_by_key(|(key, _)| *key);
            expected.sort_by_key(|(key, _)| *key);
            assert_eq!(sorted, expected);
        }
    }
}
