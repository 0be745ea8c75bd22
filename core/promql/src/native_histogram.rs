//! Queries that name a native histogram. The store has converted it to a classic one, so its
//! buckets are the series `NAME_bucket`.

use promql_parser::label::MatchOp;
use promql_parser::parser::{Expr, LabelModifier, MatrixSelector, VectorSelector, token};

use crate::evaluate::Evaluator;
use crate::histogram::UPPER_BOUND_LABEL;
use crate::query::child_expressions;
use crate::vector::{Row, Steps};
use crate::{Annotation, METRIC_NAME, QueryError};

const BUCKET_SUFFIX: &str = "_bucket";
/// The functions whose result for a histogram consists of their results for its buckets.
const BUCKETWISE_FUNCTIONS: [&str; 8] = [
    "avg_over_time",
    "delta",
    "idelta",
    "increase",
    "irate",
    "last_over_time",
    "rate",
    "sum_over_time",
];

/// Makes a selector select the buckets of its metric, and returns their name. Returns `None` if it
/// names no single metric, or already names buckets.
fn select_buckets(selector: &mut VectorSelector) -> Option<String> {
    let mut matchers = selector.matchers.matchers.iter_mut();
    let name_matcher = matchers.find(|it| it.name == METRIC_NAME && it.op == MatchOp::Equal);
    let name = (selector.name.as_mut())
        .or(name_matcher.map(|matcher| &mut matcher.value))
        .filter(|name| !name.ends_with(BUCKET_SUFFIX))?;

    name.push_str(BUCKET_SUFFIX);
    Some(name.clone())
}

/// Changes an expression on native histograms to the same one on their buckets. Returns false if
/// there is none, and `expr` is then unusable.
fn rewrite_for_buckets(expr: &mut Expr) -> bool {
    match expr {
        Expr::VectorSelector(selector)
        | Expr::MatrixSelector(MatrixSelector { vs: selector, .. }) => {
            select_buckets(selector).is_some()
        }
        Expr::Paren(inner) => rewrite_for_buckets(&mut inner.expr),
        Expr::Subquery(subquery) => rewrite_for_buckets(&mut subquery.expr),
        Expr::Call(call) if BUCKETWISE_FUNCTIONS.contains(&call.func.name) => {
            call.args.args.iter_mut().all(|it| rewrite_for_buckets(it))
        }
        Expr::Aggregate(aggregation)
            if matches!(aggregation.op.id(), token::T_SUM | token::T_AVG) =>
        {
            let no_labels = || LabelModifier::include(Vec::new());
            match aggregation.modifier.get_or_insert_with(no_labels) {
                LabelModifier::Include(kept) => kept.labels.push(UPPER_BOUND_LABEL.to_owned()),
                LabelModifier::Exclude(removed) => {
                    removed.labels.retain(|label| label != UPPER_BOUND_LABEL);
                }
            }
            rewrite_for_buckets(&mut aggregation.expr)
        }
        _ => false,
    }
}

impl Evaluator<'_> {
    /// Returns the buckets for the argument of a histogram function. If the argument selects
    /// nothing, it may name a native histogram.
    pub(crate) fn collect_buckets(
        &self,
        vector: &Expr,
        steps: Steps,
    ) -> Result<Vec<Row>, QueryError> {
        let rows = self.collect_rows(vector, steps)?;
        if !rows.is_empty() {
            return Ok(rows);
        }

        let mut rewritten = vector.clone();
        if rewrite_for_buckets(&mut rewritten) {
            return self.collect_rows(&rewritten, steps);
        }
        self.warn_of_native_histograms(vector, steps)?;
        Ok(rows)
    }

    /// Adds a warning for each selector in `expr` whose metric is stored as buckets.
    fn warn_of_native_histograms(&self, expr: &Expr, steps: Steps) -> Result<(), QueryError> {
        let (Expr::VectorSelector(selector)
        | Expr::MatrixSelector(MatrixSelector { vs: selector, .. })) = expr
        else {
            return child_expressions(expr)
                .into_iter()
                .try_for_each(|child| self.warn_of_native_histograms(child, steps));
        };

        let mut buckets = selector.clone();
        let Some(name) = select_buckets(&mut buckets) else {
            return Ok(());
        };
        self.eval_vector(&Expr::VectorSelector(buckets), steps, &mut |_| {
            self.annotate(Annotation::warning(&format!(
                "native histograms are stored as classic ones: select {name}, and keep its label le"
            )));
            Ok(())
        })
    }
}
