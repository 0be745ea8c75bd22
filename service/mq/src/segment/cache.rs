//! A cache with a size limit that evicts its oldest item first.

use std::collections::VecDeque;
use std::hash::Hash;

use foldhash::HashMap;
use parking_lot::{Mutex, MutexGuard};

pub(crate) struct FifoCache<K, V> {
    bytes_max: usize,
    items: Mutex<CacheItems<K, V>>,
}

struct CacheItems<K, V> {
    by_key: HashMap<K, V>,
    /// The key and size of each item, the oldest first.
    order: VecDeque<(K, usize)>,
    bytes: usize,
}

impl<K: Copy + Eq + Hash, V: Clone> FifoCache<K, V> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let items = CacheItems {
            by_key: HashMap::default(),
            order: VecDeque::new(),
            bytes: 0,
        };
        Self {
            bytes_max,
            items: Mutex::new(items),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CacheItems<K, V>> {
        self.items.lock()
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        self.lock().by_key.get(key).cloned()
    }

    pub(crate) fn add(&self, key: K, value: V, bytes: usize) {
        let mut items = self.lock();
        if items.by_key.insert(key, value).is_none() {
            items.order.push_back((key, bytes));
            items.bytes += bytes;
        }
        while items.bytes > self.bytes_max
            && let Some((oldest, bytes)) = items.order.pop_front()
        {
            items.by_key.remove(&oldest);
            items.bytes -= bytes;
        }
    }

    pub(crate) fn remove(&self, key: &K) {
        let mut items = self.lock();
        if items.by_key.remove(key).is_some()
            && let Some(index) = items
                .order
                .iter()
                .position(|(candidate, _)| candidate == key)
            && let Some((_, bytes)) = items.order.remove(index)
        {
            items.bytes -= bytes;
        }
    }
}
