//! Counts of the samples that were not stored.

/// The reason why a sample was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    Invalid,
    NativeHistogram,
    OutOfOrder,
    TooOld,
    InFuture,
    SeriesLimit,
}

impl DropReason {
    /// All reasons, with their names in metrics and in the status.
    pub const ALL: [(Self, &str); 6] = [
        (Self::Invalid, "invalid"),
        (Self::NativeHistogram, "native_histogram"),
        (Self::OutOfOrder, "out_of_order"),
        (Self::TooOld, "too_old"),
        (Self::InFuture, "in_future"),
        (Self::SeriesLimit, "series_limit"),
    ];
}

/// The numbers of dropped samples, with an explanation of the first one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drops {
    counts: [u64; DropReason::ALL.len()],
    first_reason: String,
}

impl Drops {
    /// Counts samples. `explain` is called only for the first drop.
    pub fn add(&mut self, reason: DropReason, count: usize, explain: impl FnOnce() -> String) {
        if self.first_reason.is_empty() && count > 0 {
            self.first_reason = explain();
        }
        self.counts[reason as usize] += count as u64;
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (reason, _) in DropReason::ALL {
            self.add(reason, other.count(reason) as usize, || {
                other.first_reason.clone()
            });
        }
    }

    /// Returns the explanation of the first drop, which is empty if there was none.
    pub fn first_reason(&self) -> &str {
        &self.first_reason
    }

    pub fn count(&self, reason: DropReason) -> u64 {
        self.counts[reason as usize]
    }

    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns a message for the sender, or `None` if nothing was dropped.
    pub fn message(&self) -> Option<String> {
        let total = self.total();
        let first_reason = &self.first_reason;
        match total {
            0 => None,
            1 => Some(format!("1 sample was dropped: {first_reason}")),
            _ => Some(format!(
                "{total} samples were dropped; the first: {first_reason}"
            )),
        }
    }
}
