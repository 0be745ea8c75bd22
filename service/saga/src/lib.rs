//! A saga engine for definitions in Seata's state language.
//!
//! To embed sagas in an application, start with [`host`], which runs the engine on a replicated log
//! and calls the participants.
//!
//! - [`lang`] loads saga definitions, which Seata calls state machines, and [`expr`] evaluates
//!   their expressions.
//! - [`failure`] lists the ways in which a call can fail, for both the node and the checker.
//! - [`engine`] executes definitions. It takes requests and returns responses and effects.
//! - [`check`](mod@check) verifies that a definition cannot lose money, [`draw`] renders it, and
//!   [`build`] creates one from Rust.
//!
//! # Design
//!
//! - The engine is deterministic: it uses no clock, randomness or I/O. Only its requests must be
//!   persisted. Calls without an outcome are an outbox in its state.
//! - All replicas apply the same commands, so any node can start a saga and observe its end. Only
//!   the leader calls participants.

#![warn(missing_docs)]

pub mod build;
pub mod check;
pub mod draw;
pub mod engine;
pub mod expr;
pub mod failure;
#[doc(hidden)]
pub mod fuzz;
pub mod host;
pub mod lang;
mod operator_rules;
#[cfg(feature = "role")]
pub mod role;
mod version;
