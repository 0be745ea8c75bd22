//! The error for an invalid rule.

use std::fmt;

/// Error that describes an invalid rule or rule set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct RuleError {
    /// Rule kind, such as `flow` or `degrade`. Empty if the rule set as a whole is invalid.
    pub kind: &'static str,
    /// Zero-based index of the rule within its kind.
    pub index: usize,
    /// Name of the invalid field. Empty if the error is not about one known field.
    pub field: &'static str,
    /// Description of the problem.
    pub why: String,
}

impl RuleError {
    /// Creates an error about the rule set as a whole.
    pub fn whole(reason: impl ToString) -> Self {
        Self {
            kind: "",
            index: 0,
            field: "",
            why: reason.to_string(),
        }
    }
}

impl fmt::Display for RuleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind.is_empty() {
            return out.write_str(&self.why);
        }
        write!(out, "{} rule {}", self.kind, self.index)?;
        if !self.field.is_empty() {
            write!(out, ", {}", self.field)?;
        }
        write!(out, ": {}", self.why)
    }
}
