//! The evaluator: it dispatches expressions by their kind, and enforces the limits of a query.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use promql_parser::parser::Expr;

use crate::vector::{Row, Sink, Steps};
use crate::{Annotation, Options, QueryError, QueryOutcome, Sample, Storage, Value};

/// Maximum number of annotations in a result.
const ANNOTATIONS_MAX: usize = 20;
/// The memory of a row apart from its values, in values of eight bytes.
const ROW_OVERHEAD: usize = 32;
/// The memory of a value once it is a sample of the result, which also has a time.
const BYTES_PER_VALUE: usize = size_of::<Sample>();

pub(crate) struct Evaluator<'a> {
    pub(crate) storage: &'a dyn Storage,
    pub(crate) options: Options<'a>,
    /// The times to which `@ start()` and `@ end()` refer, in milliseconds.
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    samples: Cell<u64>,
    values: Cell<u64>,
    annotations: RefCell<BTreeSet<Annotation>>,
}

/// Returns an expression without the parentheses around it.
pub(crate) fn strip_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Paren(inner) = expr {
        expr = &inner.expr;
    }
    expr
}

/// Returns the error for an expression of the wrong type, which the parser should have rejected.
pub(crate) fn type_mismatch(kind: &str, expr: &Expr) -> QueryError {
    QueryError::Invalid(format!("expected {kind}, got {}", expr.value_type()))
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(storage: &'a dyn Storage, options: Options<'a>, steps: Steps) -> Self {
        Self {
            storage,
            options,
            start_ms: steps.first_ms,
            end_ms: steps.last_ms(),
            samples: Cell::new(0),
            values: Cell::new(0),
            annotations: RefCell::default(),
        }
    }

    /// Sets the end of a range query, which need not be one of its steps.
    pub(crate) fn ending_at(self, end_ms: i64) -> Self {
        Self { end_ms, ..self }
    }

    pub(crate) fn into_outcome(self, value: Value) -> QueryOutcome {
        let annotations = self.annotations.into_inner();
        QueryOutcome { value, annotations }
    }

    pub(crate) fn annotate(&self, annotation: impl Into<Option<Annotation>>) {
        let mut annotations = self.annotations.borrow_mut();
        if annotations.len() < ANNOTATIONS_MAX {
            annotations.extend(annotation.into());
        }
    }

    pub(crate) fn check_cancelled(&self) -> Result<(), QueryError> {
        if (self.options.is_cancelled)() {
            return Err(QueryError::Cancelled);
        }
        Ok(())
    }

    /// Counts samples that were read from the storage.
    pub(crate) fn count_samples(&self, count: usize) -> Result<(), QueryError> {
        self.samples.set(self.samples.get() + count as u64);
        if self.samples.get() > self.options.samples_max {
            return Err(QueryError::TooManySamples(self.options.samples_max));
        }
        self.check_cancelled()
    }

    /// Counts a row or group of `count` values that is kept in memory. The count is never reduced,
    /// so it is an upper bound.
    pub(crate) fn reserve_values(&self, count: usize) -> Result<(), QueryError> {
        let count = count.saturating_add(ROW_OVERHEAD) as u64;
        self.values.set(self.values.get().saturating_add(count));
        if self.values.get() > self.options.values_max {
            return Err(QueryError::TooManyValues(self.options.values_max));
        }

        (self.options.reserve_bytes)((self.values.get() as usize).saturating_mul(BYTES_PER_VALUE))?;
        self.check_cancelled()
    }

    /// Passes the rows of an instant vector to `sink`. Each has at least one value.
    pub(crate) fn eval_vector(
        &self,
        expr: &Expr,
        steps: Steps,
        sink: &mut Sink<'_>,
    ) -> Result<(), QueryError> {
        let sink = &mut |row: Row| if row.has_values() { sink(row) } else { Ok(()) };
        match strip_parentheses(expr) {
            Expr::VectorSelector(selector) => {
                self.eval_selector(selector, steps, |item| item.value, sink)
            }
            Expr::Call(call) => self.eval_vector_call(call, steps, sink),
            Expr::Aggregate(aggregation) => self.eval_aggregation(aggregation, steps, sink),
            Expr::Binary(binary) => self.eval_vector_binary(binary, steps, sink),
            Expr::Unary(negated) => self.eval_vector(&negated.expr, steps, &mut |row| {
                sink(row.map(|_, value| Some(-value)).without_name())
            }),
            other => Err(type_mismatch("an instant vector", other)),
        }
    }

    /// Returns all rows of an instant vector.
    pub(crate) fn collect_rows(&self, expr: &Expr, steps: Steps) -> Result<Vec<Row>, QueryError> {
        let mut rows = Vec::new();
        self.eval_vector(expr, steps, &mut |row| {
            self.reserve_values(steps.count + row.labels.text_bytes() / BYTES_PER_VALUE)?;
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Returns the value of a scalar at each step.
    pub(crate) fn eval_scalar(&self, expr: &Expr, steps: Steps) -> Result<Vec<f64>, QueryError> {
        self.reserve_values(steps.count)?;
        match strip_parentheses(expr) {
            Expr::NumberLiteral(number) => Ok(vec![number.val; steps.count]),
            Expr::Call(call) => self.eval_scalar_call(call, steps),
            Expr::Binary(binary) => self.eval_scalar_binary(binary, steps),
            Expr::Unary(item) => Ok(self
                .eval_scalar(&item.expr, steps)?
                .iter()
                .map(|item| -item)
                .collect()),
            other => Err(type_mismatch("a scalar", other)),
        }
    }

    pub(crate) fn eval_string<'e>(&self, expr: &'e Expr) -> Result<&'e str, QueryError> {
        match strip_parentheses(expr) {
            Expr::StringLiteral(string) => Ok(&string.val),
            other => Err(type_mismatch("a string", other)),
        }
    }
}
