//! The messages of one queue that a group has popped but not acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::clock::DualClockTime;
use super::command::{Pop, Release, is_default};
use super::group::entries;
use super::postponed::PostponedOffsets;
use super::queue::IndexRecord;

/// First and longest backoff for a message that was not sent, in milliseconds. Without it,
/// unreadable messages would fill every pop.
const RELEASE_BACKOFF_MIN_MS: u64 = 500;
const RELEASE_BACKOFF_MAX_MS: u64 = 30_000;
/// Time after the end of its invisibility for which a message waits for its pop's [`Release`], in
/// milliseconds. Afterwards the node is presumed to have crashed before it sent the message.
const REPORT_TIMEOUT_MS: u64 = 5_000;

/// Returns the time to wait after `failures` earlier failures to read a message.
pub(super) fn backoff_ms(failures: u32) -> u64 {
    let factor = 2_u64.saturating_pow(failures);
    let backoff_ms = RELEASE_BACKOFF_MIN_MS.saturating_mul(factor);
    backoff_ms.min(RELEASE_BACKOFF_MAX_MS)
}

/// State of pop consumption in one queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PopState {
    /// Offset of the first message that has never been delivered.
    pub(super) next: u64,
    /// Delivered but unacknowledged messages, by offset.
    #[serde(with = "entries")]
    pub(super) flying: BTreeMap<u64, InFlightMessage>,
    /// Redelivery time and offset of each unacknowledged message, in time order.
    pub(super) due: BTreeSet<(u64, u64)>,
    /// Attempt ID of the last pop that returned messages.
    pub(super) attempt: u64,
    /// Whether the last pop has requested ordered delivery.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_ordered: bool,
    /// Offsets of the messages that an ordered group has acknowledged while an earlier message is
    /// still in flight.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) acked_early: BTreeSet<u64>,
    /// The records of the sealed messages that are in flight or will be delivered next.
    #[serde(default, with = "entries", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) sealed: BTreeMap<u64, IndexRecord>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) postponed: PostponedOffsets,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct InFlightMessage {
    pub(super) attempts: u32,
    pub(super) receipt: u64,
    pub(super) hidden_until_ms: u64,
    /// The deadline as a wall time, if that differs. Remoting clients compare it with their
    /// own clock, and return it as their receipt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) wall_until_ms: Option<u64>,
    pub(super) client: u64,
    /// Deadline until which heartbeats may extend the invisibility, or 0 if the message is not
    /// auto-renewed.
    pub(super) renewed_until_ms: u64,
    /// The [`Pop::id`] of the current attempt, or 0 once it is known whether the message was sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) pop: u64,
    /// Whether the current attempt is not known to have been sent, so that the next pop repeats it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_unsent: bool,
    /// Number of times that the message was released.
    #[serde(default, skip_serializing_if = "is_default")]
    releases: u32,
}

impl InFlightMessage {
    pub(super) fn first_attempt() -> Self {
        Self {
            attempts: 1,
            ..Self::default()
        }
    }

    /// Returns a message that is due, and that no consumer has received yet.
    pub(super) fn unsent() -> Self {
        Self {
            is_unsent: true,
            ..Self::first_attempt()
        }
    }

    pub(super) fn hide(&mut self, until: DualClockTime) {
        self.hidden_until_ms = until.timeout_ms;
        self.wall_until_ms = Some(until.wall_ms).filter(|ms| *ms != until.timeout_ms);
    }

    pub(super) fn mark_sent(&mut self) {
        self.pop = 0;
        self.is_unsent = false;
    }

    /// Returns whether the node that popped the message may still report that it has sent it.
    pub(super) fn awaits_report(&self, now_ms: u64) -> bool {
        self.pop != 0 && now_ms < self.hidden_until_ms.saturating_add(REPORT_TIMEOUT_MS)
    }

    fn release(&mut self, now: DualClockTime) {
        self.hide(now.after(backoff_ms(self.releases)));

        self.renewed_until_ms = 0;
        self.pop = 0;
        self.is_unsent = true;
        self.releases = self.releases.saturating_add(1);
    }

    /// Returns the number of attempts that were sent to a consumer.
    pub(super) fn sent_attempts(&self) -> u32 {
        self.attempts - u32::from(self.is_unsent)
    }
}

impl PopState {
    pub(super) fn is_repeated_by(&self, pop: &Pop) -> bool {
        pop.attempt != 0 && self.attempt == pop.attempt && !self.flying.is_empty()
    }

    /// Counts the attempts of a pop's sent messages, and releases its other messages. Returns whether
    /// any were released.
    pub(super) fn release(&mut self, release: &Release, now: DualClockTime) -> bool {
        let mut has_released = false;
        let in_flight = self.flying.iter_mut();
        for (offset, in_flight) in in_flight.filter(|(_, message)| message.pop == release.pop) {
            if release.sent.contains(&in_flight.receipt) {
                in_flight.mark_sent();
            } else {
                self.due.remove(&(in_flight.hidden_until_ms, *offset));
                in_flight.release(now);
                self.due.insert((in_flight.hidden_until_ms, *offset));
                has_released = true;
            }
        }

        if has_released {
            // A repetition of the attempt must not bypass the backoff.
            self.attempt = 0;
        }
        has_released
    }

    /// Makes the messages that were acknowledged early due again, and returns their offsets. They
    /// are then processed after the retry of the earlier message, as in RocketMQ.
    pub(super) fn requeue_acked_early(&mut self) -> BTreeSet<u64> {
        let first = self.flying.keys().next().copied().unwrap_or(self.next);
        let offsets = std::mem::take(&mut self.acked_early).split_off(&first);
        for offset in &offsets {
            self.flying
                .insert(*offset, InFlightMessage::first_attempt());
            self.due.insert((0, *offset));
        }
        offsets
    }

    /// Returns the offset of the first message that is not acknowledged.
    pub(super) fn first_unacknowledged(&self) -> u64 {
        let first_in_flight = self.flying.keys().next().copied();
        let candidates = first_in_flight.into_iter().chain(self.postponed.first());
        candidates.min().unwrap_or(self.next)
    }

    pub(super) fn rebuild_due_order(&mut self) {
        let in_flight = self.flying.iter();
        let due = in_flight.map(|(offset, in_flight)| (in_flight.hidden_until_ms, *offset));
        self.due = due.collect();
    }

    /// Drops the in-flight messages before `first`, which have been deleted from the queue.
    pub(super) fn forget_before(&mut self, first: u64) {
        self.postponed.forget_before(first);
        if self
            .flying
            .first_key_value()
            .is_some_and(|(offset, _)| *offset < first)
        {
            self.flying = self.flying.split_off(&first);
            self.rebuild_due_order();
        }
    }
}
