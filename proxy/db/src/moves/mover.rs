//! The mover, which alternates between the changes in the binary logs and the next rows of a pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_wire_admin::db::{MovePhase, MoveStatus};
use tokio::time::Instant;

use super::checkpoint::{Checkpoint, Cursor, Pass};
use super::copy::FIRST_SCAN_ROWS;
use super::shard::{LogPosition, Physical, Shard, WatchedTable};
use super::shards::{Naming, Shards};
use super::sync::DeferredKeys;
use super::table::{Key, Table};
use super::{BySide, MoveError, Side};

/// Pause between two reads of the binary logs while there is nothing else to do.
const IDLE_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time for which a pass may continue before the next read of the binary logs.
const PASS_TURN: Duration = Duration::from_millis(200);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
const LAG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The replication lag from which a pass pauses. Replicas stop serving reads above 5 s.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(3);
/// Maximum number of deferred keys in a checkpoint. With more, the previous checkpoint stays.
const STORED_KEYS_MAX: usize = 1000;
pub(super) const EXAMPLES_MAX: usize = 10;

/// The ends of the sources' binary logs at one time.
struct Goal {
    noted_ms: u64,
    /// The positions that have not been reached yet, by shard.
    positions: BTreeMap<String, LogPosition>,
}

pub(crate) struct Mover<S> {
    pub(super) shards: Shards<S>,
    pub(super) tables: Arc<[Table]>,
    /// The names that the tables have now.
    pub(super) naming: BySide<Naming>,
    pub(super) progress: Checkpoint,
    pub(super) deferred: DeferredKeys,
    /// The keys that a verification has found different, until the binary log shows a change.
    pub(super) suspects: BTreeSet<Key>,
    /// Descriptions of the first differences that this mover has found.
    pub(super) examples: Vec<String>,
    /// Number of rows that the next scan reads.
    pub(super) scan_rows: usize,
    /// The earliest time for the next read that waits for a lock.
    pub(super) may_wait_at: Instant,
    pub(super) yields_to: Option<String>,
    /// Number of rows that the current step has read.
    pub(super) step_rows: u64,
    /// The time at which this mover joined the current pass, and `rows_done` at that time.
    pub(super) pass_start: (Instant, u64),
    goal: Option<Goal>,
    stored_at: Instant,
    lagging_replica: Option<String>,
    lag_checked_at: Option<Instant>,
}

impl<S: Shard> Mover<S> {
    /// Continues from the targets' checkpoint, or starts a copy if they have none.
    pub(crate) async fn resume(
        mut shards: Shards<S>,
        tables: Vec<Table>,
    ) -> Result<Self, MoveError> {
        let active = shards.record.active;
        let run = shards.record.run;
        let mut progress = Checkpoint::load(&mut shards.connections[active.other()], run).await?;
        let is_new = progress.positions.is_empty();

        let now = Instant::now();
        let mut mover = Self {
            shards,
            tables: tables.into(),
            naming: BySide::with_active(active, Naming::Active, Naming::Parked),
            deferred: DeferredKeys::new(std::mem::take(&mut progress.deferred)),
            pass_start: (now, progress.rows_done),
            progress,
            suspects: BTreeSet::new(),
            examples: Vec::new(),
            scan_rows: FIRST_SCAN_ROWS,
            may_wait_at: now,
            yields_to: None,
            step_rows: 0,
            goal: None,
            stored_at: now,
            lagging_replica: None,
            lag_checked_at: None,
        };
        if is_new {
            mover.start_copy().await?;
        }
        Ok(mover)
    }

    pub(super) fn source_side(&self) -> Side {
        self.shards.record.active
    }

    pub(super) fn target_side(&self) -> Side {
        self.shards.record.active.other()
    }

    /// Returns a node under its current name, and the connection to its shard.
    pub(super) fn physical<'t>(
        &mut self,
        table: &'t Table,
        side: Side,
        node: usize,
    ) -> (Physical<'t>, &mut S) {
        let node = &table.nodes[side][node];
        let name = if self.naming[side] == Naming::Active || node.is_shared {
            node.table.clone()
        } else {
            node.parked_name(side)
        };
        let connection = self.shards.connection(side, &node.shard);
        (Physical { table, name }, connection)
    }

    pub(super) async fn log_ends(
        &mut self,
        side: Side,
    ) -> Result<BTreeMap<String, LogPosition>, MoveError> {
        let mut positions = BTreeMap::new();
        for (shard, connection) in &mut self.shards.connections[side] {
            positions.insert(shard.clone(), connection.log_end().await?);
        }
        Ok(positions)
    }

    /// Discards the progress. The targets keep their rows, so that they are never empty meanwhile.
    async fn start_copy(&mut self) -> Result<(), MoveError> {
        let side = self.source_side();
        self.shards.connections[side]
            .values_mut()
            .for_each(S::close_log);
        self.goal = None;
        self.deferred = DeferredKeys::default();

        self.progress = Checkpoint {
            run: self.shards.record.run,
            attempt: self.progress.attempt + 1,
            positions: self.log_ends(side).await?,
            caught_up_ms: unix_ms(),
            ..Checkpoint::default()
        };
        self.start_pass(Pass::Sweep);
        self.store_progress().await
    }

    pub(super) fn start_pass(&mut self, pass: Pass) {
        self.progress.cursor = Some(Cursor::start(pass));
        self.progress.rows_done = 0;
        self.progress.differences = 0;
        self.progress.verified_ms = None;
        self.examples.clear();
        self.pass_start = (Instant::now(), 0);
    }

    pub(super) async fn store_progress(&mut self) -> Result<(), MoveError> {
        if self.deferred.len() <= STORED_KEYS_MAX {
            let side = self.target_side();
            self.progress.deferred = self.deferred.keys();
            self.progress
                .store(&mut self.shards.connections[side])
                .await?;
            self.stored_at = Instant::now();
        }
        Ok(())
    }

    /// Does a limited amount of work, and returns the pause that must precede the next step.
    pub(crate) async fn step(&mut self) -> Result<Duration, MoveError> {
        let started = Instant::now();
        self.step_rows = 0;
        let is_idle = match self.work().await {
            Err(MoveError::LogGap(cause)) => {
                tracing::warn!(cause, "copying all rows of the move again");
                self.start_copy().await?;
                false
            }
            outcome => outcome?,
        };

        if self.stored_at.elapsed() >= CHECKPOINT_INTERVAL {
            self.store_progress().await?;
        }

        let rate = self.shards.record.rows_per_second_max.max(1);
        let due = Duration::from_secs_f64(self.step_rows as f64 / rate as f64);
        let pause = due.saturating_sub(started.elapsed());
        Ok(if is_idle {
            pause.max(IDLE_PAUSE)
        } else {
            pause
        })
    }

    /// Returns whether there is nothing to do at the moment.
    async fn work(&mut self) -> Result<bool, MoveError> {
        self.yields_to = None;
        // The changes go first, because the servers keep their logs only for a limited time.
        let started = Instant::now();
        let is_caught_up = self.follow().await?;
        if self.deferred.is_full() {
            return Ok(true);
        }
        if !is_caught_up || self.progress.cursor.is_none() {
            return Ok(is_caught_up);
        }

        // The pass gets at least as much time, also if it has many small tables.
        let turn_end = Instant::now() + started.elapsed().max(PASS_TURN);
        let rows_max = self.step_rows + self.chunk_rows_max();
        self.yields_to = self.find_lagging_replica().await;
        while let Some(cursor) = self.progress.cursor.clone()
            && self.yields_to.is_none()
            && self.step_rows < rows_max
            && Instant::now() < turn_end
        {
            self.advance_pass(cursor).await?;
        }
        Ok(self.yields_to.is_some())
    }

    pub(super) async fn find_lagging_replica(&mut self) -> Option<String> {
        let is_recent = |time: Instant| time.elapsed() < LAG_CHECK_INTERVAL;
        if self.lag_checked_at.is_some_and(is_recent) {
            return self.lagging_replica.clone();
        }

        self.lagging_replica = None;
        for side in [Side::Old, Side::New] {
            for connection in self.shards.connections[side].values_mut() {
                if let Some((replica, lag)) = connection.replica_lag().await
                    && lag >= REPLICA_LAG_MAX
                {
                    let side = side.name();
                    let seconds = lag.as_secs();
                    self.lagging_replica = Some(format!(
                        "the {side} replica {replica}, which lags by {seconds} s"
                    ));
                }
            }
        }
        self.lag_checked_at = Some(Instant::now());
        self.lagging_replica.clone()
    }

    /// Copies a limited number of changes. Returns true if that has reached the ends which the logs
    /// had when an earlier call last returned true, or later.
    pub(super) async fn follow(&mut self) -> Result<bool, MoveError> {
        let side = self.source_side();
        let mut goal = match self.goal.take() {
            Some(goal) => goal,
            None => Goal {
                noted_ms: unix_ms(),
                positions: self.log_ends(side).await?,
            },
        };

        let mut keys = BTreeSet::from_iter(self.deferred.due_keys());
        let mut positions = self.progress.positions.clone();
        if !self.deferred.is_full() {
            for (shard, until) in goal.positions.clone() {
                let position = positions.entry(shard.clone()).or_default();
                if position.server != until.server {
                    let cause = format!("{shard} has another primary, whose log differs");
                    return Err(MoveError::LogGap(cause));
                }

                let watched = watched_tables(&self.tables, side, &shard);
                let connection = self.shards.connection(side, &shard);
                let changes = connection.read_changes(position, &until, &watched).await?;

                *position = changes.resume_at;
                keys.extend(changes.keys);
                if changes.is_complete {
                    goal.positions.remove(&shard);
                }
            }
        }

        self.suspects.retain(|suspect| !keys.contains(suspect));
        self.sync(keys).await?;
        self.progress.positions = positions;

        let is_caught_up = goal.positions.is_empty();
        if is_caught_up {
            self.progress.caught_up_ms = goal.noted_ms;
        } else {
            self.goal = Some(goal);
        }
        Ok(is_caught_up)
    }

    /// Copies or defers all changes that the sources have logged so far.
    pub(super) async fn catch_up(&mut self, deadline: Option<Instant>) -> Result<(), MoveError> {
        self.goal = None;
        while !self.follow().await? {
            if self.deferred.is_full() {
                let text = "too many changed rows are locked or cannot be stored";
                return Err(MoveError::Refused(text.into()));
            }
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                return Err(MoveError::Deadline(
                    "the latest changes to be copied".into(),
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the last step has reached the ends of the logs.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.goal.is_none()
    }

    /// Returns the fields of the status that the mover knows.
    pub(crate) fn status(&self) -> MoveStatus {
        let progress = &self.progress;
        let pass = progress.cursor.as_ref().map(|cursor| cursor.pass);
        let (phase, rows_total) = match pass {
            None => (MovePhase::Following, 0),
            Some(Pass::Sweep | Pass::Copy) => (MovePhase::Copying, self.estimated_rows()),
            Some(_) => (MovePhase::Verifying, 2 * self.estimated_rows()),
        };

        let (started, rows_before) = self.pass_start;
        let rows_left = rows_total.saturating_sub(progress.rows_done);
        let remaining_ms = (started.elapsed().as_millis() as u64)
            .saturating_mul(rows_left)
            .checked_div(progress.rows_done.saturating_sub(rows_before));

        let (problems, mut examples) = self.deferred.lasting_problems(&self.tables);
        examples.extend(self.examples.iter().cloned());
        MoveStatus {
            phase,
            rows_done: progress.rows_done,
            rows_total: rows_total.max(progress.rows_done),
            remaining_seconds: pass.and(remaining_ms).map(|ms| ms.div_ceil(1000)),
            lag_ms: Some(unix_ms().saturating_sub(progress.caught_up_ms)),
            pending_rows: self.deferred.len() as u64,
            verified_ms: progress.verified_ms,
            differences: progress.differences,
            yields_to: self.yields_to.clone(),
            problems,
            examples,
            ..MoveStatus::default()
        }
    }

    fn estimated_rows(&self) -> u64 {
        self.tables.iter().map(|table| table.rows).sum()
    }
}

/// Returns the tables of one source whose changes are copied, under the names that clients use.
fn watched_tables<'t>(tables: &'t [Table], side: Side, shard: &str) -> Vec<WatchedTable<'t>> {
    let mut watched = Vec::new();
    for (table_index, table) in tables.iter().enumerate() {
        let sources = &table.nodes[side][..table.source_count(side)];
        for (node_index, node) in sources.iter().enumerate() {
            if node.shard == shard {
                let name = node.table.clone();
                watched.push(WatchedTable {
                    physical: Physical { table, name },
                    indexes: (table_index, node_index),
                });
            }
        }
    }
    watched
}
