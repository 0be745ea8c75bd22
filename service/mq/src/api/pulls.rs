//! The state of each connection's pulls in each queue. Only the node that serves them has it.

use std::collections::HashMap;
use std::ops::Range;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state::Name;

/// Maximum number of entries. Clients choose the names of groups, so the table starts again there.
const ENTRIES_MAX: usize = 500_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PullKey {
    pub(super) group: Name,
    pub(super) topic: Name,
    pub(super) queue: u32,
    pub(super) link: u64,
}

/// The way in which a consumer has received the offset of a reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResetNotice {
    /// A pull has failed with this offset, so the consumer has dropped its buffered messages.
    Moved(u64),
    /// The offset was in a response to a query or in a notification, which the client may ignore.
    Offered(u64),
}

#[derive(Clone, Debug, Default)]
pub(super) struct PullState {
    pub(super) pulled_at: Option<Instant>,
    /// The messages after the last delivered one that the consumer's filter has passed over.
    pub(super) skipped: Range<u64>,
    pub(super) notified_at: Option<Instant>,
    notice: Option<ResetNotice>,
}

#[derive(Default)]
pub(super) struct Pulls(Mutex<HashMap<PullKey, PullState>>);

impl Pulls {
    fn update<T>(&self, key: &PullKey, change: impl FnOnce(&mut PullState) -> T) -> T {
        let mut states = self.0.lock();
        if let Some(state) = states.get_mut(key) {
            return change(state);
        }

        if states.len() >= ENTRIES_MAX {
            states.clear();
        }
        change(states.entry(key.clone()).or_default())
    }

    /// Records a pull from `offset`. Returns the offset of the reset that it confirms, if any.
    pub(super) fn record_pull(&self, key: &PullKey, offset: u64) -> Option<u64> {
        self.update(key, |state| {
            state.pulled_at = Some(Instant::now());
            if state.skipped.end != offset {
                state.skipped = offset..offset;
            }

            match state.notice.take()? {
                ResetNotice::Moved(reset) => Some(reset),
                ResetNotice::Offered(reset) => (reset == offset).then_some(reset),
            }
        })
    }

    /// Returns whether a pull on any connection has received the reset of a queue to `offset`.
    pub(super) fn has_moved(&self, key: &PullKey, offset: u64) -> bool {
        self.0.lock().iter().any(|(other, state)| {
            state.notice == Some(ResetNotice::Moved(offset))
                && (&other.group, &other.topic, other.queue) == (&key.group, &key.topic, key.queue)
        })
    }

    /// Records that the filter has passed over `offsets`.
    pub(super) fn record_skipped(&self, key: &PullKey, offsets: Range<u64>) {
        if offsets.is_empty() {
            return;
        }

        self.update(key, |state| {
            if state.skipped.end != offsets.start {
                state.skipped.start = offsets.start;
            }
            state.skipped.end = offsets.end;
        });
    }

    pub(super) fn record_notice(&self, key: &PullKey, notice: ResetNotice) {
        self.update(key, |state| {
            state.notice = Some(notice);
            state.notified_at = Some(Instant::now());
        });
    }

    /// Keeps the notices of earlier resets from confirming a new one with the same offset.
    pub(super) fn forget_notices(&self, group: &str) {
        let mut states = self.0.lock();
        for (_, state) in states.iter_mut().filter(|(key, _)| *key.group == *group) {
            state.notice = None;
        }
    }

    pub(super) fn select(&self, is_wanted: &dyn Fn(&PullKey) -> bool) -> Vec<(PullKey, PullState)> {
        let states = self.0.lock();
        let wanted = states.iter().filter(|(key, _)| is_wanted(key));
        wanted
            .map(|(key, state)| (key.clone(), state.clone()))
            .collect()
    }

    pub(super) fn retain(&self, is_kept: &dyn Fn(&PullKey, &PullState) -> bool) {
        self.0.lock().retain(|key, state| is_kept(key, state));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> PullKey {
        PullKey {
            group: "g".into(),
            topic: "t".into(),
            queue: 0,
            link: 1,
        }
    }

    #[test]
    fn only_a_consumer_that_has_received_a_reset_confirms_it() {
        for (notice, offset, expected) in [
            (None, 5, None),
            (Some(ResetNotice::Moved(5)), 9, Some(5)),
            (Some(ResetNotice::Offered(5)), 5, Some(5)),
            (Some(ResetNotice::Offered(5)), 9, None),
        ] {
            let pulls = Pulls::default();
            if let Some(notice) = notice {
                pulls.record_notice(&key(), notice);
            }
            assert_eq!(pulls.record_pull(&key(), offset), expected, "{notice:?}");
            assert_eq!(pulls.record_pull(&key(), offset), None);
        }
    }

    #[test]
    fn skipped_messages_accumulate_until_one_is_delivered() {
        let pulls = Pulls::default();
        for (offset, skipped, expected) in [
            (0, 1..4, 1..4),
            (4, 4..9, 1..9),
            (9, 12..20, 12..20),
            (3, 3..3, 3..3),
        ] {
            pulls.record_pull(&key(), offset);
            pulls.record_skipped(&key(), skipped);
            assert_eq!(pulls.select(&|_| true)[0].1.skipped, expected);
        }
    }
}
