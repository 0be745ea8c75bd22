//! The deterministic protocol state machine of a transaction client. It uses no clock, no socket
//! and no unseeded randomness.

mod links;
mod orders;
mod requests;
mod server;
#[cfg(test)]
mod tests;

pub(crate) use links::{Config, Event, Output, Role, State, failed, retryable};
pub(crate) use orders::OrderId;
pub(crate) use requests::{Failure, Ticket};
pub(crate) use server::Connection;
