//! The deterministic protocol state machine of a transaction client. It uses no clock, no socket
//! and no unseeded randomness.

mod links;
mod orders;
mod requests;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use links::{
    ClientStateMachine, Config, Event, Output, Role, retryable_failure, retryable_status,
};
pub(crate) use orders::OrderId;
pub(crate) use requests::{Failure, Ticket};
pub(crate) use server::Connection;
