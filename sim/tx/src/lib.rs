//! Deterministic simulation of bank transfers, run as sagas and as TCC transactions, that checks
//! that no money is lost.
//!
//! The saga engine, the coordinator, their log command encoding, their snapshots and the
//! participants' fence are production code. Nodes, messages, the banks' stores and the clock are
//! simulated from a seed. Start at [`run_simulation`], which executes one run. The same seed always
//! produces the same report, including the digest.
//!
//! A payee may spend a credit immediately, so undoing a credit overdraws the account.
//! Applications repeat their starts, and an operator sends commands at arbitrary moments.

mod bank;
mod check;
mod definitions;
mod requests;
mod simulation;
mod tcc;

pub use definitions::saga_definitions;
pub use diwan_sim_cluster::{Counts, Report, Violation};
pub use simulation::{Options, SeededBug, run_simulation};
