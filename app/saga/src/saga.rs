//! The requests and responses of the saga API.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

/// The longest time for which a node delays its response to a start.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The identity of a saga that [`Client::start`](crate::Client::start) starts.
#[derive(Clone, Debug)]
#[must_use]
pub struct Start {
    pub(crate) id: String,
    pub(crate) definition: String,
    pub(crate) business_key: Option<String>,
    pub(crate) wait: Duration,
}

impl Start {
    /// Describes a saga of the named definition. The ID is an idempotency key, so derive it from
    /// the business operation, or store it before the first attempt.
    pub fn new(id: impl Into<String>, definition: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            definition: definition.into(),
            business_key: None,
            wait: Duration::ZERO,
        }
    }

    /// Gives the saga a second name, which is unique in its tenant.
    pub fn with_business_key(mut self, key: impl Into<String>) -> Self {
        self.business_key = Some(key.into());
        self
    }

    /// Delays the response until the saga has stopped, but by at most `wait` or 60 s. By default
    /// the node responds as soon as the start is durable.
    pub fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = wait.min(WAIT_MAX);
        self
    }
}

/// The state of a saga at the time of a response.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Saga {
    /// The ID with which the saga was started.
    pub id: String,
    /// The name of the saga's definition.
    #[serde(rename = "machine")]
    pub definition: String,
    /// The business key with which the saga was started.
    pub business_key: Option<String>,
    /// The status of the forward execution.
    pub status: Status,
    /// The status of the compensation, or `None` if compensation has not started.
    pub compensation_status: Option<Status>,
    /// Whether the saga is executing a state. That includes waiting for a signal.
    pub is_running: bool,
    /// Whether the saga waits for recovery or for an operator's decision.
    #[serde(rename = "stuck")]
    pub is_stuck: bool,
    /// The message of the last failure.
    #[serde(rename = "trouble")]
    pub last_error: Option<String>,
    /// The `Wait` states in which the saga and its sub-sagas are.
    #[serde(default)]
    pub waits: Vec<Wait>,
    /// The names of the signals that have arrived early, and that no `Wait` state has taken yet.
    #[serde(default)]
    pub kept_signals: Vec<String>,
    /// The saga's variables. A number that a double cannot hold exactly has the form
    /// `{"$decimal": "19.90"}`.
    pub variables: Map<String, Value>,
    /// Whether `variables` is empty because the node's archive lacks the finished saga. Only the
    /// response to a repeated start can lack them.
    #[serde(default, rename = "lacks_history")]
    pub lacks_variables: bool,
}

impl Saga {
    /// Returns the result of the saga, or `None` while it is running, is stuck or has an unknown
    /// effect.
    pub fn outcome(&self) -> Option<Outcome> {
        if self.is_running || self.is_stuck {
            return None;
        }
        match (self.status, self.compensation_status) {
            (Status::Succeeded, None) => Some(Outcome::Succeeded),
            (Status::Failed, None) => Some(Outcome::Failed),
            (_, Some(Status::Succeeded)) => Some(Outcome::Compensated),
            _ => None,
        }
    }
}

/// The result of a finished saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// All steps have succeeded.
    Succeeded,
    /// The saga has failed before a step changed anything.
    Failed,
    /// The saga's steps have been undone.
    Compensated,
}

/// The status of an execution or a compensation, as in Seata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub enum Status {
    /// `RU`: it is in progress.
    #[serde(rename = "RU")]
    Running,
    /// `SU`: it has succeeded.
    #[serde(rename = "SU")]
    Succeeded,
    /// `FA`: it has failed without effect.
    #[serde(rename = "FA")]
    Failed,
    /// `SK`: it was skipped.
    #[serde(rename = "SK")]
    Skipped,
    /// `UN`: it may have had an effect.
    #[serde(other)]
    Unknown,
}

/// A `Wait` state in which a saga is.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Wait {
    /// The name of the state. In a sub-saga, it follows the name of the calling state and a slash.
    pub state: String,
    /// The name of the signal.
    pub signal: String,
    /// The time at which the saga continues without the signal, in milliseconds since the Unix
    /// epoch.
    pub deadline_ms: u64,
}

/// The result of an accepted signal. In each case, the signal is durable and takes effect once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SignalOutcome {
    /// The saga was waiting for the signal, and has continued.
    Delivered,
    /// The saga will take the signal when it reaches a state that waits for it.
    Kept,
    /// The saga has accepted the same signal with the same value before, possibly from an attempt
    /// of this call whose response was lost.
    Repeated,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_saga_with_a_known_effect_has_an_outcome() {
        for (status, compensation, is_running, is_stuck, expected) in [
            ("SU", None, false, false, Some(Outcome::Succeeded)),
            ("FA", None, false, false, Some(Outcome::Failed)),
            ("UN", Some("SU"), false, false, Some(Outcome::Compensated)),
            ("RU", None, true, false, None),
            ("UN", None, false, true, None),
            ("FA", None, false, true, None),
            ("SU", Some("RU"), true, false, None),
            ("SU", Some("UN"), false, false, None),
        ] {
            let response = json!({
                "id": "T1", "machine": "transfer", "variables": {}, "status": status,
                "compensation_status": compensation, "is_running": is_running, "stuck": is_stuck,
            });
            let saga = Saga::deserialize(&response).unwrap();
            assert_eq!(saga.outcome(), expected, "{response}");
        }
    }
}
