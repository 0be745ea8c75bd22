//! Decides whether the result of an alerting expression can be trusted if some samples are missing.
//!
//! `errors > 5` stays true when the missing samples are added, but `sum(orders) < 5` may not. The
//! analysis follows the direction in which missing samples can move each value. It assumes that
//! values are not negative, which holds for nearly all metrics.

use std::time::Duration;

use promql_parser::parser::{BinaryExpr, Call, Expr, Offset, VectorSelector, token};

use crate::query::child_expressions;
use crate::{METRIC_NAME, Query};

/// The period before the time of a query in which a selector finds its sample.
const LOOKBACK: Duration = Duration::from_secs(300);

/// The direction in which missing samples can move a value away from the true one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Bias {
    #[default]
    None,
    Down,
    Up,
    Either,
}

impl Bias {
    fn reversed(self) -> Self {
        match self {
            Self::Down => Self::Up,
            Self::Up => Self::Down,
            other => other,
        }
    }

    /// Returns the bias of a value that grows with both operands.
    fn combined(self, other: Self) -> Self {
        match (self, other) {
            (Self::None, bias) | (bias, Self::None) => bias,
            _ if self == other => self,
            _ => Self::Either,
        }
    }
}

/// The way in which missing samples can put a series into a result that should not be there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FalseResultRisk {
    /// Every series of the result would also be in the result of the complete data.
    #[default]
    None,
    /// The expression tests a ratio, an average or a quantile. It describes the remaining senders
    /// correctly once the gap is outside the period that it reads.
    Distortion,
    /// The expression tests for too little or for nothing, so a gap alone can satisfy it.
    Absence,
}

/// The effect of missing samples on an expression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GapSensitivity {
    bias: Bias,
    pub risk: FalseResultRisk,
    /// The length of the period before the time of the query that the expression reads.
    pub period: Duration,
    /// The part of `period` that ranges and offsets cover. In the rest, only the newest sample counts.
    pub range: Duration,
}

/// Returns the sensitivity of a metric that a recording rule computes, by the metric's name.
pub type RecordedMetrics<'a> = &'a dyn Fn(&str) -> Option<GapSensitivity>;

impl Query {
    /// Analyses how missing samples can change the result.
    pub fn gap_sensitivity(&self, recorded: RecordedMetrics<'_>) -> GapSensitivity {
        analyse_expression(&self.expr, recorded)
    }
}

impl GapSensitivity {
    fn extend(&mut self, range: Duration, offset: Option<&Offset>) {
        let added = match offset {
            Some(Offset::Pos(offset)) => range.saturating_add(*offset),
            _ => range,
        };
        self.period = self.period.saturating_add(added);
        self.range = self.range.saturating_add(added);
    }
}

fn analyse_selector(
    selector: &VectorSelector,
    range: Option<Duration>,
    recorded: RecordedMetrics<'_>,
) -> GapSensitivity {
    let name_matchers = selector.matchers.find_matchers(METRIC_NAME);
    let name = selector
        .name
        .as_ref()
        .or(name_matchers.first().map(|matcher| &matcher.value));

    let mut sensitivity = name.and_then(|name| recorded(name)).unwrap_or_default();
    sensitivity.extend(range.unwrap_or_default(), selector.offset.as_ref());
    if range.is_none() {
        sensitivity.period = sensitivity.period.saturating_add(LOOKBACK);
    }
    sensitivity
}

fn analyse_expression(expr: &Expr, recorded: RecordedMetrics<'_>) -> GapSensitivity {
    let children = child_expressions(expr).into_iter();
    let operands = Vec::from_iter(children.map(|child| analyse_expression(child, recorded)));

    // By default, an expression grows with its operands and inherits their risks.
    let inherit = |total: GapSensitivity, operand: &GapSensitivity| GapSensitivity {
        bias: total.bias.combined(operand.bias),
        risk: total.risk.max(operand.risk),
        period: total.period.max(operand.period),
        range: total.range.max(operand.range),
    };
    let mut result = operands.iter().fold(GapSensitivity::default(), inherit);

    match expr {
        Expr::VectorSelector(selector) => return analyse_selector(selector, None, recorded),
        Expr::MatrixSelector(matrix) => {
            return analyse_selector(&matrix.vs, Some(matrix.range), recorded);
        }
        Expr::Subquery(subquery) => result.extend(subquery.range, subquery.offset.as_ref()),
        Expr::Unary(_) => result.bias = result.bias.reversed(),
        Expr::Aggregate(aggregation) => {
            result.bias = result.bias.combined(match aggregation.op.id() {
                token::T_SUM | token::T_COUNT | token::T_COUNT_VALUES | token::T_MAX => Bias::Down,
                token::T_MIN => Bias::Up,
                token::T_GROUP | token::T_TOPK | token::T_BOTTOMK => Bias::None,
                _ => Bias::Either,
            });
        }
        Expr::Call(call) => apply_function(call, &mut result),
        Expr::Binary(binary) => {
            apply_operator(binary, operands[0].bias, operands[1].bias, &mut result);
        }
        _ => {}
    }
    result
}

fn apply_function(call: &Call, result: &mut GapSensitivity) {
    let own_bias = match call.func.name {
        "absent" | "absent_over_time" => {
            result.risk = FalseResultRisk::Absence;
            Bias::None
        }
        // The newest sample can be missing, which makes a series look old.
        "timestamp" => Bias::Down,
        "rate" | "increase" | "changes" | "resets" | "count_over_time" | "sum_over_time"
        | "max_over_time" => Bias::Down,
        "min_over_time" => Bias::Up,
        "present_over_time" => Bias::None,
        // An older sample can take the place of the newest.
        "last_over_time" | "irate" | "idelta" => Bias::Either,
        "delta" | "deriv" | "predict_linear" | "histogram_quantile" | "histogram_fraction" => {
            Bias::Either
        }
        // A difference that is too low can have an absolute value that is too high.
        "abs" if result.bias != Bias::None => Bias::Either,
        name if name.ends_with("_over_time") => Bias::Either,
        _ => Bias::None,
    };
    result.bias = result.bias.combined(own_bias);
}

fn apply_operator(binary: &BinaryExpr, left: Bias, right: Bias, result: &mut GapSensitivity) {
    let difference = left.combined(right.reversed());
    match binary.op.id() {
        token::T_SUB | token::T_DIV => result.bias = difference,
        token::T_MOD if difference != Bias::None => result.bias = Bias::Either,
        token::T_LAND => result.bias = left,
        // In `x or vector(0)`, the default replaces the missing value.
        token::T_LOR => result.bias = result.bias.combined(Bias::Down),
        token::T_LUNLESS => {
            result.bias = left;
            result.risk = FalseResultRisk::Absence;
        }
        operator if binary.op.is_comparison_operator() => {
            // The direction in which missing samples move the comparison towards being true.
            let towards_true = match operator {
                token::T_GTR | token::T_GTE => difference,
                token::T_LSS | token::T_LTE => difference.reversed(),
                _ if matches!(difference, Bias::Down | Bias::Up) => Bias::Up,
                _ => difference,
            };

            if binary.return_bool() {
                result.bias = towards_true;
                return;
            }
            result.risk = result.risk.max(match towards_true {
                Bias::None | Bias::Down => FalseResultRisk::None,
                Bias::Either => FalseResultRisk::Distortion,
                Bias::Up => FalseResultRisk::Absence,
            });
        }
        _ => {}
    }
}
