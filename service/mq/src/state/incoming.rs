//! Adding messages to queues: immediately, at their delivery time, on transaction commit, or as a
//! retry or dead letter.

use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::broker::{Broker, MessageCopy, PENDING_MESSAGES_MAX, PendingMessage};
use super::command::{
    CommandResult, DeliveryTime, Event, Put, Rejection, SendBack, StoredLocation,
};
use super::position::{Name, Position, PositionTarget, dead_letter_topic, retry_topic};
use super::queue::IndexRecord;
use super::topic::WRITABLE;
use super::transactions::{NewHalfMessage, UNDECIDED_TOPIC};

/// Maximum number of retries and dead letters together. Further send-backs are rejected,
/// unless the log [has unlimited copies](Broker::has_unlimited_copies).
const COPIES_MAX: usize = 10_000_000;

impl Broker {
    /// Returns the index of the entry in which a message was first stored. That entry determines
    /// the age of the message.
    pub(super) fn origin_entry_index(&self, position: Position) -> u64 {
        match position.target() {
            PositionTarget::Entry { index, .. } => index,
            PositionTarget::Copy(number) => {
                match self.copies.get(&number).map(|copy| copy.of.target()) {
                    Some(PositionTarget::Entry { index, .. }) => index,
                    _ => u64::MAX,
                }
            }
        }
    }

    /// Returns the size to store in the index: `bytes` from log version 4 on, and 0 before.
    fn recorded_size(&self, bytes: u32) -> u32 {
        if self.records_message_sizes() {
            bytes
        } else {
            0
        }
    }

    /// Returns whether the topic of a delayed or half message was deleted while the message was
    /// waiting. The message is then deleted too. Before log version 5, it recreates the topic.
    pub(super) fn is_topic_deleted(&self, waiter: &PendingMessage) -> bool {
        let topic = &*waiter.topic;
        let is_created_on_demand =
            topic.starts_with("%RETRY%") || topic.starts_with("%DLQ%") || topic == UNDECIDED_TOPIC;

        self.drops_messages_of_deleted_topics()
            && !is_created_on_demand
            && self.topic(topic).is_none()
    }

    /// Appends a message to its queue, or to queue 0 if the topic no longer has that queue. A
    /// missing topic is created.
    pub(super) fn append_to_queue(
        &mut self,
        waiter: &PendingMessage,
        position: Position,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> StoredLocation {
        let Some(topic) = self.topics.get_mut(&waiter.topic) else {
            self.ensure_group_topic(&waiter.topic, false);
            return self.append_to_queue(waiter, position, now_ms, output);
        };

        let (queue, queue_index) = Arc::make_mut(topic).queue_for_append(waiter.queue, now_ms);
        let record = IndexRecord {
            place: position,
            tag: waiter.tag,
            id: waiter.id,
            bytes: waiter.bytes,
        };

        let offset = queue_index.push(record, waiter.oldest);

        // The message was stored by an earlier entry. Its retention time starts only now.
        if waiter.oldest < self.head.index && self.keeps_unread_messages() {
            let may_thin = self.thins_time_marks();
            self.head
                .late
                .add(&waiter.topic, queue, offset, now_ms, may_thin);
        }

        output.event_once(Event::Arrived(waiter.topic.clone(), queue));
        StoredLocation {
            queue,
            offset,
            place: position,
            is_repeated: false,
        }
    }

    /// Applies the `Put` command of entry `index`. The message enters its queue, or waits for its
    /// delivery time or its transaction. A duplicate returns the location of the first send.
    pub(super) fn store_message(
        &mut self,
        index: u64,
        now_ms: u64,
        mut put: Put,
        output: &mut Output<Self>,
    ) -> Result<StoredLocation, Rejection> {
        put.queue = self.writable_queue(&put.topic, put.queue)?;

        // A message that was rolled back or recalled may be sent again, so it is not a duplicate.
        if let Some(unique) = &put.unique
            && let Some(stored) = self.recent.find(&put.topic, unique)
            && !self.head.withdrawn.contains(stored.place)
        {
            self.head.totals.repeated += 1;
            return Ok(stored);
        }

        let pending_count = self.waiting.timed.len() + self.waiting.halves.len();
        if pending_count >= PENDING_MESSAGES_MAX && (put.is_half || put.due != DeliveryTime::Now) {
            return Err(Rejection::TooMany("delayed and half messages".into()));
        }

        self.head.totals.messages += 1;
        let position = Position::entry(index, put.entry_offset);
        self.index_keys(&put.keys, position, put.id);

        let waiter = PendingMessage {
            topic: put.topic,
            queue: put.queue,
            tag: put.tag,
            id: put.id,
            oldest: index,
            bytes: self.recorded_size(put.bytes),
            has_fixed_time: self.keeps_fixed_delivery_times()
                && matches!(put.due, DeliveryTime::At(_)),
        };
        let pending_location = |offset| StoredLocation {
            queue: put.queue,
            offset,
            place: position,
            is_repeated: false,
        };
        let topic = waiter.topic.clone();

        let due_ms = match put.due {
            DeliveryTime::Now => 0,
            DeliveryTime::At(ms) => ms,
            DeliveryTime::After(ms) => now_ms.saturating_add(ms),
        };

        // A waiting message has no queue offset yet. A half message reports its serial number
        // instead.
        let stored = if put.is_half {
            self.head.halves += 1;
            let offset = self.head.halves - 1;
            let half = NewHalfMessage {
                waiter,
                producer_group: put.producer_group,
                due_ms,
                check_after_s: put.check_after_s,
            };
            self.add_half(position, half, now_ms);
            pending_location(offset)
        } else if due_ms > now_ms {
            self.waiting.timed.insert((due_ms, position), waiter);
            pending_location(0)
        } else {
            self.append_to_queue(&waiter, position, now_ms, output)
        };

        if let Some(unique) = &put.unique {
            let since_ms = self.deduplication_ms(now_ms);
            self.recent.add(&topic, unique, stored, since_ms);
        }
        Ok(stored)
    }

    /// Makes the message at `position` searchable by the checksums of its keys.
    pub(super) fn index_keys(&mut self, keys: &[u32], position: Position, id: u32) {
        // The index of keys uses queue records, with the key's checksum in place of the tag.
        let records = keys.iter().map(|key| IndexRecord {
            place: position,
            tag: *key,
            id,
            bytes: 0,
        });
        self.keys.extend(records, u64::MAX);
    }

    /// Checks that a topic accepts messages, and returns the queue that a message for `queue` goes
    /// to.
    pub(super) fn writable_queue(&self, name: &Name, queue: u32) -> Result<u32, Rejection> {
        let Some(topic) = self.topics.get(name) else {
            return Err(Rejection::NoTopic(name.clone()));
        };
        if topic.config.perm & WRITABLE == 0 {
            return Err(Rejection::NotWritable(name.clone()));
        }

        let queues = topic.config.write_queues;
        if self.stores_beyond_write_queues() && queues > 0 {
            // The number of queues may have been lowered since the node chose this one.
            Ok(if queue < topic.config.queue_count() {
                queue
            } else {
                0
            })
        } else if queue < queues {
            Ok(queue)
        } else {
            Err(Rejection::NoQueue {
                topic: name.clone(),
                queue,
                queues,
            })
        }
    }

    /// Records that a message was rolled back or recalled, so that sending it again is not treated
    /// as a duplicate.
    pub(super) fn record_withdrawal(&mut self, position: Position, now_ms: u64) {
        if self.accepts_withdrawn_messages_again() {
            let since_ms = self.deduplication_ms(now_ms);
            self.head.withdrawn.add(position, since_ms);
        }
    }

    /// Schedules a retry of a message for a group, or makes it a dead letter. Fails if the limit on
    /// copies is reached.
    pub(super) fn send_back(
        &mut self,
        back: SendBack,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        if self.copies.len() >= COPIES_MAX {
            too_many_copies()
        } else if !self.may_refer_to(back.place, back.from.as_ref()) {
            // The message expired while the command was in flight.
            CommandResult::Refused(Rejection::OldReceipt)
        } else {
            self.create_retry_or_dead_letter(back, 1, now_ms, output)
        }
    }

    /// Creates a retry or dead letter after `new_attempts` further attempts.
    ///
    /// From log version 3 on, this ignores the limit on copies. The message is no longer in flight,
    /// so a rejection would lose it.
    pub(super) fn create_retry_or_dead_letter(
        &mut self,
        back: SendBack,
        new_attempts: u32,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        if self.copies.len() >= COPIES_MAX && !self.has_unlimited_copies() {
            return too_many_copies();
        }

        // A copy always refers to the stored message, never to another copy.
        let (source, earlier_retries) = match back.place.target() {
            PositionTarget::Entry { .. } => (back.place, 0),
            PositionTarget::Copy(number) => match self.copies.get(&number) {
                Some(copy) => (copy.of, copy.times),
                None => return CommandResult::Refused(Rejection::OldReceipt),
            },
        };

        // The message becomes a dead letter if it has no delay or has used up its retries.
        let times = earlier_retries.saturating_add(new_attempts);
        let after_ms = back.after_ms.filter(|_| times <= back.times_max);
        let is_dead = after_ms.is_none();
        let oldest = self.origin_entry_index(source);

        self.head.copies += 1;
        let number = self.head.copies;
        let copy = MessageCopy {
            of: source,
            group: back.group.clone(),
            // A dead letter is not retried, so the last attempt adds no retry.
            times: if is_dead { times - 1 } else { times },
            is_dead,
            level: back.level,
        };
        self.copies.insert(number, copy);

        let topic = if is_dead {
            dead_letter_topic(&back.group)
        } else {
            retry_topic(&back.group)
        };
        self.head.totals.dead += u64::from(is_dead);
        let waiter = PendingMessage {
            topic,
            queue: 0,
            tag: back.tag,
            id: back.id,
            oldest,
            bytes: self.recorded_size(back.bytes),
            has_fixed_time: false,
        };

        let position = Position::copy(number);
        match after_ms {
            Some(ms) if ms > 0 => {
                let waiting = &mut self.waiting;
                waiting
                    .timed
                    .insert((now_ms.saturating_add(ms), position), waiter);
            }
            _ => {
                self.ensure_group_topic(&waiter.topic, is_dead);
                self.append_to_queue(&waiter, position, now_ms, output);
            }
        }

        CommandResult::Done
    }
}

fn too_many_copies() -> CommandResult {
    CommandResult::Refused(Rejection::TooMany("retries and dead letters".into()))
}
