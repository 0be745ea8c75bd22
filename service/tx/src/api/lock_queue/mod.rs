//! The leader's queue of AT branches that wait for global row locks.
//!
//! The queue only delays registrations. The state machine still grants every lock, so the queue is
//! not replicated. It does no I/O, and its caller passes the time.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher as _;
use std::time::Duration;

use diwan_wire_seata::{ExceptionCode, GlobalStatus};
use foldhash::quality::RandomState;
use tokio::time::Instant;

use super::contention::{Conflict, Contention};
use crate::state::{CommandResult, Coordinator, LockConflict, Register, parse_rows};

/// Limits on the waiting requests and on their lock keys, which are scanned after each log entry.
/// Further requests do not wait.
const WAITERS_MAX: usize = 1_000;
const LOCK_KEY_BYTES_MAX: usize = 256 << 10;

/// Requests in their order of arrival. `T` identifies the client that gets the response.
pub(super) struct LockQueue<T> {
    /// Maximum time that all requests of one transaction wait in total.
    wait_max: Duration,
    waiters: Vec<Waiter<T>>,
    /// Time for which each open transaction has waited so far.
    waited: HashMap<i64, Duration>,
    /// Rows that were granted to a waiter whose registration is not applied yet, by their hash.
    claims: HashMap<u64, Claim>,
    hasher: RandomState,
}

struct Waiter<T> {
    register: Register,
    client: T,
    deadline: Instant,
    /// The time at which the request began to wait, and the row that it last waited for.
    blocked: Option<(Instant, String)>,
}

#[derive(Clone, Copy)]
struct Claim {
    transaction: i64,
    batch: u64,
}

/// The coordinator as the leader sees it before it proposes a batch.
#[derive(Clone, Copy)]
pub(super) struct LeaderView<'a> {
    pub(super) state: &'a Coordinator,
    /// Returns whether a transaction's commit precedes this batch in the log. Its locks then count
    /// as released, which saves the next holder one write to the log.
    pub(super) is_committing: &'a dyn Fn(i64) -> bool,
    /// ID of the batch that will contain the registrations.
    pub(super) batch: u64,
    pub(super) now: Instant,
}

/// The way in which a request leaves the queue.
#[derive(Debug, PartialEq)]
pub(super) enum Departure {
    /// The registration is to be written to the log.
    Propose(Register),
    Reject(CommandResult),
}

/// The next step of one request.
enum Verdict {
    Propose,
    Wait { row: String, holders: Vec<i64> },
    Reject { row: String, result: CommandResult },
}

/// The transactions that each waiting transaction waits for.
#[derive(Default)]
struct WaitGraph(HashMap<i64, Vec<i64>>);

impl WaitGraph {
    fn has_path(&self, from: i64, to: i64) -> bool {
        let mut visited = HashSet::new();
        let mut next = vec![from];
        while let Some(transaction) = next.pop() {
            if transaction == to {
                return true;
            }
            if let Some(holders) = self.0.get(&transaction)
                && visited.insert(transaction)
            {
                next.extend(holders);
            }
        }
        false
    }
}

impl<T> LockQueue<T> {
    pub(super) fn new(wait_max: Duration) -> Self {
        Self {
            wait_max,
            waiters: Vec::new(),
            waited: HashMap::new(),
            claims: HashMap::new(),
            hasher: RandomState::default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Returns the time until which a new request of this transaction may wait.
    pub(super) fn deadline_for(&self, transaction: i64, now: Instant) -> Instant {
        let waited = self.waited.get(&transaction).copied().unwrap_or_default();
        now + self.wait_max.saturating_sub(waited)
    }

    /// Adds a request. It leaves in a later [`Self::advance`].
    pub(super) fn push(&mut self, register: Register, client: T, deadline: Instant) {
        self.waiters.push(Waiter {
            register,
            client,
            deadline,
            blocked: None,
        });
    }

    /// Returns the time at which the next waiting request expires.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiters.iter().map(|waiter| waiter.deadline).min()
    }

    /// Records that the log has applied or failed all batches up to `batch`.
    pub(super) fn on_batch_done(&mut self, batch: u64) {
        if !self.claims.is_empty() {
            self.claims.retain(|_, claim| claim.batch > batch);
        }
    }

    pub(super) fn on_transaction_ended(&mut self, transaction: i64) {
        if !self.waited.is_empty() {
            self.waited.remove(&transaction);
        }
    }

    /// Empties the queue when the node is no longer the leader, and returns its requests.
    pub(super) fn drain(&mut self) -> Vec<(Register, T)> {
        let queue = std::mem::replace(self, Self::new(self.wait_max));
        let waiters = queue.waiters.into_iter();
        waiters
            .map(|waiter| (waiter.register, waiter.client))
            .collect()
    }

    /// Removes the requests that can proceed or must be rejected, the oldest first.
    pub(super) fn advance(
        &mut self,
        view: LeaderView<'_>,
        contention: &mut Contention,
    ) -> Vec<(T, Departure)> {
        let mut departures = Vec::new();
        let mut graph = WaitGraph::default();
        let mut waiting_bytes = 0;

        for mut waiter in std::mem::take(&mut self.waiters) {
            let bytes = waiting_bytes + waiter.register.lock_key.len();
            let has_room = self.waiters.len() < WAITERS_MAX && bytes <= LOCK_KEY_BYTES_MAX;
            let may_wait = has_room && view.now < waiter.deadline;
            let since = waiter
                .blocked
                .as_ref()
                .map_or(view.now, |(since, _)| *since);

            let rejection = match self.judge(&waiter.register, may_wait, view, &graph) {
                Verdict::Wait { row, holders } => {
                    let transaction = waiter.register.transaction;
                    graph.0.entry(transaction).or_default().extend(holders);
                    waiting_bytes = bytes;
                    waiter.blocked = Some((since, row));
                    self.waiters.push(waiter);
                    continue;
                }
                Verdict::Reject { row, result } => {
                    waiter.blocked = Some((since, row));
                    Some(result)
                }
                Verdict::Propose => None,
            };

            if let Some((_, row)) = &waiter.blocked {
                let conflict = Conflict {
                    resource: &waiter.register.resource,
                    row,
                    waited: view.now - since,
                    is_rejected: rejection.is_some(),
                };
                contention.record(&conflict, view.now);
                self.record_departure(&waiter.register, &conflict, view);
            }

            let departure = match rejection {
                Some(result) => Departure::Reject(result),
                None => Departure::Propose(waiter.register),
            };
            departures.push((waiter.client, departure));
        }
        departures
    }

    /// Decides whether a request proceeds, waits or is rejected. `graph` has the older requests, so
    /// the request that closes a cycle is the one that is rejected.
    fn judge(
        &self,
        register: &Register,
        may_wait: bool,
        view: LeaderView<'_>,
        graph: &WaitGraph,
    ) -> Verdict {
        let state = view.state;
        let transaction = register.transaction;
        // The state machine reports why the transaction accepts no branch.
        if state.status(transaction) != GlobalStatus::Begin {
            return Verdict::Propose;
        }

        let reject = |conflict: LockConflict<'_>| Verdict::Reject {
            row: conflict.row.to_owned(),
            result: state.reject_lock_conflict(conflict, &register.application_data),
        };

        let mut first_row = None;
        let mut holders = Vec::new();
        for conflict in state.lock_conflicts(&register.resource, &register.lock_key, transaction) {
            let holder = conflict.transaction;
            // The client keeps the row locked in the database, and a rollback needs that row.
            if state.status(holder) != GlobalStatus::Begin {
                return reject(conflict);
            }
            if (view.is_committing)(holder) || holders.contains(&holder) {
                continue;
            }
            if !may_wait {
                return reject(conflict);
            }
            if graph.has_path(holder, transaction) {
                return reject_deadlock(conflict);
            }
            first_row.get_or_insert_with(|| conflict.row.to_owned());
            holders.push(holder);
        }

        let claimed_row = || self.find_claimed_row(register).filter(|_| may_wait);
        match first_row.or_else(claimed_row) {
            Some(row) => Verdict::Wait { row, holders },
            None => Verdict::Propose,
        }
    }

    /// Returns a row of the request that was just granted to another transaction.
    fn find_claimed_row(&self, register: &Register) -> Option<String> {
        if self.claims.is_empty() {
            return None;
        }
        let (table, key) = parse_rows(&register.lock_key).find(|row| {
            let claim = self
                .claims
                .get(&self.hasher.hash_one((&register.resource, row)));
            claim.is_some_and(|claim| claim.transaction != register.transaction)
        })?;
        Some(format!("{table}:{key}"))
    }

    /// Charges the wait to the transaction, and reserves the rows of a request that proceeds.
    fn record_departure(&mut self, register: &Register, conflict: &Conflict, view: LeaderView<'_>) {
        let transaction = register.transaction;
        if view.state.status(transaction) != GlobalStatus::Begin {
            return;
        }

        if !conflict.waited.is_zero() {
            *self.waited.entry(transaction).or_default() += conflict.waited;
        }
        if !conflict.is_rejected {
            let batch = view.batch;
            for row in parse_rows(&register.lock_key) {
                let hash = self.hasher.hash_one((&register.resource, &row));
                self.claims.insert(hash, Claim { transaction, batch });
            }
        }
    }
}

/// Rejects a request with the code that stops the client's own retries.
fn reject_deadlock(conflict: LockConflict<'_>) -> Verdict {
    let reason = format!(
        "deadlock: a row is locked by transaction {}, which waits for this transaction",
        conflict.transaction
    );
    Verdict::Reject {
        row: conflict.row.to_owned(),
        result: CommandResult::rejected(ExceptionCode::LockKeyConflictFailFast, reason),
    }
}

#[cfg(test)]
mod tests;
