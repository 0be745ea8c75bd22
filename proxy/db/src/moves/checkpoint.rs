//! The progress of a mover, from which another one can continue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::MoveError;
use super::shard::{LogPosition, Shard};
use super::shards::{Connections, run_all};
use super::table::Key;

/// A read of all rows of one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Pass {
    /// Brings the rows that an earlier copy has left in the targets up to date.
    Sweep,
    Copy,
    /// Compares each row of the sources with its copies.
    VerifySources,
    /// Finds the rows of the targets that the sources do not have.
    VerifyTargets,
}

/// The place that a pass has reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) pass: Pass,
    pub(super) table: usize,
    pub(super) node: usize,
    /// The key of the last row that has been handled.
    pub(super) after: Option<Vec<u8>>,
}

impl Cursor {
    pub(super) fn start(pass: Pass) -> Self {
        Self {
            pass,
            table: 0,
            node: 0,
            after: None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) run: u64,
    /// The shard that stores this copy of the checkpoint. An edit of the URLs can exchange shards.
    pub(super) shard: String,
    /// A number that increases whenever the progress is set back. The checkpoints of different
    /// attempts have no order.
    pub(super) attempt: u64,
    /// A number that is higher in each later checkpoint of an attempt.
    pub(super) number: u64,
    /// For each source: the position before which all changes are copied or deferred.
    pub(super) positions: BTreeMap<String, LogPosition>,
    pub(super) deferred: Vec<Key>,
    /// The time before which all changes are copied or deferred.
    pub(super) caught_up_ms: u64,
    /// The current pass, or `None` if the mover only follows the changes.
    pub(super) cursor: Option<Cursor>,
    /// Number of rows that the current copy or verification has read.
    pub(super) rows_done: u64,
    /// Number of differences that the current or last verification has found.
    pub(super) differences: u64,
    /// The end of the last verification, unless a copy or another verification has started since.
    pub(super) verified_ms: Option<u64>,
}

impl Checkpoint {
    /// Returns a checkpoint that holds for all targets. If there is none, the result has no
    /// positions, and only its attempt counts.
    pub(super) async fn load(
        targets: &mut Connections<impl Shard>,
        run: u64,
    ) -> Result<Self, MoveError> {
        let mut stored = Vec::new();
        let mut are_in_place = true;
        for (shard, target) in targets.iter_mut() {
            let text = target.load_checkpoint().await?.unwrap_or_default();
            let checkpoint: Self = serde_json::from_str(&text).unwrap_or_default();
            are_in_place &= checkpoint.shard == *shard;
            stored.push(checkpoint);
        }

        let attempt = stored.iter().map(|other| other.attempt).max().unwrap_or(0);
        let is_comparable =
            |other: &Self| are_in_place && (other.run, other.attempt) == (run, attempt);
        let oldest = stored.iter().min_by_key(|other| other.number);
        let Some(mut oldest) = oldest.filter(|_| stored.iter().all(is_comparable)).cloned() else {
            return Ok(Self {
                attempt,
                ..Self::default()
            });
        };

        // A target has missed the last store, or has lost commits.
        let newest = stored.into_iter().max_by_key(|other| other.number);
        if newest.is_some_and(|newest| newest.number > oldest.number) {
            oldest.attempt += 1;
            oldest.store(targets).await?;
        }
        Ok(oldest)
    }

    /// Stores the checkpoint on all targets. They must have committed the rows that it covers.
    pub(super) async fn store(
        &mut self,
        targets: &mut Connections<impl Shard>,
    ) -> Result<(), MoveError> {
        self.number += 1;
        let mut operations = Vec::new();
        for (shard, target) in targets {
            self.shard.clone_from(shard);
            let text = serde_json::to_string(self).unwrap_or_default();
            operations.push(async move { target.store_checkpoint(&text).await });
        }
        run_all(operations).await.map(drop)
    }
}
