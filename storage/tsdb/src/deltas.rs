//! Turns a delta into the next total of its series.

use diwan_wire_samples::{Delta, Sample};

/// Maximum time by which the baseline of a delta precedes it, in milliseconds. The usual range of
/// `increase` then contains both samples.
const BASELINE_DISTANCE_MS_MAX: i64 = 60_000;
/// A delta that starts within this time after the last sample continues it, in milliseconds.
const CONTIGUOUS_MS_MAX: i64 = 1_000;

/// The samples that a delta adds to its series.
pub(crate) struct Totals {
    /// The unchanged total at the start of the delta. Without it, `increase` would not see the
    /// first delta of a series or the first one after a pause.
    pub(crate) baseline: Option<Sample>,
    pub(crate) total: Sample,
}

/// Adds the value of `sample` to the total `last`.
pub(crate) fn accumulate_delta(last: Option<Sample>, sample: Sample, delta: &Delta) -> Totals {
    let after_last_ms = last.map_or(i64::MIN, |last| last.time_ms + 1);
    let last = last.filter(|last| last.value.is_finite());
    let previous_total = last.map_or(0.0, |last| last.value);

    // Several senders can report for the same time, and a series has one sample per millisecond.
    let time_ms = sample.time_ms.max(after_last_ms);
    let start_ms = delta.start_ms.unwrap_or(time_ms).min(time_ms - 1);
    let follows_pause =
        |last: Sample| delta.start_ms.is_some() && start_ms > last.time_ms + CONTIGUOUS_MS_MAX;

    // A node that is down may have the previous total at exactly the start, which must not be hidden.
    let earliest_ms = start_ms + i64::from(last.is_none() && start_ms + 1 < time_ms);
    let baseline = Sample {
        time_ms: earliest_ms
            .max(time_ms - BASELINE_DISTANCE_MS_MAX)
            .max(after_last_ms),
        value: previous_total,
    };
    let needs_baseline = last.is_none_or(follows_pause) && baseline.time_ms < time_ms;

    Totals {
        baseline: needs_baseline.then_some(baseline),
        total: Sample {
            time_ms,
            value: previous_total + sample.value,
        },
    }
}
