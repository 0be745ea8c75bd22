//! Code shared by the kill tests: node processes, network partitions and simulated power failures.

pub mod network;
pub mod node;
pub mod process;
pub mod rewind;

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the given seed, or one derived from the clock.
pub fn seed(given: Option<u64>) -> u64 {
    given.unwrap_or_else(|| {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        since.map_or(1, |since| since.as_nanos() as u64)
    })
}

/// Prints the summary of a run or the violation that it found, and returns the exit code.
pub fn report(seed: u64, outcome: Result<String, String>) -> ExitCode {
    match outcome {
        Ok(said) => {
            println!("seed {seed}: {said}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("seed {seed}: BROKEN: {why}");
            ExitCode::FAILURE
        }
    }
}
