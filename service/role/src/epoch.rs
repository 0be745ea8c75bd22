//! Epochs, which separate a cluster after a forced recovery from the members that were left out.
//!
//! The epoch is stored as the cluster's suffix, which every Raft message carries. Nodes of different
//! epochs therefore never replicate to each other or vote for each other.

use serde::{Deserialize, Serialize};

const SEPARATOR: char = '~';

/// The epoch of a node's data. Epochs with the same origin are ordered from oldest to newest.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch {
    /// The suffix that a restore has given the cluster, or an empty string.
    origin: String,
    /// The number of forced recoveries.
    pub number: u64,
    /// Of two recoveries that did not know about each other, the later one wins.
    started_ms: u64,
    random: u64,
}

impl Epoch {
    pub fn from_suffix(suffix: &str) -> Self {
        let mut parts = suffix.split(SEPARATOR);
        let origin = parts.next().unwrap_or_default().to_owned();
        let mut next_number = || parts.next().and_then(|part| part.parse().ok()).unwrap_or(0);

        Self {
            origin,
            number: next_number(),
            started_ms: next_number(),
            random: next_number(),
        }
    }

    pub fn to_suffix(&self) -> String {
        let numbers = [self.number, self.started_ms, self.random]
            .map(|number| format!("{SEPARATOR}{number}"));
        self.origin.clone() + &numbers.concat()
    }

    #[must_use]
    pub fn next(&self, started_ms: u64, random: u64) -> Self {
        Self {
            origin: self.origin.clone(),
            number: self.number + 1,
            started_ms,
            random,
        }
    }

    /// Returns whether the cluster was created from a backup.
    pub fn is_restored(&self) -> bool {
        !self.origin.is_empty()
    }

    /// Returns whether this epoch replaces `other`. A restored copy never replaces its source.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.origin == other.origin && self > other
    }
}
