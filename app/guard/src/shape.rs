//! Traffic shaping: warm-up and pacing. The arithmetic matches Sentinel's bit for bit
//! (`alibaba/Sentinel:sentinel-core/.../flow/controller/`).

use crate::window::CallStatistics;

/// A cold resource starts at one third of its limit.
const COLD_FACTOR: i64 = 3;
const NS_PER_MS: i64 = 1_000_000;

/// Decision of a single limit about a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Pass,
    /// The call passes this limit after waiting this many nanoseconds.
    Wait(u64),
    /// The call passes after waiting this many nanoseconds, and skips the remaining rules.
    Borrowed(u64),
    /// The call is blocked and may be retried after this many nanoseconds.
    Refuse(u64),
}

/// Rounds like Java's `Math.round`.
pub(crate) fn round_like_java(value: f64) -> i64 {
    (value + 0.5).floor() as i64
}

/// A limiter that spaces calls at even intervals.
#[derive(Clone, Debug)]
pub(crate) struct Pacing {
    /// Time at which the latest call passed or is scheduled to pass.
    last: i64,
}

impl Default for Pacing {
    fn default() -> Self {
        Self { last: -1 }
    }
}

impl Pacing {
    /// Schedules one call. `now`, `cost` and `queue` are in units of `unit` nanoseconds.
    fn schedule_call(&mut self, now: i64, cost: i64, queue: i64, unit: i64) -> Verdict {
        let expected = self.last.saturating_add(cost);
        // A call scheduled beyond the maximum queueing time means that the clock was set back.
        if expected <= now || self.last - now > queue {
            self.last = now;
            return Verdict::Pass;
        }

        let wait = expected - now;
        if wait > queue {
            return Verdict::Refuse((wait - queue).saturating_mul(unit) as u64);
        }

        self.last = expected;
        Verdict::Wait((wait * unit) as u64)
    }

    pub(crate) fn check(&mut self, now_ns: u64, count: u64, limit: f64, queue_ms: u32) -> Verdict {
        if count == 0 {
            return Verdict::Pass;
        }
        if limit <= 0.0 {
            return Verdict::Refuse(0);
        }

        let per_second = round_like_java(limit);
        let needs_ns_precision = per_second == 0 || 1_000 % per_second != 0 || limit > 1_000.0;
        let now = now_ns as i64;
        let queue = i64::from(queue_ms);
        if needs_ns_precision {
            let cost = round_like_java(1e9 * count as f64 / limit);
            return self.schedule_call(now, cost, queue * NS_PER_MS, 1);
        }

        let cost = round_like_java(1_000.0 * count as f64 / limit);
        self.schedule_call(now / NS_PER_MS, cost, queue, NS_PER_MS)
    }
}

/// A limit that rises to its full value under sustained traffic.
#[derive(Clone, Debug)]
pub(crate) struct WarmUp {
    count: f64,
    warning: i64,
    max: i64,
    slope: f64,
    tokens: i64,
    filled_ms: i64,
}

impl WarmUp {
    pub(crate) fn new(count: f64, period_s: u32) -> Self {
        let period = f64::from(period_s);
        let warning = i64::from((period * count) as i32) / (COLD_FACTOR - 1);
        let max = warning + i64::from((2.0 * period * count / (1 + COLD_FACTOR) as f64) as i32);
        let slope = (COLD_FACTOR - 1) as f64 / count / (max - warning) as f64;
        Self {
            count,
            warning,
            max,
            slope,
            tokens: 0,
            filled_ms: 0,
        }
    }

    /// Returns the current reduced limit, or `None` once the resource is warm.
    fn warm_up_limit(&mut self, now_ms: u64, node: &CallStatistics) -> Option<f64> {
        self.refill_tokens(now_ms as i64, node.pass_of_previous_second(now_ms) as i64);
        (self.tokens >= self.warning).then(|| {
            let excess_tokens = (self.tokens - self.warning) as f64;
            (1.0 / (excess_tokens * self.slope + 1.0 / self.count)).next_up()
        })
    }

    fn refill_tokens(&mut self, now_ms: i64, passed: i64) {
        let now = now_ms - now_ms % 1_000;
        if now <= self.filled_ms {
            return;
        }
        let is_idle = passed < i64::from(self.count as i32) / COLD_FACTOR;
        if self.tokens < self.warning || (self.tokens > self.warning && is_idle) {
            let refill = (now - self.filled_ms) as f64 * self.count / 1_000.0;
            self.tokens = (self.tokens as f64 + refill) as i64;
        }
        self.tokens = (self.tokens.min(self.max) - passed).max(0);
        self.filled_ms = now;
    }

    pub(crate) fn check(&mut self, now_ms: u64, count: u64, node: &CallStatistics) -> bool {
        let limit = self.warm_up_limit(now_ms, node).unwrap_or(self.count);
        (node.passed_last_second() + count) as f64 <= limit
    }

    /// Paces a call at the warm-up rate. Always computes in milliseconds, regardless of the limit.
    pub(crate) fn pace(
        &mut self,
        pacing: &mut Pacing,
        now_ms: u64,
        count: u64,
        node: &CallStatistics,
        queue_ms: u32,
    ) -> Verdict {
        let limit = self.warm_up_limit(now_ms, node).unwrap_or(self.count);
        let cost = round_like_java(count as f64 / limit * 1_000.0);
        pacing.schedule_call(now_ms as i64, cost, i64::from(queue_ms), NS_PER_MS)
    }
}
