//! Decides which wall time a node trusts. It reads no clock: callers pass in both of the node's
//! clocks and the readings of the other nodes.
//!
//! Every clock is kept as its *base*: wall time minus this node's monotonic time. A base stays
//! constant until its clock is set, so a jump shows at the next reading, before any entry carries it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::envelope_writer::Clocks;

/// Time for which another node's clock reading stays valid. A node that has just failed can
/// therefore still break a tie.
const SAMPLE_LIFETIME_US: u64 = 600_000_000;
/// A leader waits this long for the first readings of a majority before it continues without them.
const FIRST_CHECK_TIMEOUT_US: u64 = 1_000_000;

/// Bounds within which a wall clock is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockLimits {
    /// Two clocks agree if they differ by at most this much.
    pub skew_max: Duration,
    /// Without a majority, a larger jump against the monotonic clock is held back.
    pub jump_max: Duration,
    /// A jump that is held back is accepted after this long.
    pub hold: Duration,
}

impl Default for ClockLimits {
    fn default() -> Self {
        Self {
            skew_max: Duration::from_secs(5),
            jump_max: Duration::from_secs(6 * 3_600),
            hold: Duration::from_secs(3_600),
        }
    }
}

/// Whether a node trusts its own wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockState {
    /// The node has just started and has not compared its clock with a majority yet.
    Unchecked,
    /// The node uses its own clock.
    Trusted,
    /// A majority agrees on another time. The node uses that time.
    Outvoted,
    /// The clock jumped and no majority can confirm it. The node continues from the earlier time.
    Held {
        /// Time until the jump is accepted.
        remaining: Duration,
    },
}

/// The time that a node trusts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// Microseconds since 1970.
    pub wall_us: u64,
    /// Microseconds by which the node's own clock is ahead of `wall_us`.
    pub error_us: i64,
    /// The source of `wall_us`.
    pub state: ClockState,
}

/// Another node's last response.
#[derive(Clone, Copy, Debug)]
struct PeerClockSample {
    /// `None` for a release that does not report its clock.
    base: Option<i64>,
    sampled_at: u64,
}

/// Compares a node's wall clock with its monotonic clock and with the clocks of the other voters.
#[derive(Clone, Debug, Default)]
pub struct ClockGuard {
    limits: ClockLimits,
    /// `None` until the members are known.
    peers: Option<BTreeMap<String, Option<PeerClockSample>>>,
    /// `None` until the first check.
    trusted_base: Option<i64>,
    /// The trusted base before the last held jump was accepted. A return to it is not held back.
    base_before_jump: Option<i64>,
    held_since: Option<u64>,
    waiting_since: Option<u64>,
}

fn clock_base(now: Clocks) -> i64 {
    now.wall.wrapping_sub(now.monotonic).cast_signed()
}

fn is_within(a: i64, b: i64, limit: Duration) -> bool {
    u128::from(a.abs_diff(b)) <= limit.as_micros()
}

impl ClockGuard {
    /// Creates the guard of a node that has just started.
    pub fn new(limits: ClockLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    /// Sets the names of the other voters.
    pub fn set_peers(&mut self, names: impl IntoIterator<Item = String>) {
        let mut previous_peers = self.peers.take().unwrap_or_default();
        let with_sample = |name| {
            let sample = previous_peers.remove(&name).flatten();
            (name, sample)
        };
        self.peers = Some(names.into_iter().map(with_sample).collect());
    }

    /// Records that `peer`'s wall clock showed `wall_us` at this node's monotonic time
    /// `sampled_at`. `None` means that the peer responded but does not report its clock.
    pub fn record(&mut self, peer: &str, wall_us: Option<u64>, sampled_at: u64) {
        if let Some(sample) = self.peers.as_mut().and_then(|peers| peers.get_mut(peer)) {
            let base = wall_us.map(|wall| {
                clock_base(Clocks {
                    monotonic: sampled_at,
                    wall,
                })
            });
            *sample = Some(PeerClockSample { base, sampled_at });
        }
    }

    /// Returns each other voter with the microseconds by which its clock is ahead of the trusted time.
    pub fn peer_errors_us(&self, now: Clocks) -> Vec<(String, Option<i64>)> {
        let trusted = self.trusted_base.unwrap_or(clock_base(now));
        let error = |(name, sample): (&String, &Option<PeerClockSample>)| {
            let base = sample_if_recent(*sample, now).and_then(|sample| sample.base);
            (name.clone(), base.map(|base| base.saturating_sub(trusted)))
        };
        self.peers.iter().flatten().map(error).collect()
    }

    /// Returns the trusted time.
    pub fn read(&mut self, now: Clocks) -> ClockReading {
        let own_base = clock_base(now);
        let state = self.update_trusted_base(now);
        let trusted = self.trusted_base.unwrap_or(own_base);
        ClockReading {
            wall_us: now.monotonic.saturating_add_signed(trusted),
            error_us: own_base.saturating_sub(trusted),
            state,
        }
    }

    /// Returns the time for a log entry, or `None` while the first check is still pending.
    pub fn stamp(&mut self, now: Clocks) -> Option<u64> {
        self.waiting_since.get_or_insert(now.monotonic);
        let reading = self.read(now);
        (reading.state != ClockState::Unchecked).then_some(reading.wall_us)
    }

    /// Accepts a jump that is held back. Returns whether there was one.
    pub fn confirm(&mut self, now: Clocks) -> bool {
        let is_held = matches!(self.update_trusted_base(now), ClockState::Held { .. });
        if is_held {
            self.accept_jump(clock_base(now));
        }
        is_held
    }

    /// Continues the hold of an earlier process, whose last reading was `held`, unless the clock has
    /// been corrected since.
    pub fn resume_hold(&mut self, held: ClockReading, now: Clocks) {
        let without_jump = now
            .wall
            .saturating_add_signed(held.error_us.saturating_neg());
        if without_jump.abs_diff(held.wall_us) < now.wall.abs_diff(held.wall_us) {
            self.trusted_base = Some(clock_base(now).saturating_sub(held.error_us));
        }
    }

    fn update_trusted_base(&mut self, now: Clocks) -> ClockState {
        let own_base = clock_base(now);
        if let Some(agreed_base) = self.majority_base(now) {
            self.trusted_base = Some(agreed_base);
            self.held_since = None;
            return if agreed_base == own_base {
                ClockState::Trusted
            } else {
                ClockState::Outvoted
            };
        }

        let Some(trusted) = self.trusted_base.or_else(|| self.initial_base(now)) else {
            return ClockState::Unchecked;
        };

        let is_near = |base: i64| is_within(own_base, base, self.limits.jump_max);
        if is_near(trusted) || self.base_before_jump.is_some_and(is_near) {
            self.base_before_jump
                .take_if(|_| !is_within(own_base, trusted, self.limits.jump_max));
            self.trusted_base = Some(own_base);
            self.held_since = None;
            return ClockState::Trusted;
        }

        self.trusted_base = Some(trusted);
        let started_at = *self.held_since.get_or_insert(now.monotonic);
        let elapsed = Duration::from_micros(now.monotonic.saturating_sub(started_at));
        if elapsed < self.limits.hold {
            let remaining = self.limits.hold - elapsed;
            return ClockState::Held { remaining };
        }

        self.accept_jump(own_base);
        ClockState::Trusted
    }

    fn accept_jump(&mut self, own_base: i64) {
        self.base_before_jump = self.trusted_base.replace(own_base);
        self.held_since = None;
    }

    fn recent_samples(&self, now: Clocks) -> impl Iterator<Item = PeerClockSample> + Clone {
        let peers = self.peers.iter().flatten();
        peers.filter_map(move |(_, sample)| sample_if_recent(*sample, now))
    }

    /// Returns the bases of all known clocks, this node's first.
    fn clock_bases(&self, now: Clocks) -> impl Iterator<Item = i64> + Clone {
        let peer_bases = self.recent_samples(now).filter_map(|sample| sample.base);
        std::iter::once(clock_base(now)).chain(peer_bases)
    }

    /// Returns a clock that a majority agrees with, preferably this node's. One node is no majority.
    fn majority_base(&self, now: Clocks) -> Option<i64> {
        let nodes = self.peers.as_ref()?.len() + 1;
        self.clock_bases(now).find(|base| {
            let agrees = |other: &i64| is_within(*base, *other, self.limits.skew_max);
            self.clock_bases(now).filter(agrees).count() > (nodes / 2).max(1)
        })
    }

    /// Returns the base to start from when no majority agrees. The earliest clock is the safe choice,
    /// because only a clock that is ahead deletes data and starts work early.
    fn initial_base(&self, now: Clocks) -> Option<i64> {
        let has_majority = self
            .peers
            .as_ref()
            .is_some_and(|peers| 2 * (self.recent_samples(now).count() + 1) > peers.len() + 1);
        let has_timed_out = self
            .waiting_since
            .is_some_and(|started_at| now.monotonic >= started_at + FIRST_CHECK_TIMEOUT_US);
        self.clock_bases(now)
            .min()
            .filter(|_| has_majority || has_timed_out)
    }
}

fn sample_if_recent(sample: Option<PeerClockSample>, now: Clocks) -> Option<PeerClockSample> {
    sample.filter(|sample| now.monotonic < sample.sampled_at + SAMPLE_LIFETIME_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const HOUR: i64 = 3_600 * SECOND as i64;
    const YEAR: i64 = 366 * 24 * HOUR;
    const NOON: u64 = 1_800_000_000 * SECOND;

    /// The clocks `seconds` after the start, with a wall clock that is wrong by `error`.
    fn clocks_at(seconds: u64, error: i64) -> Clocks {
        Clocks {
            monotonic: seconds * SECOND,
            wall: (NOON + seconds * SECOND).saturating_add_signed(error),
        }
    }

    /// A guard whose peers have clocks with these errors. `None` is a peer that has not responded.
    fn guard_with_peers(peers: &[Option<i64>]) -> ClockGuard {
        let mut guard = ClockGuard::new(ClockLimits::default());
        guard.set_peers((0..peers.len()).map(|number| number.to_string()));
        for (number, error) in peers.iter().enumerate() {
            if let Some(error) = error {
                guard.record(&number.to_string(), Some(clocks_at(0, *error).wall), 0);
            }
        }
        guard
    }

    /// Returns the error of the trusted time, and the state.
    fn read_error_and_state(guard: &mut ClockGuard, seconds: u64, error: i64) -> (i64, ClockState) {
        let reading = guard.read(clocks_at(seconds, error));
        let error = reading.wall_us as i64 - clocks_at(seconds, 0).wall as i64;
        (error, reading.state)
    }

    fn held_state(seconds: u64) -> ClockState {
        let remaining = Duration::from_secs(seconds);
        ClockState::Held { remaining }
    }

    #[test]
    fn majority_of_clocks_determines_the_trusted_time() {
        use ClockState::{Outvoted, Trusted};
        let two_seconds = 2 * SECOND as i64;
        for (own_error, peers, expected) in [
            (two_seconds, &[Some(0), Some(0)][..], (two_seconds, Trusted)),
            (YEAR, &[Some(0), Some(0)], (0, Outvoted)),
            (-HOUR, &[Some(0), Some(0)], (0, Outvoted)),
            (0, &[Some(YEAR), Some(0)], (0, Trusted)),
            (0, &[Some(0), None], (0, Trusted)),
            (
                YEAR,
                &[Some(YEAR), Some(0), Some(0), Some(0)],
                (0, Outvoted),
            ),
            (YEAR, &[Some(0)], (0, held_state(3_600))),
            (YEAR, &[Some(0), None], (0, held_state(3_600))),
            (0, &[Some(YEAR)], (0, Trusted)),
            (HOUR, &[Some(0)], (HOUR, Trusted)),
        ] {
            assert_eq!(
                read_error_and_state(&mut guard_with_peers(peers), 1, own_error),
                expected,
                "{own_error} {peers:?}"
            );
        }
    }

    #[test]
    fn a_single_node_holds_a_large_jump_for_an_hour() {
        for jump in [YEAR, -YEAR] {
            // Each step reads the clock at a time in seconds, with an error in the wall clock. A
            // jump of five hours is followed immediately.
            let mut guard = guard_with_peers(&[]);
            assert_eq!(
                read_error_and_state(&mut guard, 0, 0),
                (0, ClockState::Trusted)
            );
            assert_eq!(
                read_error_and_state(&mut guard, 1, 5 * HOUR),
                (5 * HOUR, ClockState::Trusted)
            );
            assert_eq!(
                read_error_and_state(&mut guard, 2, 0),
                (0, ClockState::Trusted)
            );

            // A jump of a year is ignored. It is forgotten if the clock returns.
            assert_eq!(
                read_error_and_state(&mut guard, 10, jump),
                (0, held_state(3_600))
            );
            assert_eq!(
                read_error_and_state(&mut guard, 20, 0),
                (0, ClockState::Trusted)
            );

            // If it lasts for an hour, it is accepted.
            assert_eq!(
                read_error_and_state(&mut guard, 30, jump),
                (0, held_state(3_600))
            );
            assert_eq!(
                read_error_and_state(&mut guard, 3_629, jump),
                (0, held_state(1))
            );
            assert_eq!(
                read_error_and_state(&mut guard, 3_630, jump),
                (jump, ClockState::Trusted)
            );

            // The return to the earlier time is a correction, but the next jump is held again.
            assert_eq!(
                read_error_and_state(&mut guard, 4_000, 0),
                (0, ClockState::Trusted)
            );
            assert_eq!(
                read_error_and_state(&mut guard, 4_001, jump),
                (0, held_state(3_600))
            );

            // Confirming a held jump accepts it immediately.
            assert!(guard.confirm(clocks_at(4_002, jump)));
            assert_eq!(
                read_error_and_state(&mut guard, 4_003, jump),
                (jump, ClockState::Trusted)
            );
            assert!(!guard.confirm(clocks_at(4_004, jump)));
        }
    }

    #[test]
    fn a_hold_survives_a_restart_unless_the_clock_was_corrected() {
        let mut first = guard_with_peers(&[]);
        read_error_and_state(&mut first, 0, 0);
        let reading = first.read(clocks_at(1, YEAR));
        for (error, state) in [(YEAR, held_state(3_600)), (0, ClockState::Trusted)] {
            let mut second = guard_with_peers(&[]);
            second.resume_hold(reading, clocks_at(90_000, error));
            assert_eq!(read_error_and_state(&mut second, 90_000, error), (0, state));
        }
    }

    #[test]
    fn a_new_leader_waits_briefly_for_the_other_clocks() {
        let mut without_responses = guard_with_peers(&[None, None]);
        assert_eq!(without_responses.stamp(clocks_at(5, 0)), None);
        assert_eq!(
            without_responses.stamp(clocks_at(6, 0)),
            Some(clocks_at(6, 0).wall)
        );
        let mut with_older_release = guard_with_peers(&[None, None]);
        with_older_release.record("0", None, 0);
        assert!(with_older_release.stamp(clocks_at(5, 0)).is_some());
    }
}
