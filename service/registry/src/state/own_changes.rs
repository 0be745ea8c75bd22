//! The change log of this node's own instances. Each other node is a cursor into it.

use std::collections::VecDeque;

use super::ids::RegistId;
use super::instance::Edition;
use super::service::ServiceId;

/// The most recent changes to this node's own instances, by sequence number.
#[derive(Debug)]
pub(super) struct OwnChanges {
    /// Sequence number of the latest change.
    number: u64,
    changes: VecDeque<OwnChange>,
    /// Maximum number of changes kept for lagging nodes.
    kept_max: usize,
}

#[derive(Debug)]
pub(super) struct OwnChange {
    pub(super) number: u64,
    pub(super) service: ServiceId,
    pub(super) id: RegistId,
    /// Edition at which the client unregistered the instance, if it did.
    pub(super) withdrawn: Option<Edition>,
}

impl OwnChanges {
    pub(super) fn new(kept_max: usize) -> Self {
        Self {
            number: 0,
            changes: VecDeque::new(),
            kept_max: kept_max.max(1),
        }
    }

    /// Returns the sequence number of the latest change.
    pub(super) fn latest_number(&self) -> u64 {
        self.number
    }

    /// Records that an instance changed or was removed. Returns the change's sequence number.
    pub(super) fn record(
        &mut self,
        service: ServiceId,
        id: &RegistId,
        withdrawn: Option<Edition>,
    ) -> u64 {
        if self.changes.len() >= self.kept_max {
            self.changes.pop_front();
        }

        self.number += 1;
        self.changes.push_back(OwnChange {
            number: self.number,
            service,
            id: id.clone(),
            withdrawn,
        });
        self.number
    }

    /// Discards the changes up to `number`.
    pub(super) fn discard_through(&mut self, number: u64) {
        let count = self
            .changes
            .partition_point(|change| change.number <= number);
        self.changes.drain(..count);
    }

    /// Returns the service of each kept change.
    pub(super) fn services(&self) -> impl Iterator<Item = ServiceId> {
        self.changes.iter().map(|change| change.service)
    }

    /// Returns all changes after `number`, or `None` if some of them have been discarded.
    pub(super) fn changes_after(&self, number: u64) -> Option<impl Iterator<Item = &OwnChange>> {
        let first = self.number - self.changes.len() as u64 + 1;
        let skipped = (number + 1).checked_sub(first)?;
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        Some(self.changes.range(skipped.min(self.changes.len())..))
    }
}
