//! The exchange of the active and the inactive side.

use std::time::Duration;

use diwan_core_clock::unix_ms;
use tokio::time::{Instant, sleep, timeout_at};

use super::checkpoint::Checkpoint;
use super::shard::{Environment, Shard};
use super::shards::Naming;
use super::{MoveError, Mover, Side};

/// Maximum time for the approach to the ends of the logs, before transactions are held.
const APPROACH_TIMEOUT: Duration = Duration::from_secs(10);
/// The duration of a catch-up below which the next one is short enough for the pause.
const CLOSE_ENOUGH: Duration = Duration::from_millis(250);
/// Time after the deadline for which a request may still finish. A request that is abandoned takes
/// its connection with it, which the renaming back needs.
const DEADLINE_GRACE: Duration = Duration::from_millis(1200);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Pauses before the next attempt, or fails if the deadline has passed.
async fn wait_to_retry(deadline: Instant, awaited: &str) -> Result<(), MoveError> {
    if Instant::now() + POLL_INTERVAL >= deadline {
        return Err(MoveError::Deadline(awaited.to_owned()));
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}

impl<S: Shard> Mover<S> {
    /// Fails unless the copy is complete and verified.
    pub(crate) fn require_verified(&self) -> Result<(), MoveError> {
        let progress = &self.progress;
        let cause = if progress.cursor.is_some() {
            "the copy or the verification has not finished; `diwan db move status` shows its \
             progress"
                .to_owned()
        } else if progress.verified_ms.is_none() {
            "the copy has not been verified: run `diwan db move verify`".to_owned()
        } else if progress.differences > 0 {
            format!(
                "rows ({}) differed in the last verification: find the cause, and run `diwan db move \
                 verify` again",
                progress.differences
            )
        } else {
            return Ok(());
        };
        Err(MoveError::Refused(cause))
    }

    /// Catches up until few changes are left. Fails if a switch would only pause the clients.
    pub(crate) async fn approach(&mut self, pause_max: Duration) -> Result<(), MoveError> {
        self.require_verified()?;
        if let Some(replica) = self.find_lagging_replica().await {
            return Err(MoveError::Refused(format!("wait for {replica}")));
        }

        let deadline = Instant::now() + APPROACH_TIMEOUT + pause_max;
        let mut previous_round = Duration::MAX;
        loop {
            let started = Instant::now();
            self.deferred.hurry();
            self.catch_up(Some(deadline)).await?;

            // With many tables or distant servers, the rounds stop getting shorter earlier.
            let round = started.elapsed();
            let is_close = round < CLOSE_ENOUGH || (previous_round..pause_max / 3).contains(&round);
            if is_close && !self.deferred.has_rejected_rows() {
                return Ok(());
            }
            previous_round = round;

            let (problems, _) = self.deferred.lasting_problems(&self.tables);
            if !problems.is_empty() {
                return Err(MoveError::Refused(problems.join("; ")));
            }
            wait_to_retry(deadline, "the latest changes to be copied").await?;
        }
    }

    /// Makes the other side active, with `run` as its run. Whatever the outcome is, the move needs
    /// a new mover afterwards, which also releases the transactions after a failure.
    ///
    /// `interruption` ends the switch unless its commit has started.
    pub(crate) async fn switch(
        mut self,
        environment: &impl Environment<Shard = S>,
        pause_max: Duration,
        run: u64,
        interruption: impl Future<Output = ()>,
    ) -> Result<(), MoveError> {
        let deadline = Instant::now() + pause_max;
        let hand_over = self.hand_over(environment, deadline, run);
        let outcome = tokio::select! {
            biased;
            () = interruption => Err(MoveError::Refused("the command was interrupted".into())),
            outcome = timeout_at(deadline + DEADLINE_GRACE, hand_over) => {
                outcome.unwrap_or_else(|_| Err(MoveError::Deadline("a server to respond".into())))
            }
        };

        if let Err(error) = outcome {
            // The next mover would also do this, but it needs the log store. Only this mover can
            // commit in its term, and that of a later term has closed these connections.
            let restore = self.shards.apply_naming(self.source_side(), Naming::Active);
            let _ = timeout_at(Instant::now() + DEADLINE_GRACE, restore).await;
            return Err(error);
        }
        environment.commit_switch(run).await
    }

    /// Does everything that precedes the commit.
    async fn hand_over(
        &mut self,
        environment: &impl Environment<Shard = S>,
        deadline: Instant,
        run: u64,
    ) -> Result<(), MoveError> {
        let source = self.source_side();
        let target = self.target_side();
        environment.hold_transactions(deadline).await?;
        self.wait_for_prepared_branches(deadline).await?;

        // The rename waits for each transaction that has used the tables, and no other can start.
        // Their last change therefore precedes the end that the log has afterwards.
        self.rename_until(deadline, source, Naming::Parked).await?;
        self.catch_up(Some(deadline)).await?;
        while self.deferred.len() > 0 {
            wait_to_retry(deadline, "rows that are locked or cannot be stored").await?;
            self.deferred.hurry();
            self.follow().await?;
        }

        self.carry_key_counters().await?;
        self.prepare_way_back(run).await?;
        self.rename_until(deadline, target, Naming::Active).await?;
        self.wait_for_replicas(deadline).await?;

        environment.confirm_term().await?;
        if Instant::now() > deadline {
            return Err(MoveError::Deadline("the servers".into()));
        }
        Ok(())
    }

    /// Waits for the branches that are prepared now, because no proxy would resolve them later.
    async fn wait_for_prepared_branches(&mut self, deadline: Instant) -> Result<(), MoveError> {
        let side = self.source_side();
        for (shard, connection) in &mut self.shards.connections[side] {
            let mut awaited = connection.prepared_branches().await?;
            while let Some(branch) = awaited.first() {
                let description = format!("the prepared XA branch {branch} on {shard}");
                wait_to_retry(deadline, &description).await?;
                let prepared = connection.prepared_branches().await?;
                awaited.retain(|branch| prepared.contains(branch));
            }
        }
        Ok(())
    }

    async fn rename_until(
        &mut self,
        deadline: Instant,
        side: Side,
        naming: Naming,
    ) -> Result<(), MoveError> {
        let awaited = format!(
            "a transaction or a dump that uses the {} tables directly on their server",
            side.name()
        );
        loop {
            match self.shards.apply_naming(side, naming).await {
                Err(MoveError::Locked) => wait_to_retry(deadline, &awaited).await?,
                outcome => break outcome?,
            }
        }
        self.naming[side] = naming;
        Ok(())
    }

    /// Keeps the targets from generating a key that a deleted row of the sources has had.
    async fn carry_key_counters(&mut self) -> Result<(), MoveError> {
        let tables = self.tables.clone();
        let source = self.source_side();
        let target = self.target_side();
        for table in tables.iter().filter(|table| table.has_key_counter) {
            let mut counter = 0;
            for node in 0..table.source_count(source) {
                let (physical, connection) = self.physical(table, source, node);
                counter = counter.max(connection.key_counter(&physical.name).await?);
            }

            // A SEQUENCE generator starts above the highest counter, so one shard is enough.
            let nodes = match table.routers[target] {
                Some(_) => vec![0],
                None => table.targets(target, &[]).unwrap_or_default(),
            };
            for node in nodes {
                let (physical, connection) = self.physical(table, target, node);
                if connection.key_counter(&physical.name).await?.max(1) < counter {
                    connection.set_key_counter(&physical.name, counter).await?;
                }
            }
        }
        Ok(())
    }

    /// Gives the sources the checkpoint from which the changes of the targets are copied back.
    async fn prepare_way_back(&mut self, run: u64) -> Result<(), MoveError> {
        let source = self.source_side();
        let mut checkpoint = Checkpoint {
            run,
            positions: self.log_ends(source.other()).await?,
            caught_up_ms: unix_ms(),
            verified_ms: self.progress.verified_ms,
            ..Checkpoint::default()
        };
        checkpoint.store(&mut self.shards.connections[source]).await
    }

    /// Waits until the targets' replicas have applied the rename, which follows all rows.
    async fn wait_for_replicas(&mut self, deadline: Instant) -> Result<(), MoveError> {
        let side = self.target_side();
        for (shard, connection) in &mut self.shards.connections[side] {
            let Some(node) = self.shards.record.own_nodes(side, shard).pop() else {
                continue;
            };
            while let Some(replica) = connection.replica_without(&node.table).await {
                wait_to_retry(deadline, &format!("the replica {replica}")).await?;
            }
        }
        Ok(())
    }
}
