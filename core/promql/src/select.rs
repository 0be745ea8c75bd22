//! Selectors and subqueries, with their offsets and `@` modifiers.

use std::time::{Duration, UNIX_EPOCH};

use promql_parser::parser::{AtModifier, Expr, Offset, SubqueryExpr, VectorSelector};

use crate::evaluate::{Evaluator, strip_parentheses, type_mismatch};
use crate::labels::is_metadata;
use crate::query::TIME_MS_MAX;
use crate::vector::{Row, Sink, Steps};
use crate::{Labels, Matcher, QueryError, Sample, Series};

fn clamped_millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).map_or(TIME_MS_MAX, |ms| ms.min(TIME_MS_MAX))
}

/// The samples of one series from which a step's value is computed.
#[derive(Clone, Copy)]
pub(crate) struct Window<'a> {
    pub(crate) samples: &'a [Sample],
    /// The start of the window, which is excluded, in milliseconds.
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    /// Whether a value is below the one before it anywhere in the series. If not, no window has to
    /// be searched for counter resets.
    pub(crate) may_decrease: bool,
}

/// The windows of a range vector at all steps.
#[derive(Clone, Copy)]
pub(crate) struct Windows {
    /// The end of each window. With `@`, the interval is zero.
    ends: Steps,
    length_ms: i64,
}

impl Windows {
    /// Returns the window of each step. `samples` are those of one series.
    pub(crate) fn for_samples(self, samples: &[Sample]) -> impl Iterator<Item = Window<'_>> {
        let may_decrease = samples.windows(2).any(|pair| pair[1].value < pair[0].value);
        let mut first = 0;
        let mut after = 0;
        self.ends.times_ms().map(move |end_ms| {
            let start_ms = end_ms - self.length_ms;
            while samples
                .get(after)
                .is_some_and(|item| item.time_ms <= end_ms)
            {
                after += 1;
            }
            while first < after && samples[first].time_ms <= start_ms {
                first += 1;
            }
            Window {
                samples: &samples[first..after],
                start_ms,
                end_ms,
                may_decrease,
            }
        })
    }

    fn first_ms(self) -> i64 {
        self.ends.first_ms - self.length_ms + 1
    }
}

/// One series of a range vector, with its samples for all steps.
pub(crate) struct RangeRow<'a> {
    pub(crate) labels: &'a Labels,
    pub(crate) drops_name: bool,
    pub(crate) samples: &'a [Sample],
    pub(crate) windows: Windows,
}

type RangeSink<'a> = dyn FnMut(RangeRow<'_>) -> Result<(), QueryError> + 'a;

impl Evaluator<'_> {
    fn windows_for(
        &self,
        steps: Steps,
        (offset, at): (&Option<Offset>, &Option<AtModifier>),
        length_ms: i64,
    ) -> Windows {
        let fixed_ms = at.as_ref().map(|at| match at {
            AtModifier::Start => self.start_ms,
            AtModifier::End => self.end_ms,
            AtModifier::At(time) => match time.duration_since(UNIX_EPOCH) {
                Ok(after) => clamped_millis(after),
                Err(before) => -clamped_millis(before.duration()),
            },
        });

        let offset_ms = match offset {
            Some(Offset::Pos(duration)) => clamped_millis(*duration),
            Some(Offset::Neg(duration)) => -clamped_millis(*duration),
            None => 0,
        };

        let ends = Steps {
            first_ms: fixed_ms.unwrap_or(steps.first_ms) - offset_ms,
            interval_ms: fixed_ms.map_or(steps.interval_ms, |_| 0),
            count: steps.count,
        };
        Windows { ends, length_ms }
    }

    fn read_series(
        &self,
        selector: &VectorSelector,
        windows: Windows,
        visit: &mut crate::Visitor<'_>,
    ) -> Result<(), QueryError> {
        let first_ms = windows.first_ms();
        let last_ms = windows.ends.last_ms();
        let mut counted = |labels: &Labels, samples: &[Sample]| {
            self.count_samples(samples.len())?;
            visit(labels, samples)
        };
        self.storage.select(
            &Matcher::from_selector(selector)?,
            first_ms,
            last_ms,
            &mut counted,
        )
    }

    /// Passes on `field` of the newest sample of each series at each step.
    pub(crate) fn eval_selector(
        &self,
        selector: &VectorSelector,
        steps: Steps,
        field: fn(&Sample) -> f64,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let windows = self.windows_for(
            steps,
            (&selector.offset, &selector.at),
            self.options.lookback_ms,
        );

        self.read_series(selector, windows, &mut |labels, samples| {
            let newest = windows
                .for_samples(samples)
                .map(|window| window.samples.last());
            let values = newest.map(|sample| sample.filter(|item| !item.is_stale()).map(field));
            sink(Row::new(labels.clone(), values))
        })
    }

    /// Passes the series of a range selector or a subquery to `sink`.
    pub(crate) fn eval_ranges(
        &self,
        expr: &Expr,
        steps: Steps,
        sink: &mut RangeSink<'_>,
    ) -> Result<(), QueryError> {
        let matrix = match strip_parentheses(expr) {
            Expr::MatrixSelector(matrix) => matrix,
            Expr::Subquery(subquery) => return self.eval_subquery(subquery, steps, sink),
            other => return Err(type_mismatch("a range vector", other)),
        };

        let selector = &matrix.vs;
        let windows = self.windows_for(
            steps,
            (&selector.offset, &selector.at),
            clamped_millis(matrix.range),
        );

        let mut current = Vec::new();
        self.read_series(selector, windows, &mut |labels, samples| {
            let samples = if samples.iter().any(Sample::is_stale) {
                current.clear();
                current.extend(samples.iter().filter(|sample| !sample.is_stale()));
                &current[..]
            } else {
                samples
            };
            sink(RangeRow {
                labels,
                drops_name: false,
                samples,
                windows,
            })
        })
    }

    /// Evaluates a subquery once for all windows, at the multiples of its step.
    fn eval_subquery(
        &self,
        subquery: &SubqueryExpr,
        steps: Steps,
        sink: &mut RangeSink<'_>,
    ) -> Result<(), QueryError> {
        let windows = self.windows_for(
            steps,
            (&subquery.offset, &subquery.at),
            clamped_millis(subquery.range),
        );

        let interval_ms = subquery
            .step
            .map_or(self.options.subquery_step_ms, clamped_millis)
            .max(1);
        // The steps are numbered from the Unix epoch, so that they do not move with the query's
        // time.
        let first = (windows.first_ms() - 1).div_euclid(interval_ms) + 1;
        let last = windows.ends.last_ms().div_euclid(interval_ms);
        let Ok(count @ 1..) = usize::try_from(last - first + 1) else {
            return Ok(());
        };

        // One row and its samples exist at a time.
        self.reserve_values(count.saturating_mul(3))?;
        let inner = Steps {
            first_ms: first * interval_ms,
            interval_ms,
            count,
        };

        let mut samples = Vec::new();
        self.eval_vector(&subquery.expr, inner, &mut |row| {
            samples.clear();
            let values = inner.times_ms().zip(&row.values);
            samples.extend(
                values.filter_map(|(time_ms, slot)| {
                    slot.get().map(|value| Sample { time_ms, value })
                }),
            );
            sink(RangeRow {
                labels: &row.labels,
                drops_name: row.drops_name,
                samples: &samples,
                windows,
            })
        })
    }

    /// Returns a range vector as the result of an instant query.
    pub(crate) fn range_vector(
        &self,
        expr: &Expr,
        steps: Steps,
    ) -> Result<Vec<Series>, QueryError> {
        let mut series = Vec::new();
        self.eval_ranges(expr, steps, &mut |row| {
            self.reserve_values(2 * row.samples.len() + row.labels.text_bytes() / 8)?;
            if !row.samples.is_empty() {
                series.push(Series {
                    labels: row
                        .labels
                        .filtered(|name| !row.drops_name || !is_metadata(name)),
                    samples: row.samples.to_vec(),
                });
            }
            Ok(())
        })?;
        Ok(series)
    }
}
