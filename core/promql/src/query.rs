//! Parsing of a query, its evaluation and its result.

use std::borrow::Cow;
use std::collections::BTreeSet;

use promql_parser::parser::value::ValueType;
use promql_parser::parser::{self, Expr, token};

use crate::durations::{QueryTiming, resolve_durations, split_tokens};
use crate::evaluate::Evaluator;
use crate::labels::is_metadata;
use crate::strings::rewrite_strings;
use crate::vector::{Row, Steps, merge_rows};
use crate::{Annotation, Labels, Matcher, QueryError, Sample, Storage};

const QUERY_BYTES_MAX: usize = 64 << 10;
/// Maximum number of operators, brackets and names outside label matchers. It bounds the recursion
/// of the parser.
const TOKENS_MAX: usize = 1_000;
/// Maximum depth of an expression. It bounds the recursion of the evaluator.
const DEPTH_MAX: usize = 128;
/// Maximum number of steps of a range query, as in Prometheus.
const STEPS_MAX: i64 = 11_000;
/// Maximum distance of a time from the Unix epoch, and maximum duration, in milliseconds. It is
/// about 100,000 years, so the sums of nested offsets cannot overflow.
pub(crate) const TIME_MS_MAX: i64 = 1 << 52;

/// The functions that apply only to native histograms.
const NATIVE_FUNCTIONS: [&str; 5] = [
    "histogram_avg",
    "histogram_count",
    "histogram_stddev",
    "histogram_stdvar",
    "histogram_sum",
];

/// The parameters and limits of an evaluation.
#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// Maximum age of the sample that a selector returns, in milliseconds.
    pub lookback_ms: i64,
    /// Step of a subquery that does not specify one, in milliseconds.
    pub subquery_step_ms: i64,
    /// Maximum number of stored samples that the query reads.
    pub samples_max: u64,
    /// Maximum number of values of eight bytes that the query keeps in memory.
    pub values_max: u64,
    /// Is called regularly, and ends the query by returning true.
    pub is_cancelled: &'a dyn Fn() -> bool,
    /// Is called with an upper bound of the query's memory in bytes, whenever that grows. It ends
    /// the query by returning an error.
    pub reserve_bytes: &'a dyn Fn(usize) -> Result<(), QueryError>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            lookback_ms: 300_000,
            subquery_step_ms: 60_000,
            samples_max: 500_000_000,
            values_max: 25_000_000,
            is_cancelled: &|| false,
            reserve_bytes: &|_| Ok(()),
        }
    }
}

/// A series in a result. In an instant vector it has one sample.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    pub labels: Labels,
    pub samples: Vec<Sample>,
}

/// The result of an expression. That of a range query is always a matrix.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Scalar(f64),
    String(String),
    Vector(Vec<Series>),
    /// Series in the order of their labels.
    Matrix(Vec<Series>),
}

/// The result of a query, with remarks about it.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryOutcome {
    pub value: Value,
    pub annotations: BTreeSet<Annotation>,
}

/// A valid PromQL expression.
#[derive(Clone, Debug)]
pub struct Query {
    pub(crate) expr: Expr,
    /// The text of a query whose durations depend on its step or range.
    variable_text: Option<String>,
}

impl Query {
    /// Returns the expressions that a condition compares. If one has no value, the condition has no
    /// result, whatever the state of the system.
    pub fn compared_expressions(&self) -> Vec<String> {
        let mut compared = Vec::new();
        let mut pending = vec![&self.expr];
        while let Some(expr) = pending.pop() {
            match expr {
                Expr::Paren(inner) => pending.push(&inner.expr),
                Expr::Binary(binary) if binary.op.is_set_operator() => {
                    // The right side of `unless` is normally empty.
                    if binary.op.id() != token::T_LUNLESS {
                        pending.push(&binary.rhs);
                    }
                    pending.push(&binary.lhs);
                }
                Expr::Binary(binary) if binary.op.is_comparison_operator() => {
                    let sides = [&binary.lhs, &binary.rhs].into_iter();
                    let vectors = sides.filter(|side| side.value_type() == ValueType::Vector);
                    compared.extend(vectors.map(ToString::to_string));
                }
                _ => {}
            }
        }
        compared
    }
}

/// Counts the operators, opening brackets and words outside strings, comments and braces.
fn count_tokens(text: &str) -> usize {
    let mut is_in_braces = false;
    let is_counted = |token: &&str| {
        is_in_braces = *token == "{" || is_in_braces && *token != "}";
        !is_in_braces
            && token.starts_with(|item: char| item.is_alphabetic() || "_+-*/%^<>=([".contains(item))
    };
    split_tokens(text).filter(is_counted).count()
}

/// Returns the name of experimental syntax in a query that the parser has rejected.
fn experimental_syntax(text: &str) -> Option<String> {
    let tokens = Vec::from_iter(split_tokens(text).chain([""]));
    tokens.windows(2).find_map(|pair| match *pair {
        [word @ ("anchored" | "smoothed"), _] => Some(format!("the experimental modifier {word}")),
        ["info", "("] => Some("the experimental function info".to_owned()),
        [sign @ ("<" | ">"), "/"] => Some(format!("{sign}/, which is for native histograms,")),
        _ => None,
    })
}

fn parse_query(text: &str, timing: Option<QueryTiming>) -> Result<Query, QueryError> {
    let resolved = resolve_durations(&rewrite_strings(text)?.text, timing)?;
    let expr = parser::parse(&resolved.text).map_err(|reason| match experimental_syntax(text) {
        Some(feature) => QueryError::Unsupported(feature),
        None => QueryError::Invalid(format!("parse error: {reason}")),
    })?;
    check_supported(&expr, 0)?;
    Ok(Query {
        expr,
        variable_text: resolved.uses_timing.then(|| text.to_owned()),
    })
}

/// Adds the matchers of each selector in `expr` to `selectors`.
fn find_selectors(expr: &Expr, selectors: &mut Vec<Vec<Matcher>>) -> Result<(), QueryError> {
    if let Expr::VectorSelector(selector)
    | Expr::MatrixSelector(parser::MatrixSelector { vs: selector, .. }) = expr
    {
        selectors.push(Matcher::from_selector(selector)?);
    }
    child_expressions(expr)
        .into_iter()
        .try_for_each(|item| find_selectors(item, selectors))
}

pub(crate) fn child_expressions(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Call(call) => call.args.args.iter().map(|item| &**item).collect(),
        Expr::Aggregate(item) => item
            .param
            .as_deref()
            .into_iter()
            .chain([&*item.expr])
            .collect(),
        Expr::Binary(item) => vec![&item.lhs, &item.rhs],
        Expr::Unary(item) => vec![&item.expr],
        Expr::Paren(item) => vec![&item.expr],
        Expr::Subquery(item) => vec![&item.expr],
        _ => Vec::new(),
    }
}

/// Rejects the features that the evaluator does not have.
fn check_supported(expr: &Expr, depth: usize) -> Result<(), QueryError> {
    if depth > DEPTH_MAX {
        let reason = format!("the query is nested more than {DEPTH_MAX} levels deep");
        return Err(QueryError::Invalid(reason));
    }

    let feature = match expr {
        Expr::Call(call) if call.func.experimental => {
            format!("the experimental function {}", call.func.name)
        }
        Expr::Call(call) if NATIVE_FUNCTIONS.contains(&call.func.name) => {
            format!("{}, which is for native histograms,", call.func.name)
        }
        Expr::Aggregate(item) if matches!(item.op.id(), token::T_LIMITK | token::T_LIMIT_RATIO) => {
            format!("the experimental aggregation {}", item.op)
        }
        Expr::Binary(parser::BinaryExpr {
            modifier: Some(item),
            ..
        }) if item.fill_values.lhs.or(item.fill_values.rhs).is_some() => {
            "the experimental modifier fill".to_owned()
        }
        Expr::VectorSelector(selector)
        | Expr::MatrixSelector(parser::MatrixSelector { vs: selector, .. })
            if !selector.matchers.or_matchers.is_empty() =>
        {
            "`or` between label matchers".to_owned()
        }
        _ => {
            return child_expressions(expr)
                .into_iter()
                .try_for_each(|item| check_supported(item, depth + 1));
        }
    };
    Err(QueryError::Unsupported(feature))
}

fn check_time(time_ms: i64) -> Result<(), QueryError> {
    if (-TIME_MS_MAX..=TIME_MS_MAX).contains(&time_ms) {
        return Ok(());
    }
    Err(QueryError::Invalid(format!(
        "the time {time_ms} ms is out of range"
    )))
}

/// Removes the names that are marked for it, which can make rows equal.
fn rows_to_series(mut rows: Vec<Row>, steps: Steps) -> Result<Vec<Series>, QueryError> {
    for row in &mut rows {
        if std::mem::take(&mut row.drops_name) {
            row.labels = row.labels.filtered(|name| !is_metadata(name));
        }
    }

    let series = |row: Row| {
        let values = steps.times_ms().zip(row.values);
        let mut samples = Vec::with_capacity(steps.count);
        samples.extend(
            values.filter_map(|(time_ms, slot)| slot.get().map(|value| Sample { time_ms, value })),
        );
        Series {
            labels: row.labels,
            samples,
        }
    };
    Ok(merge_rows(rows)?.into_iter().map(series).collect())
}

fn sorted_matrix(mut series: Vec<Series>) -> Value {
    series.sort_by(|left, right| left.labels.cmp(&right.labels));
    Value::Matrix(series)
}

impl Query {
    /// Parses an expression.
    ///
    /// # Errors
    ///
    /// The expression is invalid, too large, or uses a feature that is not supported.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        if text.len() > QUERY_BYTES_MAX || count_tokens(text) > TOKENS_MAX {
            return Err(QueryError::Invalid(format!(
                "the query has more than {QUERY_BYTES_MAX} bytes or {TOKENS_MAX} operators and names"
            )));
        }
        parse_query(text, None)
    }

    /// Returns an expression in Prometheus' standard layout, without its comments.
    ///
    /// # Errors
    ///
    /// See [`Query::parse`].
    pub fn format(text: &str) -> Result<String, QueryError> {
        let query = Self::parse(text)?;
        // The parsed expression has placeholders for durations such as `step()`.
        if let Some(text) = query.variable_text {
            return Ok(text);
        }

        let mut formatted = query.expr.prettify();
        for (translation, original) in rewrite_strings(text)?.patterns {
            formatted = formatted.replace(&format!("~{translation}"), &format!("~{original}"));
        }
        Ok(formatted)
    }

    /// Returns the matchers of each selector in the expression.
    ///
    /// # Errors
    ///
    /// A regular expression is too large.
    pub fn selectors(&self) -> Result<Vec<Vec<Matcher>>, QueryError> {
        let mut selectors = Vec::new();
        find_selectors(&self.expr, &mut selectors).map(|()| selectors)
    }

    /// Returns true if the expression is one instant vector selector.
    pub fn is_selector(&self) -> bool {
        matches!(self.expr, Expr::VectorSelector(_))
    }

    /// Returns true if the expression is a selector with `offset` or `@`.
    pub fn has_time_modifier(&self) -> bool {
        matches!(&self.expr, Expr::VectorSelector(selector)
            if selector.offset.is_some() || selector.at.is_some())
    }

    fn resolved_expr(&self, timing: QueryTiming) -> Result<Cow<'_, Expr>, QueryError> {
        match &self.variable_text {
            Some(text) => Ok(Cow::Owned(parse_query(text, Some(timing))?.expr)),
            None => Ok(Cow::Borrowed(&self.expr)),
        }
    }

    /// Evaluates the expression at one time, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// The evaluation fails or exceeds a limit.
    pub fn eval_instant(
        &self,
        storage: &dyn Storage,
        time_ms: i64,
        options: Options<'_>,
    ) -> Result<QueryOutcome, QueryError> {
        check_time(time_ms)?;
        let steps = Steps {
            first_ms: time_ms,
            interval_ms: 1,
            count: 1,
        };

        let expr = self.resolved_expr(QueryTiming::default())?;
        let evaluator = Evaluator::new(storage, options, steps);
        let value = match expr.value_type() {
            ValueType::Scalar => Value::Scalar(evaluator.eval_scalar(&expr, steps)?[0]),
            ValueType::String => Value::String(evaluator.eval_string(&expr)?.to_owned()),
            ValueType::Vector => Value::Vector(rows_to_series(
                evaluator.collect_rows(&expr, steps)?,
                steps,
            )?),
            ValueType::Matrix => sorted_matrix(evaluator.range_vector(&expr, steps)?),
        };
        Ok(evaluator.into_outcome(value))
    }

    /// Evaluates the expression at every `step_ms` from `start_ms` up to `end_ms`.
    ///
    /// # Errors
    ///
    /// The times are invalid, the expression is a string or a range vector, or the evaluation fails
    /// or exceeds a limit.
    pub fn eval_range(
        &self,
        storage: &dyn Storage,
        (start_ms, end_ms, step_ms): (i64, i64, i64),
        options: Options<'_>,
    ) -> Result<QueryOutcome, QueryError> {
        [start_ms, end_ms, step_ms]
            .into_iter()
            .try_for_each(check_time)?;

        let invalid = |reason: &str| Err(QueryError::Invalid(reason.to_owned()));
        if end_ms < start_ms {
            return invalid("end timestamp must not be before start time");
        } else if step_ms <= 0 {
            return invalid("zero or negative query resolution step widths are not accepted");
        } else if (end_ms - start_ms) / step_ms > STEPS_MAX {
            return invalid(
                "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the \
                 query resolution (?step=XX)",
            );
        }

        let steps = Steps {
            first_ms: start_ms,
            interval_ms: step_ms,
            count: ((end_ms - start_ms) / step_ms + 1) as usize,
        };
        let expr = self.resolved_expr(QueryTiming {
            step: step_ms as f64 / 1e3,
            range: (end_ms - start_ms) as f64 / 1e3,
        })?;

        let evaluator = Evaluator::new(storage, options, steps).ending_at(end_ms);
        let rows = match expr.value_type() {
            ValueType::Scalar => {
                let values = evaluator.eval_scalar(&expr, steps)?;
                vec![Row::new(Labels::default(), values.into_iter().map(Some))]
            }
            ValueType::Vector => evaluator.collect_rows(&expr, steps)?,
            ValueType::String | ValueType::Matrix => {
                return invalid("a range query needs a scalar or an instant vector");
            }
        };

        Ok(evaluator.into_outcome(sorted_matrix(rows_to_series(rows, steps)?)))
    }
}
