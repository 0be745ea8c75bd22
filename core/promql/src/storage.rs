//! The interface between the evaluator and the stored series.

use promql_parser::label::MatchOp;
use promql_parser::parser::VectorSelector;
use regex::Regex;

use crate::{Labels, METRIC_NAME, QueryError, Sample};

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
}

/// Compiles a regular expression that must match a whole value, including its line breaks.
pub(crate) fn compile_anchored_regex(pattern: &str) -> Result<Regex, regex::Error> {
    Regex::new(&format!("^(?s:{pattern})$"))
}

impl Matcher {
    /// Creates a matcher. A regular expression has the syntax of the `regex` crate.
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

    /// Tests a value. An absent label has the empty value.
    pub fn matches(&self, value: &str) -> bool {
        let is_match = match &self.regex {
            Some(regex) => regex.is_match(value),
            None => self.value == value,
        };
        is_match == matches!(self.operator, Operator::Equal | Operator::Matches)
    }

    /// Returns the matchers of a selector, including that of its metric name.
    pub(crate) fn from_selector(selector: &VectorSelector) -> Result<Vec<Self>, QueryError> {
        let name = selector.name.iter();
        let name = name.map(|name| Self::new(METRIC_NAME, Operator::Equal, name));
        let label_matchers = selector.matchers.matchers.iter().map(|matcher| {
            let (operator, value) = match &matcher.op {
                MatchOp::Equal => (Operator::Equal, &*matcher.value),
                MatchOp::NotEqual => (Operator::NotEqual, &*matcher.value),
                // The parser has adapted the syntax of Go, but its `.` omits line breaks.
                MatchOp::Re(regex) => (Operator::Matches, regex.as_str()),
                MatchOp::NotRe(regex) => (Operator::DoesNotMatch, regex.as_str()),
            };
            Self::new(&matcher.name, operator, value)
        });
        name.chain(label_matchers).collect()
    }
}
