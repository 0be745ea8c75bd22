//! Memory budget shared by all groups of a node.
//!
//! Groups report their usage, and the largest consumers are trimmed first. The logic is
//! deterministic and independent of time.

/// Memory limits for all groups of a node together.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum memory for cached entries. Entries that are not yet durable and applied cannot be
    /// evicted.
    pub cache_bytes_max: usize,
    /// Maximum total size of uncommitted proposals. Further proposals are rejected as busy.
    pub uncommitted_bytes_max: usize,
    /// Maximum number of pending proposals. Further proposals are rejected as busy.
    pub proposals_max: usize,
    /// Maximum number of log entries, each of which needs a few bytes of memory even when it is
    /// only on disk. Beyond it, the group with the most entries takes a snapshot.
    pub log_entries_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            cache_bytes_max: 32 << 20,
            uncommitted_bytes_max: 64 << 20,
            proposals_max: 100_000,
            log_entries_max: 2_000_000,
        }
    }
}

/// Resource usage of one group, or of all groups together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are documented in Limits")]
pub struct ResourceUsage {
    pub cache_bytes: usize,
    pub uncommitted_bytes: usize,
    pub proposals: usize,
    pub log_entries: usize,
}

/// Tracks the resource usage of each group of a node against the shared limits.
#[derive(Debug)]
pub struct Budget {
    limits: Limits,
    groups: Vec<ResourceUsage>,
    total: ResourceUsage,
    /// Total number of log entries above which the next snapshot is triggered.
    snapshot_threshold: usize,
}

impl Budget {
    /// Creates the budget for a node with `groups` empty groups.
    pub fn new(limits: Limits, groups: usize) -> Self {
        Self {
            limits,
            groups: vec![ResourceUsage::default(); groups],
            total: ResourceUsage::default(),
            snapshot_threshold: limits.log_entries_max,
        }
    }

    /// Updates the usage of the group at index `index`.
    pub fn set_usage(&mut self, index: usize, usage: ResourceUsage) {
        let previous = std::mem::replace(&mut self.groups[index], usage);
        let total = &mut self.total;
        total.cache_bytes = total.cache_bytes - previous.cache_bytes + usage.cache_bytes;
        total.uncommitted_bytes =
            total.uncommitted_bytes - previous.uncommitted_bytes + usage.uncommitted_bytes;
        total.proposals = total.proposals - previous.proposals + usage.proposals;
        total.log_entries = total.log_entries - previous.log_entries + usage.log_entries;
        if total.log_entries <= self.limits.log_entries_max {
            self.snapshot_threshold = self.limits.log_entries_max;
        }
    }

    /// Returns the total usage of all groups.
    pub fn total(&self) -> ResourceUsage {
        self.total
    }

    /// Returns whether another command of `bytes` bytes may be proposed.
    pub fn has_capacity(&self, bytes: usize) -> bool {
        let uncommitted = self.total.uncommitted_bytes;
        self.total.proposals < self.limits.proposals_max
            && (uncommitted == 0 || uncommitted + bytes <= self.limits.uncommitted_bytes_max)
    }

    /// Returns the group with the most log entries if the total exceeds the limit.
    ///
    /// Returns a group again only after the total has grown by another sixteenth of the limit,
    /// because a snapshot takes time and may fail.
    pub fn longest_log(&mut self) -> Option<usize> {
        if self.total.log_entries <= self.snapshot_threshold {
            return None;
        }
        self.snapshot_threshold = self.total.log_entries + self.limits.log_entries_max / 16;
        let groups = self.groups.iter().enumerate();
        groups
            .max_by_key(|(_, usage)| usage.log_entries)
            .map(|(index, _)| index)
    }

    /// If the caches exceed the limit, returns the allowed size per group and the groups above it.
    /// The target is an eighth below the limit, so that trimming is rare.
    pub fn oversized_caches(&self) -> Option<(usize, Vec<usize>)> {
        let limit = self.limits.cache_bytes_max;
        if self.total.cache_bytes <= limit {
            return None;
        }

        // Small caches are left alone, and the remaining space is divided equally among the larger
        // ones.
        let mut bytes_left = limit - limit / 8;
        let mut groups_left = self.groups.len();
        let mut share = 0;
        loop {
            let previous_share = share;
            let level = bytes_left / groups_left.max(1);
            let smaller = self
                .groups
                .iter()
                .map(|usage| usage.cache_bytes)
                .filter(|bytes| (previous_share..level).contains(bytes));
            let (count, bytes) =
                smaller.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));

            share = level;
            if count == 0 {
                break;
            }
            bytes_left -= bytes;
            groups_left -= count;
        }

        let oversized = self
            .groups
            .iter()
            .enumerate()
            .filter(|(_, usage)| usage.cache_bytes > share);
        Some((share, oversized.map(|(index, _)| index).collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn budget_with_caches(cache_bytes_max: usize, caches: &[usize]) -> Budget {
        let limits = Limits {
            cache_bytes_max,
            ..Limits::default()
        };

        let mut budget = Budget::new(limits, caches.len());
        for (index, cache_bytes) in caches.iter().enumerate() {
            let usage = ResourceUsage {
                cache_bytes: *cache_bytes,
                ..ResourceUsage::default()
            };
            budget.set_usage(index, usage);
        }
        budget
    }

    #[test]
    fn largest_caches_are_trimmed_first() {
        assert_eq!(budget_with_caches(100, &[50, 50]).oversized_caches(), None);
        // The target is 88. The caches of 10 and 20 are kept, and the other two share 58.
        assert_eq!(
            budget_with_caches(100, &[10, 60, 20, 30]).oversized_caches(),
            Some((29, vec![1, 3]))
        );
        assert_eq!(
            budget_with_caches(100, &[0, 0, 200]).oversized_caches(),
            Some((88, vec![2]))
        );
    }

    #[test]
    fn longest_log_is_chosen_for_a_snapshot_at_intervals() {
        let limits = Limits {
            log_entries_max: 160,
            ..Limits::default()
        };
        let mut budget = Budget::new(limits, 2);

        let set = |budget: &mut Budget, index, log_entries| {
            let usage = ResourceUsage {
                log_entries,
                ..ResourceUsage::default()
            };
            budget.set_usage(index, usage);
            budget.longest_log()
        };

        assert_eq!(set(&mut budget, 0, 60), None);
        assert_eq!(set(&mut budget, 1, 100), None);
        assert_eq!(set(&mut budget, 1, 101), Some(1));
        assert_eq!(set(&mut budget, 1, 110), None);
        assert_eq!(set(&mut budget, 1, 112), Some(1));
        assert_eq!(set(&mut budget, 1, 10), None);
        assert_eq!(set(&mut budget, 0, 151), Some(0));
    }

    #[test]
    fn proposal_limits_apply_across_all_groups() {
        let limits = Limits {
            uncommitted_bytes_max: 100,
            proposals_max: 3,
            ..Limits::default()
        };
        let mut budget = Budget::new(limits, 2);

        let usage = |uncommitted_bytes, proposals| ResourceUsage {
            uncommitted_bytes,
            proposals,
            ..ResourceUsage::default()
        };

        assert!(
            budget.has_capacity(1000),
            "a single command is always accepted"
        );
        budget.set_usage(0, usage(40, 1));
        budget.set_usage(1, usage(50, 1));
        assert_eq!(budget.total(), usage(90, 2));
        assert!(budget.has_capacity(10) && !budget.has_capacity(11));

        budget.set_usage(1, usage(0, 2));
        assert!(!budget.has_capacity(10));
        budget.set_usage(0, usage(0, 0));
        assert!(budget.has_capacity(10));
    }

    proptest! {
        #[test]
        fn trimming_to_the_share_meets_the_budget(
            limit in 100_usize..10_000, mut caches in prop::collection::vec(0_usize..2_000, 1..40),
        ) {
            let before = budget_with_caches(limit, &caches);
            let Some((share, places)) = before.oversized_caches() else {
                prop_assert!(caches.iter().sum::<usize>() <= limit);
                return Ok(());
            };
            for place in places {
                prop_assert!(caches[place] > share);
                caches[place] = share;
            }
            let sum = caches.iter().sum::<usize>();
            prop_assert!(sum <= limit - limit / 8, "{sum} of {limit}");
            // No more was trimmed than necessary, apart from rounding.
            prop_assert!(sum + caches.len() > limit - limit / 8, "{sum} of {limit}");
        }
    }
}
