//! The functions of a range vector.

use promql_parser::parser::Expr;

use crate::evaluate::Evaluator;
use crate::math::{self, Accumulator, CompensatedSum, Reduction};
use crate::select::{RangeRow, Window};
use crate::vector::{Row, Sink, Slot, Steps};
use crate::{Annotation, Labels, METRIC_NAME, QueryError, Sample};

/// Number of samples that are processed between two checks for cancellation.
const SAMPLES_PER_CHECK: usize = 1 << 20;

/// A function of one window. It also receives the time of the step in milliseconds, and the scalar
/// argument if the function has one.
type WindowFunction = fn(Window<'_>, i64, f64) -> Option<f64>;

fn ms_to_seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

fn reduce_window(window: Window<'_>, reduction: Reduction) -> Option<f64> {
    let mut state = Accumulator::default();
    for sample in window.samples {
        reduction.add(&mut state, sample.value);
    }
    reduction.finish(&state)
}

/// Returns the change over the whole window, extrapolated from its first and last samples.
#[inline(always)]
fn extrapolated_change(window: Window<'_>, is_counter: bool) -> Option<f64> {
    let [first, .., last] = window.samples else {
        return None;
    };

    let mut change = last.value - first.value;
    if is_counter && window.may_decrease {
        let resets = window
            .samples
            .windows(2)
            .filter(|item| item[1].value < item[0].value);
        change = resets.fold(change, |change, pair| change + pair[0].value);
    }

    // Most windows of most counters have no change, and then need none of the divisions below.
    if change == 0.0 {
        return Some(change);
    }

    let sampled = ms_to_seconds(last.time_ms - first.time_ms);
    let interval = sampled / (window.samples.len() - 1) as f64;
    // A larger gap means that the series starts or ends inside the window.
    let covered = |gap: f64| {
        if gap >= interval * 1.1 {
            interval / 2.0
        } else {
            gap
        }
    };

    let mut before = covered(ms_to_seconds(first.time_ms - window.start_ms));
    if is_counter && change > 0.0 && first.value >= 0.0 {
        // A counter is never negative, so it cannot have started earlier than this.
        before = before.min(sampled * (first.value / change));
    }
    let after = covered(ms_to_seconds(window.end_ms - last.time_ms));
    Some(change * ((sampled + before + after) / sampled))
}

#[inline(always)]
fn rate_per_second(window: Window<'_>) -> Option<f64> {
    Some(extrapolated_change(window, true)? / ms_to_seconds(window.end_ms - window.start_ms))
}

fn instant_rate(window: Window<'_>) -> Option<f64> {
    let [previous, last] = window.samples.last_chunk()?;
    let base = if last.value < previous.value {
        0.0
    } else {
        previous.value
    };
    Some((last.value - base) / ms_to_seconds(last.time_ms - previous.time_ms))
}

/// Counts the pairs of consecutive values that satisfy `is_counted`.
fn count_pairs(window: Window<'_>, is_counted: fn(f64, f64) -> bool) -> Option<f64> {
    let pairs = window.samples.windows(2);
    let count = pairs
        .filter(|pair| is_counted(pair[0].value, pair[1].value))
        .count();
    (!window.samples.is_empty()).then_some(count as f64)
}

/// Fits a line to the samples. Returns its slope per second and its value at `origin_ms`.
fn linear_regression(samples: &[Sample], origin_ms: i64) -> Option<(f64, f64)> {
    let [first, _, ..] = samples else {
        return None;
    };
    // Rounding errors would give a constant series a slope.
    if first.value.is_finite() && samples.iter().all(|item| item.value == first.value) {
        return Some((0.0, first.value));
    }

    let mut sums = [CompensatedSum::default(); 4];
    for sample in samples {
        let x = ms_to_seconds(sample.time_ms - origin_ms);
        let y = sample.value;
        for (sum, term) in sums.iter_mut().zip([x, y, x * y, x * x]) {
            sum.add(term);
        }
    }

    let [x, y, xy, xx] = sums.map(CompensatedSum::total);
    let count = samples.len() as f64;
    let slope = (xy - x * y / count) / (xx - x * x / count);
    Some((slope, y / count - slope * x / count))
}

fn window_function(name: &str) -> Option<WindowFunction> {
    Some(match name {
        "rate" => |window, _, _| rate_per_second(window),
        "increase" => |window, _, _| extrapolated_change(window, true),
        "delta" => |window, _, _| extrapolated_change(window, false),
        "irate" => |window, _, _| instant_rate(window),
        "idelta" => |window, _, _| window.samples.last_chunk().map(|[a, b]| b.value - a.value),
        "resets" => |window, _, _| count_pairs(window, |a, b| b < a),
        "changes" => {
            |window, _, _| count_pairs(window, |a, b| a != b && !(a.is_nan() && b.is_nan()))
        }
        "deriv" => |window, _, _| {
            Some(linear_regression(window.samples, window.samples.first()?.time_ms)?.0)
        },
        "predict_linear" => |window, time_ms, ahead| {
            linear_regression(window.samples, time_ms).map(|(slope, value)| slope * ahead + value)
        },
        "quantile_over_time" => |window, _, quantile| {
            let mut values: Vec<f64> = window.samples.iter().map(|item| item.value).collect();
            math::interpolate_quantile(quantile, &mut values)
        },
        "first_over_time" => |window, _, _| Some(window.samples.first()?.value),
        "last_over_time" => |window, _, _| Some(window.samples.last()?.value),
        "sum_over_time" => |window, _, _| reduce_window(window, Reduction::Sum),
        "avg_over_time" => |window, _, _| reduce_window(window, Reduction::Avg),
        "min_over_time" => |window, _, _| reduce_window(window, Reduction::Min),
        "max_over_time" => |window, _, _| reduce_window(window, Reduction::Max),
        "count_over_time" => |window, _, _| reduce_window(window, Reduction::Count),
        "present_over_time" => |window, _, _| window.samples.first().map(|_| 1.0),
        "stdvar_over_time" => |window, _, _| reduce_window(window, Reduction::Stdvar),
        "stddev_over_time" => |window, _, _| reduce_window(window, Reduction::Stddev),
        _ => return None,
    })
}

/// Returns a remark if a series that is used as a counter does not look like one.
fn check_counter(labels: &Labels) -> Option<Annotation> {
    let name = labels.get(METRIC_NAME);
    let is_counter = ["_total", "_sum", "_count", "_bucket"]
        .iter()
        .any(|item| name.ends_with(item));
    (!is_counter && !name.is_empty() && labels.get("__type__") != "counter").then(|| {
        Annotation::info(&format!(
            "metric might not be a counter, name does not end in _total/_sum/_count/_bucket: {name:?}"
        ))
    })
}

impl Evaluator<'_> {
    /// Returns the result of `function` for each step and its window.
    fn apply_to_windows(
        &self,
        row: &RangeRow<'_>,
        function: impl Fn(usize, Window<'_>) -> Option<f64>,
    ) -> Result<Vec<Slot>, QueryError> {
        let windows = row.windows.for_samples(row.samples);
        let mut values = Vec::with_capacity(windows.size_hint().0);
        let mut samples_since_check = 0;

        for (step, window) in windows.enumerate() {
            samples_since_check += window.samples.len();
            if samples_since_check > SAMPLES_PER_CHECK {
                samples_since_check = 0;
                self.check_cancelled()?;
            }
            values.push(function(step, window).into());
        }
        Ok(values)
    }

    /// Evaluates a function whose arguments are a range vector and at most one scalar.
    pub(crate) fn eval_over_time(
        &self,
        name: &str,
        (range, scalar): (&Expr, Option<&Expr>),
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let unknown = || QueryError::Unsupported(format!("the function {name}"));
        let function = window_function(name).ok_or_else(unknown)?;
        let scalar = scalar
            .map(|item| self.eval_scalar(item, steps))
            .transpose()?;
        let scalar = scalar.unwrap_or_default();
        let keeps_name = matches!(name, "first_over_time" | "last_over_time");

        // The name of the last metric that was examined for remarks.
        let mut annotated_metric = None;
        self.eval_ranges(range, steps, &mut |row| {
            // `rate` is in most queries, so it gets a loop without an indirect call.
            let values = if name == "rate" {
                self.apply_to_windows(&row, |_, window| rate_per_second(window))
            } else {
                self.apply_to_windows(&row, |step, window| {
                    let argument = scalar.get(step).copied().unwrap_or_default();
                    function(window, steps.time_ms(step), argument)
                })
            }?;

            let row = Row {
                labels: row.labels.clone(),
                drops_name: row.drops_name || !keeps_name,
                values,
            };

            let metric = row.labels.get(METRIC_NAME);
            if annotated_metric.as_deref() != Some(metric) && row.has_values() {
                annotated_metric = Some(metric.to_owned());
                self.annotate(match name {
                    "rate" | "increase" => check_counter(&row.labels),
                    "quantile_over_time" => Annotation::for_quantiles(&scalar),
                    _ => None,
                });
            }
            sink(row)
        })
    }
}
