//! The observed state of a data source, which outlives changes of the configuration.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::backend::CircuitBreaker;
use crate::xa::Branch;

/// Maximum replication lag at which a replica still serves reads.
pub(super) const REPLICA_LAG_MAX: Duration = Duration::from_secs(5);
/// Maximum time for which a statement waits for a health check.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of the last health check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Availability {
    #[default]
    Unchecked,
    Down,
    ReadOnly,
    Writable,
}

/// The replication lag of a server. That of a primary is zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    Seconds(u64),
    Stopped,
    /// The server does not report its lag. It serves reads nevertheless.
    Unknown,
}

impl Default for Lag {
    fn default() -> Self {
        Self::Seconds(0)
    }
}

impl Lag {
    pub(super) fn is_acceptable(self) -> bool {
        match self {
            Self::Seconds(seconds) => seconds <= REPLICA_LAG_MAX.as_secs(),
            Self::Stopped => false,
            Self::Unknown => true,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedState {
    pub(crate) availability: Availability,
    pub(crate) lag: Lag,
    /// The last time at which the server responded and its lag was acceptable.
    pub(super) current_at: Option<Instant>,
    /// The start of the first check in an unbroken series without a response.
    pub(super) unresponsive_since: Option<Instant>,
    /// The start of the last XA recovery that has succeeded.
    pub(super) recovered_at: Option<Instant>,
    /// The prepared branches that the last XA recovery has listed.
    pub(super) prepared: Vec<Branch>,
    /// The prepared branches that the last two XA recoveries have both listed.
    pub(crate) unresolved: Vec<Branch>,
    /// The identity of the server that has most recently been a writable primary at this address.
    pub(super) writer: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct SourceHealth {
    observed: Mutex<ObservedState>,
    pub(super) breaker: Arc<CircuitBreaker>,
    /// Whether the data source is a writable primary whose prepared branches have been resolved.
    pub(super) accepts_writes: AtomicBool,
    /// Number of prepared branches that belong to another decision log, which this proxy must not
    /// resolve.
    pub(super) foreign_branches: AtomicU64,
    /// Whether the data source's account may not run `XA RECOVER`, although recovery needs it.
    pub(super) lacks_grant: AtomicBool,
    /// Starts the next check early.
    pub(super) wake: Notify,
    /// The start of the last check that has finished.
    pub(super) checked: watch::Sender<Option<Instant>>,
}

impl SourceHealth {
    pub(crate) fn lock_observed_state(&self) -> MutexGuard<'_, ObservedState> {
        self.observed.lock()
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(
            self.lock_observed_state().availability,
            Availability::ReadOnly | Availability::Writable
        )
    }

    pub(crate) fn is_down(&self) -> bool {
        self.lock_observed_state().availability == Availability::Down
    }

    pub(crate) fn accepts_writes(&self) -> bool {
        self.accepts_writes.load(Relaxed)
    }

    /// Returns whether this replica may serve the reads of `primary`.
    pub(super) fn can_serve_reads(&self, primary: &Self) -> bool {
        if !self.is_up() {
            return false;
        }
        if self.lock_observed_state().lag.is_acceptable() {
            return true;
        }

        // Replication stops when the primary fails, but the replica then falls no further behind.
        let replica_at = self.lock_observed_state().current_at;
        let primary_at = primary.lock_observed_state().current_at;
        let times = replica_at.zip(primary_at);
        primary.is_down()
            && times
                .is_some_and(|(replica_at, primary_at)| replica_at + REPLICA_LAG_MAX >= primary_at)
    }

    /// Ends the data source's time as a primary, together with its transactions and named locks.
    pub(super) fn demote(&self) {
        self.accepts_writes.store(false, Relaxed);
        self.lock_observed_state().lag = Lag::Stopped;
        self.breaker.interrupt_all();
    }

    /// Starts a health check, and waits a limited time for its result.
    pub(crate) async fn recheck(&self) {
        if self.breaker.is_open() {
            return;
        }

        let requested = Some(Instant::now());
        let mut checked = self.checked.subscribe();
        self.wake.notify_one();
        let _ = timeout(
            RECHECK_TIMEOUT,
            checked.wait_for(|started| *started >= requested),
        )
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_replica_serves_only_if_it_was_current_when_its_primary_failed() {
        let now = Instant::now();
        let replica = SourceHealth::default();
        *replica.lock_observed_state() = ObservedState {
            availability: Availability::ReadOnly,
            lag: Lag::Stopped,
            current_at: Some(now),
            ..ObservedState::default()
        };

        for (availability, seconds_later, expected) in [
            (Availability::Writable, 1, false),
            (Availability::Down, 1, true),
            (Availability::Down, 60, false),
        ] {
            let primary = SourceHealth::default();
            primary.lock_observed_state().availability = availability;
            primary.lock_observed_state().current_at =
                Some(now + Duration::from_secs(seconds_later));
            assert_eq!(replica.can_serve_reads(&primary), expected);
        }
    }
}
