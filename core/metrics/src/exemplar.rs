//! Exemplars, which link a histogram bucket to a sample trace.

/// An observation whose trace was kept.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// Trace ID in hexadecimal.
    pub trace: String,
    /// The observed value.
    pub value: f64,
    /// Time of the exemplar, in seconds since the Unix epoch.
    pub at: f64,
}
