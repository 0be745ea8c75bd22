//! What a leader makes of commands before they go into the log.

use bytes::Bytes;

use crate::ProposalError;
use crate::clock::{LeaderClock, LogTime};
use crate::envelope::{Envelope, Kind};

/// A wall clock that is further off, in microseconds, is worth a line in the log.
const AHEAD_REPORTED: u64 = 1_000_000;

/// Puts commands into envelopes, as long as its replica leads.
#[derive(Debug)]
pub struct EnvelopeWriter {
    plain: bool,
    /// Of the leadership that the state machine was told of.
    leadership: Option<(u64, LeaderClock)>,
    ahead: i64,
    /// Nothing was written in this leadership yet.
    is_first: bool,
}

/// Now, by the clocks of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// Microseconds of a clock that never goes back.
    pub monotonic: u64,
    /// Microseconds since 1970.
    pub wall: u64,
}

impl EnvelopeWriter {
    /// One of a log whose entries are envelopes, or are commands as they are if it is `plain`.
    pub fn new(plain: bool) -> Self {
        Self {
            plain,
            leadership: None,
            ahead: 0,
            is_first: true,
        }
    }

    /// A leadership begins: everything earlier is applied, and `applied` is the state's time.
    pub fn begin(&mut self, epoch: u64, applied: LogTime, monotonic: u64) {
        self.leadership = Some((epoch, LeaderClock::begin(applied, monotonic)));
        self.is_first = true;
    }

    /// The leadership ended; returns which one, if there was one.
    pub fn end(&mut self) -> Option<u64> {
        self.leadership.take().map(|(epoch, _)| epoch)
    }

    /// The leadership that the state machine was told of.
    pub fn epoch(&self) -> Option<u64> {
        self.leadership.as_ref().map(|(epoch, _)| *epoch)
    }

    /// Microseconds by which the wall clock was ahead of the log's time when that was last reported.
    pub fn ahead(&self) -> i64 {
        self.ahead
    }

    /// The same as of `now`, if this replica leads.
    pub fn ahead_at(&self, now: Clocks) -> i64 {
        match &self.leadership {
            Some((_, clock)) => clock.clone().stamp(now.monotonic, now.wall).ahead,
            None => self.ahead,
        }
    }

    /// Encodes a command as a log entry. Also returns by how many microseconds the wall clock is
    /// ahead, if that has not been reported yet. The entry carries the wall time if `is_dated`,
    /// see [`crate::provider::Applier::is_dated`].
    /// # Errors
    /// The log is plain and this is no command, or the replica does not lead: one that was elected and has not applied
    /// everything earlier does not know the time yet.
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
        // The log's time stands still while nobody leads: that it is late at first is how it should be. A wall clock that is behind, or that
        // jumps while this replica leads, is not.
        let is_first = std::mem::take(&mut self.is_first);
        let news = if is_first {
            stamp.ahead < -(AHEAD_REPORTED as i64)
        } else {
            stamp.ahead.abs_diff(self.ahead) > AHEAD_REPORTED
        };
        if is_first || news {
            self.ahead = stamp.ahead;
        }
        let entry = Envelope::write_dated(
            stamp.time,
            is_dated.then_some(now.wall / 1_000),
            kind,
            &data,
        );
        Ok((entry, news.then_some(stamp.ahead)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// What is reported of a wall clock that shows these seconds when the log's time is at 1,000.
    fn reported(wall: &[u64]) -> Vec<Option<i64>> {
        let mut scribe = EnvelopeWriter::new(false);
        scribe.begin(1, LogTime(1_000 * SECOND), 0);
        let write = |wall: &u64| {
            let now = Clocks {
                monotonic: 0,
                wall: wall * SECOND,
            };
            let written = scribe.write(Kind::Command, Bytes::new(), now, false);
            written.unwrap().1.map(|ahead| ahead / SECOND as i64)
        };
        wall.iter().map(write).collect()
    }

    #[test]
    fn a_clock_that_jumps_is_reported_and_a_night_without_a_leader_is_not() {
        assert_eq!(reported(&[1_000, 1_000]), [None, None]);
        assert_eq!(reported(&[30_000, 30_000]), [None, None]);
        assert_eq!(
            reported(&[30_000, 40_000, 40_000]),
            [None, Some(39_000), None]
        );
        assert_eq!(reported(&[900, 900]), [Some(-100), None]);
    }
}
