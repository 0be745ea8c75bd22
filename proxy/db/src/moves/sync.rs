//! The replacement of copies with the current rows, and the keys for which that must be repeated.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::discriminant;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::mover::EXAMPLES_MAX;
use super::shard::{Physical, ReadMode, Shard};
use super::shards::run_all;
use super::table::{Key, Table};
use super::{MoveError, Mover};

/// Maximum number of keys in one statement.
pub(super) const BATCH_KEYS: usize = 500;
/// Size of the rows from which they are written before more are read, in bytes.
const BATCH_BYTES: usize = 4 << 20;
/// Number of deferred keys at which the mover stops reading further ones.
const DEFERRED_KEYS_MAX: usize = 100_000;
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// Time after which the mover queues for the lock of a row that is never free.
const STARVATION: Duration = Duration::from_millis(500);
/// Time after which a duplicate is reported. Before that, the other row's change usually removes it.
const DUPLICATE_TIME: Duration = Duration::from_secs(2);
/// Number of attempts that must also have failed. On a slow server, one attempt can take that long.
const DUPLICATE_ATTEMPTS: u32 = 5;

/// The reason why a row has no current copy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Locked,
    /// The active rules select another physical table than the one that has the row.
    Misplaced,
    /// The other rules select no physical table, for this reason.
    Unroutable(String),
    /// A unique key rejects the copy, with this message.
    Duplicate(String),
    /// The copy has other values than the row.
    Inexact,
}

impl Obstacle {
    fn summary(&self) -> &'static str {
        match self {
            Self::Locked => "are locked",
            Self::Misplaced => {
                "are not in the shard that their keys select; `diwan db check --rows` lists them"
            }
            Self::Unroutable(_) => "have a shard key that the other rules reject; correct them",
            Self::Duplicate(_) => {
                "conflict with other rows in a unique key of their copy; change or delete them"
            }
            Self::Inexact => "have a value that its text does not restore; replace it",
        }
    }
}

struct Deferral {
    obstacle: Obstacle,
    /// The first of the consecutive attempts that have met this kind of obstacle.
    since: Instant,
    attempts: u32,
    retry_at: Instant,
}

impl Deferral {
    fn needs_operator(&self) -> bool {
        match self.obstacle {
            Obstacle::Locked => false,
            Obstacle::Duplicate(_) => {
                self.since.elapsed() >= DUPLICATE_TIME && self.attempts >= DUPLICATE_ATTEMPTS
            }
            _ => true,
        }
    }
}

/// The keys whose rows must be copied again.
#[derive(Default)]
pub(super) struct DeferredKeys(BTreeMap<Key, Deferral>);

impl DeferredKeys {
    pub(super) fn new(keys: Vec<Key>) -> Self {
        let mut deferred = Self::default();
        for key in keys {
            deferred.add(key, Obstacle::Locked);
        }
        deferred
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= DEFERRED_KEYS_MAX
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.0.keys().cloned().collect()
    }

    fn add(&mut self, key: Key, obstacle: Obstacle) {
        let now = Instant::now();
        let is_same =
            |former: &&Deferral| discriminant(&former.obstacle) == discriminant(&obstacle);
        let former = self.0.get(&key).filter(is_same);
        let since = former.map_or(now, |former| former.since);
        let attempts = former.map_or(1, |former| former.attempts.saturating_add(1));
        let retry_at = now + ((now - since) / 2).min(RETRY_DELAY_MAX);
        let deferral = Deferral {
            obstacle,
            since,
            attempts,
            retry_at,
        };
        self.0.insert(key, deferral);
    }

    /// Returns a batch of the keys whose next attempt is most overdue.
    pub(super) fn due_keys(&self) -> Vec<Key> {
        let now = Instant::now();
        let mut due = BTreeSet::new();
        for (key, deferral) in &self.0 {
            if deferral.retry_at <= now {
                due.insert((deferral.retry_at, key));
            }
            if due.len() > BATCH_KEYS {
                due.pop_last();
            }
        }
        due.into_iter().map(|(_, key)| key.clone()).collect()
    }

    /// Makes all keys due.
    pub(super) fn hurry(&mut self) {
        let now = Instant::now();
        for deferral in self.0.values_mut() {
            deferral.retry_at = deferral.retry_at.min(now);
        }
    }

    /// Returns whether a key is deferred for another reason than a lock.
    pub(super) fn has_rejected_rows(&self) -> bool {
        self.0
            .values()
            .any(|deferral| deferral.obstacle != Obstacle::Locked)
    }

    /// Describes the obstacles that need an operator, and returns examples of their rows.
    pub(super) fn lasting_problems(&self, tables: &[Table]) -> (Vec<String>, Vec<String>) {
        let mut counts = BTreeMap::<_, usize>::new();
        let mut examples = Vec::new();
        for (key, deferral) in &self.0 {
            if !deferral.needs_operator() {
                continue;
            }

            let summary = deferral.obstacle.summary();
            *counts.entry((key.table, summary)).or_default() += 1;
            if examples.len() < EXAMPLES_MAX {
                let row = tables[key.table].describe(&key.values);
                examples.push(match &deferral.obstacle {
                    Obstacle::Unroutable(cause) | Obstacle::Duplicate(cause) => {
                        format!("{row}: {cause}")
                    }
                    _ => row,
                });
            }
        }

        let describe = |((table, summary), count): ((usize, &str), usize)| {
            format!("{}: rows ({count}) {summary}", tables[table].name)
        };
        (counts.into_iter().map(describe).collect(), examples)
    }
}

/// The changes of one physical table of the inactive side.
#[derive(Default)]
struct NodeWrite {
    deleted: Vec<Vec<u8>>,
    rows: Vec<Bytes>,
}

/// The keys whose rows have not been stored.
type Failures = Vec<(Vec<u8>, Obstacle)>;

/// Returns the rows that have these keys, by their keys.
pub(super) async fn read_by_key(
    connection: &mut impl Shard,
    physical: &Physical<'_>,
    keys: &[Vec<u8>],
) -> Result<HashMap<Vec<u8>, Bytes>, MoveError> {
    let mut rows = HashMap::new();
    let mut batches: Vec<&[Vec<u8>]> = keys.chunks(BATCH_KEYS).collect();
    while let Some(batch) = batches.pop() {
        let keys: Vec<&[u8]> = batch.iter().map(Vec::as_slice).collect();
        match connection.read(physical, &keys, ReadMode::Committed).await {
            Err(MoveError::TooLarge) if batch.len() > 1 => {
                batches.extend(batch.chunks(batch.len().div_ceil(2)));
            }
            found => {
                for row in found? {
                    rows.insert(physical.table.key_of(&row), row);
                }
            }
        }
    }
    Ok(rows)
}

/// Applies the changes of one physical table. Rows that replace others are read back.
async fn write_node(
    connection: &mut impl Shard,
    physical: &Physical<'_>,
    write: &NodeWrite,
) -> Result<Failures, MoveError> {
    let table = physical.table;
    let row_keys = || write.rows.iter().map(|row| table.key_of(row)).collect();
    let deleted: Vec<&[u8]> = write.deleted.iter().map(Vec::as_slice).collect();

    let mut failures = Vec::new();
    match connection.write(physical, &deleted, &write.rows).await {
        Ok(()) if deleted.is_empty() => return Ok(failures),
        Ok(()) => {}
        // The conflict is with an earlier copy of the same row, or with another row. That one may
        // only be out of date.
        Err(MoveError::Duplicate(_)) => {
            let own_keys: Vec<Vec<u8>> = row_keys();
            let mut deleted = deleted;
            deleted.extend(own_keys.iter().map(Vec::as_slice));
            connection.write(physical, &deleted, &[]).await?;

            let mut batches = vec![&write.rows[..]];
            while let Some(rows) = batches.pop() {
                match (connection.write(physical, &[], rows).await, rows) {
                    (Err(MoveError::Duplicate(cause)), [row]) => {
                        failures.push((table.key_of(row), Obstacle::Duplicate(cause)));
                    }
                    (Err(MoveError::Duplicate(_)), _) => {
                        batches.extend(rows.chunks(rows.len().div_ceil(2)));
                    }
                    (outcome, _) => outcome?,
                }
            }
        }
        Err(error) => return Err(error),
    }

    let keys: Vec<Vec<u8>> = row_keys();
    let copies = read_by_key(connection, physical, &keys).await?;
    for (key, row) in keys.into_iter().zip(&write.rows) {
        if copies.get(&key) != Some(row) && failures.iter().all(|(failed, _)| *failed != key) {
            failures.push((key, Obstacle::Inexact));
        }
    }
    Ok(failures)
}

impl<S: Shard> Mover<S> {
    /// Gives each key's copies the values that its row has now, or defers the key.
    pub(super) async fn sync(&mut self, keys: BTreeSet<Key>) -> Result<(), MoveError> {
        self.step_rows += keys.len() as u64;
        let keys = Vec::from_iter(keys);
        let mut batches = Vec::new();
        for group in
            keys.chunk_by(|left, right| (left.table, left.node) == (right.table, right.node))
        {
            batches.extend(group.chunks(BATCH_KEYS));
        }

        for batch in batches {
            self.sync_batch(batch).await?;
        }
        Ok(())
    }

    /// Syncs keys of one physical table. A read that meets a lock is split until it finds the row.
    async fn sync_batch(&mut self, keys: &[Key]) -> Result<(), MoveError> {
        let source = (keys[0].table, keys[0].node);
        let mut read_keys = Vec::new();
        let mut rows = Vec::new();

        let mut batches = vec![keys];
        while let Some(batch) = batches.pop() {
            match (self.read_locked(batch).await, batch) {
                (Ok(found), _) => {
                    read_keys.extend(batch);
                    rows.extend(found);
                }
                (Err(MoveError::Locked), [key]) => self.deferred.add(key.clone(), Obstacle::Locked),
                (Err(MoveError::Locked | MoveError::TooLarge), [_, _, ..]) => {
                    batches.extend(batch.chunks(batch.len().div_ceil(2)));
                }
                (Err(error), _) => return Err(error),
            }

            if batches.is_empty() || rows.iter().map(Bytes::len).sum::<usize>() > BATCH_BYTES {
                self.replace(source, &read_keys, std::mem::take(&mut rows))
                    .await?;
                read_keys.clear();
            }
        }
        Ok(())
    }

    async fn read_locked(&mut self, keys: &[Key]) -> Result<Vec<Bytes>, MoveError> {
        let tables = self.tables.clone();
        let started = Instant::now();
        let is_starved = |deferral: &Deferral| deferral.since + STARVATION < started;
        let waits = keys.len() == 1
            && self.may_wait_at <= started
            && self.deferred.0.get(&keys[0]).is_some_and(is_starved);
        let mode = if waits {
            ReadMode::Waiting
        } else {
            ReadMode::Locking
        };

        let values: Vec<&[u8]> = keys.iter().map(|key| &key.values[..]).collect();
        let side = self.source_side();
        let (physical, connection) = self.physical(&tables[keys[0].table], side, keys[0].node);
        let outcome = connection.read(&physical, &values, mode).await;
        if waits {
            self.note_wait(started);
        }
        outcome
    }

    /// Limits the share of the time that the mover spends waiting for locks to a fifth.
    pub(super) fn note_wait(&mut self, started: Instant) {
        self.may_wait_at = started + 5 * started.elapsed();
    }

    /// Deletes the copies of `keys`, and inserts those of `rows`. Both are from the physical table
    /// `source`, and the rows were read under a lock.
    pub(super) async fn replace(
        &mut self,
        (table_index, source): (usize, usize),
        keys: &[&Key],
        rows: Vec<Bytes>,
    ) -> Result<(), MoveError> {
        let tables = self.tables.clone();
        let table = &tables[table_index];
        let source_side = self.source_side();
        let target_side = self.target_side();

        // A key that belongs to another physical table must not delete that table's row.
        let targets = |row: &[u8]| {
            if table.route(source_side, row) != Ok(source) {
                return Err(Obstacle::Misplaced);
            }
            table
                .targets(target_side, row)
                .map_err(|rejection| Obstacle::Unroutable(rejection.reason))
        };

        let mut writes = BTreeMap::<usize, NodeWrite>::new();
        let mut failures = Failures::new();
        for key in keys {
            for node in targets(&key.values).unwrap_or_default() {
                let write = writes.entry(node).or_default();
                write.deleted.push(key.values.clone());
            }
        }
        for row in rows {
            match targets(&row) {
                Ok(nodes) => {
                    for node in nodes {
                        writes.entry(node).or_default().rows.push(row.clone());
                    }
                }
                Err(obstacle) => failures.push((table.key_of(&row), obstacle)),
            }
        }
        failures.extend(self.write_nodes(table, writes).await?);

        for key in keys {
            if failures.iter().all(|(failed, _)| *failed != key.values) {
                self.deferred.0.remove(key);
            }
        }
        for (values, obstacle) in failures {
            let key = Key {
                table: table_index,
                node: source,
                values,
            };
            self.deferred.add(key, obstacle);
        }
        Ok(())
    }

    /// Writes to all shards concurrently.
    async fn write_nodes(
        &mut self,
        table: &Table,
        writes: BTreeMap<usize, NodeWrite>,
    ) -> Result<Failures, MoveError> {
        let side = self.target_side();
        let mut writes_by_shard = BTreeMap::<&str, Vec<_>>::new();
        for (node, write) in writes {
            let (physical, _) = self.physical(table, side, node);
            let shard = &table.nodes[side][node].shard;
            let shard_writes = writes_by_shard.entry(shard).or_default();
            shard_writes.push((physical, write));
        }

        let mut operations = Vec::new();
        for (shard, connection) in &mut self.shards.connections[side] {
            let shard_writes = writes_by_shard.remove(&**shard).unwrap_or_default();
            operations.push(async move {
                let mut failures = Failures::new();
                for (physical, write) in &shard_writes {
                    failures.extend(write_node(connection, physical, write).await?);
                }
                Ok(failures)
            });
        }
        Ok(run_all(operations).await?.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_duplicate_needs_an_operator_only_after_several_attempts() {
        let key = Key {
            table: 0,
            node: 0,
            values: Vec::new(),
        };
        let mut deferred = DeferredKeys::new(vec![key.clone()]);
        for attempt in 1..=DUPLICATE_ATTEMPTS {
            deferred.add(key.clone(), Obstacle::Duplicate(String::new()));
            tokio::time::sleep(2 * DUPLICATE_TIME).await;
            assert_eq!(
                deferred.0[&key].needs_operator(),
                attempt == DUPLICATE_ATTEMPTS
            );
        }
    }
}
