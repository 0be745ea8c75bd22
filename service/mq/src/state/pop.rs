//! Pop consumption, in which the broker tracks each delivered message until it is acknowledged.
//!
//! All deadlines are on the timeout clock. See [`super::Broker::timeout_ms`].

use super::clock::Moment;
use super::command::{Delivery, Pop, Receipt, Rejection, Release, Selection};
use super::group::{Group, Progress, first_offset};
use super::in_flight::{InFlightMessage, PopState};
use super::position::{Name, Position};
use super::queue::{Queue, Record};

/// Maximum total time for which heartbeats can keep a message invisible, in milliseconds.
const RENEWED_MAX_MS: u64 = 3 * 3_600_000;
/// Maximum number of unacknowledged messages per group and queue. At this limit, no new messages
/// are delivered.
pub(super) const FLYING_MAX: usize = 20_000;

/// A queue from which a pop takes messages.
pub(super) struct Source<'a> {
    number: u32,
    queue: &'a Queue,
    /// Whether new messages may be taken only from `selection`.
    is_filtered: bool,
    selection: Option<&'a Selection>,
}

impl<'a> Source<'a> {
    pub(super) fn new(number: u32, queue: &'a Queue, selections: Option<&'a [Selection]>) -> Self {
        Self {
            number,
            queue,
            is_filtered: selections.is_some(),
            selection: selections.and_then(|all| all.iter().find(|it| it.queue == number)),
        }
    }

    /// Drops a selection that was made for other messages than the queue has now.
    fn validate(&mut self, handed: &PopState) {
        self.selection = self.selection.filter(|it| {
            match handed.record(self.queue, it.offsets.start) {
                Some(record) => record.place == it.first,
                // A concurrent pop has consumed the first message. A recreated topic has only
                // newer messages.
                None => self.queue.run_at(it.offsets.start).is_some_and(|run| {
                    (Position::entry(run.oldest, 0)..Position::entry(run.newest + 1, 0))
                        .contains(&it.first)
                }),
            }
        });
    }

    /// Returns whether the message at `offset` matches the filter, or `None` if that is not known.
    fn matches(&self, offset: u64) -> Option<bool> {
        if !self.is_filtered {
            return Some(true);
        }
        let selection = self.selection.filter(|it| it.offsets.contains(&offset))?;
        Some(selection.matches.binary_search(&offset).is_ok())
    }
}

/// Accumulated result of [`Group::pop`].
#[derive(Debug, Default)]
pub(super) struct Popped {
    pub(super) deliveries: Vec<Delivery>,
    /// Number of the last receipt issued.
    pub(super) receipts: u64,
    /// The messages that have exhausted their retries.
    pub(super) dead: Vec<Record>,
}

/// Result of [`Group::claim`].
pub(super) struct QueueClaim {
    /// Minimum offset from which the pull consumer must read.
    pub(super) from: u64,
    /// Messages that were in flight: record, number of delivery attempts, and end of the invisible
    /// time.
    pub(super) given: Vec<(Record, u32, u64)>,
}

impl Group {
    /// Assigns messages of one queue to a consumer: due redeliveries first, then new messages.
    /// `times` returns the number of retries that a message had before it entered this queue.
    pub(super) fn pop(
        &mut self,
        pop: &Pop,
        mut source: Source<'_>,
        times: &dyn Fn(Position) -> u32,
        now: Moment,
        has_version_3: bool,
        popped: &mut Popped,
    ) {
        let (number, queue) = (source.number, source.queue);
        let (now_ms, until) = (now.timeout_ms, now.after(pop.hide_ms));
        let is_ordered = self.config.is_ordered || pop.is_ordered;
        let retries_max = self.config.retries_max;
        let progress = self.of(&pop.topic, number);
        if progress.claimed_until_ms > now_ms {
            return;
        }
        if let Some(reset) = progress.reset.take() {
            progress.offset = Some(reset);
            progress.handed = None;
        }
        let start = match progress.offset {
            Some(offset) => offset,
            None if pop.from_first && has_version_3 => queue.first(),
            None => beginning(&pop.topic, queue, now.wall_ms),
        };
        let handed = progress.handed.get_or_insert_with(|| PopState {
            next: start,
            ..PopState::default()
        });
        handed.next = handed.next.clamp(queue.first(), queue.next());
        handed.is_ordered = pop.is_ordered;
        handed.forget_before(queue.first());
        source.validate(handed);
        // The records are taken out while the messages in flight are modified.
        let sealed = std::mem::take(&mut handed.sealed);
        let record_at = |offset| queue.unsealed(offset).or(sealed.get(&offset).copied());
        let wanted = (pop.count as usize).saturating_sub(popped.deliveries.len());
        let mut give = |flying: &mut InFlightMessage, offset: u64| {
            let Some(record) = record_at(offset) else {
                return;
            };
            popped.receipts += 1;
            flying.receipt = popped.receipts;
            flying.hide(until);
            flying.client = pop.client;
            flying.pop = pop.id;
            flying.is_unsent = pop.id != 0;
            flying.renewed_until_ms = if pop.renews {
                now_ms + RENEWED_MAX_MS
            } else {
                0
            };
            popped.deliveries.push(Delivery {
                queue: number,
                offset,
                place: record.place,
                attempt: flying.attempts,
                receipt: flying.receipt,
                until_ms: until.wall_ms,
                is_retry: false,
            });
        };
        if is_ordered && handed.is_repeated_by(pop) {
            // The consumer repeats its attempt because the response was lost, so return the same
            // messages.
            for (offset, flying) in &mut handed.flying {
                give(flying, *offset);
            }
            handed.sort();
            handed.sealed = sealed;
            return;
        }
        let due = handed.due.range(..(now_ms.saturating_add(1), 0));
        let awaits_report = |offset: &u64| {
            let flying = handed.flying.get(offset);
            flying.is_some_and(|it| it.awaits_report(now_ms))
        };
        let due = due.map(|(_, offset)| *offset);
        let mut due: Vec<u64> = due.filter(|offset| !awaits_report(offset)).collect();
        if is_ordered && due.len() < handed.flying.len() {
            handed.sealed = sealed;
            return;
        }
        if is_ordered && has_version_3 {
            let is_retried = |(offset, first): (&u64, &InFlightMessage)| {
                let before = record_at(*offset).map_or(0, |record| times(record.place));
                first.sent_attempts().saturating_add(before) <= retries_max
            };
            if handed.flying.first_key_value().is_some_and(is_retried) {
                due.extend(handed.rewind());
            }
            due.sort_unstable();
        }
        let mut given = 0;
        for (nth, offset) in due.into_iter().enumerate() {
            if given == wanted {
                break;
            }
            let Some(flying) = handed.flying.get_mut(&offset) else {
                continue;
            };
            handed.due.remove(&(flying.hidden_until_ms, offset));
            let before = record_at(offset).map_or(0, |record| times(record.place));
            // In an ordered group, only the first message was attempted. The others were just
            // waiting for it.
            let was_tried = !flying.is_unsent && (nth == 0 || !(is_ordered && has_version_3));
            if was_tried
                && flying.attempts.saturating_add(before) > retries_max
                && (has_version_3 || !is_ordered)
            {
                handed.flying.remove(&offset);
                popped.dead.extend(record_at(offset));
                continue;
            }
            flying.attempts += u32::from(was_tried);
            give(flying, offset);
            handed.due.insert((flying.hidden_until_ms, offset));
            given += 1;
        }
        let has_room = !is_ordered || handed.first_unacknowledged() == handed.next;
        while has_room && given < wanted && handed.flying.len() < FLYING_MAX {
            let Some(matches) = source.matches(handed.next) else {
                break;
            };
            let Some(record) = record_at(handed.next) else {
                break;
            };
            if matches && (pop.tags.is_empty() || pop.tags.contains(&record.tag)) {
                let mut flying = InFlightMessage::first_attempt();
                give(&mut flying, handed.next);
                handed.due.insert((flying.hidden_until_ms, handed.next));
                handed.flying.insert(handed.next, flying);
                given += 1;
            }
            handed.next += 1;
        }
        handed.sealed = sealed;
        if given > 0 {
            handed.attempt = pop.attempt;
        }
        progress.settle();
    }

    /// Checks whether a pop would have an effect now. If not, the error is the time at which it
    /// will, unless a new message arrives first.
    pub fn is_ready(
        &self,
        topic: &str,
        number: u32,
        queue: &Queue,
        now_ms: u64,
    ) -> Result<(), u64> {
        let Some(progress) = self.progress(topic, number) else {
            // Pop even if the queue is empty, so that the group's start offset is recorded in the
            // log. Otherwise the group would skip messages that arrive while it is offline.
            return Ok(());
        };
        if progress.claimed_until_ms > now_ms {
            return Err(progress.claimed_until_ms);
        }
        let due = match &progress.handed {
            Some(handed) => {
                let due = handed.due.first().map(|(ms, _)| *ms);
                let is_ordered = self.config.is_ordered || handed.is_ordered;
                let waits = is_ordered && !handed.flying.is_empty();
                let last = handed.due.last().map(|(ms, _)| *ms);
                if waits {
                    last
                } else if handed.next < queue.next() && handed.flying.len() < FLYING_MAX {
                    Some(0)
                } else {
                    due.into_iter().chain(handed.postponed_due_ms()).min()
                }
            }
            None => progress
                .offset
                .is_none_or(|start| start < queue.next())
                .then_some(0),
        };
        match due.unwrap_or(u64::MAX) {
            due if due <= now_ms || progress.reset.is_some() => Ok(()),
            due => Err(due),
        }
    }

    /// Returns whether `pop` repeats an ordered attempt whose messages are in flight in this queue.
    pub fn is_repeated_by(&self, pop: &Pop, topic: &str, number: u32) -> bool {
        let is_ordered = self.config.is_ordered || pop.is_ordered;
        let progress = self.progress(topic, number).filter(|_| is_ordered);
        let handed = progress.and_then(|progress| progress.handed.as_ref());

        handed.is_some_and(|handed| handed.is_repeated_by(pop))
    }

    /// Returns whether a queue's next messages wait until the previous ones are acknowledged.
    pub(super) fn is_ordered_in(&self, topic: &str, number: u32) -> bool {
        let handed = || self.progress(topic, number)?.handed.as_ref();
        self.config.is_ordered || handed().is_some_and(|handed| handed.is_ordered)
    }

    /// Applies a [`Release`] to one topic. Returns the queues in which messages were released.
    pub(super) fn release(&mut self, release: &Release, topic: &Name, now: Moment) -> Vec<u32> {
        let queues = (topic.clone(), 0)..=(topic.clone(), u32::MAX);
        let queues = self.progress.range_mut(queues);

        let released = queues.filter_map(|((_, number), progress)| {
            let handed = progress.handed.as_mut()?;
            handed.release(release, now).then_some(*number)
        });
        released.collect()
    }

    /// Returns the in-flight message for a receipt, or `None` if the receipt is not the message's
    /// latest.
    fn flying(&mut self, receipt: &Receipt) -> Option<&mut InFlightMessage> {
        let queue = (receipt.topic.clone(), receipt.queue);
        let progress = self.progress.get_mut(&queue)?;
        let flying = progress.handed.as_mut()?.flying.get_mut(&receipt.offset)?;
        let is_newest = match receipt.until_ms {
            Some(until_ms) => flying.wall_until_ms.unwrap_or(flying.hidden_until_ms) == until_ms,
            None => flying.receipt == receipt.number,
        };
        is_newest.then_some(flying)
    }

    /// Acknowledges a message and advances the committed offset if possible. With `may_repeat`, an
    /// ordered group receives the message again if it receives an earlier one again.
    pub(super) fn ack(&mut self, receipt: &Receipt, may_repeat: bool) -> Result<(), Rejection> {
        let may_repeat = may_repeat && self.config.is_ordered;
        let flying = self.flying(receipt).ok_or(Rejection::OldReceipt)?;
        let until = flying.hidden_until_ms;
        let progress = self.of(&receipt.topic, receipt.queue);
        if let Some(handed) = &mut progress.handed {
            handed.flying.remove(&receipt.offset);
            handed.due.remove(&(until, receipt.offset));
            if may_repeat {
                handed.acked_early.insert(receipt.offset);
            }
        }
        progress.settle();
        Ok(())
    }

    /// Makes a message invisible until `until` and gives it the receipt number `next`.
    pub(super) fn hide(
        &mut self,
        receipt: &Receipt,
        until: Moment,
        next: u64,
    ) -> Result<(), Rejection> {
        let flying = self.flying(receipt).ok_or(Rejection::OldReceipt)?;
        let before = flying.hidden_until_ms;
        flying.hide(until);
        flying.receipt = next;
        flying.mark_sent();
        // Stop auto-renewal: the consumer has either released the message or now manages its
        // invisible time itself.
        flying.renewed_until_ms = 0;
        if let Some(handed) = &mut self.of(&receipt.topic, receipt.queue).handed {
            handed.due.remove(&(before, receipt.offset));
            handed.due.insert((until.timeout_ms, receipt.offset));
        }
        Ok(())
    }

    /// Reserves a queue for a pull consumer for `ms` milliseconds. Returns `None` while ordered
    /// messages of the queue are in flight.
    pub(super) fn claim(
        &mut self,
        (topic, number, queue): (&Name, u32, &Queue),
        now_ms: u64,
        ms: u64,
    ) -> Option<QueueClaim> {
        let is_ordered = self.is_ordered_in(topic, number);
        let progress = self.of(topic, number);
        let mut claimed = QueueClaim {
            from: 0,
            given: Vec::new(),
        };
        if let Some(handed) = &progress.handed {
            if is_ordered && handed.due.last().is_some_and(|(ms, _)| *ms > now_ms) {
                return None;
            }
            claimed.from = if is_ordered {
                handed.first_unacknowledged()
            } else {
                handed.postponed.first().unwrap_or(handed.next)
            };
            if !is_ordered {
                let flying = handed.flying.iter();
                let given = flying.filter_map(|(offset, one)| {
                    Some((
                        handed.record(queue, *offset)?,
                        one.sent_attempts(),
                        one.hidden_until_ms,
                    ))
                });
                claimed.given = given.collect();
            }
            progress.offset = Some(claimed.from);
            progress.claimed_from = claimed.from;
            progress.handed = None;
        }
        progress.claimed_until_ms = now_ms.saturating_add(ms);
        Some(claimed)
    }

    /// Releases all of the group's queue claims.
    pub(super) fn unclaim(&mut self) {
        for progress in self.progress.values_mut() {
            progress.claimed_until_ms = 0;
        }
    }

    /// Returns whether a pull consumer has a current claim on any of the group's queues.
    pub fn is_claimed(&self, now_ms: u64) -> bool {
        let mut progress = self.progress.values();
        progress.any(|progress| progress.claimed_until_ms > now_ms)
    }

    /// Returns whether a consumer has unacknowledged messages that its heartbeats renew.
    pub fn is_renewed(&self, client: u64, now_ms: u64) -> bool {
        let handed = self
            .progress
            .values()
            .filter_map(|progress| progress.handed.as_ref());
        let mut flying = handed.flat_map(|handed| handed.flying.values());
        flying.any(|one| one.client == client && one.renewed_until_ms > now_ms)
    }

    /// Extends the invisibility of a consumer's auto-renewed messages to `ms` milliseconds from
    /// now.
    pub(super) fn renew(&mut self, client: u64, now_ms: u64, ms: u64) {
        for progress in self.progress.values_mut() {
            let Some(handed) = &mut progress.handed else {
                continue;
            };
            let mine = handed
                .flying
                .values_mut()
                .filter(|one| one.client == client);
            let mut changed = false;
            // A message that the consumer may not have received must become visible again.
            for flying in mine.filter(|one| one.renewed_until_ms > now_ms && !one.is_unsent) {
                flying.hidden_until_ms = (now_ms + ms).min(flying.renewed_until_ms);
                changed = true;
            }
            if changed {
                handed.sort();
            }
        }
    }
}

/// Returns the start offset of a group that has none in this queue. A retry topic is always
/// consumed from its first message.
fn beginning(topic: &str, queue: &Queue, now_ms: u64) -> u64 {
    if topic.starts_with("%RETRY%") {
        queue.first()
    } else {
        first_offset(queue, now_ms)
    }
}

impl Progress {
    /// Returns the number of delivered but unacknowledged messages.
    pub fn flying(&self) -> usize {
        self.handed.as_ref().map_or(0, |handed| handed.flying.len())
    }

    /// Returns the offset of the first message that has never been delivered, if the queue is
    /// consumed by pop.
    pub fn untouched(&self) -> Option<u64> {
        self.handed.as_ref().map(|handed| handed.next)
    }

    /// Returns whether the queue has pop consumption state.
    pub fn is_handed(&self) -> bool {
        self.handed.is_some()
    }

    /// Returns the number of delivery attempts of a message that is in flight.
    pub fn attempts(&self, offset: u64) -> Option<u32> {
        let flying = self.handed.as_ref()?.flying.get(&offset)?;
        Some(flying.sent_attempts() + u32::from(flying.pop != 0))
    }

    /// Returns whether the message at `offset` has been delivered and acknowledged.
    pub fn is_acknowledged(&self, offset: u64) -> bool {
        self.handed.as_ref().is_some_and(|handed| {
            offset < handed.next
                && !handed.flying.contains_key(&offset)
                && handed.postponed.first().is_none_or(|first| offset < first)
        })
    }

    /// Sets the committed offset to the first message that is not acknowledged.
    fn settle(&mut self) {
        if let Some(handed) = &mut self.handed {
            let committed = handed.first_unacknowledged();
            handed.acked_early.retain(|offset| *offset > committed);
            while handed
                .sealed
                .first_key_value()
                .is_some_and(|(offset, _)| *offset < committed)
            {
                handed.sealed.pop_first();
            }
            self.offset = Some(committed);
        }
    }
}
