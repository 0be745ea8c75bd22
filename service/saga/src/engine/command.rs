//! Commands to the engine, its replies, and the effects that it requests.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use smallvec::SmallVec;

use super::exception::Exception;
use super::saga::Saga;
use super::status::Status;
use crate::expr::{Vars, vars};
use crate::lang::{LoadError, Service};

/// Key of a live saga. Keys are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SagaKey {
    /// Index of the saga's slot.
    pub slot: u32,
    /// Number of sagas that used the slot before.
    pub generation: u32,
}

/// Identifier of one attempt of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CallId {
    /// Saga that makes the call.
    pub saga: SagaKey,
    /// Sequence number of the attempt within the saga.
    pub number: u32,
}

/// Sequence number of a registered saga definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MachineId(pub u32);

/// A command to the engine. The sequence of commands fully determines the engine's state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Registers a saga definition. New sagas use the latest definition of a name.
    Define {
        /// Tenant that owns the definition.
        tenant: String,
        /// The definition, in Seata's state language.
        text: String,
    },
    /// Registers a saga definition only if the latest one of its name is the expected one. It needs
    /// version 4 of the log.
    DefineIf {
        /// Tenant that owns the definition.
        tenant: String,
        /// Name of the definition.
        name: String,
        /// Text of the latest definition, or `None` if the name must be new.
        replaces: Option<String>,
        /// The definition, in Seata's state language.
        text: String,
    },
    /// Starts a saga.
    Start {
        /// Saga ID, which is also the ID of the global transaction.
        id: Arc<str>,
        /// Name of the saga definition.
        machine: Arc<str>,
        /// Tenant that owns the saga.
        tenant: Arc<str>,
        /// Key chosen by the application. It must be unique among the tenant's live and
        /// remembered sagas.
        business_key: Option<String>,
        /// Initial variables.
        #[serde(with = "vars::as_object")]
        params: Vars,
    },
    /// Reports the outcome of a call.
    Returned {
        /// Call attempt that finished.
        call: CallId,
        /// Result or exception of the call.
        outcome: Outcome,
    },
    /// Fires the timers that are due. See [`super::Sagas::due_ms`].
    Tick,
    /// Resumes a stopped saga at the state where it stopped.
    Forward {
        /// Saga ID.
        saga: String,
        /// Variables to overwrite.
        params: Map<String, Value>,
        /// Whether to skip the state at which the saga stopped. (Seata's `skipAndForward` does not
        /// skip it.)
        skip: bool,
    },
    /// Compensates a saga.
    Compensate {
        /// Saga ID.
        saga: String,
        /// Variables to overwrite.
        params: Map<String, Value>,
    },
    /// Restores a saga from the archive, so that it can be resumed or compensated.
    Reload(Box<Ended>),
    /// Removes a stopped saga that was resolved by other means. It is not recovered any more.
    Forget {
        /// Saga ID.
        saga: String,
    },
    /// Records the number of logs over which the cluster's sagas are sharded. The first log stores
    /// the number, which cannot be changed.
    Spread {
        /// Number of logs.
        logs: u32,
    },
}

/// Outcome of a participant call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    /// The call returned a value.
    Value(Arc<Value>),
    /// The call failed with an exception.
    Exception(Exception),
}

/// Reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The definition is registered under this ID.
    Defined(MachineId),
    /// The saga has started under this key.
    Started(SagaKey),
    /// The command was applied. The saga may still be running.
    Done,
    /// The outcome was ignored, because the call already has one or is no longer awaited.
    Late,
}

/// An action or event that the engine's host must handle.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// A participant must be called. The call stays in [`super::Sagas::outstanding`] until it has
    /// an outcome.
    Call(Call),
    /// A saga has stopped running, either permanently or until it is recovered.
    Stopped {
        /// Key of the saga.
        saga: SagaKey,
        /// Execution status.
        status: Status,
        /// Compensation status, if compensation has started.
        compensation: Option<Status>,
        /// Time of the next automatic recovery in milliseconds, if one is scheduled.
        recovers_ms: Option<u64>,
    },
    /// A saga was removed from the engine and must be archived.
    Ended(Ended),
}

/// A saga that was removed from the engine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ended {
    /// The root saga, with its history.
    pub saga: Box<Saga>,
    /// All descendants of the root saga.
    pub children: Vec<Saga>,
}

/// Arguments of a participant call. Nearly all calls have one.
pub type Args = SmallVec<[Arc<Value>; 1]>;

/// A call to a participant.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// Identifier to pass back with the outcome.
    pub id: CallId,
    /// Saga ID.
    pub saga: Arc<str>,
    /// Service and method to call, and the calling state.
    pub service: Arc<Service>,
    /// Index of the element, if the call is part of a loop.
    pub element: Option<u32>,
    /// Arguments of the call.
    pub args: Args,
    /// Attempt number, starting at 1.
    pub attempt: u32,
    /// Whether the call is a compensation.
    pub is_compensation: bool,
    /// Time left until the call times out, in milliseconds. The call must not start after that,
    /// because it may already have been compensated.
    pub left_ms: u64,
}

/// Reason why a command was rejected. A rejected command has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The saga definition cannot be loaded.
    #[error("{0}")]
    Machine(Box<LoadError>),
    /// No saga definition has this name.
    #[error("saga definition `{0}` does not exist")]
    NoSuchMachine(String),
    /// The latest definition of a name is not the expected one.
    #[error("saga definition `{0}` was changed in the meantime")]
    MachineChanged(String),
    /// No live saga has this ID.
    #[error("saga `{0}` does not exist")]
    NoSuchSaga(String),
    /// A saga with this ID already exists.
    #[error("saga `{0}` already exists")]
    SagaExists(String),
    /// A live saga already has this business key.
    #[error("business key `{0}` is in use")]
    BusinessKeyInUse(String),
    /// The saga is a child saga. The operation must be applied to its parent.
    #[error("saga `{0}` is a child of `{1}`: operate on the parent saga instead")]
    NotARoot(String, String),
    /// The saga to restore has not ended, or does not match the registered definitions.
    #[error(
        "cannot restore saga `{0}`: it has not ended or does not match the registered definitions"
    )]
    NotAnEnd(String),
    /// The saga is still running.
    #[error("saga `{0}` is running")]
    Running(String),
    /// The saga has no state to resume from.
    #[error("saga `{0}` cannot be resumed: {1}")]
    CannotForward(String, &'static str),
    /// The number of logs differs from the recorded one, so saga IDs would map to the wrong logs.
    #[error("sagas are sharded over {0} logs, which cannot be changed: set saga.logs = {0}")]
    Spread(u32),
    /// A limit in [`super::Config`] is exceeded.
    #[error("limit exceeded for {0}: at most {1}")]
    TooMuch(&'static str, usize),
}
