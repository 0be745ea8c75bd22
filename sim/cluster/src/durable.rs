//! Checks that writes reported as durable to a group survive a restart, regardless of what other
//! groups write to the shared WAL.

use std::collections::BTreeMap;

use diwan_raft::{HardState, LogId, LogState, Start, Write};

/// Durable state of one group, and the writes submitted since.
#[derive(Debug, Default)]
pub(crate) struct Durable {
    hard_state: HardState,
    last: LogId,
    asked: BTreeMap<u64, PendingWrite>,
}

/// Changes to the hard state and the last log ID made by one write.
#[derive(Debug)]
struct PendingWrite {
    hard_state: Option<HardState>,
    last: Option<LogId>,
}

fn last(log: &LogState) -> LogId {
    let term = log.terms.last().map(|(_, term)| *term);
    LogId {
        term: term.unwrap_or(log.compacted.term),
        index: log.last,
    }
}

impl Durable {
    pub(crate) fn asks(&mut self, write: &Write) {
        let appended = write.append.last().map(|entry| entry.id);
        let asked = PendingWrite {
            hard_state: write.hard_state.clone(),
            last: appended.or(write.reset),
        };
        self.asked.insert(write.sequence, asked);
    }

    /// Records that all writes up to `sequence` were reported as durable.
    pub(crate) fn persisted(&mut self, sequence: u64) {
        self.hard_state_persisted(sequence);
        let later = self.asked.split_off(&(sequence + 1));
        let done = std::mem::replace(&mut self.asked, later);
        if let Some(last) = done.values().rev().find_map(|asked| asked.last) {
            self.last = last;
        }
    }

    /// Records that the terms and votes of all writes up to `sequence` were reported as durable.
    pub(crate) fn hard_state_persisted(&mut self, sequence: u64) {
        let mut done = self.asked.range(..=sequence).rev();
        if let Some(state) = done.find_map(|(_, asked)| asked.hard_state.clone()) {
            self.hard_state = state;
        }
    }

    /// Checks the recovered state against what was reported as durable, and makes it the new
    /// baseline.
    pub(crate) fn starts(&mut self, start: &Start) -> Result<(), String> {
        let found = Self {
            hard_state: start.hard_state.clone(),
            last: last(&start.log),
            asked: BTreeMap::new(),
        };
        let told = std::mem::replace(self, found);
        let (before, now) = (&told.hard_state, &self.hard_state);
        let kept = now.term > before.term
            || now.term == before.term && (before.vote.is_none() || now.vote == before.vote);
        if !kept {
            return Err(format!(
                "hard state {before:?} was reported as durable, but {now:?} was recovered"
            ));
        }
        // Pending writes may or may not have survived, and may have replaced entries. The end of
        // the log is therefore only known if no write was pending.
        if told.asked.is_empty() && told.last != self.last {
            return Err(format!(
                "the durable log ended at {:?}, but the recovered log ends at {:?}",
                told.last, self.last
            ));
        }
        Ok(())
    }
}
