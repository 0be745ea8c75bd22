//! The IDs, business keys and outcomes of the sagas that have left the engine.
//!
//! The archive cannot decide whether a start is a repetition, because each node has its own. This
//! table is part of the replicated state. An entry has 64 bytes, and its two indexes add 12 to 25.
//! Entries are stored in the order of their arrival, in chunks that a snapshot shares.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::Arc;

use hashbrown::HashTable;
use serde::{Deserialize, Serialize};

use super::fingerprint::{self, Fingerprint};
use super::saga::Saga;
use super::status::Status;

const CHUNK_ENTRIES: usize = 1_024;
/// Maximum number of entries that one request evicts, which bounds its duration.
const EVICTIONS_PER_REQUEST_MAX: usize = 256;
/// Positions are 32-bit numbers that wrap around.
const COUNT_MAX: u64 = 1 << 31;
/// The fingerprint in an entry that has no business key.
const NO_KEY: Fingerprint = [0; 12];

/// Limits on the finished sagas whose IDs and business keys an engine remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RememberLimits {
    /// Time for which a saga is remembered after it has left the engine, in milliseconds.
    pub period_ms: u64,
    /// Maximum number of remembered sagas. Beyond it, the oldest are forgotten early.
    pub count_max: u64,
}

impl RememberLimits {
    /// Creates limits from a period in milliseconds and a number of sagas.
    #[must_use]
    pub fn new(period_ms: u64, count_max: u64) -> Self {
        Self {
            period_ms,
            count_max,
        }
    }
}

/// A week and ten million sagas. Logs rely on these values until they store others.
impl Default for RememberLimits {
    fn default() -> Self {
        Self::new(7 * 86_400_000, 10_000_000)
    }
}

/// The state of an engine's memory of finished sagas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RememberStatus {
    /// The limits in effect.
    pub limits: RememberLimits,
    /// Number of remembered sagas.
    pub count: u64,
    /// The actual period in milliseconds, if [`RememberLimits::count_max`] has shortened it.
    pub shortened_ms: Option<u64>,
}

/// The outcome of a saga that has left the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinalOutcome {
    pub started_ms: u64,
    pub ended_ms: u64,
    pub status: Status,
    pub compensation: Option<Status>,
}

impl FinalOutcome {
    pub fn of(saga: &Saga) -> Self {
        Self {
            started_ms: saga.started_ms,
            ended_ms: saga.ended_ms.unwrap_or_default(),
            status: saga.status,
            compensation: saga.compensation,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub id: Fingerprint,
    key: Fingerprint,
    /// Hash of the start request, or 0 if an earlier release started the saga.
    input: u64,
    /// The lower halves of the hashes of the last two accepted signals, or 0.
    signals: [u32; 2],
    /// Engine time at which the saga left, rounded up.
    left_s: u32,
    started_ms: u64,
    ended_ms: u64,
    status: Status,
    compensation: Option<Status>,
}

const ENTRY_BYTES: usize = 62;
const _: () = assert!(size_of::<Entry>() == 64);

/// The statuses by their stored numbers.
const STATUSES: [Option<Status>; 6] = [
    None,
    Some(Status::Running),
    Some(Status::Succeeded),
    Some(Status::Failed),
    Some(Status::Unknown),
    Some(Status::Skipped),
];

impl Entry {
    pub fn outcome(&self) -> FinalOutcome {
        FinalOutcome {
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            status: self.status,
            compensation: self.compensation,
        }
    }

    pub fn has_input(&self, input: u64, key: Option<Fingerprint>) -> bool {
        self.key == key.unwrap_or(NO_KEY) && (self.input == input || self.input == 0)
    }

    pub fn has_signal(&self, hash: u64) -> bool {
        self.signals.contains(&(hash as u32))
    }

    fn write(&self, out: &mut Vec<u8>) {
        let number_of = |status| STATUSES.iter().position(|known| *known == status);
        out.extend(self.id);
        out.extend(self.key);
        for number in [self.input, self.started_ms, self.ended_ms] {
            out.extend(number.to_le_bytes());
        }
        for number in [self.signals[0], self.signals[1], self.left_s] {
            out.extend(number.to_le_bytes());
        }
        for status in [Some(self.status), self.compensation] {
            out.push(number_of(status).unwrap_or_default() as u8);
        }
    }

    fn parse(mut bytes: &[u8]) -> Option<Self> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }
        let long = |bytes: &mut &[u8]| take(bytes).map(u64::from_le_bytes);
        let int = |bytes: &mut &[u8]| take(bytes).map(u32::from_le_bytes);
        let status = |bytes: &mut &[u8]| STATUSES.get(usize::from(*bytes.split_off_first()?));

        Some(Self {
            id: take(&mut bytes)?,
            key: take(&mut bytes)?,
            input: long(&mut bytes)?,
            started_ms: long(&mut bytes)?,
            ended_ms: long(&mut bytes)?,
            signals: [int(&mut bytes)?, int(&mut bytes)?],
            left_s: int(&mut bytes)?,
            status: (*status(&mut bytes)?)?,
            compensation: *status(&mut bytes)?,
        })
    }
}

/// The stored part of the table. A clone shares the entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Table {
    limits: RememberLimits,
    /// All chunks but the last are full.
    chunks: VecDeque<Arc<Vec<Entry>>>,
    /// Number of evicted entries at the start of the first chunk.
    evicted: usize,
    /// The `left_s` of the last entry that was evicted before its time.
    cut_s: Option<u32>,
}

/// The entries of a [`Table`], which a log's snapshot stores in binary form after its JSON.
pub(crate) struct DetachedEntries(VecDeque<Arc<Vec<Entry>>>);

impl DetachedEntries {
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut bytes = Vec::new();
        for chunk in &self.0 {
            bytes.clear();
            chunk.iter().for_each(|entry| entry.write(&mut bytes));
            out.write_all(&bytes)?;
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Table {
    pub fn detach_entries(&mut self) -> DetachedEntries {
        DetachedEntries(std::mem::take(&mut self.chunks))
    }

    /// Appends the entries that [`DetachedEntries::write`] has written.
    pub fn read_entries(&mut self, input: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        loop {
            bytes.clear();
            let mut chunk = input.take((CHUNK_ENTRIES * ENTRY_BYTES) as u64);
            if chunk.read_to_end(&mut bytes)? == 0 {
                return Ok(());
            }
            for bytes in bytes.chunks(ENTRY_BYTES) {
                let invalid = || io::Error::new(io::ErrorKind::InvalidData, "invalid saga outcome");
                self.push(Entry::parse(bytes).ok_or_else(invalid)?);
            }
        }
    }

    /// Returns the number of entries, including the evicted ones of the first chunk.
    fn end(&self) -> usize {
        let last = self.chunks.back();
        last.map_or(0, |last| {
            (self.chunks.len() - 1) * CHUNK_ENTRIES + last.len()
        })
    }

    fn at(&self, offset: usize) -> &Entry {
        &self.chunks[offset / CHUNK_ENTRIES][offset % CHUNK_ENTRIES]
    }

    fn push(&mut self, entry: Entry) {
        match self.chunks.back_mut() {
            Some(last) if last.len() < CHUNK_ENTRIES => Arc::make_mut(last).push(entry),
            _ => self.chunks.push_back(Arc::new(vec![entry])),
        }
        if let Some(last) = self
            .chunks
            .back_mut()
            .filter(|last| last.len() == CHUNK_ENTRIES)
        {
            // A chunk that was copied during a snapshot has grown beyond its final size.
            Arc::make_mut(last).shrink_to_fit();
        }
    }

    fn has_expired(&self, left_s: u32, now_ms: u64) -> bool {
        let period_ms = self.limits.period_ms;
        period_ms == 0 || (u64::from(left_s) * 1_000).saturating_add(period_ms) <= now_ms
    }
}

/// The positions of entries by one of their fingerprints. It consists of 256 hash tables, so that
/// growing one of them takes about a millisecond.
#[derive(Debug)]
struct Index {
    shards: Vec<HashTable<u32>>,
    fingerprint_of: fn(&Entry) -> &Fingerprint,
}

fn shard_and_hash([shard, _, _, _, hash @ ..]: &Fingerprint) -> (usize, u64) {
    (usize::from(*shard), u64::from_le_bytes(*hash))
}

impl Index {
    fn new(fingerprint_of: fn(&Entry) -> &Fingerprint) -> Self {
        Self {
            shards: vec![HashTable::new(); 256],
            fingerprint_of,
        }
    }

    fn find<'a>(
        &self,
        fingerprint: &Fingerprint,
        entry_at: impl Fn(u32) -> &'a Entry,
    ) -> Option<&'a Entry> {
        let (shard, hash) = shard_and_hash(fingerprint);
        let is_equal = |position: &u32| (self.fingerprint_of)(entry_at(*position)) == fingerprint;
        Some(entry_at(*self.shards[shard].find(hash, is_equal)?))
    }

    /// Adds a position. It replaces that of an earlier entry with the same fingerprint.
    fn insert<'a>(&mut self, position: u32, entry_at: impl Fn(u32) -> &'a Entry) {
        let fingerprint_at = |position: &u32| (self.fingerprint_of)(entry_at(*position));
        let fingerprint = fingerprint_at(&position);
        if *fingerprint == NO_KEY {
            return;
        }

        let (shard, hash) = shard_and_hash(fingerprint);
        let is_equal = |other: &u32| fingerprint_at(other) == fingerprint;
        let hash_of = |other: &u32| shard_and_hash(fingerprint_at(other)).1;
        let slot = self.shards[shard].entry(hash, is_equal, hash_of);
        slot.insert(position);
    }

    fn remove(&mut self, position: u32, entry: &Entry) {
        let (shard, hash) = shard_and_hash((self.fingerprint_of)(entry));
        if let Ok(found) = self.shards[shard].find_entry(hash, |other| *other == position) {
            found.remove();
        }
    }
}

#[derive(Debug)]
pub(super) struct Remembered {
    table: Table,
    /// Position of the first entry of the first chunk.
    base: u32,
    by_id: Index,
    by_key: Index,
}

impl Default for Remembered {
    fn default() -> Self {
        Self {
            table: Table::default(),
            base: 0,
            by_id: Index::new(|entry| &entry.id),
            by_key: Index::new(|entry| &entry.key),
        }
    }
}

impl Remembered {
    /// Rebuilds the indexes of a stored table. Returns `None` if it is inconsistent.
    pub fn restore(table: Table) -> Option<Self> {
        let lengths = || table.chunks.iter().map(|chunk| chunk.len());
        let is_valid = lengths().all(|length| length <= CHUNK_ENTRIES)
            && lengths().sum::<usize>() == table.end()
            && table.evicted <= table.end().min(CHUNK_ENTRIES - 1);
        if !is_valid {
            return None;
        }

        let offsets = table.evicted..table.end();
        let mut remembered = Self {
            table,
            ..Self::default()
        };
        offsets.for_each(|offset| remembered.add_to_indexes(offset));
        Some(remembered)
    }

    pub fn table(&self) -> &Table {
        &self.table
    }

    pub fn set_limits(&mut self, limits: RememberLimits) {
        self.table.limits = limits;
    }

    pub fn status(&self, now_ms: u64) -> RememberStatus {
        let table = &self.table;
        let cut_s = table
            .cut_s
            .filter(|cut_s| !table.has_expired(*cut_s, now_ms));
        RememberStatus {
            limits: table.limits,
            count: (table.end() - table.evicted) as u64,
            shortened_ms: cut_s.map(|cut_s| now_ms.saturating_sub(u64::from(cut_s) * 1_000)),
        }
    }

    pub fn by_id(&self, id: &str, now_ms: u64) -> Option<&Entry> {
        self.find(&self.by_id, &fingerprint::of_id(id), now_ms)
    }

    pub fn by_key(&self, key: &Fingerprint, now_ms: u64) -> Option<&Entry> {
        self.find(&self.by_key, key, now_ms)
    }

    fn find(&self, index: &Index, fingerprint: &Fingerprint, now_ms: u64) -> Option<&Entry> {
        let entry_at = |position: u32| self.table.at(position.wrapping_sub(self.base) as usize);
        let entry = index.find(fingerprint, entry_at)?;
        (!self.table.has_expired(entry.left_s, now_ms)).then_some(entry)
    }

    /// Adds a root saga that leaves the engine.
    pub fn insert(&mut self, saga: &Saga, now_ms: u64) {
        if self.table.limits.period_ms == 0 {
            return;
        }

        let key = saga.business_key.as_ref();
        let accepted = saga.mailbox.iter().flat_map(|mailbox| &mailbox.accepted);
        let mut last_signals = accepted.rev().map(|hash| *hash as u32);
        let outcome = FinalOutcome::of(saga);
        self.table.push(Entry {
            id: fingerprint::of_id(&saga.id),
            key: key.map_or(NO_KEY, |key| {
                fingerprint::of_business_key(&saga.tenant, key)
            }),
            input: saga.input_hash,
            signals: std::array::from_fn(|_| last_signals.next().unwrap_or(0)),
            left_s: u32::try_from(now_ms.div_ceil(1_000)).unwrap_or(u32::MAX),
            started_ms: outcome.started_ms,
            ended_ms: outcome.ended_ms,
            status: outcome.status,
            compensation: outcome.compensation,
        });
        self.add_to_indexes(self.table.end() - 1);
        self.evict(now_ms);
    }

    fn add_to_indexes(&mut self, offset: usize) {
        let entry_at = |position: u32| self.table.at(position.wrapping_sub(self.base) as usize);
        let position = self.base.wrapping_add(offset as u32);
        self.by_id.insert(position, entry_at);
        self.by_key.insert(position, entry_at);
    }

    /// Evicts some of the entries that have expired or that exceed the maximum number.
    pub fn evict(&mut self, now_ms: u64) {
        let table = &mut self.table;
        for _ in 0..EVICTIONS_PER_REQUEST_MAX {
            let count = table.end() - table.evicted;
            if count == 0 {
                return;
            }

            let oldest = *table.at(table.evicted);
            if !table.has_expired(oldest.left_s, now_ms) {
                if count as u64 <= table.limits.count_max.min(COUNT_MAX) {
                    return;
                }
                table.cut_s = Some(oldest.left_s);
            }

            let position = self.base.wrapping_add(table.evicted as u32);
            self.by_id.remove(position, &oldest);
            self.by_key.remove(position, &oldest);
            table.evicted += 1;
            if table.evicted == CHUNK_ENTRIES {
                table.chunks.pop_front();
                table.evicted = 0;
                self.base = self.base.wrapping_add(CHUNK_ENTRIES as u32);
            }
        }
    }
}
