//! Deterministic simulator for Raft groups.
//!
//! The production Raft core, groups and wire codecs run unchanged on a simulated network, disks and
//! clocks that are derived from a seed. Start at [`run_simulation`], which executes one run and
//! returns its [`Report`]. The same seed always produces the same report, including the digest.

mod check;
mod client;
mod disk;
mod disk_loss;
mod durable;
pub mod engine;
mod fault;
mod group;
mod lifecycle;
mod linearizability;
mod liveness;
mod machine;
mod network;
mod node;
mod operator;
mod options;
mod persist;
mod random;
mod ready;
mod report;
mod seeds;
pub mod service;
mod simulation;
mod slow_disks;
mod snapshots;
mod store;
mod traffic;

pub use disk::{DiskCounts, SimDisk, SimFile};
pub use linearizability::{Action, Operation, is_linearizable};
pub use options::Options;
pub use random::Random;
pub use report::{Counts, Report, Violation};
pub use seeds::{is_long_tier, sample_size, seed_range};
pub use simulation::run_simulation;

/// The cause of a [`Violation`]. It is only ever printed.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
