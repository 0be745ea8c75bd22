//! The memory budget of the work on metrics and traces.
//!
//! The size of a request says little about this work: a query of a few bytes can produce gigabytes.
//! The work therefore reserves memory as it grows, in a budget that no other role depends on.

use super::{MemoryBudget, Reservation};

/// Memory of the queries and of the decoded requests of the metrics and trace stores.
pub static TELEMETRY_MEMORY: MemoryBudget = MemoryBudget::new("telemetry");

/// The kinds of work, from the least important to the most important.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TelemetryWork {
    /// A query of a user or a dashboard.
    Query,
    /// Decoding and storing samples or spans.
    Ingestion,
    /// The evaluation of a recording or alerting rule.
    Rule,
}

impl TelemetryWork {
    /// Returns the use of the budget up to which this work may grow. Dashboards thus leave memory
    /// for ingestion, and both leave memory for alerts.
    fn usage_limit(self, limit: usize) -> usize {
        match self {
            Self::Query => limit / 2,
            Self::Ingestion => limit / 8 * 7,
            Self::Rule => limit,
        }
    }
}

/// The reason why work on metrics or traces does not get the memory that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TelemetryMemoryError {
    /// The work would not fit even if the node were idle.
    #[error(
        "the request needs more than the {} MiB that limits.telemetry_memory_bytes_max allows \
         for it: select or send less data at a time",
        .ceiling >> 20
    )]
    TooLarge {
        /// The most memory that this kind of work can get, in bytes.
        ceiling: usize,
    },
    /// Other work holds the memory. A later attempt may succeed.
    #[error(
        "server busy: other requests have used up the memory for metrics and traces \
         (limits.telemetry_memory_bytes_max); retry later"
    )]
    Busy,
}

/// The memory that one query or request holds. It is released on drop.
#[derive(Debug)]
pub struct TelemetryMemory {
    reservation: Reservation,
    work: TelemetryWork,
}

impl TelemetryMemory {
    /// Creates an empty reservation in `budget`, which is [`TELEMETRY_MEMORY`] on a node.
    pub fn new(budget: &'static MemoryBudget, work: TelemetryWork) -> Self {
        Self {
            reservation: budget.empty_reservation(),
            work,
        }
    }

    /// Extends the reservation to `bytes` in total, without waiting.
    /// # Errors
    /// The budget does not have that much. The reservation keeps its size.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), TelemetryMemoryError> {
        let budget = self.reservation.budget();
        let ceiling = self.work.usage_limit(budget.limit());
        if self.reservation.raise_charge(bytes, ceiling) {
            return Ok(());
        }

        if bytes > ceiling {
            budget.count_too_large();
            return Err(TelemetryMemoryError::TooLarge { ceiling });
        }
        if let Some(rejected) = budget.count_rejection() {
            tracing::warn!(rejected, "{}", TelemetryMemoryError::Busy);
        }
        Err(TelemetryMemoryError::Busy)
    }

    /// Releases the part of the reservation that exceeds `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.reservation.lower_charge(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn less_important_work_leaves_memory_for_more_important_work() {
        static BUDGET: MemoryBudget = MemoryBudget::new("test");
        BUDGET.set_limit(800);
        let reserve = |work| TelemetryMemory::new(&BUDGET, work);

        let mut query = reserve(TelemetryWork::Query);
        let too_large = TelemetryMemoryError::TooLarge { ceiling: 400 };
        assert_eq!(query.grow_to(401), Err(too_large));
        assert_eq!(query.grow_to(400), Ok(()));

        let mut ingestion = reserve(TelemetryWork::Ingestion);
        assert_eq!(ingestion.grow_to(301), Err(TelemetryMemoryError::Busy));
        assert_eq!(ingestion.grow_to(300), Ok(()));
        assert_eq!(reserve(TelemetryWork::Rule).grow_to(100), Ok(()));

        query.shrink_to(50);
        drop(ingestion);
        assert_eq!(BUDGET.used(), 50);
    }
}
