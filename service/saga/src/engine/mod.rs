//! The saga engine, a deterministic state machine.
//!
//! [`Sagas`] holds the live sagas. It applies a [`Request`] at the time when the request was
//! proposed, and returns a response and a list of effects.
//!
//! The engine behaves like Seata's unless a comment says otherwise. Comments cite the source of
//! each rule in `apache/incubator-seata:saga/seata-saga-engine`.

mod call_context;
mod calls;
mod child_sagas;
mod command;
mod compensate;
mod config;
mod decide;
mod dispatch;
mod exception;
mod fingerprint;
mod fork;
mod guard;
mod history;
mod loops;
mod operate;
mod parked;
mod recover;
mod remembered;
mod request;
mod restored;
mod retire;
mod saga;
mod sagas;
mod script;
mod settle;
mod signals;
mod slots;
mod snapshot;
mod start;
mod status;
mod step;
mod task;
mod timers;
mod wait;

pub use call_context::CallContext;
pub use command::{
    Args, Call, CallId, Command, Effect, Ended, MachineId, Outcome, Refused, Reply, SagaKey,
};
pub use config::Config;
pub use exception::{Code, Exception, Kind};
pub(crate) use fingerprint::TRACE_VARIABLE;
pub(crate) use parked::SagaRef;
pub(crate) use remembered::FinalOutcome;
pub use remembered::{RememberLimits, RememberStatus};
pub use request::{Request, RequestError, Response, SagaName, SignalError, SignalOutcome};
pub use saga::{Record, Recovery, Saga};
pub use sagas::Sagas;
pub use signals::OpenWait;
pub(crate) use signals::SIGNAL_BYTES_MAX;
pub use slots::View;
pub use snapshot::{RestoreError, Snapshot};
pub use status::Status;
