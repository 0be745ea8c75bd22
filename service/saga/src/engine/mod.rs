//! The saga engine, a deterministic state machine.
//!
//! [`Sagas`] holds the live sagas. It applies a [`Command`] at the time when the command was
//! proposed, and returns a reply and a list of effects.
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
mod exception;
mod fork;
mod history;
mod loops;
mod operate;
mod recover;
mod retire;
mod saga;
mod sagas;
mod script;
mod settle;
mod slots;
mod snapshot;
mod start;
mod status;
mod step;
mod task;
mod timers;

pub use call_context::CallContext;
pub use command::{
    Args, Call, CallId, Command, Effect, Ended, MachineId, Outcome, Refused, Reply, SagaKey,
};
pub use config::Config;
pub use exception::{Code, Exception, Kind};
pub use saga::{Record, Recovery, Saga};
pub use sagas::Sagas;
pub use slots::View;
pub use snapshot::{RestoreError, Snapshot};
pub use status::Status;
