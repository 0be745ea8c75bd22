//! Execution status of states and sagas (`apache/incubator-seata:saga/seata-saga-statelang`,
//! `ExecutionStatus.java`).

use std::fmt;

use serde::{Deserialize, Serialize};

/// Status of the execution or compensation of a state or a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    /// Running.
    #[serde(rename = "RU")]
    Running,
    /// Succeeded.
    #[serde(rename = "SU")]
    Succeeded,
    /// Failed without taking effect.
    #[serde(rename = "FA")]
    Failed,
    /// The outcome is unknown: the work may have taken effect.
    #[serde(rename = "UN")]
    Unknown,
    /// Skipped by an operator, or a `Wait` state whose deadline has passed.
    #[serde(rename = "SK")]
    Skipped,
}

impl Status {
    /// Parses Seata's two-letter status code.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RU" => Self::Running,
            "SU" => Self::Succeeded,
            "FA" => Self::Failed,
            "UN" => Self::Unknown,
            "SK" => Self::Skipped,
            _ => return None,
        })
    }

    /// Returns Seata's two-letter status code.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "RU",
            Self::Succeeded => "SU",
            Self::Failed => "FA",
            Self::Unknown => "UN",
            Self::Skipped => "SK",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
