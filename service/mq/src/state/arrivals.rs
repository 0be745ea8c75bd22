//! Arrival times of messages that entered their queue later than they were stored: delayed
//! messages, transactional messages, retries and dead letters. Their log entries record only the
//! store time.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::group::entries;
use super::position::Name;
use super::thinning::thin_marks;

/// Granularity of arrival marks, in milliseconds. Arrivals in the same interval share a mark, which
/// has the time of the last one.
const STEP_MS: u64 = 1_000;

/// Arrival marks by topic and queue. Each mark is an offset and its arrival time in milliseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LateArrivals(
    #[serde(with = "entries")] BTreeMap<(Name, u32), VecDeque<(u64, u64)>>,
);

impl LateArrivals {
    pub(super) fn add(
        &mut self,
        topic: &Name,
        queue: u32,
        offset: u64,
        now_ms: u64,
        may_thin: bool,
    ) {
        let marks = self.0.entry((topic.clone(), queue)).or_default();
        match marks.back_mut() {
            Some((_, ms)) if *ms / STEP_MS >= now_ms / STEP_MS => *ms = now_ms.max(*ms),
            _ => {
                marks.push_back((offset, now_ms));
                if may_thin {
                    thin_marks(marks, now_ms, |(_, time_ms)| time_ms);
                }
            }
        }
    }

    /// Returns the first offset of a message that arrived late, at or after `from_ms`.
    pub(super) fn first_since(&self, topic: &Name, queue: u32, from_ms: u64) -> Option<u64> {
        let marks = self.0.get(&(topic.clone(), queue))?;
        let first = marks.get(marks.partition_point(|(_, ms)| *ms < from_ms));
        first.map(|(offset, _)| *offset)
    }

    /// Returns the time of the mark that covers `offset`.
    pub(super) fn time_at(&self, topic: &Name, queue: u32, offset: u64) -> Option<u64> {
        let marks = self.0.get(&(topic.clone(), queue))?;
        let count = marks.partition_point(|(first, _)| *first <= offset);
        marks.get(count.checked_sub(1)?).map(|(_, ms)| *ms)
    }

    /// Discards the marks that are obsolete now that the queue starts at `first`.
    pub(super) fn trim(&mut self, topic: &Name, queue: u32, first: u64) {
        if let Some(marks) = self.0.get_mut(&(topic.clone(), queue)) {
            let obsolete_count = marks.partition_point(|(offset, _)| *offset <= first);
            marks.drain(..obsolete_count.saturating_sub(1));
        }
    }

    /// Clamps all arrival times to `now_ms` after the wall clock was set back.
    pub(super) fn clamp_to_now(&mut self, now_ms: u64) {
        for marks in self.0.values_mut() {
            let future = marks.iter_mut().rev().take_while(|(_, ms)| *ms > now_ms);
            future.for_each(|(_, ms)| *ms = now_ms);
        }
    }

    pub(super) fn drop_topic(&mut self, name: &Name) {
        self.0.retain(|(topic, _), _| topic != name);
    }
}
