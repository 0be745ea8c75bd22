//! The deterministic state machine of a registry client. It decides which requests to send and
//! which provider lists to deliver, and uses no clock and no socket.

mod client;
mod list;
mod lists;
mod registration;
#[cfg(test)]
mod tests;

pub(super) use client::{Config, Now, RegistryStateMachine, Ticket};
pub use list::GuardRule;
pub(super) use list::Instances;
pub(super) use lists::{DeliverableList, ListUpdate, ServiceLists};
pub(super) use registration::{Identity, Purpose, RegistId};
