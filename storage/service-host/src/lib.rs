//! What every replicated service needs between its state and its edge, written once. A service is a [`Service`]: commands with their
//! encoding, what they do to its state, when it is next due, and what is left for the leader to do. It gets a [`Host`], which submits
//! commands and waits for reads on any node, says to the log that time has passed, hands the leader its effects, and keeps what has ended in
//! an archive.

pub mod json;

mod clock;
mod host;
mod replica;
mod service;
mod timer;
mod wall;

pub use clock::Clock;
pub use host::{
    Barrier, Early, Host, OnChange, OnTaken, Options, Proposal, Proposer, SubmitError, entry_takes,
    read, start,
};
pub use replica::{Leader, Signal, Signals, State};
pub use service::{Context, Ended, Output, Service};
pub use wall::WallOffset;
