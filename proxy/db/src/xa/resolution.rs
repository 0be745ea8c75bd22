//! Rules for resolving a prepared branch, as a pure function of the proxy's transaction state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::TransactionId;

/// Retention time of a decision after its transaction has finished. With
/// `innodb_flush_log_at_trx_commit` = 0 or 2, a power failure can lose the last second, so
/// committed branches reappear as prepared.
const DECISION_RETENTION: Duration = Duration::from_secs(10);

/// Action that recovery takes for a prepared branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolution {
    Commit,
    Rollback,
    /// A session still owns the transaction and will finish it.
    Live,
    /// The log is an older copy that may lack the decision. An operator must resolve the branch.
    Unknown,
}

/// A database that takes part in a decided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participant {
    pub(crate) source: String,
    /// Whether the branch modified rows, as opposed to only locking them.
    pub(crate) has_written: bool,
}

/// In-memory state of all transactions that may not have finished on every database.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Transactions that a session owns.
    live: BTreeSet<TransactionId>,
    /// Transactions decided to commit, each with the participants that have not confirmed yet.
    decided: BTreeMap<TransactionId, Vec<Participant>>,
    /// The data sources that have confirmed each decided transaction.
    confirmed: BTreeMap<TransactionId, Vec<String>>,
    /// Transactions committed on all databases, with the time of completion.
    completed: VecDeque<(Instant, TransactionId)>,
    /// First epoch for which no decision can be missing.
    complete_since: u64,
}

impl Ledger {
    pub(crate) fn complete_since(epoch: u64) -> Self {
        Self {
            complete_since: epoch,
            ..Self::default()
        }
    }

    pub(crate) fn begin(&mut self, id: TransactionId) {
        self.live.insert(id);
    }

    /// Hands a transaction over from its session to recovery.
    pub(crate) fn hand_to_recovery(&mut self, id: TransactionId) {
        self.live.remove(&id);
    }

    /// Records a commit decision that is already durable.
    pub(crate) fn decide(&mut self, id: TransactionId, participants: Vec<Participant>) {
        self.decided.insert(id, participants);
    }

    /// Records that a database has committed its branch.
    pub(crate) fn confirm_branch(&mut self, id: TransactionId, source: &str, now: Instant) {
        let Some(participants) = self.decided.get_mut(&id) else {
            return;
        };
        let before = participants.len();
        let confirmed = participants.extract_if(.., |participant| participant.source == source);
        self.confirmed
            .entry(id)
            .or_default()
            .extend(confirmed.map(|participant| participant.source));

        // Start the retention time only once, even if a branch is confirmed repeatedly.
        if participants.is_empty() && before > 0 {
            self.completed.push_back((now, id));
        }
    }

    /// Removes the decisions whose retention time has passed and returns their IDs.
    ///
    /// `swept_at` returns the start of the last recovery on a data source's shard. Time passes only
    /// up to that moment, because a replica that is promoted later may lack the last commits.
    pub(crate) fn forget_expired(
        &mut self,
        swept_at: impl Fn(&str) -> Instant,
    ) -> Vec<TransactionId> {
        let mut forgotten = Vec::new();
        self.completed.retain(|(since, id)| {
            let mut sources = self.confirmed.get(id).into_iter().flatten();
            let is_needed = sources.any(|source| swept_at(source) < *since + DECISION_RETENTION);
            if !is_needed {
                self.decided.remove(id);
                self.confirmed.remove(id);
                forgotten.push(*id);
            }
            is_needed
        });
        forgotten
    }

    /// Returns how to resolve a branch of transaction `id`, given the log's current `epoch`.
    pub(crate) fn resolution_for(&self, id: TransactionId, epoch: u64) -> Resolution {
        // A later epoch means that this log is a stale copy. `live` takes precedence over
        // `decided`, because the session commits its own branches. A missing decision implies a
        // rollback only in epochs for which the log is complete.
        if id.epoch() > epoch {
            Resolution::Unknown
        } else if self.live.contains(&id) {
            Resolution::Live
        } else if self.decided.contains_key(&id) {
            Resolution::Commit
        } else if id.epoch() < self.complete_since {
            Resolution::Unknown
        } else {
            Resolution::Rollback
        }
    }

    /// Returns whether `source` has an unconfirmed branch of the transaction that modified rows.
    pub(crate) fn has_written(&self, id: TransactionId, source: &str) -> bool {
        let participants = self.decided.get(&id).into_iter().flatten();
        participants
            .filter(|participant| participant.source == source)
            .any(|participant| participant.has_written)
    }

    /// Returns the decided transactions that no session owns and that `source` has not confirmed.
    pub(crate) fn unfinished(&self, source: &str) -> Vec<TransactionId> {
        let is_open = |(id, participants): &(&TransactionId, &Vec<Participant>)| {
            !self.live.contains(id)
                && participants
                    .iter()
                    .any(|participant| participant.source == source)
        };
        let open = self.decided.iter().filter(is_open);
        open.map(|(id, _)| *id).collect()
    }

    /// Returns the unfinished transactions, each with the databases that have yet to commit. That
    /// list is empty if there is no decision.
    pub(crate) fn open_transactions(&self) -> Vec<(TransactionId, Vec<String>)> {
        let decided = self
            .decided
            .iter()
            .filter(|(_, open)| !open.is_empty())
            .map(|(id, open)| {
                let sources = open.iter().map(|participant| participant.source.clone());
                (*id, sources.collect())
            });
        let live = self.live.iter().filter(|id| !self.decided.contains_key(id));
        let mut transactions: Vec<_> = live.map(|id| (*id, Vec::new())).chain(decided).collect();
        transactions.sort_by_key(|(id, _)| *id);
        transactions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn participants(names: &[&str]) -> Vec<Participant> {
        let participant = |name: &&str| Participant {
            source: (*name).to_owned(),
            has_written: true,
        };
        names.iter().map(participant).collect()
    }

    #[test]
    fn a_branch_is_committed_if_and_only_if_that_was_decided() {
        let mut ledger = Ledger::default();
        let old = TransactionId::new(1, 7);
        let current = TransactionId::new(2, 7);
        let next = TransactionId::new(3, 7);
        let now = Instant::now();

        // The log is in epoch 2. An earlier transaction rolls back unless it was decided, and one
        // of a later epoch cannot be judged.
        assert_eq!(ledger.resolution_for(old, 2), Resolution::Rollback);
        assert_eq!(ledger.resolution_for(next, 2), Resolution::Unknown);
        ledger.decide(old, participants(&["a", "b"]));
        assert_eq!(ledger.resolution_for(old, 2), Resolution::Commit);

        // A transaction belongs to its session, even after the decision, until it is handed over.
        ledger.begin(current);
        assert_eq!(ledger.resolution_for(current, 2), Resolution::Live);
        ledger.decide(current, participants(&["a"]));
        assert_eq!(ledger.resolution_for(current, 2), Resolution::Live);
        assert_eq!(ledger.unfinished("a"), [old]);
        ledger.hand_to_recovery(current);
        assert_eq!(ledger.unfinished("a"), [old, current]);
        assert!(ledger.has_written(current, "a") && !ledger.has_written(current, "b"));

        // A decision is kept until all databases have committed, plus the retention time.
        ledger.confirm_branch(old, "a", now);
        ledger.confirm_branch(old, "a", now);
        assert_eq!(
            ledger.open_transactions(),
            [(old, vec!["b".into()]), (current, vec!["a".into()])]
        );
        assert!(
            ledger
                .forget_expired(|_| now + DECISION_RETENTION)
                .is_empty()
        );
        ledger.confirm_branch(old, "b", now);
        assert!(ledger.forget_expired(|_| now).is_empty());
        // While `b` cannot be recovered, its time stands still, and the decision is kept.
        let during_failover = |source: &str| {
            if source == "b" {
                now
            } else {
                now + 9 * DECISION_RETENTION
            }
        };
        assert!(ledger.forget_expired(during_failover).is_empty());
        assert_eq!(ledger.resolution_for(old, 2), Resolution::Commit);
        assert_eq!(ledger.forget_expired(|_| now + DECISION_RETENTION), [old]);
        assert_eq!(ledger.resolution_for(old, 2), Resolution::Rollback);
    }
}
