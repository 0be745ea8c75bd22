//! Counters that also report how much they have grown in a recent period.

use std::collections::VecDeque;
use std::time::Duration;

/// Interval between the finest samples.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Interval in milliseconds and number of the samples at each resolution. The resolutions cover a
/// minute, an hour and a day.
const RESOLUTIONS: [(u64, usize); 3] = [(10_000, 7), (300_000, 13), (3_600_000, 25)];

/// The value of a counter at one time.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    time_ms: u64,
    sum: u64,
    additions: u64,
}

/// A counter with samples of its earlier values. Times are on a monotonic clock.
#[derive(Debug)]
pub(super) struct CounterSeries {
    /// The current value. Its time is not used.
    current: Sample,
    samples: [VecDeque<Sample>; 3],
}

/// The growth of a counter in a recent period.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(in crate::api) struct Growth {
    pub(in crate::api) sum: u64,
    pub(in crate::api) per_second: f64,
    /// Average amount of one addition.
    pub(in crate::api) average: f64,
}

impl CounterSeries {
    /// Returns a counter that had the value `sum` at `time_ms`.
    pub(super) fn new(time_ms: u64, sum: u64) -> Self {
        let current = Sample {
            time_ms,
            sum,
            additions: sum,
        };
        let samples = std::array::from_fn(|_| VecDeque::from([current]));
        Self { current, samples }
    }

    pub(super) fn sum(&self) -> u64 {
        self.current.sum
    }

    pub(super) fn add(&mut self, amount: u64, additions: u64) {
        self.current.sum += amount;
        self.current.additions += additions;
    }

    /// Sets the value of a counter that is kept elsewhere and grows by one at a time.
    pub(super) fn set(&mut self, sum: u64) {
        (self.current.sum, self.current.additions) = (sum, sum);
    }

    pub(super) fn take_sample(&mut self, time_ms: u64) {
        for (samples, (interval_ms, count)) in self.samples.iter_mut().zip(RESOLUTIONS) {
            let last_ms = samples.back().map_or(0, |last| last.time_ms);
            if time_ms.saturating_sub(last_ms) >= interval_ms {
                if samples.len() == count {
                    samples.pop_front();
                }
                samples.push_back(Sample {
                    time_ms,
                    ..self.current
                });
            }
        }
    }

    /// Returns whether the counter has not changed for as long as samples are kept.
    pub(super) fn is_idle(&self) -> bool {
        let hourly = &self.samples[2];
        let (_, count) = RESOLUTIONS[2];
        hourly.len() == count && hourly[0].sum == self.current.sum
    }

    /// Returns the growth since the sample whose age is closest to `period`.
    pub(super) fn growth(&self, now_ms: u64, period: Duration) -> Growth {
        let from_ms = now_ms.saturating_sub(period.as_millis() as u64);
        let samples = self.samples.iter().flatten();
        let start = samples
            .min_by_key(|sample| sample.time_ms.abs_diff(from_ms))
            .unwrap_or(&self.current);

        let sum = self.current.sum.saturating_sub(start.sum);
        let additions = self.current.additions.saturating_sub(start.additions);
        let elapsed_ms = now_ms.saturating_sub(start.time_ms).max(1_000);
        Growth {
            sum,
            per_second: sum as f64 * 1_000.0 / elapsed_ms as f64,
            average: sum as f64 / additions.max(1) as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_reports_each_period_and_becomes_idle_after_a_day() {
        let mut series = CounterSeries::new(0, 0);
        let mut now_ms = 0;
        let mut advance = |series: &mut CounterSeries, seconds: u64, per_second: u64| {
            for _ in 0..seconds / 10 {
                now_ms += 10_000;
                series.add(10 * per_second, 2);
                series.take_sample(now_ms);
            }
            [60, 3_600, 86_400].map(|seconds| series.growth(now_ms, Duration::from_secs(seconds)))
        };

        let periods = advance(&mut series, 2 * 86_400, 3);
        assert_eq!(periods.map(|growth| growth.sum), [180, 10_800, 259_200]);
        assert_eq!(
            periods.map(|growth| (growth.per_second, growth.average)),
            [(3.0, 15.0); 3]
        );

        let periods = advance(&mut series, 3_600, 0);
        assert_eq!(periods.map(|growth| growth.sum), [0, 0, 248_400]);
        assert!(!series.is_idle());

        advance(&mut series, 86_400, 0);
        assert!(series.is_idle());
    }
}
