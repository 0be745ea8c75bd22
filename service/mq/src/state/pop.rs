//! Pop consumption, in which the broker tracks each delivered message until it is acknowledged.
//!
//! All deadlines are on the timeout clock. See [`super::Broker::timeout_ms`].

use super::clock::DualClockTime;
use super::command::{Delivery, FilterSelection, Pop, Receipt, Rejection, Release};
use super::group::{ConsumerProgress, Group, start_offset_for_new_group};
use super::in_flight::{InFlightMessage, PopState};
use super::position::{Name, Position};
use super::queue::{IndexRecord, Queue};

/// Maximum total time for which heartbeats can keep a message invisible, in milliseconds.
const RENEWAL_MS_MAX: u64 = 3 * 3_600_000;
/// Maximum number of unacknowledged messages per group and queue. At this limit, no new messages
/// are delivered.
pub(super) const IN_FLIGHT_MAX: usize = 20_000;

/// A queue from which a pop takes messages.
pub(super) struct PopSource<'a> {
    number: u32,
    queue: &'a Queue,
    /// Whether new messages may be taken only from `selection`.
    is_filtered: bool,
    selection: Option<&'a FilterSelection>,
}

impl<'a> PopSource<'a> {
    pub(super) fn new(
        number: u32,
        queue: &'a Queue,
        selections: Option<&'a [FilterSelection]>,
    ) -> Self {
        Self {
            number,
            queue,
            is_filtered: selections.is_some(),
            selection: selections.and_then(|selections| {
                selections
                    .iter()
                    .find(|selection| selection.queue == number)
            }),
        }
    }

    /// Drops a selection that was made for other messages than the queue has now.
    fn drop_stale_selection(&mut self, pop_state: &PopState) {
        self.selection = self.selection.filter(|selection| {
            match pop_state.record_at(self.queue, selection.offsets.start) {
                Some(record) => record.place == selection.first,
                // A concurrent pop has consumed the first message. A recreated topic has only
                // newer messages.
                None => self
                    .queue
                    .run_at(selection.offsets.start)
                    .is_some_and(|run| {
                        (Position::entry(run.oldest, 0)..Position::entry(run.newest + 1, 0))
                            .contains(&selection.first)
                    }),
            }
        });
    }

    /// Returns whether the message at `offset` matches the filter, or `None` if that is not known.
    fn matches(&self, offset: u64) -> Option<bool> {
        if !self.is_filtered {
            return Some(true);
        }
        let selection = self
            .selection
            .filter(|selection| selection.offsets.contains(&offset))?;
        Some(selection.matches.binary_search(&offset).is_ok())
    }
}

/// Accumulated result of [`Group::pop_from_queue`].
#[derive(Debug, Default)]
pub(super) struct PopAccumulator {
    pub(super) deliveries: Vec<Delivery>,
    /// Number of the last receipt issued.
    pub(super) receipts: u64,
    /// The messages that have exhausted their retries.
    pub(super) dead: Vec<IndexRecord>,
}

/// Result of [`Group::claim`].
pub(super) struct QueueClaim {
    /// Minimum offset from which the pull consumer must read.
    pub(super) from: u64,
    /// Messages that were in flight: record, number of delivery attempts, and end of the invisible
    /// time.
    pub(super) unacknowledged: Vec<(IndexRecord, u32, u64)>,
}

impl Group {
    /// Assigns messages of one queue to a consumer: due redeliveries first, then new messages.
    /// `earlier_retries_of` returns the number of retries that a message had before it entered this
    /// queue.
    pub(super) fn pop_from_queue(
        &mut self,
        pop: &Pop,
        mut source: PopSource<'_>,
        earlier_retries_of: &dyn Fn(Position) -> u32,
        now: DualClockTime,
        has_version_3: bool,
        popped: &mut PopAccumulator,
    ) {
        let number = source.number;
        let queue = source.queue;
        let now_ms = now.timeout_ms;
        let until = now.after(pop.hide_ms);
        let is_ordered = self.config.is_ordered || pop.is_ordered;
        let retries_max = self.config.retries_max;

        let progress = self.progress_mut(&pop.topic, number);
        if progress.claimed_until_ms > now_ms {
            return;
        }
        if let Some(reset) = progress.reset.take() {
            progress.offset = Some(reset);
            progress.handed = None;
        }

        let start = match progress.offset {
            Some(offset) => offset,
            None if pop.from_first && has_version_3 => queue.first_offset(),
            None => initial_offset(&pop.topic, queue, now.wall_ms),
        };

        let pop_state = progress.handed.get_or_insert_with(|| PopState {
            next: start,
            ..PopState::default()
        });
        pop_state.next = pop_state
            .next
            .clamp(queue.first_offset(), queue.next_offset());
        pop_state.is_ordered = pop.is_ordered;
        pop_state.forget_before(queue.first_offset());
        source.drop_stale_selection(pop_state);

        // The records are taken out while the messages in flight are modified.
        let sealed = std::mem::take(&mut pop_state.sealed);
        let record_at = |offset| {
            queue
                .unsealed_record(offset)
                .or(sealed.get(&offset).copied())
        };
        let capacity = (pop.count as usize).saturating_sub(popped.deliveries.len());

        let mut assign = |in_flight: &mut InFlightMessage, offset: u64| {
            let Some(record) = record_at(offset) else {
                return;
            };
            popped.receipts += 1;
            in_flight.receipt = popped.receipts;
            in_flight.hide(until);
            in_flight.client = pop.client;
            in_flight.pop = pop.id;
            in_flight.is_unsent = pop.id != 0;
            in_flight.renewed_until_ms = if pop.renews {
                now_ms + RENEWAL_MS_MAX
            } else {
                0
            };

            popped.deliveries.push(Delivery {
                queue: number,
                offset,
                place: record.place,
                attempt: in_flight.attempts,
                receipt: in_flight.receipt,
                until_ms: until.wall_ms,
                is_retry: false,
            });
        };

        if is_ordered && pop_state.is_repeated_by(pop) {
            // The consumer repeats its attempt because the response was lost, so return the same
            // messages.
            for (offset, in_flight) in &mut pop_state.flying {
                assign(in_flight, *offset);
            }
            pop_state.rebuild_due_order();
            pop_state.sealed = sealed;
            return;
        }

        let due = pop_state.due.range(..(now_ms.saturating_add(1), 0));
        let awaits_report = |offset: &u64| {
            let in_flight = pop_state.flying.get(offset);
            in_flight.is_some_and(|message| message.awaits_report(now_ms))
        };
        let due = due.map(|(_, offset)| *offset);
        let mut due: Vec<u64> = due.filter(|offset| !awaits_report(offset)).collect();
        if is_ordered && due.len() < pop_state.flying.len() {
            pop_state.sealed = sealed;
            return;
        }

        if is_ordered && has_version_3 {
            let is_retried = |(offset, first): (&u64, &InFlightMessage)| {
                let earlier_retries =
                    record_at(*offset).map_or(0, |record| earlier_retries_of(record.place));
                first.sent_attempts().saturating_add(earlier_retries) <= retries_max
            };
            if pop_state.flying.first_key_value().is_some_and(is_retried) {
                due.extend(pop_state.requeue_acked_early());
            }
            due.sort_unstable();
        }

        let mut assigned_count = 0;
        for (index, offset) in due.into_iter().enumerate() {
            if assigned_count == capacity {
                break;
            }
            let Some(in_flight) = pop_state.flying.get_mut(&offset) else {
                continue;
            };

            pop_state.due.remove(&(in_flight.hidden_until_ms, offset));
            let earlier_retries =
                record_at(offset).map_or(0, |record| earlier_retries_of(record.place));
            // In an ordered group, only the first message was attempted. The others were just
            // waiting for it.
            let was_tried = !in_flight.is_unsent && (index == 0 || !(is_ordered && has_version_3));
            if was_tried
                && in_flight.attempts.saturating_add(earlier_retries) > retries_max
                && (has_version_3 || !is_ordered)
            {
                pop_state.flying.remove(&offset);
                popped.dead.extend(record_at(offset));
                continue;
            }

            in_flight.attempts += u32::from(was_tried);
            assign(in_flight, offset);
            pop_state.due.insert((in_flight.hidden_until_ms, offset));
            assigned_count += 1;
        }

        let accepts_new = !is_ordered || pop_state.first_unacknowledged() == pop_state.next;
        while accepts_new && assigned_count < capacity && pop_state.flying.len() < IN_FLIGHT_MAX {
            let Some(matches) = source.matches(pop_state.next) else {
                break;
            };
            let Some(record) = record_at(pop_state.next) else {
                break;
            };
            if matches && (pop.tags.is_empty() || pop.tags.contains(&record.tag)) {
                let mut in_flight = InFlightMessage::first_attempt();
                assign(&mut in_flight, pop_state.next);
                pop_state
                    .due
                    .insert((in_flight.hidden_until_ms, pop_state.next));
                pop_state.flying.insert(pop_state.next, in_flight);
                assigned_count += 1;
            }
            pop_state.next += 1;
        }

        pop_state.sealed = sealed;
        if assigned_count > 0 {
            pop_state.attempt = pop.attempt;
        }
        progress.advance_committed_offset();
    }

    /// Checks whether a pop would have an effect now. If not, the error is the time at which it
    /// will, unless a new message arrives first.
    pub fn check_deliverable(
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
            Some(pop_state) => {
                let due = pop_state.due.first().map(|(ms, _)| *ms);
                let is_ordered = self.config.is_ordered || pop_state.is_ordered;
                let is_blocked = is_ordered && !pop_state.flying.is_empty();
                let last = pop_state.due.last().map(|(ms, _)| *ms);
                if is_blocked {
                    last
                } else if pop_state.next < queue.next_offset()
                    && pop_state.flying.len() < IN_FLIGHT_MAX
                {
                    Some(0)
                } else {
                    due.into_iter().chain(pop_state.postponed_due_ms()).min()
                }
            }
            None => progress
                .offset
                .is_none_or(|start| start < queue.next_offset())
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
        let pop_state = progress.and_then(|progress| progress.handed.as_ref());

        pop_state.is_some_and(|pop_state| pop_state.is_repeated_by(pop))
    }

    /// Returns whether a queue's next messages wait until the previous ones are acknowledged.
    pub(super) fn is_ordered_in(&self, topic: &str, number: u32) -> bool {
        let pop_state = || self.progress(topic, number)?.handed.as_ref();
        self.config.is_ordered || pop_state().is_some_and(|pop_state| pop_state.is_ordered)
    }

    /// Applies a [`Release`] to one topic. Returns the queues in which messages were released.
    pub(super) fn release(
        &mut self,
        release: &Release,
        topic: &Name,
        now: DualClockTime,
    ) -> Vec<u32> {
        let queues = (topic.clone(), 0)..=(topic.clone(), u32::MAX);
        let queues = self.progress.range_mut(queues);

        let released = queues.filter_map(|((_, number), progress)| {
            let pop_state = progress.handed.as_mut()?;
            pop_state.release(release, now).then_some(*number)
        });
        released.collect()
    }

    /// Returns the in-flight message for a receipt, or `None` if the receipt is not the message's
    /// latest.
    fn in_flight_message_mut(&mut self, receipt: &Receipt) -> Option<&mut InFlightMessage> {
        let queue = (receipt.topic.clone(), receipt.queue);
        let progress = self.progress.get_mut(&queue)?;
        let in_flight = progress.handed.as_mut()?.flying.get_mut(&receipt.offset)?;
        let is_newest = match receipt.until_ms {
            Some(until_ms) => {
                in_flight.wall_until_ms.unwrap_or(in_flight.hidden_until_ms) == until_ms
            }
            None => in_flight.receipt == receipt.number,
        };
        is_newest.then_some(in_flight)
    }

    /// Acknowledges a message and advances the committed offset if possible. With `may_repeat`, an
    /// ordered group receives the message again if it receives an earlier one again.
    pub(super) fn ack(&mut self, receipt: &Receipt, may_repeat: bool) -> Result<(), Rejection> {
        let may_repeat = may_repeat && self.config.is_ordered;
        let in_flight = self
            .in_flight_message_mut(receipt)
            .ok_or(Rejection::OldReceipt)?;
        let until = in_flight.hidden_until_ms;

        let progress = self.progress_mut(&receipt.topic, receipt.queue);
        if let Some(pop_state) = &mut progress.handed {
            pop_state.flying.remove(&receipt.offset);
            pop_state.due.remove(&(until, receipt.offset));
            if may_repeat {
                pop_state.acked_early.insert(receipt.offset);
            }
        }

        progress.advance_committed_offset();
        Ok(())
    }

    /// Makes a message invisible until `until` and gives it the receipt number `receipt_number`.
    pub(super) fn change_invisibility(
        &mut self,
        receipt: &Receipt,
        until: DualClockTime,
        receipt_number: u64,
    ) -> Result<(), Rejection> {
        let in_flight = self
            .in_flight_message_mut(receipt)
            .ok_or(Rejection::OldReceipt)?;

        let previous_deadline_ms = in_flight.hidden_until_ms;
        in_flight.hide(until);
        in_flight.receipt = receipt_number;
        in_flight.mark_sent();
        // Stop auto-renewal: the consumer has either released the message or now manages its
        // invisible time itself.
        in_flight.renewed_until_ms = 0;

        if let Some(pop_state) = &mut self.progress_mut(&receipt.topic, receipt.queue).handed {
            pop_state
                .due
                .remove(&(previous_deadline_ms, receipt.offset));
            pop_state.due.insert((until.timeout_ms, receipt.offset));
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
        let progress = self.progress_mut(topic, number);
        let mut claimed = QueueClaim {
            from: 0,
            unacknowledged: Vec::new(),
        };

        if let Some(pop_state) = &progress.handed {
            if is_ordered && pop_state.due.last().is_some_and(|(ms, _)| *ms > now_ms) {
                return None;
            }
            claimed.from = if is_ordered {
                pop_state.first_unacknowledged()
            } else {
                pop_state.postponed.first().unwrap_or(pop_state.next)
            };
            if !is_ordered {
                let in_flight = pop_state.flying.iter();
                let unacknowledged = in_flight.filter_map(|(offset, message)| {
                    Some((
                        pop_state.record_at(queue, *offset)?,
                        message.sent_attempts(),
                        message.hidden_until_ms,
                    ))
                });
                claimed.unacknowledged = unacknowledged.collect();
            }

            progress.offset = Some(claimed.from);
            progress.claimed_from = claimed.from;
            progress.handed = None;
        }

        progress.claimed_until_ms = now_ms.saturating_add(ms);
        Some(claimed)
    }

    /// Releases all of the group's queue claims.
    pub(super) fn release_claims(&mut self) {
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
    pub fn has_renewable_messages(&self, client: u64, now_ms: u64) -> bool {
        let pop_state = self
            .progress
            .values()
            .filter_map(|progress| progress.handed.as_ref());
        let mut in_flight = pop_state.flat_map(|pop_state| pop_state.flying.values());
        in_flight.any(|message| message.client == client && message.renewed_until_ms > now_ms)
    }

    /// Extends the invisibility of a consumer's auto-renewed messages to `ms` milliseconds from
    /// now.
    pub(super) fn renew(&mut self, client: u64, now_ms: u64, ms: u64) {
        for progress in self.progress.values_mut() {
            let Some(pop_state) = &mut progress.handed else {
                continue;
            };
            let client_messages = pop_state
                .flying
                .values_mut()
                .filter(|message| message.client == client);

            let mut changed = false;
            // A message that the consumer may not have received must become visible again.
            for in_flight in client_messages
                .filter(|message| message.renewed_until_ms > now_ms && !message.is_unsent)
            {
                in_flight.hidden_until_ms = (now_ms + ms).min(in_flight.renewed_until_ms);
                changed = true;
            }

            if changed {
                pop_state.rebuild_due_order();
            }
        }
    }
}

/// Returns the start offset of a group that has none in this queue. A retry topic is always
/// consumed from its first message.
fn initial_offset(topic: &str, queue: &Queue, now_ms: u64) -> u64 {
    if topic.starts_with("%RETRY%") {
        queue.first_offset()
    } else {
        start_offset_for_new_group(queue, now_ms)
    }
}

impl ConsumerProgress {
    /// Returns the number of delivered but unacknowledged messages.
    pub fn in_flight_count(&self) -> usize {
        self.handed
            .as_ref()
            .map_or(0, |pop_state| pop_state.flying.len())
    }

    /// Returns the offset of the first message that has never been delivered, if the queue is
    /// consumed by pop.
    pub fn first_undelivered(&self) -> Option<u64> {
        self.handed.as_ref().map(|pop_state| pop_state.next)
    }

    /// Returns whether the queue has pop consumption state.
    pub fn has_pop_state(&self) -> bool {
        self.handed.is_some()
    }

    /// Returns the number of delivery attempts of a message that is in flight.
    pub fn attempts(&self, offset: u64) -> Option<u32> {
        let in_flight = self.handed.as_ref()?.flying.get(&offset)?;
        Some(in_flight.sent_attempts() + u32::from(in_flight.pop != 0))
    }

    /// Returns whether the message at `offset` has been delivered and acknowledged.
    pub fn is_acknowledged(&self, offset: u64) -> bool {
        self.handed.as_ref().is_some_and(|pop_state| {
            offset < pop_state.next
                && !pop_state.flying.contains_key(&offset)
                && pop_state
                    .postponed
                    .first()
                    .is_none_or(|first| offset < first)
        })
    }

    /// Sets the committed offset to the first message that is not acknowledged.
    fn advance_committed_offset(&mut self) {
        if let Some(pop_state) = &mut self.handed {
            let committed = pop_state.first_unacknowledged();
            pop_state.acked_early.retain(|offset| *offset > committed);
            while pop_state
                .sealed
                .first_key_value()
                .is_some_and(|(offset, _)| *offset < committed)
            {
                pop_state.sealed.pop_first();
            }
            self.offset = Some(committed);
        }
    }
}
