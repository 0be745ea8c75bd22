//! Leader permits. They determine which node may grant tokens, and when an earlier leader's tokens
//! stop mattering.

/// Time for which a leader may grant tokens after it asked a majority for confirmation, in
/// milliseconds.
const PERMIT_DURATION_MS: u64 = 150;
/// Time after a token request within which the granted tokens must be used, in milliseconds.
pub const TOKEN_LIFETIME_MS: u64 = 50;
/// Allowance for clock drift, in milliseconds. It covers clock rates that differ by 1 %.
const DRIFT_ALLOWANCE_MS: u64 = 5;

/// A node's record of the leaders that it has confirmed. It remembers when it last confirmed an
/// earlier epoch.
#[derive(Clone, Debug)]
pub struct LeaderWitness {
    newest: (u64, u64),
    /// Time at which the node last confirmed a different epoch, or may have done so before a
    /// restart.
    other_epoch_ms: u64,
}

impl LeaderWitness {
    /// Creates the record for a node that starts now. Before the start, the node may have confirmed
    /// any leader.
    pub fn new(now_ms: u64) -> Self {
        Self {
            newest: (0, now_ms),
            other_epoch_ms: now_ms,
        }
    }

    /// Confirms `epoch` if the node follows that leader and has confirmed no newer one. Returns the
    /// time in milliseconds since the node last confirmed a different epoch.
    pub fn confirm(&mut self, epoch: u64, followed: Option<u64>, now_ms: u64) -> Option<u64> {
        if followed != Some(epoch) || epoch < self.newest.0 {
            return None;
        }
        if epoch > self.newest.0 {
            self.other_epoch_ms = self.newest.1;
        }
        self.newest = (epoch, now_ms);
        Some(now_ms.saturating_sub(self.other_epoch_ms))
    }
}

/// A leader's time-limited permission to grant tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderPermit {
    epoch: u64,
    until_ms: u64,
    /// Latest time at which a token granted by an earlier leader may have been used.
    foreign_ms: Option<u64>,
}

impl LeaderPermit {
    /// Renews the permit after a majority confirmed `epoch` in a round that started at
    /// `started_ms`. No node of that majority confirmed another leader after `other_epoch_ms`.
    pub fn renew(&mut self, epoch: u64, started_ms: u64, other_epoch_ms: u64) {
        if epoch != self.epoch {
            *self = Self {
                epoch,
                until_ms: 0,
                foreign_ms: Some(
                    other_epoch_ms + PERMIT_DURATION_MS + TOKEN_LIFETIME_MS + DRIFT_ALLOWANCE_MS,
                ),
            };
        }
        self.until_ms = self.until_ms.max(started_ms + PERMIT_DURATION_MS);
    }

    /// Returns the latest time at which an earlier leader's token may have been used, or `None` if
    /// the permit is not valid now.
    pub fn predecessor_tokens_until(&self, epoch: u64, now_ms: u64) -> Option<u64> {
        let is_valid = epoch == self.epoch && now_ms < self.until_ms;
        self.foreign_ms.filter(|_| is_valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witness_reports_time_since_it_confirmed_another_epoch() {
        let mut witness = LeaderWitness::new(1_000);
        assert_eq!(witness.confirm(3, Some(3), 1_400), Some(400));
        assert_eq!(witness.confirm(3, Some(3), 1_500), Some(500));
        assert_eq!(witness.confirm(4, Some(3), 1_600), None);
        assert_eq!(witness.confirm(4, Some(4), 1_700), Some(200));
        assert_eq!(witness.confirm(3, Some(3), 1_800), None);
    }

    #[test]
    fn permit_expires_and_is_valid_only_for_its_epoch() {
        let mut permit = LeaderPermit::default();
        assert_eq!(permit.predecessor_tokens_until(0, 0), None);
        permit.renew(7, 1_000, 600);
        assert_eq!(permit.predecessor_tokens_until(7, 1_100), Some(805));
        assert_eq!(permit.predecessor_tokens_until(7, 1_150), None);
        permit.renew(7, 1_200, 600);
        assert_eq!(permit.predecessor_tokens_until(7, 1_300), Some(805));
        assert_eq!(permit.predecessor_tokens_until(8, 1_300), None);
    }
}
