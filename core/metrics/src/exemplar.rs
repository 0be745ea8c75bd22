//! Traces that stand for others of their kind.

/// A call that a metric has counted, and whose trace is kept.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// The trace's id, in hexadecimal digits.
    pub trace: String,
    /// What was observed.
    pub value: f64,
    /// When, in seconds since 1970.
    pub at: f64,
}
