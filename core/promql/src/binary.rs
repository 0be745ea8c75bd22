//! Arithmetic, comparison and set operators, and the matching of series between two vectors.

use promql_parser::parser::value::ValueType;
use promql_parser::parser::{BinaryExpr, LabelModifier, VectorMatchCardinality, token};

use crate::evaluate::Evaluator;
use crate::labels::is_metadata;
use crate::vector::{Groups, Row, Sink, Steps, merge_rows, select_labels};
use crate::{Labels, METRIC_NAME, QueryError};

#[derive(Clone, Copy)]
enum BinaryOperator {
    Arithmetic(fn(f64, f64) -> f64),
    /// A comparison that removes the values for which it is false.
    Filter(fn(&f64, &f64) -> bool),
    /// A comparison with `bool`, whose result is 0 or 1.
    Bool(fn(&f64, &f64) -> bool),
}

impl BinaryOperator {
    fn from_expr(binary: &BinaryExpr) -> Result<Self, QueryError> {
        let comparison = if binary.return_bool() {
            Self::Bool
        } else {
            Self::Filter
        };

        Ok(match binary.op.id() {
            token::T_ADD => Self::Arithmetic(|left, right| left + right),
            token::T_SUB => Self::Arithmetic(|left, right| left - right),
            token::T_MUL => Self::Arithmetic(|left, right| left * right),
            token::T_DIV => Self::Arithmetic(|left, right| left / right),
            token::T_MOD => Self::Arithmetic(|left, right| left % right),
            token::T_POW => Self::Arithmetic(f64::powf),
            token::T_ATAN2 => Self::Arithmetic(f64::atan2),
            token::T_EQLC => comparison(f64::eq),
            token::T_NEQ => comparison(f64::ne),
            token::T_LSS => comparison(f64::lt),
            token::T_LTE => comparison(f64::le),
            token::T_GTR => comparison(f64::gt),
            token::T_GTE => comparison(f64::ge),
            _ => {
                return Err(QueryError::Unsupported(format!(
                    "the operator {}",
                    binary.op
                )));
            }
        })
    }

    /// Applies the operator. A filter returns `kept` if its comparison is true.
    fn apply(self, left: f64, right: f64, kept: f64) -> Option<f64> {
        match self {
            Self::Arithmetic(operation) => Some(operation(left, right)),
            Self::Filter(comparison) => comparison(&left, &right).then_some(kept),
            Self::Bool(comparison) => Some(u8::from(comparison(&left, &right)).into()),
        }
    }
}

fn matching_modifier(binary: &BinaryExpr) -> Option<&LabelModifier> {
    binary.modifier.as_ref()?.matching.as_ref()
}

/// Returns the labels by which a series is matched with those of the other operand.
fn match_signature(labels: &Labels, binary: &BinaryExpr) -> Labels {
    match matching_modifier(binary) {
        Some(modifier) => select_labels(labels, modifier),
        None => labels.filtered(|name| name != METRIC_NAME),
    }
}

/// Returns the labels of the result for a pair of matching series. `included` is `None` for
/// one-to-one matching.
fn result_labels(
    binary: &BinaryExpr,
    many_side: &Labels,
    one_side: &Labels,
    included: Option<&[String]>,
) -> Labels {
    let is_arithmetic = !binary.op.is_comparison_operator();
    let mut labels = many_side.filtered(|name| {
        let is_listed =
            |modifier: &LabelModifier| modifier.labels().labels.iter().any(|item| item == name);
        let modifier = matching_modifier(binary).filter(|_| included.is_none());
        !(is_arithmetic && is_metadata(name))
            && modifier.is_none_or(|item| item.is_include() == is_listed(item))
    });

    for name in included.unwrap_or_default() {
        labels.set(&**name, one_side.get(name));
    }
    labels
}

fn is_set_at(rows: &[Row], step: usize) -> bool {
    rows.iter().any(|row| row.values[step].is_set())
}

impl Evaluator<'_> {
    pub(crate) fn eval_scalar_binary(
        &self,
        binary: &BinaryExpr,
        steps: Steps,
    ) -> Result<Vec<f64>, QueryError> {
        let operator = BinaryOperator::from_expr(binary)?;
        let left = self.eval_scalar(&binary.lhs, steps)?;
        let right = self.eval_scalar(&binary.rhs, steps)?;
        let apply = |(left, right)| operator.apply(left, right, left).unwrap_or(f64::NAN);
        Ok(left.into_iter().zip(right).map(apply).collect())
    }

    /// Evaluates an operator with at least one vector operand.
    pub(crate) fn eval_vector_binary(
        &self,
        binary: &BinaryExpr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let (vector, scalar, is_scalar_left) =
            match (binary.lhs.value_type(), binary.rhs.value_type()) {
                (ValueType::Scalar, _) => (&binary.rhs, &binary.lhs, true),
                (_, ValueType::Scalar) => (&binary.lhs, &binary.rhs, false),
                _ if binary.op.is_set_operator() => {
                    return self.eval_set_operation(binary, steps, sink);
                }
                _ => {
                    return self
                        .match_vectors(binary, steps)?
                        .into_iter()
                        .try_for_each(sink);
                }
            };

        let operator = BinaryOperator::from_expr(binary)?;
        let scalar = self.eval_scalar(scalar, steps)?;
        self.eval_vector(vector, steps, &mut |mut row| {
            row.drops_name |= !matches!(operator, BinaryOperator::Filter(_));
            sink(row.map(|step, value| {
                if is_scalar_left {
                    operator.apply(scalar[step], value, value)
                } else {
                    operator.apply(value, scalar[step], value)
                }
            }))
        })
    }

    /// Records the steps at which `row` has a value under `key`. Returns whether another row with
    /// that key had one at any of them.
    fn mark_steps(
        &self,
        marks: &mut Groups<Labels, Vec<bool>>,
        key: Labels,
        row: &Row,
    ) -> Result<bool, QueryError> {
        let count = row.values.len();
        let marked = marks.entry(key, |_| {
            self.reserve_values(count / 8).map(|()| vec![false; count])
        })?;

        let mut overlaps = false;
        for (is_marked, slot) in marked.iter_mut().zip(&row.values) {
            overlaps |= *is_marked && slot.is_set();
            *is_marked |= slot.is_set();
        }
        Ok(overlaps)
    }

    fn eval_set_operation(
        &self,
        binary: &BinaryExpr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let is_or = binary.op.id() == token::T_LOR;
        let (deciding, filtered) = if is_or {
            (&binary.lhs, &binary.rhs)
        } else {
            (&binary.rhs, &binary.lhs)
        };

        let mut present = Groups::default();
        let mut union = Vec::new();
        let mut keep = |row| {
            union.push(row);
            self.reserve_values(steps.count)
        };

        self.eval_vector(deciding, steps, &mut |row| {
            self.mark_steps(&mut present, match_signature(&row.labels, binary), &row)?;
            if is_or { keep(row) } else { Ok(()) }
        })?;

        let wants_match = binary.op.id() == token::T_LAND;
        self.eval_vector(filtered, steps, &mut |row| {
            let marks = present.get(&match_signature(&row.labels, binary));
            let is_kept = |step: usize| marks.is_some_and(|marks| marks[step]) == wants_match;
            let row = row.map(|step, value| is_kept(step).then_some(value));
            if is_or { keep(row) } else { sink(row) }
        })?;

        merge_rows(union)?.into_iter().try_for_each(sink)
    }

    /// Groups the side on which each signature must be unique, at the steps at which the other side
    /// has values.
    fn group_unique_side(
        &self,
        binary: &BinaryExpr,
        rows: Vec<Row>,
        other: &[Row],
        side: &'static str,
    ) -> Result<Groups<Labels, Vec<Row>>, QueryError> {
        let mut groups: Groups<Labels, Vec<Row>> = Groups::default();
        for row in rows {
            groups
                .entry(match_signature(&row.labels, binary), |_| Ok(Vec::new()))?
                .push(row);
        }

        for rows in groups.values().iter().filter(|rows| rows.len() > 1) {
            self.check_cancelled()?;
            for step in 0..rows[0].values.len() {
                let mut present = rows.iter().filter(|row| row.values[step].is_set());
                if let (Some(first), Some(second)) = (present.next(), present.next())
                    && is_set_at(other, step)
                {
                    let mut series = [first.labels.clone(), second.labels.clone()];
                    series.sort();
                    let group = match_signature(&first.labels, binary);
                    return Err(QueryError::ManyToMany {
                        group,
                        side,
                        series,
                    });
                }
            }
        }

        Ok(groups)
    }

    /// Applies an arithmetic or comparison operator to the series of two vectors that match.
    fn match_vectors(&self, binary: &BinaryExpr, steps: Steps) -> Result<Vec<Row>, QueryError> {
        let operator = BinaryOperator::from_expr(binary)?;
        let left = self.collect_rows(&binary.lhs, steps)?;
        let right = self.collect_rows(&binary.rhs, steps)?;

        // Each series of the "many" side is paired with one of the other side. `group_right` swaps
        // them.
        let cardinality = binary.modifier.as_ref().map(|modifier| &modifier.card);
        let included = cardinality
            .and_then(|item| item.labels())
            .map(|item| &item.labels[..]);
        let is_swapped = matches!(cardinality, Some(VectorMatchCardinality::OneToMany(_)));
        let (many_side, one_side, one_side_name) = if is_swapped {
            (right, left, "left")
        } else {
            (left, right, "right")
        };

        let one_side = self.group_unique_side(binary, one_side, &many_side, one_side_name)?;
        let mut used_steps = Groups::default();
        let mut results = Vec::new();
        for row in &many_side {
            let signature = match_signature(&row.labels, binary);
            for other in one_side.get(&signature).into_iter().flatten() {
                self.check_cancelled()?;
                // Keep the steps at which both series have a value.
                let paired = Row {
                    labels: result_labels(binary, &row.labels, &other.labels, included),
                    drops_name: row.drops_name || binary.return_bool(),
                    values: row.values.clone(),
                };
                let paired = paired.map(|step, value| other.values[step].get().map(|_| value));
                if !paired.has_values() {
                    continue;
                }

                // At any step, a result may come from only one pair.
                let (key, error) = match included {
                    Some(_) => (&paired.labels, QueryError::AmbiguousGrouping),
                    None => (&signature, QueryError::ImplicitManyToOne),
                };
                if self.mark_steps(&mut used_steps, key.clone(), &paired)? {
                    return Err(error);
                }

                self.reserve_values(steps.count)?;
                results.push(paired.map(|step, value| {
                    let other = other.values[step].get()?;
                    let (left, right) = if is_swapped {
                        (other, value)
                    } else {
                        (value, other)
                    };
                    operator.apply(left, right, left)
                }));
            }
        }

        merge_rows(results)
    }
}
