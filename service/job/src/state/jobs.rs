//! Memory-efficient table of jobs, indexed by ID, name and due time.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroU64;
use std::sync::Arc;

use hashbrown::HashTable;

use super::Job;

/// Base-2 logarithm of the number of job IDs per page. A page is shared with snapshots until one of
/// its jobs changes.
const PAGE_BITS: u32 = 6;
/// Number of hash tables for job names. Splitting them keeps each resize short.
const NAME_TABLES: usize = 64;

/// Copy-on-write pages of jobs, in ID order. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct JobPages(BTreeMap<i32, Arc<Vec<Job>>>);

impl JobPages {
    /// Iterates over all jobs in ID order.
    pub fn iter(&self) -> impl Iterator<Item = &Job> {
        self.0.values().flat_map(|page| page.iter())
    }

    /// Iterates over the jobs whose IDs are at least `first`, in ID order.
    pub(super) fn starting_at(&self, first: i32) -> impl Iterator<Item = &Job> {
        let pages = self.0.range(first >> PAGE_BITS..);
        pages
            .flat_map(|(_, page)| page.iter())
            .filter(move |job| job.id >= first)
    }

    /// Returns the job with this ID.
    pub fn get(&self, id: i32) -> Option<&Job> {
        let page = self.0.get(&(id >> PAGE_BITS))?;
        let position = page.binary_search_by_key(&id, |job| job.id).ok()?;
        page.get(position)
    }
}

/// All jobs, with their indexes.
#[derive(Clone, Debug)]
pub(super) struct Jobs {
    pages: JobPages,
    len: usize,
    /// Job IDs by the hash of their name. The tables are never iterated, so their order cannot
    /// affect determinism.
    names: Vec<HashTable<i32>>,
    hash: RandomState,
    /// Next due time of each job that may run.
    ///
    /// This is an ordered set instead of a timer wheel (`core/timer`), because all replicas must
    /// decide jobs in the same order and the set is rebuilt in bulk from a snapshot. The API layer
    /// uses a wheel for node-local timers.
    armed: BTreeSet<(NonZeroU64, i32)>,
}

impl Default for Jobs {
    fn default() -> Self {
        Self {
            pages: JobPages::default(),
            len: 0,
            names: vec![HashTable::new(); NAME_TABLES],
            hash: RandomState::new(),
            armed: BTreeSet::new(),
        }
    }
}

/// Selects a name table by the middle bits of a hash, because each table uses the low bits and the
/// top seven itself.
fn name_table_index(hash: u64) -> usize {
    (hash >> 32) as usize % NAME_TABLES
}

impl Jobs {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn pages(&self) -> &JobPages {
        &self.pages
    }

    pub(super) fn get(&self, id: i32) -> Option<&Job> {
        self.pages.get(id)
    }

    /// Returns a job for modification. The caller must call [`Self::update_due_index`] if it
    /// changes the next due time.
    pub(super) fn get_mut(&mut self, id: i32) -> Option<&mut Job> {
        let page = self.pages.0.get_mut(&(id >> PAGE_BITS))?;
        let position = page.binary_search_by_key(&id, |job| job.id).ok()?;
        Arc::make_mut(page).get_mut(position)
    }

    pub(super) fn find_by_name(&self, name: &str) -> Option<&Job> {
        let hash = self.hash.hash_one(name);
        let has_name = |id: &i32| self.get(*id).is_some_and(|job| job.name() == name);
        self.get(*self.names[name_table_index(hash)].find(hash, has_name)?)
    }

    /// Adds a job without indexing it, for bulk loading. Call [`Self::rebuild_indexes`] afterwards.
    pub(super) fn insert_unindexed(&mut self, job: Job) {
        let page = self.pages.0.entry(job.id >> PAGE_BITS).or_default();
        let page = Arc::make_mut(page);
        let position = page.partition_point(|existing| existing.id < job.id);
        page.insert(position, job);
        self.len += 1;
    }

    /// Adds a job with a new ID and a new name.
    pub(super) fn insert(&mut self, job: Job) {
        let id = job.id;
        let hash = self.hash.hash_one(job.name());
        self.insert_unindexed(job);
        let name = |id: &i32| self.pages.get(*id).map_or("", Job::name);
        let hash_of = |id: &i32| self.hash.hash_one(name(id));
        self.names[name_table_index(hash)].insert_unique(hash, id, hash_of);
    }

    pub(super) fn remove(&mut self, id: i32) {
        let Some(job) = self.pages.get(id) else {
            return;
        };

        if let Some(due_ms) = job.armed_ms {
            self.armed.remove(&(due_ms, id));
        }

        let hash = self.hash.hash_one(job.name());
        if let Ok(entry) =
            self.names[name_table_index(hash)].find_entry(hash, |entry_id| *entry_id == id)
        {
            entry.remove();
        }

        let page_number = id >> PAGE_BITS;
        if let Some(page) = self.pages.0.get_mut(&page_number) {
            let page = Arc::make_mut(page);
            page.retain(|job| job.id != id);
            page.shrink_to_fit();
            if page.is_empty() {
                self.pages.0.remove(&page_number);
            }
        }

        self.len -= 1;
    }

    /// Updates a job's entry in the due time index.
    pub(super) fn update_due_index(&mut self, id: i32) {
        let Some(job) = self.get(id) else {
            return;
        };

        let indexed_due = job.armed_ms;
        let current_due = job.next_due();
        if indexed_due == current_due {
            return;
        }

        if let Some(due_ms) = indexed_due {
            self.armed.remove(&(due_ms, id));
        }
        if let Some(due_ms) = current_due {
            self.armed.insert((due_ms, id));
        }

        if let Some(job) = self.get_mut(id) {
            job.armed_ms = current_due;
        }
    }

    /// Builds the name and due time indexes in bulk, which is faster than inserting a million jobs
    /// one by one.
    pub(super) fn rebuild_indexes(&mut self) {
        let mut armed = Vec::with_capacity(self.len);
        // Reserve slightly more than the average table size.
        let table_capacity = self.len / NAME_TABLES * 9 / 8;
        self.names = vec![HashTable::with_capacity(table_capacity); NAME_TABLES];

        for page in self.pages.0.values_mut() {
            for job in Arc::make_mut(page) {
                job.armed_ms = job.next_due();
                armed.extend(job.armed_ms.map(|due_ms| (due_ms, job.id)));
            }
        }

        for job in self.pages.iter() {
            let hash = self.hash.hash_one(job.name());
            let name = |id: &i32| self.pages.get(*id).map_or("", Job::name);
            let hash_of = |id: &i32| self.hash.hash_one(name(id));
            self.names[name_table_index(hash)].insert_unique(hash, job.id, hash_of);
        }
        self.armed = armed.into_iter().collect();
    }

    /// The due time that is next, and the job.
    pub(super) fn next_due(&self) -> Option<(u64, i32)> {
        self.armed.first().map(|(due_ms, id)| (due_ms.get(), *id))
    }
}
