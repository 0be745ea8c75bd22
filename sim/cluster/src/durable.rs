//! Checks that writes reported as durable to a group survive a restart, regardless of what other
//! groups write to the shared WAL.

use std::collections::BTreeMap;

use diwan_storage_raft::{HardState, LogId, LogState, Start, Write};

/// A node recovered less than it had reported as durable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DurabilityViolation(String);

/// Durable state of one group, and the writes submitted since.
#[derive(Debug, Default)]
pub(crate) struct DurabilityChecker {
    hard_state: HardState,
    last: LogId,
    pending: BTreeMap<u64, PendingWrite>,
}

/// Changes to the hard state and the last log ID made by one write.
#[derive(Debug)]
struct PendingWrite {
    hard_state: Option<HardState>,
    last: Option<LogId>,
}

fn last_log_id(log: &LogState) -> LogId {
    let term = log.terms.last().map(|(_, term)| *term);
    LogId {
        term: term.unwrap_or(log.compacted.term),
        index: log.last,
    }
}

impl DurabilityChecker {
    pub(crate) fn record_write(&mut self, write: &Write) {
        let appended = write.append.last().map(|entry| entry.id);
        let pending_write = PendingWrite {
            hard_state: write.hard_state.clone(),
            last: appended.or(write.reset),
        };
        self.pending.insert(write.sequence, pending_write);
    }

    /// Records that all writes up to `sequence` were reported as durable.
    pub(crate) fn mark_persisted(&mut self, sequence: u64) {
        self.mark_hard_state_persisted(sequence);
        let still_pending = self.pending.split_off(&(sequence + 1));
        let persisted_writes = std::mem::replace(&mut self.pending, still_pending);
        if let Some(last) = persisted_writes.values().rev().find_map(|write| write.last) {
            self.last = last;
        }
    }

    /// Records that the terms and votes of all writes up to `sequence` were reported as durable.
    pub(crate) fn mark_hard_state_persisted(&mut self, sequence: u64) {
        let mut persisted_writes = self.pending.range(..=sequence).rev();
        if let Some(state) = persisted_writes.find_map(|(_, write)| write.hard_state.clone()) {
            self.hard_state = state;
        }
    }

    /// Checks the recovered state against what was reported as durable, and makes it the new
    /// baseline.
    pub(crate) fn check_recovery(&mut self, start: &Start) -> Result<(), DurabilityViolation> {
        let recovered = Self {
            hard_state: start.hard_state.clone(),
            last: last_log_id(&start.log),
            pending: BTreeMap::new(),
        };

        let reported = std::mem::replace(self, recovered);
        let before = &reported.hard_state;
        let after = &self.hard_state;
        let is_preserved = after.term > before.term
            || after.term == before.term && (before.vote.is_none() || after.vote == before.vote);
        if !is_preserved {
            return Err(DurabilityViolation(format!(
                "hard state {before:?} was reported as durable, but {after:?} was recovered"
            )));
        }

        // Pending writes may or may not have survived, and may have replaced entries. The end of
        // the log is therefore only known if no write was pending.
        if reported.pending.is_empty() && reported.last != self.last {
            return Err(DurabilityViolation(format!(
                "the durable log ended at {:?}, but the recovered log ends at {:?}",
                reported.last, self.last
            )));
        }
        Ok(())
    }
}
