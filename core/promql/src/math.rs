//! Arithmetic that is shared by aggregations and by functions over time.

use std::cmp::Ordering;

/// Formats a value as Prometheus does.
pub fn format_value(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => value.to_string(),
    }
}

/// A sum that keeps its rounding error (Neumaier's algorithm).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CompensatedSum {
    sum: f64,
    error: f64,
}

impl CompensatedSum {
    pub(crate) fn add(&mut self, value: f64) {
        let sum = self.sum + value;
        self.error = if sum.is_infinite() {
            0.0
        } else if self.sum.abs() >= value.abs() {
            self.error + ((self.sum - sum) + value)
        } else {
            self.error + ((value - sum) + self.sum)
        };
        self.sum = sum;
    }

    fn scale(&mut self, factor: f64) {
        (self.sum, self.error) = (self.sum * factor, self.error * factor);
    }

    pub(crate) fn total(self) -> f64 {
        self.sum + self.error
    }
}

/// A function of many values that needs only one of them at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reduction {
    Sum,
    Avg,
    Min,
    Max,
    Count,
    /// The value 1.
    Present,
    Stdvar,
    Stddev,
}

/// The state of a [`Reduction`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Accumulator {
    count: f64,
    main: CompensatedSum,
    /// The sum of squared differences from the mean, for a variance.
    squares: CompensatedSum,
    /// Whether `main` holds the mean of an average, because its sum would overflow.
    holds_mean: bool,
}

impl Reduction {
    // Inlining lets a loop over the steps decide the kind of reduction once.
    #[inline(always)]
    pub(crate) fn add(self, state: &mut Accumulator, value: f64) {
        state.count += 1.0;
        let count = state.count;
        let main = &mut state.main;

        match self {
            Self::Sum => main.add(value),
            Self::Avg => {
                if !state.holds_mean && count > 1.0 && (main.sum + value).is_infinite() {
                    state.holds_mean = true;
                    main.scale(1.0 / (count - 1.0));
                }
                if state.holds_mean {
                    main.scale((count - 1.0) / count);
                    main.add(value / count);
                } else {
                    main.add(value);
                }
            }
            // `min` and `max` ignore NaN unless there is no other value.
            Self::Min | Self::Max if count == 1.0 => main.sum = value,
            Self::Min => main.sum = main.sum.min(value),
            Self::Max => main.sum = main.sum.max(value),
            Self::Count | Self::Present => {}
            Self::Stdvar | Self::Stddev => {
                let difference = value - main.total();
                main.add(difference / count);
                state.squares.add(difference * (value - main.total()));
            }
        }
    }

    /// Returns the result, or `None` if there were no values.
    pub(crate) fn finish(self, state: &Accumulator) -> Option<f64> {
        let Accumulator { count, main, .. } = *state;
        (count > 0.0).then(|| match self {
            Self::Avg if !state.holds_mean => main.sum / count + main.error / count,
            Self::Sum | Self::Avg | Self::Min | Self::Max => main.total(),
            Self::Count => count,
            Self::Present => 1.0,
            Self::Stdvar => state.squares.total() / count,
            Self::Stddev => (state.squares.total() / count).sqrt(),
        })
    }
}

/// Compares values in ascending or descending order. NaN is last in both.
pub(crate) fn compare_nan_last(left: f64, right: f64, is_descending: bool) -> Ordering {
    match left.partial_cmp(&right) {
        Some(order) if is_descending => order.reverse(),
        Some(order) => order,
        None => left.is_nan().cmp(&right.is_nan()),
    }
}

/// Returns the result for a quantile that is not between 0 and 1.
pub(crate) fn out_of_range_result(quantile: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&quantile)).then(|| f64::INFINITY * quantile.signum())
}

/// Interpolates a quantile of `values`, among which NaN is the smallest.
pub(crate) fn interpolate_quantile(quantile: f64, values: &mut [f64]) -> Option<f64> {
    let last = values.len().checked_sub(1)?;
    Some(out_of_range_result(quantile).unwrap_or_else(|| {
        values.sort_unstable_by(|left, right| compare_nan_last(*right, *left, true));
        let rank = quantile * last as f64;
        let lower = rank as usize;
        let weight = rank.fract();
        values[lower] * (1.0 - weight) + values[last.min(lower + 1)] * weight
    }))
}
