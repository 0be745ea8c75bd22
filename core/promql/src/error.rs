//! The errors and annotations of a query.

use crate::{Labels, format_value};

/// The reason why a query has no result. Messages that Prometheus also returns have its wording.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum QueryError {
    /// The query or one of its parameters is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The query uses an experimental feature or native histograms.
    #[error("{0} is not supported")]
    Unsupported(String),
    #[error("vector cannot contain metrics with the same labelset")]
    DuplicateSeries,
    #[error(
        "found duplicate series for the match group {group} on the {side} hand-side of the \
         operation: [{}, {}];many-to-many matching not allowed: matching labels must be unique on \
         one side", series[0], series[1]
    )]
    ManyToMany {
        group: Labels,
        side: &'static str,
        series: [Labels; 2],
    },
    #[error(
        "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
    )]
    ImplicitManyToOne,
    #[error("multiple matches for labels: grouping labels must ensure unique matches")]
    AmbiguousGrouping,
    #[error("the query reads more than {0} samples: select fewer series or a shorter time range")]
    TooManySamples(u64),
    #[error(
        "the query needs more than {0} values in memory: select fewer series, aggregate them, or \
         use a longer step"
    )]
    TooManyValues(u64),
    /// The query needs more memory than the node allows for one query.
    #[error("{0}")]
    TooMuchMemory(String),
    /// Other work holds the memory that the query needs.
    #[error("{0}")]
    Busy(String),
    #[error("the query timed out or was cancelled")]
    Cancelled,
    /// The storage could not read a series.
    #[error("{0}")]
    Storage(String),
}

/// A remark about a result that is probably not what the user intended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Annotation {
    Warning(String),
    Info(String),
}

impl Annotation {
    pub(crate) fn warning(text: &str) -> Self {
        Self::Warning(format!("PromQL warning: {text}"))
    }

    pub(crate) fn info(text: &str) -> Self {
        Self::Info(format!("PromQL info: {text}"))
    }

    /// Returns the warning for the first of `quantiles` that is out of range.
    pub(crate) fn for_quantiles(quantiles: &[f64]) -> Option<Self> {
        let invalid = quantiles
            .iter()
            .find(|quantile| !(0.0..=1.0).contains(*quantile))?;
        let got = format_value(*invalid);
        Some(Self::warning(&format!(
            "quantile value should be between 0 and 1, got {got}"
        )))
    }
}
