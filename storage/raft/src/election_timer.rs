//! The election timer, and its backoff after failed elections.
//!
//! An election needs a sync on the candidate and then one on the voters. The first leader of a log
//! needs the same again for the cluster ID. On slow disks this takes longer than the election
//! timeout, so with a fixed timeout every election would be interrupted by the next one.

use std::time::Duration;

use crate::raft::{Raft, Role};

/// Additional election timeouts, by the number of consecutive failed terms. A single failure is
/// usually a split vote, which is retried at the normal speed.
const BACKOFF_TIMEOUTS: [u32; 5] = [0, 0, 2, 4, 8];

/// Maximum time for which a candidate waits for votes, in election timeouts. The transport must
/// not expire a vote request earlier.
pub const VOTE_TIMEOUTS_MAX: u32 = 2 + BACKOFF_TIMEOUTS[BACKOFF_TIMEOUTS.len() - 1];

impl Raft {
    pub(crate) fn reset_election_deadline(&mut self) {
        let timeout = self.random.jittered(self.config.election_timeout);
        self.election_deadline = self.now + timeout + self.election_backoff();
    }

    /// Returns the time that is added to the election timeout until the current term has a commit.
    pub(crate) fn election_backoff(&self) -> Duration {
        let timeouts = BACKOFF_TIMEOUTS[self.failed_terms.min(BACKOFF_TIMEOUTS.len() - 1)];

        // A pre-vote needs no sync, and backing off would delay the recovery from a partition.
        if timeouts == 0 || self.role == Role::PreCandidate || self.has_commit_in_term() {
            return Duration::ZERO;
        }
        self.config.election_timeout * timeouts
    }

    /// Counts the current term as failed or successful, before this member enters a later one.
    pub(crate) fn record_end_of_term(&mut self) {
        self.failed_terms = if self.has_commit_in_term() {
            0
        } else {
            self.failed_terms.saturating_add(1)
        };
    }

    fn has_commit_in_term(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.hard_state.term)
    }
}
