//! Series in memory.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use diwan_core_promql::{Labels, Matcher, QueryError, Sample, Storage, Visitor};

#[derive(Default)]
pub struct MemoryStorage {
    pub series: BTreeMap<Labels, Vec<Sample>>,
    /// The series that have native histograms or start times, which the evaluator does not support.
    pub unsupported: BTreeSet<Labels>,
    pub was_unsupported_selected: Cell<bool>,
}

impl Storage for MemoryStorage {
    fn select(
        &self,
        matchers: &[Matcher],
        first_ms: i64,
        last_ms: i64,
        visit: &mut Visitor<'_>,
    ) -> Result<(), QueryError> {
        let is_selected = |labels: &Labels| {
            matchers
                .iter()
                .all(|item| item.matches(labels.get(item.name())))
        };
        if self.unsupported.iter().any(is_selected) {
            self.was_unsupported_selected.set(true);
        }

        for (labels, samples) in self.series.iter().filter(|(item, _)| is_selected(item)) {
            let first = samples.partition_point(|item| item.time_ms < first_ms);
            let after = samples.partition_point(|item| item.time_ms <= last_ms);
            visit(labels, &samples[first..after.max(first)])?;
        }
        Ok(())
    }
}
