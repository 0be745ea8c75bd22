//! Quantiles and fractions of classic histograms, whose buckets are series with the label `le`.

use promql_parser::parser::Expr;

use crate::evaluate::Evaluator;
use crate::math::out_of_range_result;
use crate::vector::{Groups, Row, Sink, Slot, Steps};
use crate::{Annotation, Labels, METRIC_NAME, QueryError};

pub(crate) const UPPER_BOUND_LABEL: &str = "le";
/// Relative difference between the counts of two buckets that is treated as a rounding error.
const TOLERANCE: f64 = 1e-12;

#[derive(Clone, Copy, Debug)]
struct Bucket {
    upper_bound: f64,
    /// Number of observations in this bucket and in all lower ones.
    count: f64,
}

/// Raises counts that are lower than an earlier one. Returns whether that was more than rounding.
fn make_monotonic(buckets: &mut [Bucket]) -> bool {
    let mut previous = buckets[0].count;
    let mut was_forced = false;
    for Bucket { count, .. } in buckets {
        let is_close = (*count - previous).abs() < TOLERANCE * (count.abs() + previous.abs());
        if is_close || *count < previous {
            was_forced |= !is_close;
            *count = previous;
        }
        previous = *count;
    }
    was_forced
}

/// Interpolates linearly within the bucket that contains the quantile.
fn bucket_quantile(quantile: f64, buckets: &[Bucket]) -> f64 {
    let [finite @ .., last_bucket] = buckets else {
        return f64::NAN;
    };
    let Some(highest) = finite.last().filter(|_| last_bucket.count != 0.0) else {
        return f64::NAN;
    };

    let rank = quantile * last_bucket.count;
    let Some(index) = finite.iter().position(|bucket| bucket.count >= rank) else {
        return highest.upper_bound;
    };

    let bucket = finite[index];
    let (start, below) = match index.checked_sub(1) {
        Some(previous) => (finite[previous].upper_bound, finite[previous].count),
        None if bucket.upper_bound <= 0.0 => return bucket.upper_bound,
        None => (0.0, 0.0),
    };
    start + (bucket.upper_bound - start) * ((rank - below) / (bucket.count - below))
}

/// Estimates the number of observations up to `value`.
fn estimate_rank(value: f64, buckets: &[Bucket], total: f64) -> f64 {
    let is_signed = buckets[0].upper_bound <= 0.0;
    let mut start = if is_signed { f64::NEG_INFINITY } else { 0.0 };
    let mut below = 0.0;

    for bucket in buckets {
        if value <= start {
            return below;
        } else if value < bucket.upper_bound && start == f64::NEG_INFINITY {
            return bucket.count;
        } else if value < bucket.upper_bound {
            return below + (bucket.count - below) * (value - start) / (bucket.upper_bound - start);
        }
        (start, below) = (bucket.upper_bound, bucket.count);
    }
    total
}

fn bucket_fraction(lower: f64, upper: f64, buckets: &[Bucket]) -> f64 {
    let total = buckets.last().map_or(0.0, |last_bucket| last_bucket.count);
    if total == 0.0 || lower.is_nan() || upper.is_nan() {
        return f64::NAN;
    }
    let rank = |value| estimate_rank(value, buckets, total).min(total);
    if lower >= upper {
        0.0
    } else {
        (rank(upper) - rank(lower)) / total
    }
}

/// Returns the buckets at a step, with one for each upper bound.
fn fill_buckets_at(series: &[(f64, Vec<Slot>)], step: usize, buckets: &mut Vec<Bucket>) {
    buckets.clear();
    for (upper_bound, values) in series {
        match (values[step].get(), buckets.last_mut()) {
            (Some(count), Some(last)) if last.upper_bound == *upper_bound => last.count += count,
            (Some(count), _) => buckets.push(Bucket {
                upper_bound: *upper_bound,
                count,
            }),
            (None, _) => {}
        }
    }
}

fn with_metric_name(text: &str, labels: &Labels) -> String {
    match labels.get(METRIC_NAME) {
        "" => text.to_owned(),
        name => format!("{text} for metric name {name:?}"),
    }
}

impl Evaluator<'_> {
    /// Evaluates `histogram_quantile` if there is one scalar, and `histogram_fraction` for two.
    pub(crate) fn eval_histogram_function(
        &self,
        scalars: &[&Expr],
        vector: &Expr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let scalars: Result<Vec<_>, _> = scalars
            .iter()
            .map(|scalar| self.eval_scalar(scalar, steps))
            .collect();
        let scalars = scalars?;
        if let [quantiles] = &scalars[..] {
            self.annotate(Annotation::for_quantiles(quantiles));
        }

        // The series that differ only in `le` are the buckets of one histogram.
        let mut histograms = Groups::default();
        for Row { labels, values, .. } in self.collect_buckets(vector, steps)? {
            let text = labels.get(UPPER_BOUND_LABEL);
            let Ok(upper_bound) = text.parse::<f64>() else {
                let message =
                    format!("bucket label \"le\" is missing or has a malformed value of {text:?}");
                self.annotate(Annotation::warning(&with_metric_name(&message, &labels)));
                continue;
            };

            let key = labels.filtered(|name| name != UPPER_BOUND_LABEL);
            let (_, series) = histograms.entry(key, |key| Ok((key.clone(), Vec::new())))?;
            series.push((upper_bound, values));
        }

        let mut buckets = Vec::new();
        for (labels, mut series) in histograms.into_values() {
            series.sort_by(|left, right| left.0.total_cmp(&right.0));
            let mut was_made_monotonic = false;
            let value = |step: usize| {
                fill_buckets_at(&series, step, &mut buckets);
                // Without a bucket for +Inf, the total is unknown.
                let is_complete = buckets.last()?.upper_bound == f64::INFINITY;
                Some(match &scalars[..] {
                    [quantiles] => out_of_range_result(quantiles[step]).unwrap_or_else(|| {
                        if !is_complete {
                            return f64::NAN;
                        }
                        was_made_monotonic |= make_monotonic(&mut buckets);
                        bucket_quantile(quantiles[step], &buckets)
                    }),
                    [lower, upper] if is_complete => {
                        bucket_fraction(lower[step], upper[step], &buckets)
                    }
                    _ => f64::NAN,
                })
            };

            let row = Row::new(labels, (0..steps.count).map(value));
            if was_made_monotonic {
                let message = "input to histogram_quantile needed to be fixed for monotonicity";
                self.annotate(Annotation::info(&with_metric_name(message, &row.labels)));
            }
            sink(row.without_name())?;
        }
        Ok(())
    }
}
