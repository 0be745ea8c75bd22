//! Simulation of nodes that keep their log in an external log store.
//!
//! Requests and responses are lost, delayed and duplicated. The store becomes unavailable or full.
//! Nodes crash, or pause for longer than their lease while other nodes take over.

mod model;
mod simulation;

pub use model::LogStoreModel;
pub use simulation::run_simulation;

/// A seeded bug that the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeededBug {
    /// The store accepts appends from a former owner.
    AppendsOfFormerOwners,
    /// The store accepts appends with any block number.
    AppendsAnywhere,
    /// The store seals a snapshot without comparing the previous one.
    SealsOverAny,
    /// The store deletes the chunks of all snapshots but one, including a snapshot that is still
    /// being uploaded.
    CleansOtherSnapshots,
    /// A lost response is treated as a rejection.
    UnknownIsNo,
    /// The store returns a stale log head.
    OldLooks,
    /// The owner serves reads from its applied state as soon as the store confirms ownership,
    /// without waiting for earlier appends.
    ReadsWithoutBarrier,
    /// Followers take over the log before the lease has expired, while owners rely on their leases.
    ShortLeases,
}

/// Parameters of a simulation run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Seed that determines the whole run.
    pub seed: u64,
    /// Bug to inject. `None` for a run that is expected to pass.
    pub seeded_bug: Option<SeededBug>,
}
