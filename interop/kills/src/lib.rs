//! Code shared by the kill tests: node processes, network partitions and simulated power failures.

pub mod network;
pub mod node;
pub mod process;
pub mod rewind;

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

pub use diwan_load::BoxError;

/// Returns the given seed, or one derived from the clock.
pub fn seed_or_random(explicit: Option<u64>) -> u64 {
    explicit.unwrap_or_else(|| {
        let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
        elapsed.map_or(1, |elapsed| elapsed.as_nanos() as u64)
    })
}

/// Prints the summary of a run or the violation that it found, and returns the exit code.
pub fn report_outcome(seed: u64, outcome: Result<String, BoxError>) -> ExitCode {
    match outcome {
        Ok(summary) => {
            println!("seed {seed}: {summary}");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("seed {seed}: BROKEN: {violation}");
            ExitCode::FAILURE
        }
    }
}
