//! Requests to the engine. They include every [`Command`], whose released enum cannot grow.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::command::{Command, Refused, Reply};
use super::remembered::RememberLimits;
use super::status::Status;
use crate::expr::{Vars, vars};

/// A request to the engine. The sequence of requests fully determines the engine's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Sends a signal to a saga or to one of its sub-sagas.
    Signal {
        /// The root saga.
        saga: SagaName,
        /// Name of the signal.
        name: String,
        /// Value of the signal.
        value: Arc<Value>,
    },
    /// Applies an operator's command although it can create money, lose money or pay twice.
    AllowUnbalanced(Command),
    /// Starts a saga whose parameters have keys that look like markers of Java types.
    StartWithPlainForm {
        /// The [`Command::Start`], in whose parameters these keys are markers.
        start: Command,
        /// The parameters for a definition that declares them to be plain data.
        #[serde(with = "vars::as_object")]
        plain_params: Vars,
    },
    /// Sets how long, and how many, finished sagas are remembered.
    Remember(RememberLimits),
    /// Reports that requests may have been lost, because the log was restored from a backup. The
    /// field is the wall time in milliseconds.
    Restored(u64),
    /// Applies a command.
    #[serde(untagged)]
    Command(Command),
}

/// The name by which a signal selects its saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SagaName {
    /// The saga's ID.
    Id(String),
    /// The saga's business key.
    BusinessKey {
        /// Tenant that owns the saga.
        tenant: String,
        /// Business key.
        key: String,
    },
    /// An ID or a business key. It must not be the ID of one saga and the key of another.
    IdOrBusinessKey {
        /// Tenant of the business key.
        tenant: String,
        /// ID or business key.
        name: String,
    },
}

impl SagaName {
    /// Returns the ID or the business key.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Id(name)
            | Self::BusinessKey { key: name, .. }
            | Self::IdOrBusinessKey { name, .. } => name,
        }
    }
}

/// Response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// The reply to any request other than a signal.
    Reply(Reply),
    /// The signal was accepted.
    Signal(SignalOutcome),
}

/// The result of an accepted signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SignalOutcome {
    /// The saga was waiting for the signal, and has continued.
    Delivered,
    /// The saga will take the signal when it reaches a state that waits for it.
    Kept,
    /// The saga has accepted a signal with this name and value before. This one has no effect.
    Repeated,
}

/// Reason why a signal was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SignalError {
    /// No root saga has this ID or business key.
    #[error("saga `{0}` does not exist")]
    NoSuchSaga(String),
    /// The name is the ID of one saga and the business key of another.
    #[error(
        "`{0}` is the ID of one saga and the business key of another: \
         add `by=id` or `by=business_key` to the query"
    )]
    Ambiguous(String),
    /// No state of the saga's definition waits for a signal of this name.
    #[error("the saga has no signal `{name}`; its signals are {known:?}")]
    Unknown {
        /// Name of the signal.
        name: String,
        /// Names of the signals that the definition has.
        known: Vec<String>,
    },
    /// The saga can no longer reach a state that waits for the signal.
    #[error("signal `{name}` is too late and has no effect: {reason}")]
    Late {
        /// Name of the signal.
        name: String,
        /// Progress of the saga.
        reason: String,
    },
    /// The expressions of the waiting state cannot be evaluated on the value.
    #[error("state `{state}` cannot read the signal's value: {reason}")]
    InvalidValue {
        /// Name of the state.
        state: String,
        /// The error of the expression.
        reason: String,
    },
    /// The value exceeds this number of bytes, or is nested too deeply.
    #[error("a signal's value may have at most {0} bytes and 100 levels of nesting")]
    TooLarge(usize),
    /// The saga already keeps this number of early signals.
    #[error("the saga already keeps {0} early signals: repeat this one later")]
    TooMany(usize),
    /// Some members of the log have an older release.
    #[error("signals are available once all nodes of the cluster are upgraded")]
    NotUpgraded,
    /// The log did not accept the signal, or the outcome is unknown. It is safe to repeat.
    #[error("{0}")]
    Log(String),
}

/// Reason why a request was rejected. A rejected request has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// A reason for which a [`Command`] is rejected.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// A signal was not accepted.
    #[error(transparent)]
    Signal(#[from] SignalError),
    /// A saga with this ID was started with another input.
    #[error(
        "saga `{0}` already exists with another definition, tenant, business key or parameters"
    )]
    OtherInput(String),
    /// A finished saga with another ID had the business key.
    #[error("business key `{key}` is in use by a finished saga, whose status is {status}{}",
        compensation.map(|status| format!(", compensated {status}")).unwrap_or_default())]
    BusinessKeyUsed {
        /// Business key.
        key: String,
        /// Execution status of the finished saga.
        status: Status,
        /// Compensation status of the finished saga.
        compensation: Option<Status>,
    },
    /// A parameter of a definition with plain parameters has the name of a marker.
    #[error("parameter `{0}` is not allowed: the name must not start with `$` or be `@type`")]
    ParameterName(String),
    /// The saga to restore has changed since this record was archived.
    #[error("this node's archive has an outdated record of saga `{0}`: reload it on another node")]
    OutdatedRecord(String),
    /// An operator's command can create money, lose money or pay twice.
    #[error(
        "the command is unsafe for saga `{saga}`, because {reason}. \
         To apply it nevertheless, use --allow-unbalanced (`allow_unbalanced=true` in the API)"
    )]
    Unbalanced {
        /// Saga ID.
        saga: String,
        /// The hazard and the remedy.
        reason: &'static str,
    },
}

impl RequestError {
    /// Returns the nearest reason of the released enum.
    pub(super) fn into_refused(self) -> Refused {
        match self {
            Self::Refused(refused) => refused,
            Self::OtherInput(saga) => Refused::SagaExists(saga),
            Self::BusinessKeyUsed { key, .. } => Refused::BusinessKeyInUse(key),
            Self::OutdatedRecord(saga) => Refused::NotAnEnd(saga),
            Self::Unbalanced { saga, reason } => Refused::CannotForward(saga, reason),
            Self::ParameterName(_) => Refused::TooMuch("parameters named like markers", 0),
            Self::Signal(error) => Refused::NoSuchSaga(error.to_string()),
        }
    }
}
