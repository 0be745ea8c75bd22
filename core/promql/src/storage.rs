//! The interface between the evaluator and the stored series.

use promql_parser::label::MatchOp;
use promql_parser::parser::VectorSelector;
use regex::Regex;

use crate::{Labels, METRIC_NAME, QueryError, Sample, compile_anchored_regex};

/// Receives one series with its samples in the order of their times.
pub type Visitor<'a> = dyn FnMut(&Labels, &[Sample]) -> Result<(), QueryError> + 'a;

/// A source of series.
pub trait Storage {
    /// Calls `visit` once for each series that satisfies all matchers, with its samples from
    /// `first_ms` to `last_ms` inclusive. A series without such samples may be omitted.
    ///
    /// # Errors
    ///
    /// Returns the first error of `visit`, or [`QueryError::Storage`].
    fn select(
        &self,
        matchers: &[Matcher],
        first_ms: i64,
        last_ms: i64,
        visit: &mut Visitor<'_>,
    ) -> Result<(), QueryError>;
}

/// The operator of a [`Matcher`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Equal,
    NotEqual,
    Matches,
    DoesNotMatch,
}

/// A condition on the value of one label.
#[derive(Clone, Debug)]
pub struct Matcher {
    name: String,
    operator: Operator,
    value: String,
    regex: Option<Regex>,
    /// Whether the label is the bound of a bucket or a quantile.
    is_bound: bool,
}

/// Returns `1.0` for `1` and the reverse. Prometheus 3 stores a scraped bound with the fraction and
/// earlier versions without it, so the dashboards of both must find their series.
fn other_spelling(bound: &str) -> Option<String> {
    let integer = bound.strip_suffix(".0");
    integer.unwrap_or(bound).parse::<i64>().ok()?;
    Some(integer.map_or_else(|| format!("{bound}.0"), str::to_owned))
}

impl Matcher {
    /// Creates a matcher. A regular expression has the syntax of Go.
    ///
    /// # Errors
    ///
    /// The regular expression is invalid or too large.
    pub fn new(name: &str, operator: Operator, value: &str) -> Result<Self, QueryError> {
        let is_regex = matches!(operator, Operator::Matches | Operator::DoesNotMatch);
        let regex = is_regex.then(|| compile_anchored_regex(value)).transpose();
        Ok(Self {
            name: name.to_owned(),
            operator,
            value: value.to_owned(),
            regex: regex.map_err(|error| QueryError::Invalid(error.to_string()))?,
            is_bound: matches!(name, "le" | "quantile"),
        })
    }

    /// Returns the name of the label.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn operator(&self) -> Operator {
        self.operator
    }

    /// Returns the value or the regular expression.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Returns whether the matcher compares with exactly one value, which an index can look up.
    pub fn is_exact(&self) -> bool {
        self.regex.is_none() && !self.is_bound
    }

    /// Tests a value. An absent label has the empty value.
    pub fn matches(&self, value: &str) -> bool {
        let test = |value: &str| match &self.regex {
            Some(regex) => regex.is_match(value),
            None => self.value == value,
        };
        let is_match =
            test(value) || self.is_bound && other_spelling(value).is_some_and(|bound| test(&bound));
        is_match == matches!(self.operator, Operator::Equal | Operator::Matches)
    }

    /// Returns the matchers of a selector, including that of its metric name.
    pub(crate) fn from_selector(selector: &VectorSelector) -> Result<Vec<Self>, QueryError> {
        let name = selector
            .name
            .iter()
            .map(|name| Self::new(METRIC_NAME, Operator::Equal, name));
        let label_matchers = selector.matchers.matchers.iter().map(|matcher| {
            let operator = match matcher.op {
                MatchOp::Equal => Operator::Equal,
                MatchOp::NotEqual => Operator::NotEqual,
                MatchOp::Re(_) => Operator::Matches,
                MatchOp::NotRe(_) => Operator::DoesNotMatch,
            };
            Self::new(&matcher.name, operator, &matcher.value)
        });
        name.chain(label_matchers).collect()
    }
}
