//! Aggregations over the series of an instant vector.

use promql_parser::parser::{AggregateExpr, Expr, LabelModifier, token};

use crate::evaluate::Evaluator;
use crate::math::{self, Accumulator, Reduction, compare_nan_last, format_value};
use crate::vector::{Groups, Row, Sink, Slot, Steps, select_labels};
use crate::{Annotation, Labels, QueryError};

fn reduction_for(aggregation: &AggregateExpr) -> Option<Reduction> {
    Some(match aggregation.op.id() {
        token::T_SUM => Reduction::Sum,
        token::T_AVG => Reduction::Avg,
        token::T_MIN => Reduction::Min,
        token::T_MAX => Reduction::Max,
        token::T_COUNT => Reduction::Count,
        token::T_GROUP => Reduction::Present,
        token::T_STDVAR => Reduction::Stdvar,
        token::T_STDDEV => Reduction::Stddev,
        _ => return None,
    })
}

fn group_labels(labels: &Labels, aggregation: &AggregateExpr) -> Labels {
    let modifier = aggregation.modifier.as_ref();
    modifier.map_or_else(Labels::default, |item| select_labels(labels, item))
}

/// Converts the parameter of `topk` or `bottomk`.
fn series_count(k: f64) -> Result<usize, QueryError> {
    let reason = if k.is_nan() {
        "Parameter value is NaN".to_owned()
    } else if k >= i64::MAX as f64 {
        format!("Scalar value {} overflows int64", format_value(k))
    } else {
        return Ok(k as usize);
    };
    Err(QueryError::Invalid(reason))
}

/// Keeps the `counts[step]` largest or smallest values of a group at each step.
fn keep_extremes(rows: &mut [Row], counts: &[usize], is_descending: bool) {
    let mut present = Vec::new();
    for (step, count) in counts.iter().enumerate() {
        present.clear();
        let values = rows.iter().map(|row| row.values[step].get()).enumerate();
        present.extend(values.filter_map(|(index, value)| Some((value?, index))));
        if *count < present.len() {
            // Among equal values, the earlier series wins.
            present.select_nth_unstable_by(*count, |left: &(f64, usize), right| {
                compare_nan_last(left.0, right.0, is_descending).then(left.1.cmp(&right.1))
            });
            for (_, index) in &present[*count..] {
                rows[*index].values[step] = Slot::EMPTY;
            }
        }
    }

    let first_value = |row: &Row| row.values[0].get().unwrap_or(f64::NAN);
    rows.sort_by(|left, right| {
        compare_nan_last(first_value(left), first_value(right), is_descending)
    });
}

impl Evaluator<'_> {
    pub(crate) fn eval_aggregation(
        &self,
        aggregation: &AggregateExpr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let parameter = aggregation.param.as_deref();
        match (reduction_for(aggregation), aggregation.op.id(), parameter) {
            (Some(reduction), ..) => self.reduce_groups(aggregation, reduction, steps, sink),
            (_, token::T_COUNT_VALUES, Some(label)) => {
                self.count_values(aggregation, label, steps, sink)
            }
            (_, token::T_QUANTILE, Some(quantile)) => {
                self.aggregate_quantile(aggregation, quantile, steps, sink)
            }
            (_, op @ (token::T_TOPK | token::T_BOTTOMK), Some(k)) => {
                let counts = self.eval_scalar(k, steps)?.into_iter().map(series_count);
                let counts: Vec<usize> = counts.collect::<Result<_, _>>()?;
                for (_, mut rows) in self.collect_groups(aggregation, steps)? {
                    keep_extremes(&mut rows, &counts, op == token::T_TOPK);
                    rows.into_iter().try_for_each(&mut *sink)?;
                }
                Ok(())
            }
            _ => Err(QueryError::Unsupported(format!(
                "the aggregation {}",
                aggregation.op
            ))),
        }
    }

    /// Aggregates without keeping the input.
    fn reduce_groups(
        &self,
        aggregation: &AggregateExpr,
        reduction: Reduction,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let mut groups = Groups::default();
        self.eval_vector(&aggregation.expr, steps, &mut |row| {
            let new_group = |labels: &Labels| {
                self.reserve_values(steps.count * size_of::<Accumulator>() / size_of::<Slot>())?;
                Ok((
                    labels.clone(),
                    false,
                    vec![Accumulator::default(); steps.count],
                ))
            };

            let (_, drops_name, states) =
                groups.entry(group_labels(&row.labels, aggregation), new_group)?;
            *drops_name |= row.drops_name;
            for (state, slot) in states.iter_mut().zip(row.values) {
                if let Some(value) = slot.get() {
                    reduction.add(state, value);
                }
            }
            Ok(())
        })?;

        for (labels, drops_name, states) in groups.into_values() {
            let row = Row::new(labels, states.iter().map(|state| reduction.finish(state)));
            sink(Row { drops_name, ..row })?;
        }
        Ok(())
    }

    /// Returns the labels and the input rows of each group.
    fn collect_groups(
        &self,
        aggregation: &AggregateExpr,
        steps: Steps,
    ) -> Result<Vec<(Labels, Vec<Row>)>, QueryError> {
        let mut groups = Groups::default();
        for row in self.collect_rows(&aggregation.expr, steps)? {
            let labels = group_labels(&row.labels, aggregation);
            let (_, rows) = groups.entry(labels, |labels| Ok((labels.clone(), Vec::new())))?;
            rows.push(row);
        }
        Ok(groups.into_values())
    }

    fn aggregate_quantile(
        &self,
        aggregation: &AggregateExpr,
        quantile: &Expr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let quantiles = self.eval_scalar(quantile, steps)?;
        self.annotate(Annotation::for_quantiles(&quantiles));

        let mut values = Vec::new();
        for (labels, rows) in self.collect_groups(aggregation, steps)? {
            let results = quantiles.iter().enumerate().map(|(step, quantile)| {
                values.clear();
                values.extend(rows.iter().filter_map(|row| row.values[step].get()));
                math::interpolate_quantile(*quantile, &mut values)
            });
            let drops_name = rows.iter().any(|row| row.drops_name);
            sink(Row {
                drops_name,
                ..Row::new(labels, results)
            })?;
        }
        Ok(())
    }

    /// Counts the series that have each value. The value becomes the label that `label` names.
    fn count_values(
        &self,
        aggregation: &AggregateExpr,
        label: &Expr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let label = self.eval_string(label)?;
        if label.is_empty() {
            return Err(QueryError::Invalid(format!("invalid label name {label:?}")));
        }

        // `without (label)` removes the new label again, so all values of a group are counted
        // together.
        let modifier = aggregation.modifier.as_ref();
        let is_omitted = matches!(modifier, Some(LabelModifier::Exclude(names)) if names.labels.iter().any(|item| item == label));
        let mut groups = Groups::default();

        self.eval_vector(&aggregation.expr, steps, &mut |row| {
            let group = group_labels(&row.labels, aggregation);
            for (step, slot) in row.values.iter().enumerate() {
                let Some(value) = slot.get() else { continue };
                let mut labels = group.clone();
                if !is_omitted {
                    labels.set(label, format_value(value));
                }

                let counts = groups.entry(labels, |labels| {
                    self.reserve_values(steps.count)?;
                    Ok(Row::new(
                        labels.clone(),
                        std::iter::repeat_n(None, steps.count),
                    ))
                })?;
                let count = &mut counts.values[step];
                *count = Some(count.get().unwrap_or(0.0) + 1.0).into();
            }
            Ok(())
        })?;

        groups.into_values().into_iter().try_for_each(sink)
    }
}
