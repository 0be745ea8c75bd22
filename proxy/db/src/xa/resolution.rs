//! What becomes of a branch that is found on a database: a plain function of what the proxy knows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::TransactionId;

/// A decision outlives its transaction for so long: a database that loses its last second with the power shows branches again that it
/// had committed (`innodb_flush_log_at_trx_commit` = 0 or 2).
const REMEMBERED: Duration = Duration::from_secs(10);

/// What to do with a prepared branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolution {
    Commit,
    Rollback,
    /// A session ends it.
    Live,
    /// This log is an old copy, and cannot know: an operator ends it.
    Unknown,
}

/// A database that takes part in a decided transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participant {
    pub(crate) source: String,
    /// It has changed rows, and not only locked them.
    pub(crate) has_written: bool,
}

/// All transactions whose end is not certain to be known everywhere.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Sessions have them.
    live: BTreeSet<TransactionId>,
    /// To be committed, with those that have not said that they have.
    decided: BTreeMap<TransactionId, Vec<Participant>>,
    /// Committed everywhere.
    over: VecDeque<(Instant, TransactionId)>,
    /// Of earlier epochs decisions may be missing.
    whole_since: u64,
}

impl Ledger {
    pub(crate) fn whole_since(epoch: u64) -> Self {
        Self {
            whole_since: epoch,
            ..Self::default()
        }
    }

    pub(crate) fn begin(&mut self, id: TransactionId) {
        self.live.insert(id);
    }

    /// The session has done what it could.
    pub(crate) fn leave(&mut self, id: TransactionId) {
        self.live.remove(&id);
    }

    /// The decision is durable.
    pub(crate) fn decide(&mut self, id: TransactionId, participants: Vec<Participant>) {
        self.decided.insert(id, participants);
    }

    /// A database has committed its branch.
    pub(crate) fn finish(&mut self, id: TransactionId, source: &str, now: Instant) {
        let Some(participants) = self.decided.get_mut(&id) else {
            return;
        };
        let before = participants.len();
        participants.retain(|participant| participant.source != source);
        if participants.is_empty() && before > 0 {
            self.over.push_back((now, id));
        }
    }

    /// Decisions that nobody needs any more.
    pub(crate) fn forget(&mut self, now: Instant) -> Vec<TransactionId> {
        let mut forgotten = Vec::new();
        while let Some((since, id)) = self.over.front().copied()
            && now.saturating_duration_since(since) >= REMEMBERED
        {
            self.over.pop_front();
            self.decided.remove(&id);
            forgotten.push(id);
        }
        forgotten
    }

    /// What becomes of a branch in this epoch.
    pub(crate) fn fate(&self, id: TransactionId, epoch: u64) -> Resolution {
        if id.epoch() > epoch {
            Resolution::Unknown
        } else if self.live.contains(&id) {
            Resolution::Live
        } else if self.decided.contains_key(&id) {
            Resolution::Commit
        } else if id.epoch() < self.whole_since {
            Resolution::Unknown
        } else {
            Resolution::Rollback
        }
    }

    /// Whether a database's branch had changed rows, as far as is known.
    pub(crate) fn has_written(&self, id: TransactionId, source: &str) -> bool {
        let participants = self.decided.get(&id).into_iter().flatten();
        participants
            .filter(|participant| participant.source == source)
            .any(|participant| participant.has_written)
    }

    /// Decided transactions that nobody handles and that a database has not committed, as far as is known.
    pub(crate) fn unfinished(&self, source: &str) -> Vec<TransactionId> {
        let is_open = |(id, participants): &(&TransactionId, &Vec<Participant>)| {
            !self.live.contains(id) && participants.iter().any(|it| it.source == source)
        };
        let open = self.decided.iter().filter(is_open);
        open.map(|(id, _)| *id).collect()
    }

    /// Transactions that are not over, with the databases that have still to commit them: none if there is no decision.
    pub(crate) fn open(&self) -> Vec<(TransactionId, Vec<String>)> {
        let decided = self.decided.iter().filter(|(_, open)| !open.is_empty());
        let decided = decided.map(|(id, open)| {
            let sources = open.iter().map(|participant| participant.source.clone());
            (*id, sources.collect())
        });
        let live = self.live.iter().filter(|id| !self.decided.contains_key(id));
        let mut all: Vec<_> = live.map(|id| (*id, Vec::new())).chain(decided).collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn participants(names: &[&str]) -> Vec<Participant> {
        let of = |name: &&str| Participant {
            source: (*name).to_owned(),
            has_written: true,
        };
        names.iter().map(of).collect()
    }

    #[test]
    fn a_branch_is_committed_if_and_only_if_that_was_decided() {
        let mut ledger = Ledger::default();
        let (old, own, next) = (
            TransactionId::new(1, 7),
            TransactionId::new(2, 7),
            TransactionId::new(3, 7),
        );
        let now = Instant::now();
        assert_eq!(ledger.fate(old, 2), Resolution::Rollback);
        assert_eq!(ledger.fate(next, 2), Resolution::Unknown);
        ledger.decide(old, participants(&["a", "b"]));
        assert_eq!(ledger.fate(old, 2), Resolution::Commit);

        ledger.begin(own);
        assert_eq!(ledger.fate(own, 2), Resolution::Live);
        ledger.decide(own, participants(&["a"]));
        assert_eq!(ledger.fate(own, 2), Resolution::Live);
        assert_eq!(ledger.unfinished("a"), [old]);
        ledger.leave(own);
        assert_eq!(ledger.unfinished("a"), [old, own]);
        assert!(ledger.has_written(own, "a") && !ledger.has_written(own, "b"));

        // What one database has committed is remembered until all have, and some time longer.
        ledger.finish(old, "a", now);
        ledger.finish(old, "a", now);
        assert_eq!(
            ledger.open(),
            [(old, vec!["b".into()]), (own, vec!["a".into()])]
        );
        assert!(ledger.forget(now + REMEMBERED).is_empty());
        ledger.finish(old, "b", now);
        assert!(ledger.forget(now).is_empty());
        assert_eq!(ledger.fate(old, 2), Resolution::Commit);
        assert_eq!(ledger.forget(now + REMEMBERED), [old]);
        assert_eq!(ledger.fate(old, 2), Resolution::Rollback);
    }
}
