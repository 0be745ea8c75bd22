//! Pop consumption, in which the broker tracks each delivered message until it is acknowledged.
//!
//! All deadlines are on the timeout clock. See [`super::Broker::timeout_ms`].

use std::collections::BTreeMap;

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

/// The predicates of the log's version that a pop follows.
#[derive(Clone, Copy)]
pub(super) struct PopRules {
    pub(super) records_start_offsets: bool,
    pub(super) redelivers_in_order: bool,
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

impl ConsumerProgress {
    /// Returns the pop state of the queue, aligned with the messages that the queue still has. The
    /// first pop, and the first after a reset, creates it at the group's start offset.
    fn prepare_pop(
        &mut self,
        pop: &Pop,
        queue: &Queue,
        now: DualClockTime,
        records_start_offsets: bool,
    ) -> &mut PopState {
        self.is_uncommitted = false;
        self.skipped = None;
        if let Some(reset) = self.reset.take() {
            self.offset = Some(reset);
            self.handed = None;
        }

        let start = match self.offset {
            Some(offset) => offset,
            None if pop.from_first && records_start_offsets => queue.first_offset(),
            None => initial_offset(&pop.topic, queue, now.wall_ms),
        };

        let pop_state = self.handed.get_or_insert_with(|| PopState {
            next: start,
            ..PopState::default()
        });
        pop_state.next = pop_state
            .next
            .clamp(queue.first_offset(), queue.next_offset());
        pop_state.is_ordered = pop.is_ordered;
        pop_state.forget_before(queue.first_offset());
        pop_state
    }
}

/// The work of one pop in one queue.
struct QueuePop<'a> {
    pop: &'a Pop,
    source: PopSource<'a>,
    /// The loaded records of sealed messages. They are taken out of the pop state while its
    /// messages in flight are modified.
    sealed: BTreeMap<u64, IndexRecord>,
    earlier_retries_of: &'a dyn Fn(Position) -> u32,
    now: DualClockTime,
    is_ordered: bool,
    redelivers_in_order: bool,
    retries_max: u32,
    /// Number of messages that the pop may take from this queue.
    capacity: usize,
    /// Number of messages taken so far. Repeated deliveries do not count.
    assigned_count: usize,
    popped: &'a mut PopAccumulator,
}

impl QueuePop<'_> {
    fn record_at(&self, offset: u64) -> Option<IndexRecord> {
        self.source
            .queue
            .unsealed_record(offset)
            .or(self.sealed.get(&offset).copied())
    }

    /// Returns whether a message has no retry left after `attempts` deliveries from this queue.
    fn is_exhausted(&self, offset: u64, attempts: u32) -> bool {
        let earlier_retries = self
            .record_at(offset)
            .map_or(0, |record| (self.earlier_retries_of)(record.place));
        attempts.saturating_add(earlier_retries) > self.retries_max
    }

    /// Hides a message from the rest of the group under a new receipt, and adds it to the result.
    fn assign(&mut self, in_flight: &mut InFlightMessage, offset: u64) {
        let Some(record) = self.record_at(offset) else {
            return;
        };
        let pop = self.pop;
        let until = self.now.after(pop.hide_ms);

        self.popped.receipts += 1;
        in_flight.receipt = self.popped.receipts;
        in_flight.hide(until);
        in_flight.client = pop.client;
        in_flight.pop = pop.id;
        in_flight.is_unsent = pop.id != 0;
        in_flight.renewed_until_ms = if pop.renews {
            self.now.timeout_ms + RENEWAL_MS_MAX
        } else {
            0
        };

        self.popped.deliveries.push(Delivery {
            queue: self.source.number,
            offset,
            place: record.place,
            attempt: in_flight.attempts,
            receipt: in_flight.receipt,
            until_ms: until.wall_ms,
            is_retry: false,
        });
    }

    /// Returns the messages in flight again, to an ordered consumer that repeats its attempt
    /// because the response was lost.
    fn repeat_deliveries(&mut self, pop_state: &mut PopState) {
        for (offset, in_flight) in &mut pop_state.flying {
            self.assign(in_flight, *offset);
        }
        pop_state.rebuild_due_order();
    }

    /// Returns the offsets of the messages in flight whose invisible time has ended, in the order
    /// of their redelivery. Returns `None` if the queue is ordered and one of them is still hidden,
    /// which blocks the queue.
    fn due_offsets(&self, pop_state: &mut PopState) -> Option<Vec<u64>> {
        let now_ms = self.now.timeout_ms;
        let awaits_report = |offset: &u64| {
            let in_flight = pop_state.flying.get(offset);
            in_flight.is_some_and(|message| message.awaits_report(now_ms))
        };
        let mut due: Vec<u64> = pop_state
            .due
            .range(..(now_ms.saturating_add(1), 0))
            .map(|(_, offset)| *offset)
            .filter(|offset| !awaits_report(offset))
            .collect();
        if self.is_ordered && due.len() < pop_state.flying.len() {
            return None;
        }

        // If the first message gets a retry, the later ones that were already acknowledged must
        // be processed again after it.
        if self.is_ordered && self.redelivers_in_order {
            let is_retried = |(offset, first): (&u64, &InFlightMessage)| {
                !self.is_exhausted(*offset, first.sent_attempts())
            };
            if pop_state.flying.first_key_value().is_some_and(is_retried) {
                due.extend(pop_state.requeue_acked_early());
            }
            due.sort_unstable();
        }
        Some(due)
    }

    /// Delivers due messages again, or collects them as dead letters if they have no retry left.
    fn redeliver(&mut self, pop_state: &mut PopState, due_offsets: Vec<u64>) {
        // Before log version 3, an ordered queue counts an attempt for every message, and has no
        // dead letters.
        let attempts_only_first = self.is_ordered && self.redelivers_in_order;
        let has_dead_letters = self.redelivers_in_order || !self.is_ordered;

        for (index, offset) in due_offsets.into_iter().enumerate() {
            if self.assigned_count == self.capacity {
                break;
            }
            let Some(in_flight) = pop_state.flying.get_mut(&offset) else {
                continue;
            };
            pop_state.due.remove(&(in_flight.hidden_until_ms, offset));

            // In an ordered group, only the first message was attempted. The others were just
            // waiting for it.
            let was_tried = !in_flight.is_unsent && (index == 0 || !attempts_only_first);
            if was_tried && has_dead_letters && self.is_exhausted(offset, in_flight.attempts) {
                pop_state.flying.remove(&offset);
                self.popped.dead.extend(self.record_at(offset));
                continue;
            }

            in_flight.attempts += u32::from(was_tried);
            self.assign(in_flight, offset);
            pop_state.due.insert((in_flight.hidden_until_ms, offset));
            self.assigned_count += 1;
        }
    }

    /// Delivers messages for the first time, and skips those that do not match the filter.
    fn deliver_new_messages(&mut self, pop_state: &mut PopState) {
        if self.is_ordered && pop_state.first_unacknowledged() != pop_state.next {
            return;
        }

        let tags = &self.pop.tags;
        while self.assigned_count < self.capacity && pop_state.flying.len() < IN_FLIGHT_MAX {
            // Stop at the end of the queue, of the loaded records or of the filter's selection.
            let offset = pop_state.next;
            let Some(is_selected) = self.source.matches(offset) else {
                break;
            };
            let Some(record) = self.record_at(offset) else {
                break;
            };

            if is_selected && (tags.is_empty() || tags.contains(&record.tag)) {
                let mut in_flight = InFlightMessage::first_attempt();
                self.assign(&mut in_flight, offset);
                pop_state.due.insert((in_flight.hidden_until_ms, offset));
                pop_state.flying.insert(offset, in_flight);
                self.assigned_count += 1;
            }
            pop_state.next += 1;
        }
    }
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
        rules: PopRules,
        popped: &mut PopAccumulator,
    ) {
        let is_ordered = self.config.is_ordered || pop.is_ordered;
        let retries_max = self.config.retries_max;

        let progress = self.progress_mut(&pop.topic, source.number);
        if progress.claimed_until_ms > now.timeout_ms {
            // A pull consumer has reserved the queue.
            return;
        }

        let pop_state = progress.prepare_pop(pop, source.queue, now, rules.records_start_offsets);
        source.drop_stale_selection(pop_state);

        let mut queue_pop = QueuePop {
            pop,
            source,
            sealed: std::mem::take(&mut pop_state.sealed),
            earlier_retries_of,
            now,
            is_ordered,
            redelivers_in_order: rules.redelivers_in_order,
            retries_max,
            capacity: (pop.count as usize).saturating_sub(popped.deliveries.len()),
            assigned_count: 0,
            popped,
        };

        let mut may_have_advanced = false;
        // A repeated request for an ordered queue gets the same messages again.
        if is_ordered && pop_state.is_repeated_by(pop) {
            queue_pop.repeat_deliveries(pop_state);
        } else if let Some(due_offsets) = queue_pop.due_offsets(pop_state) {
            queue_pop.redeliver(pop_state, due_offsets);
            queue_pop.deliver_new_messages(pop_state);
            may_have_advanced = true;
        }

        pop_state.sealed = queue_pop.sealed;
        if queue_pop.assigned_count > 0 {
            pop_state.attempt = pop.attempt;
        }
        if may_have_advanced {
            progress.advance_committed_offset();
        }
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

        // The time at which a pop has an effect, where 0 is "now" and `None` is "never".
        let due_ms = match &progress.handed {
            Some(pop_state) => {
                let is_ordered = self.config.is_ordered || pop_state.is_ordered;
                if is_ordered && !pop_state.flying.is_empty() {
                    // An ordered queue is blocked until all its messages in flight are visible.
                    pop_state.due.last().map(|(ms, _)| *ms)
                } else if pop_state.next < queue.next_offset()
                    && pop_state.flying.len() < IN_FLIGHT_MAX
                {
                    Some(0)
                } else {
                    let redelivery_ms = pop_state.due.first().map(|(ms, _)| *ms);
                    redelivery_ms
                        .into_iter()
                        .chain(pop_state.postponed_due_ms())
                        .min()
                }
            }
            // Without pop state, there is work if the start offset is unset or before the end.
            None => progress
                .offset
                .is_none_or(|start| start < queue.next_offset())
                .then_some(0),
        };

        let due_ms = due_ms.unwrap_or(u64::MAX);
        // A pending offset reset is also an effect.
        if due_ms <= now_ms || progress.reset.is_some() {
            Ok(())
        } else {
            Err(due_ms)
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
    pub fn is_ordered_in(&self, topic: &str, number: u32) -> bool {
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
        let mut claim = QueueClaim {
            from: 0,
            unacknowledged: Vec::new(),
        };

        if let Some(pop_state) = &progress.handed {
            if is_ordered
                && pop_state
                    .due
                    .last()
                    .is_some_and(|(due_ms, _)| *due_ms > now_ms)
            {
                return None;
            }
            // An ordered pull consumer starts with the messages in flight. An unordered one starts
            // after them, and the caller turns them into retries.
            claim.from = if is_ordered {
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
                claim.unacknowledged = unacknowledged.collect();
            }

            progress.offset = Some(claim.from);
            progress.claimed_from = claim.from;
            progress.handed = None;
        }

        progress.claimed_until_ms = now_ms.saturating_add(ms);
        Some(claim)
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
