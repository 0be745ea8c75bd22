//! Circuit breakers, following `alibaba/Sentinel:sentinel-core/.../degrade/circuitbreaker/`.

use crate::rule::{DegradeRule, TripCondition};
use crate::window::JITTER_MS;

/// State of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BreakerState {
    /// All calls pass.
    Closed,
    /// All calls are blocked.
    Open,
    /// A probe call is in flight. Its result closes or reopens the breaker.
    HalfOpen,
}

/// A circuit breaker. The fields that every call writes precede the rule, so concurrent threads
/// contend for only one cache line.
#[derive(Clone, Debug)]
#[repr(C, align(64))]
pub(crate) struct Breaker {
    pub(crate) state: BreakerState,
    retry_ms: u64,
    /// Start of the single statistics bucket, which is aligned to the clock.
    start_ms: u64,
    total_calls: u64,
    bad_calls: u64,
    /// Number of calls that this breaker would have blocked, if it is in shadow mode.
    pub(crate) shadowed: u64,
    pub(crate) rule: DegradeRule,
}

impl Breaker {
    pub(crate) fn new(rule: DegradeRule) -> Self {
        Self {
            rule,
            state: BreakerState::Closed,
            retry_ms: 0,
            start_ms: 0,
            total_calls: 0,
            bad_calls: 0,
            shadowed: 0,
        }
    }

    /// Checks whether a call may pass. The error is the remaining open time, in milliseconds.
    #[inline]
    pub(crate) fn check(&mut self, now_ms: u64) -> Result<(), u64> {
        match self.state {
            BreakerState::Closed => Ok(()),
            BreakerState::HalfOpen => Err(0),
            BreakerState::Open => {
                let remaining_ms = self.retry_ms.saturating_sub(now_ms);
                // The remaining time exceeds the full open duration only if the clock was set back.
                if remaining_ms > 0 && remaining_ms <= self.open_ms() {
                    return Err(remaining_ms);
                }

                self.state = BreakerState::HalfOpen;
                Ok(())
            }
        }
    }

    /// Reopens the breaker after another rule blocked its probe call, because the probe produced no
    /// result.
    pub(crate) fn reopen_after_blocked_probe(&mut self) {
        if self.state == BreakerState::HalfOpen {
            self.state = BreakerState::Open;
        }
    }

    #[inline]
    pub(crate) fn record_completion(&mut self, now_ms: u64, rt_ms: u64, error: bool) {
        let interval = u64::from(self.rule.interval_ms);
        // Most calls finish in the same bucket as the previous call, so this check avoids a
        // division.
        if now_ms >= self.start_ms + interval || now_ms + JITTER_MS < self.start_ms {
            self.start_ms = now_ms - now_ms % interval;
            (self.total_calls, self.bad_calls) = (0, 0);
        }

        let is_bad = match self.rule.trip {
            TripCondition::SlowRatio { longest_ms, .. } => rt_ms > longest_ms,
            TripCondition::ErrorRatio(_) | TripCondition::Errors(_) => error,
        };
        self.total_calls += 1;
        self.bad_calls += u64::from(is_bad);

        match self.state {
            BreakerState::Open => {}
            BreakerState::HalfOpen if is_bad => self.open(now_ms),
            BreakerState::HalfOpen => {
                self.state = BreakerState::Closed;
                (self.total_calls, self.bad_calls) = (0, 0);
            }
            BreakerState::Closed if self.bad_calls > 0 && self.exceeds_threshold() => {
                self.open(now_ms)
            }
            BreakerState::Closed => {}
        }
    }

    fn open(&mut self, now_ms: u64) {
        self.state = BreakerState::Open;
        self.retry_ms = now_ms + self.open_ms();
    }

    fn open_ms(&self) -> u64 {
        u64::from(self.rule.open_s) * 1_000
    }

    fn exceeds_threshold(&self) -> bool {
        if self.total_calls < u64::from(self.rule.calls_min) {
            return false;
        }
        let ratio = self.bad_calls as f64 / self.total_calls as f64;
        match self.rule.trip {
            // A ratio cannot exceed 1, so a threshold of 1 trips when all calls are slow.
            TripCondition::SlowRatio { ratio: max, .. } => {
                ratio > max || (ratio == max && max == 1.0)
            }
            TripCondition::ErrorRatio(max) => ratio > max,
            TripCondition::Errors(max) => self.bad_calls as f64 > max,
        }
    }

    /// Returns the breaker in `existing` that has an equal rule, which preserves its counters, or
    /// else `self`.
    pub(crate) fn or_existing(self, existing: &[Self]) -> Self {
        let matching = existing.iter().find(|breaker| breaker.rule == self.rule);
        matching.cloned().unwrap_or(self)
    }
}
