//! Deterministic simulation of bank transfers, run as sagas and as TCC transactions, that checks
//! that no money is lost.
//!
//! The saga engine, the coordinator, their log command encoding, their snapshots and the
//! participants' fence are production code. Nodes, messages, the banks' stores and the clock are
//! simulated from a seed. Start at [`run`], which executes one run. The same seed always produces
//! the same report, including the digest.
//!
//! A payee may spend a credit immediately, so undoing a credit overdraws the account.

mod bank;
mod machines;
mod requests;
mod simulation;
mod tcc;
mod verdict;

pub use diwan_sim::{Counts, Report, Violation};
pub use machines::machines;
pub use simulation::{Flaw, Options, run};
