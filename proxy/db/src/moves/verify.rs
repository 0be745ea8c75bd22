//! The comparison of both sides while clients write.
//!
//! A row may differ only because its change has not been copied yet. A server logs a change before
//! it becomes visible, so such a key appears in the binary log up to its current end. The mover
//! then replaces the copy and reads it back. Any other difference is real.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::checkpoint::Pass;
use super::mover::EXAMPLES_MAX;
use super::shard::Shard;
use super::sync::read_by_key;
use super::table::Key;
use super::{MoveError, Mover};

impl<S: Shard> Mover<S> {
    /// Starts a verification, unless one is running.
    pub(crate) async fn start_verification(&mut self) -> Result<(), MoveError> {
        match self.progress.cursor.as_ref().map(|cursor| cursor.pass) {
            Some(Pass::Sweep | Pass::Copy) => Err(MoveError::Refused(
                "the copy has not finished; `diwan db move status` shows its progress".into(),
            )),
            Some(_) => Ok(()),
            None => {
                self.start_pass(Pass::VerifySources);
                self.store_progress().await
            }
        }
    }

    /// Compares rows of a source with their copies.
    pub(super) async fn verify_source_rows(
        &mut self,
        (table_index, source): (usize, usize),
        rows: &[Bytes],
    ) -> Result<(), MoveError> {
        let tables = self.tables.clone();
        let table = &tables[table_index];
        let side = self.target_side();
        let key_of = |row: &[u8]| Key {
            table: table_index,
            node: source,
            values: table.key_of(row),
        };

        let mut suspects = BTreeSet::new();
        let mut rows_by_target = BTreeMap::<usize, Vec<&Bytes>>::new();
        for row in rows {
            let Ok(targets) = table.targets(side, row) else {
                suspects.insert(key_of(row));
                continue;
            };
            for target in targets {
                rows_by_target.entry(target).or_default().push(row);
            }
        }

        for (target, rows) in rows_by_target {
            let keys: Vec<Vec<u8>> = rows.iter().map(|row| table.key_of(row)).collect();
            let (physical, connection) = self.physical(table, side, target);
            let copies = read_by_key(connection, &physical, &keys).await?;
            for (key, row) in keys.iter().zip(rows) {
                if copies.get(key) != Some(row) {
                    suspects.insert(key_of(row));
                }
            }
        }
        self.examine(suspects, "its copy was missing or had other values")
            .await
    }

    /// Looks up rows of a target in the sources.
    pub(super) async fn verify_target_rows(
        &mut self,
        place: (usize, usize),
        rows: &[Bytes],
    ) -> Result<(), MoveError> {
        let tables = self.tables.clone();
        let table = &tables[place.0];
        let (keys, strays) = self.remove_strays(place, rows).await?;
        for stray in strays {
            self.record_difference(place.0, &stray, "a copy was in the wrong shard");
        }

        let keys = Vec::from_iter(keys);
        let groups: Vec<&[Key]> = keys
            .chunk_by(|left, right| left.node == right.node)
            .collect();
        let mut suspects = BTreeSet::new();
        for group in groups {
            let values: Vec<Vec<u8>> = group.iter().map(|key| key.values.clone()).collect();
            let (physical, connection) = self.physical(table, self.source_side(), group[0].node);
            let originals = read_by_key(connection, &physical, &values).await?;
            let is_extra = |key: &&Key| !originals.contains_key(&key.values);
            suspects.extend(group.iter().filter(is_extra).cloned());
        }
        self.examine(suspects, "only the copy existed").await
    }

    /// Records and repairs the suspects that no pending change explains.
    async fn examine(&mut self, mut suspects: BTreeSet<Key>, cause: &str) -> Result<(), MoveError> {
        suspects.retain(|key| !self.deferred.contains(key));
        if suspects.is_empty() {
            return Ok(());
        }

        self.suspects = suspects;
        let outcome = self.catch_up(None).await;
        let differences = std::mem::take(&mut self.suspects);
        outcome?;
        if differences.is_empty() {
            return Ok(());
        }

        for key in &differences {
            self.record_difference(key.table, &key.values, cause);
        }
        // After the repair, a successor would no longer find them.
        self.store_progress().await?;
        self.sync(differences).await
    }

    fn record_difference(&mut self, table: usize, key: &[u8], cause: &str) {
        self.progress.differences += 1;
        if self.examples.len() < EXAMPLES_MAX {
            let row = self.tables[table].describe(key);
            self.examples.push(format!("{row}: {cause}"));
        }
    }
}
