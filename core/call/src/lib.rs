//! The record of a call. Whoever looks at calls (limits, breakers, spans, metrics, logs) looks at the same [`Record`], for which the clock is
//! read twice.

mod clock;
pub mod log_buckets;
mod machine;
mod times;

use std::time::Duration;

pub use clock::{at_ns, now_ns};
pub use machine::{ProcessorTime, load as machine_load};
pub use times::Times;

/// What came of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was carried out.
    Done,
    /// It failed.
    Failed,
    /// It was not carried out: a limit or a breaker refused it.
    Refused,
}

/// A call from its begin to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// When it was made, by [`now_ns`].
    pub began_ns: u64,
    /// When it was over.
    pub ended_ns: u64,
    /// What came of it.
    pub outcome: Outcome,
}

impl Record {
    /// One that has ended now.
    pub fn until_now(began_ns: u64, has_failed: bool) -> Self {
        Self {
            began_ns,
            ended_ns: now_ns().max(began_ns),
            outcome: if has_failed {
                Outcome::Failed
            } else {
                Outcome::Done
            },
        }
    }

    /// How long it took.
    pub fn took(&self) -> Duration {
        Duration::from_nanos(self.ended_ns.saturating_sub(self.began_ns))
    }
}
