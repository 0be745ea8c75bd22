//! Results of a simulation run.

use std::collections::BTreeMap;
use std::fmt;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("after {seconds}.{micros:06} s: {what}")]
pub struct Violation {
    /// Simulated time of the violation, in whole seconds since the start.
    pub seconds: u64,
    /// Fractional part of the time, in microseconds.
    pub micros: u64,
    /// Description of the violation.
    pub what: String,
}

/// Event counters by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    /// Increments a counter.
    pub fn add(&mut self, name: &'static str) {
        self.add_many(name, 1);
    }

    /// Adds `count` to a counter. Adding 0 makes the counter appear in the report.
    pub fn add_many(&mut self, name: &'static str, count: u64) {
        *self.0.entry(name).or_default() += count;
    }

    /// Returns the value of a counter.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Iterates over all counters in order of name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        self.0.iter().map(|(name, count)| (*name, *count))
    }

    /// Adds the counters of another run.
    pub fn merge(&mut self, other: &Self) {
        for (name, count) in other.iter() {
            self.add_many(name, count);
        }
    }
}

/// Result of one simulation run.
#[derive(Clone, Debug)]
pub struct Report {
    /// Seed of the run.
    pub seed: u64,
    /// Hash of all events, in order.
    pub digest: u64,
    /// Simulated duration of the run, in microseconds.
    pub duration_micros: u64,
    /// Counters of events and faults.
    pub counts: Counts,
    /// First violated invariant, if any.
    pub violation: Option<Violation>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {} ran for {} s",
            self.seed,
            self.duration_micros / 1_000_000
        )?;

        for (name, count) in self.counts.iter() {
            writeln!(f, "  {count:>10} {name}")?;
        }
        if let Some(violation) = &self.violation {
            writeln!(f, "VIOLATION {violation}")?;
        }
        write!(f, "digest {:016x}", self.digest)
    }
}
