//! Wraps commands in envelopes on the leader before they are appended to the log.

use bytes::Bytes;

use crate::ProposalError;
use crate::clock::{LeaderClock, LogTime};
use crate::envelope::{Envelope, Kind};

/// Difference between wall clock and log time, in microseconds, above which a warning is logged.
const SKEW_WARNING_US: u64 = 1_000_000;

/// Wraps commands in envelopes while this replica is the leader.
#[derive(Debug)]
pub struct EnvelopeWriter {
    plain: bool,
    /// Epoch and clock of the leadership that was reported to the state machine.
    leadership: Option<(u64, LeaderClock)>,
    ahead: i64,
    /// Whether no entry has been written in this epoch yet.
    is_first: bool,
}

/// Current readings of a host's monotonic clock and wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// Monotonic time in microseconds.
    pub monotonic: u64,
    /// Wall time in microseconds since the Unix epoch.
    pub wall: u64,
}

impl EnvelopeWriter {
    /// Creates a writer. If `plain` is set, commands are passed through without envelopes.
    pub fn new(plain: bool) -> Self {
        Self {
            plain,
            leadership: None,
            ahead: 0,
            is_first: true,
        }
    }

    /// Starts a leader epoch. All earlier entries must have been applied, and `applied` is the log
    /// time of the state.
    pub fn begin(&mut self, epoch: u64, applied: LogTime, monotonic: u64) {
        self.leadership = Some((epoch, LeaderClock::begin(applied, monotonic)));
        self.is_first = true;
    }

    /// Ends the current leader epoch, if any, and returns it.
    pub fn end(&mut self) -> Option<u64> {
        self.leadership.take().map(|(epoch, _)| epoch)
    }

    /// Returns the current leader epoch, or `None` if this replica is not the leader.
    pub fn epoch(&self) -> Option<u64> {
        self.leadership.as_ref().map(|(epoch, _)| *epoch)
    }

    /// Returns the last recorded lead of the wall clock over the log time, in microseconds.
    pub fn ahead(&self) -> i64 {
        self.ahead
    }

    /// Returns the lead of the wall clock over the log time at `now`, in microseconds. On a
    /// follower, returns the last recorded value.
    pub fn ahead_at(&self, now: Clocks) -> i64 {
        match &self.leadership {
            Some((_, clock)) => clock.clone().stamp(now.monotonic, now.wall).ahead,
            None => self.ahead,
        }
    }

    /// Encodes a command as a log entry. Also returns by how many microseconds the wall clock is
    /// ahead, if that should be reported. The entry carries the wall time if `is_dated` is set; see
    /// [`crate::provider::Applier::is_dated`].
    ///
    /// # Errors
    ///
    /// Fails if the log is plain and `kind` is not a command, or if this replica is not the leader.
    /// A newly elected leader also fails until it has applied all earlier entries, because it does
    /// not know the log time yet.
    pub fn write(
        &mut self,
        kind: Kind,
        data: Bytes,
        now: Clocks,
        is_dated: bool,
    ) -> Result<(Bytes, Option<i64>), ProposalError> {
        if self.plain {
            return match kind {
                Kind::Command => Ok((data, None)),
                _ => Err(ProposalError::Plain),
            };
        }

        let Some((_, clock)) = &mut self.leadership else {
            return Err(ProposalError::NotLeader { leader: None });
        };
        let stamp = clock.stamp(now.monotonic, now.wall);

        // Log time stops while there is no leader, so it is expected to lag at the start of an
        // epoch. Report only a wall clock that is behind, or one that jumps during the epoch.
        let is_first = std::mem::take(&mut self.is_first);
        let should_report = if is_first {
            stamp.ahead < -(SKEW_WARNING_US as i64)
        } else {
            stamp.ahead.abs_diff(self.ahead) > SKEW_WARNING_US
        };
        if is_first || should_report {
            self.ahead = stamp.ahead;
        }

        let entry = Envelope::write_dated(
            stamp.time,
            is_dated.then_some(now.wall / 1_000),
            kind,
            &data,
        );
        Ok((entry, should_report.then_some(stamp.ahead)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// Returns the reports for a series of wall clock readings, in seconds, while the log time is
    /// 1,000 s.
    fn reported_skews(wall: &[u64]) -> Vec<Option<i64>> {
        let mut writer = EnvelopeWriter::new(false);
        writer.begin(1, LogTime(1_000 * SECOND), 0);
        let write = |wall: &u64| {
            let now = Clocks {
                monotonic: 0,
                wall: wall * SECOND,
            };
            let written = writer.write(Kind::Command, Bytes::new(), now, false);
            written.unwrap().1.map(|ahead| ahead / SECOND as i64)
        };
        wall.iter().map(write).collect()
    }

    #[test]
    fn clock_jump_is_reported_but_time_without_a_leader_is_not() {
        assert_eq!(reported_skews(&[1_000, 1_000]), [None, None]);
        assert_eq!(reported_skews(&[30_000, 30_000]), [None, None]);
        assert_eq!(
            reported_skews(&[30_000, 40_000, 40_000]),
            [None, Some(39_000), None]
        );
        assert_eq!(reported_skews(&[900, 900]), [Some(-100), None]);
    }
}
