//! Function calls, and the functions of instant vectors and scalars.

use std::f64::consts::PI;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use promql_parser::parser::value::ValueType;
use promql_parser::parser::{Call, Expr};

use crate::evaluate::{Evaluator, strip_parentheses};
use crate::go_regex::compile_anchored_regex;
use crate::math::compare_nan_last;
use crate::vector::{Row, Sink, Steps, merge_rows};
use crate::{Annotation, Labels, METRIC_NAME, Matcher, Operator, QueryError};

/// Returns a function of a single value.
fn elementwise_function(name: &str) -> Option<fn(f64) -> f64> {
    Some(match name {
        "abs" => f64::abs,
        "ceil" => f64::ceil,
        "floor" => f64::floor,
        "exp" => f64::exp,
        "sqrt" => f64::sqrt,
        "ln" => f64::ln,
        "log2" => f64::log2,
        "log10" => f64::log10,
        "sgn" => |value| if value == 0.0 { value } else { value.signum() },
        "sin" => f64::sin,
        "cos" => f64::cos,
        "tan" => f64::tan,
        "asin" => f64::asin,
        "acos" => f64::acos,
        "atan" => f64::atan,
        "sinh" => f64::sinh,
        "cosh" => f64::cosh,
        "tanh" => f64::tanh,
        "asinh" => f64::asinh,
        "acosh" => f64::acosh,
        "atanh" => f64::atanh,
        "deg" => f64::to_degrees,
        "rad" => f64::to_radians,
        "year" => |time| date_part(time, |item| item.year()),
        "month" => |time| date_part(time, |item| item.month().into()),
        "day_of_month" => |time| date_part(time, |item| item.day().into()),
        "day_of_week" => {
            |time| date_part(time, |item| item.weekday().to_sunday_zero_offset().into())
        }
        "day_of_year" => |time| date_part(time, |item| item.day_of_year()),
        "days_in_month" => |time| date_part(time, |item| item.days_in_month().into()),
        "hour" => |time| date_part(time, |item| item.hour().into()),
        "minute" => |time| date_part(time, |item| item.minute().into()),
        _ => return None,
    })
}

/// Returns a part of a Unix time in UTC, or NaN if the year is beyond 9999.
fn date_part(seconds: f64, part: fn(DateTime) -> i16) -> f64 {
    let time = jiff::Timestamp::from_second(seconds as i64)
        .ok()
        .filter(|_| !seconds.is_nan());
    time.map_or(f64::NAN, |time| part(Offset::UTC.to_datetime(time)).into())
}

/// Limits a value to a range. There is no result for an empty range.
fn clamp_value(value: f64, min: f64, max: f64) -> Option<f64> {
    if max < min {
        None
    } else {
        Some(go_max(min, -go_max(-max, -value)))
    }
}

/// Returns the larger number as Go's `math.Max` does: infinity takes precedence over NaN.
fn go_max(left: f64, right: f64) -> f64 {
    if left == f64::INFINITY || right == f64::INFINITY {
        f64::INFINITY
    } else if left.is_nan() || right.is_nan() {
        f64::NAN
    } else {
        std::cmp::max_by(left, right, f64::total_cmp)
    }
}

fn step_times_in_seconds(steps: Steps) -> impl Iterator<Item = f64> {
    steps.times_ms().map(|time_ms| time_ms as f64 / 1000.0)
}

/// Returns the labels of the result of `eval_absent`: those that a selector fixes unambiguously.
fn absent_labels(expr: &Expr) -> Result<Labels, QueryError> {
    let matchers = match strip_parentheses(expr) {
        Expr::VectorSelector(selector) => Matcher::from_selector(selector)?,
        Expr::MatrixSelector(matrix) => Matcher::from_selector(&matrix.vs)?,
        _ => Vec::new(),
    };

    let mut labels = Labels::default();
    let mut fixed = Vec::new();
    for matcher in matchers.iter().filter(|item| item.name() != METRIC_NAME) {
        let value = (matcher.operator() == Operator::Equal && !fixed.contains(&matcher.name()))
            .then(|| matcher.value());
        fixed.extend(value.map(|_| matcher.name()));
        labels.set(matcher.name(), value.unwrap_or_default());
    }
    Ok(labels)
}

fn check_label_name(name: &str, role: &str, function: &str) -> Result<(), QueryError> {
    if name.is_empty() {
        let reason = format!("invalid {role} label name in {function}(): {name}");
        return Err(QueryError::Invalid(reason));
    }
    Ok(())
}

impl Evaluator<'_> {
    /// Evaluates a function that returns an instant vector.
    pub(crate) fn eval_vector_call(
        &self,
        call: &Call,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let name = call.func.name;
        let arguments: Vec<&Expr> = call
            .args
            .args
            .iter()
            .map(|item| strip_parentheses(item))
            .collect();
        let scalar = |expr| self.eval_scalar(expr, steps);

        // Applies `change` to each value of a vector. It also receives the number of the step.
        let mut map = |expr, change: &dyn Fn(usize, f64) -> Option<f64>| {
            self.eval_vector(expr, steps, &mut |row| sink(row.map(change).without_name()))
        };
        let is_range = |expr: &Expr| expr.value_type() == ValueType::Matrix;

        match (name, elementwise_function(name), &arguments[..]) {
            (_, Some(function), [vector]) => map(vector, &|_, value| Some(function(value))),
            // Without an argument, functions such as `hour()` apply to the time of each step.
            (_, Some(function), []) => sink(Row::new(
                Labels::default(),
                step_times_in_seconds(steps).map(function).map(Some),
            )),
            ("vector", _, [value]) => sink(Row::new(
                Labels::default(),
                scalar(value)?.into_iter().map(Some),
            )),
            ("round", _, [vector, nearest @ ..]) => {
                let nearest = nearest.first().map(|item| scalar(item)).transpose()?;
                map(vector, &|step, value| {
                    // Dividing by the inverse gives 0.3 instead of 0.30000000000000004.
                    let inverse = nearest.as_ref().map_or(1.0, |item| 1.0 / item[step]);
                    Some((value * inverse + 0.5).floor() / inverse)
                })
            }
            ("clamp", _, [vector, min, max]) => {
                let min = scalar(min)?;
                let max = scalar(max)?;
                map(vector, &|step, value| {
                    clamp_value(value, min[step], max[step])
                })
            }
            ("clamp_min", _, [vector, min]) => {
                let min = scalar(min)?;
                map(vector, &|step, value| {
                    clamp_value(value, min[step], f64::INFINITY)
                })
            }
            ("clamp_max", _, [vector, max]) => {
                let max = scalar(max)?;
                map(vector, &|step, value| {
                    clamp_value(value, f64::NEG_INFINITY, max[step])
                })
            }
            // Only the samples of a plain selector keep their own times.
            ("timestamp", _, [Expr::VectorSelector(selector)]) => {
                let sink = &mut |row: Row| sink(row.without_name());
                self.eval_selector(selector, steps, |item| item.time_ms as f64 / 1000.0, sink)
            }
            ("timestamp", _, [vector]) => {
                map(vector, &|step, _| Some(steps.time_ms(step) as f64 / 1000.0))
            }
            ("absent" | "absent_over_time", _, [argument]) => {
                sink(self.eval_absent(argument, steps)?)
            }
            ("sort" | "sort_desc", _, [vector]) => {
                let rows = self.sorted_rows(vector, steps, name == "sort_desc")?;
                rows.into_iter().try_for_each(sink)
            }
            ("label_replace" | "label_join", _, [vector, strings @ ..]) => {
                let rows = self.relabel(name, vector, strings, steps)?;
                rows.into_iter().try_for_each(sink)
            }
            ("histogram_quantile" | "histogram_fraction", _, [scalars @ .., buckets]) => {
                self.eval_histogram_function(scalars, buckets, steps, sink)
            }
            (_, _, [range]) if is_range(range) => {
                self.eval_over_time(name, (range, None), steps, sink)
            }
            (_, _, [range, scalar] | [scalar, range]) if is_range(range) => {
                self.eval_over_time(name, (range, Some(scalar)), steps, sink)
            }
            _ => Err(QueryError::Unsupported(format!("the function {name}"))),
        }
    }

    /// Evaluates a function that returns a scalar.
    pub(crate) fn eval_scalar_call(
        &self,
        call: &Call,
        steps: Steps,
    ) -> Result<Vec<f64>, QueryError> {
        match (call.func.name, &call.args.args[..]) {
            ("time", []) => Ok(step_times_in_seconds(steps).collect()),
            ("pi", []) => Ok(vec![PI; steps.count]),
            ("scalar", [vector]) => {
                let mut single_value: Vec<Option<f64>> = vec![None; steps.count];
                self.eval_vector(vector, steps, &mut |row| {
                    for (single_value, slot) in single_value.iter_mut().zip(row.values) {
                        if let Some(value) = slot.get() {
                            *single_value = Some(single_value.map_or(value, |_| f64::NAN));
                        }
                    }
                    Ok(())
                })?;
                Ok(single_value
                    .into_iter()
                    .map(|item| item.unwrap_or(f64::NAN))
                    .collect())
            }
            (name, _) => Err(QueryError::Unsupported(format!("the function {name}"))),
        }
    }

    fn eval_absent(&self, argument: &Expr, steps: Steps) -> Result<Row, QueryError> {
        let mut is_present = vec![false; steps.count];
        let sink = &mut |row: Row| {
            for (is_present, slot) in is_present.iter_mut().zip(row.values) {
                *is_present |= slot.is_set();
            }
            Ok(())
        };

        if argument.value_type() == ValueType::Matrix {
            self.eval_over_time("present_over_time", (argument, None), steps, sink)?;
        } else {
            self.eval_vector(argument, steps, sink)?;
        }

        let values = is_present.into_iter().map(|item| (!item).then_some(1.0));
        Ok(Row::new(absent_labels(argument)?, values))
    }

    fn sorted_rows(
        &self,
        vector: &Expr,
        steps: Steps,
        is_descending: bool,
    ) -> Result<Vec<Row>, QueryError> {
        let mut rows = self.collect_rows(vector, steps)?;
        if self.start_ms != self.end_ms {
            self.annotate(Annotation::warning(
                "sort is ineffective for range queries since results are always ordered by labels",
            ));
        }

        let value = |row: &Row| row.values[0].get().unwrap_or(f64::NAN);
        rows.sort_by(|left, right| compare_nan_last(value(left), value(right), is_descending));
        Ok(rows)
    }

    /// Evaluates `label_replace` or `label_join`.
    fn relabel(
        &self,
        name: &str,
        vector: &Expr,
        strings: &[&Expr],
        steps: Steps,
    ) -> Result<Vec<Row>, QueryError> {
        let strings: Result<Vec<&str>, _> =
            strings.iter().map(|item| self.eval_string(item)).collect();
        let strings = strings?;
        let [destination, template, sources @ ..] = &strings[..] else {
            return Err(QueryError::Invalid(format!(
                "too few arguments in call to {name:?}"
            )));
        };

        check_label_name(destination, "destination", name)?;
        // `template` is the replacement of `label_replace`, or the separator of `label_join`.
        let replacement = if let ("label_replace", [source, pattern]) = (name, sources) {
            let reason = || format!("invalid regular expression in label_replace(): {pattern}");
            Some((
                source,
                compile_anchored_regex(pattern).map_err(|_| QueryError::Invalid(reason()))?,
            ))
        } else {
            sources
                .iter()
                .try_for_each(|item| check_label_name(item, "source", name))?;
            None
        };

        let mut rows = self.collect_rows(vector, steps)?;
        for row in &mut rows {
            // Nested calls can multiply the length of a value, so reserve an upper bound first.
            let mut value = String::new();
            if let Some((source, regex)) = &replacement {
                let source = row.labels.get(source);
                let Some(captures) = regex.captures(source) else {
                    continue;
                };
                self.reserve_values(
                    (template.matches('$').count() * source.len() + template.len()) / 8,
                )?;
                captures.expand(template, &mut value);
            } else {
                let parts: Vec<&str> = sources.iter().map(|item| row.labels.get(item)).collect();
                self.reserve_values(
                    parts
                        .iter()
                        .map(|item| item.len() + template.len())
                        .sum::<usize>()
                        / 8,
                )?;
                value = parts.join(template);
            }

            row.labels.set(*destination, value);
            row.drops_name &= *destination != METRIC_NAME;
        }
        merge_rows(rows)
    }
}
