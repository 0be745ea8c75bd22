//! Consumption commands: offset commits for pull consumers, and pop, acknowledge and claim.

use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::broker::Broker;
use super::clock::DualClockTime;
use super::command::{
    CommandResult, Event, FilterSelection, Pop, Receipt, Rejection, Release, SendBack,
};
use super::configure::too_many_groups;
use super::group::{Group, GroupConfig};
use super::pop::PopRules;
use super::pop::{PopAccumulator, PopSource};
use super::position::{Name, Position, PositionTarget, retry_topic};
use super::queue::{IndexRecord, Queue};
use super::topic::PRIORITY;

impl Broker {
    pub(super) fn commit_offsets(
        &mut self,
        name: &Name,
        offsets: Vec<(Name, u32, u64)>,
        timeout_ms: u64,
    ) -> CommandResult {
        let tracks_subscription_use = self.tracks_subscription_use();
        let retries = retry_topic(name);
        let mut offsets = self.retain_existing_queues(offsets);
        if self.ignores_commits_beyond_the_end() {
            for (topic, queue, offset) in &mut offsets {
                // The consumer read this offset before a restore, or before the topic was
                // recreated. Clamping it to the end would skip the messages sent since then.
                if *offset > self.queue_end(topic, *queue) {
                    *offset = self.resume_offset(name, topic, *queue);
                }
            }
        }

        let Some(group) = self.group_mut(name) else {
            return too_many_groups();
        };
        for (topic, queue, offset) in &offsets {
            let progress = group.progress_mut(topic, *queue);
            let previous = progress.offset;
            progress.commit_offset(*offset);

            if tracks_subscription_use {
                if progress.offset != previous {
                    progress.advanced_ms = timeout_ms;
                }
                group.record_use(topic, timeout_ms);
            }
        }

        // Only the owning group reads a retry topic, so consumed retries can be deleted
        // immediately.
        for (topic, queue, offset) in offsets {
            if topic == retries {
                self.trim_queue(&topic, queue, offset);
            }
        }
        CommandResult::Done
    }

    pub(super) fn trim_queue(&mut self, topic: &Name, queue: u32, first: u64) {
        let Some(topic) = self.topics.get_mut(topic) else {
            return;
        };
        let has_older_messages = |queue: &Queue| first > queue.first_offset();
        if topic.queue(queue).is_some_and(has_older_messages) {
            self.head.late.trim(&topic.config.name, queue, first);
            let copies = &mut self.copies;
            let queue = &mut Arc::make_mut(topic).queues[queue as usize];
            queue.trim(first, |number| drop(copies.remove(&number)));
        }
    }

    /// Returns whether a pop visits the queues from the highest to the lowest, and the retries last.
    ///
    /// Source:
    /// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/PopMessageProcessor.java
    pub fn follows_priorities(&self, pop: &Pop) -> bool {
        let topic = self
            .topic(&pop.topic)
            .filter(|_| self.has_priority_topics());
        let applies_to =
            |group: &GroupConfig| !group.is_ordered && pop.id % 100 < group.priority_percent();

        topic.is_some_and(|topic| topic.config.message_type() == PRIORITY)
            && !pop.is_ordered
            && self
                .group(&pop.group)
                .is_none_or(|group| applies_to(&group.config))
    }

    /// Assigns messages of a topic to a consumer. Without priorities, the group's due retries come
    /// first, whichever topic they were sent to.
    pub(super) fn pop_messages(
        &mut self,
        pop: &Pop,
        selections: Option<&[FilterSelection]>,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let Some(topic) = self.topics.get(&pop.topic).cloned() else {
            return CommandResult::Refused(Rejection::NoTopic(pop.topic.clone()));
        };

        let retries = retry_topic(&pop.group);
        let retry_source = self
            .topics
            .get(&retries)
            .filter(|_| self.pops_retries(&pop.group))
            .cloned();

        let queue_count = topic.config.read_queues.max(1);
        // The group is borrowed mutably below, so the lookup uses a cheap clone of the copies.
        let copies = self.copies.clone();
        let retry_count = |position: Position| match position.target() {
            PositionTarget::Copy(number) => copies.get(&number).map_or(0, |copy| copy.times),
            PositionTarget::Entry { .. } => 0,
        };

        let now = self.dual_clock_time(now_ms);
        let rules = PopRules {
            records_start_offsets: self.records_start_offsets(),
            redelivers_in_order: self.redelivers_in_order(),
        };
        let tracks_subscription_use = self.tracks_subscription_use();
        let follows_priorities = self.follows_priorities(pop);
        let mut popped = PopAccumulator {
            receipts: self.head.receipts,
            ..PopAccumulator::default()
        };

        let Some(group) = self.group_mut(&pop.group) else {
            return too_many_groups();
        };
        group.popped_ms = now.timeout_ms;

        let pop_retries = |group: &mut Group, popped: &mut PopAccumulator| {
            let queue = retry_source.as_ref().and_then(|topic| topic.queue(0));
            let Some(queue) = queue.filter(|_| pop.topic != retries) else {
                return;
            };
            // Retries have passed the filter before, so they are popped without one.
            let pop = Pop {
                topic: retries.clone(),
                tags: Vec::new(),
                ..pop.clone()
            };

            let earlier_count = popped.deliveries.len();
            let source = PopSource::new(0, queue, None);
            group.pop_from_queue(&pop, source, &retry_count, now, rules, popped);
            for delivery in &mut popped.deliveries[earlier_count..] {
                delivery.is_retry = true;
            }
        };
        if !follows_priorities {
            pop_retries(group, &mut popped);
        }

        let queues = match pop.queue {
            Some(queue) => queue..queue.saturating_add(1),
            None if follows_priorities => 0..queue_count,
            // Rotate the starting queue, so that no queue is starved.
            None => {
                let start = (popped.receipts % u64::from(queue_count)) as u32;
                start..start + queue_count
            }
        };

        for number in queues {
            let number = if pop.queue.is_some() {
                number
            } else if follows_priorities {
                queue_count - 1 - number
            } else {
                number % queue_count
            };
            let Some(queue) = topic.queue(number) else {
                continue;
            };

            // Even when the batch is full, visit queues that are new to the group to record a start
            // offset. Otherwise the group would skip messages that arrive while it is offline.
            let is_new = || {
                rules.records_start_offsets
                    && !group.progress.contains_key(&(pop.topic.clone(), number))
            };
            if popped.deliveries.len() >= pop.count as usize && !is_new() {
                continue;
            }

            let source = PopSource::new(number, queue, selections);
            group.pop_from_queue(pop, source, &retry_count, now, rules, &mut popped);
        }

        if follows_priorities {
            pop_retries(group, &mut popped);
        }
        if tracks_subscription_use {
            group.record_use(&pop.topic, now.timeout_ms);
            let is_ordered = group.config.is_ordered || pop.is_ordered;
            let deliveries = popped.deliveries.iter();
            for delivery in deliveries.filter(|it| is_ordered && it.attempt == 1 && !it.is_retry) {
                group.progress_mut(&pop.topic, delivery.queue).advanced_ms = now.timeout_ms;
            }
        }

        self.head.receipts = popped.receipts;
        // Drop the shared clone first. Otherwise the writes below would trigger a copy-on-write.
        drop(copies);
        for record in popped.dead {
            self.move_to_dead_letters(&pop.group, record, now_ms, output);
        }

        self.trim_retries(&pop.group);
        CommandResult::Popped(popped.deliveries)
    }

    pub(super) fn release_pop(
        &mut self,
        release: &Release,
        now: DualClockTime,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let Some(group) = self.groups.get_mut(&release.group) else {
            return CommandResult::Done;
        };

        for topic in [release.topic.clone(), retry_topic(&release.group)] {
            for queue in Arc::make_mut(group).release(release, &topic, now) {
                // Waiting consumers must learn of the new deadline.
                output.event(Event::Arrived(topic.clone(), queue));
            }
        }
        CommandResult::Done
    }

    /// Deletes the retries that a group has consumed. No other group reads them.
    fn trim_retries(&mut self, group: &Name) {
        let retries = retry_topic(group);
        let progress = self
            .groups
            .get(group)
            .and_then(|group| group.progress(&retries, 0));
        if let Some(offset) = progress.and_then(|progress| progress.offset) {
            self.trim_queue(&retries, 0, offset);
        }
    }

    pub(super) fn move_to_dead_letters(
        &mut self,
        group: &Name,
        record: IndexRecord,
        now_ms: u64,
        output: &mut Output<Self>,
    ) {
        let back = SendBack {
            group: group.clone(),
            place: record.place,
            tag: record.tag,
            id: record.id,
            after_ms: None,
            level: 0,
            times_max: 0,
            bytes: record.bytes,
            from: None,
        };

        self.create_retry_or_dead_letter(back, 1, now_ms, output);
    }

    pub(super) fn acknowledge_all(
        &mut self,
        receipts: &[Receipt],
        timeout_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let may_repeat = self.repeats_later_ordered_messages();
        let results = receipts
            .iter()
            .map(|receipt| self.acknowledge_one(receipt, may_repeat));
        let outcomes: Vec<Result<(), Rejection>> = results.collect();

        for receipt in receipts {
            if self
                .groups
                .get(&receipt.group)
                .is_some_and(|group| group.is_ordered_in(&receipt.topic, receipt.queue))
            {
                self.record_advance(receipt, timeout_ms);
                // In an ordered group, the acknowledgement unblocks the next message.
                output.event(Event::Arrived(receipt.topic.clone(), receipt.queue));
            } else if receipt.topic.starts_with("%RETRY%") {
                self.trim_retries(&receipt.group);
            }
        }

        CommandResult::Each(outcomes)
    }

    fn record_advance(&mut self, receipt: &Receipt, timeout_ms: u64) {
        let key = (receipt.topic.clone(), receipt.queue);
        if self.tracks_subscription_use()
            && let Some(group) = self.groups.get_mut(&receipt.group)
            && let Some(progress) = Arc::make_mut(group).progress.get_mut(&key)
            && progress.offset > Some(receipt.offset)
        {
            progress.advanced_ms = timeout_ms;
        }
    }

    fn acknowledge_one(&mut self, receipt: &Receipt, may_repeat: bool) -> Result<(), Rejection> {
        let Some(group) = self.groups.get_mut(&receipt.group) else {
            return Err(Rejection::NoGroup(receipt.group.clone()));
        };
        Arc::make_mut(group).ack(receipt, may_repeat)
    }

    /// Acknowledges a popped message and moves it to the dead-letter topic, at its consumer's
    /// request.
    pub(super) fn acknowledge_as_dead_letter(
        &mut self,
        receipt: Receipt,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let topic = self.topics.get(&receipt.topic);
        let queue = topic.and_then(|topic| topic.queue(receipt.queue));
        let group = self.groups.get(&receipt.group);
        let progress = group.and_then(|group| group.progress(&receipt.topic, receipt.queue));
        let record = progress.and_then(|progress| progress.record_at(queue?, receipt.offset));

        if let Err(rejection) = self.acknowledge_one(&receipt, false) {
            return CommandResult::Refused(rejection);
        }
        if let Some(record) = record {
            self.move_to_dead_letters(&receipt.group, record, now_ms, output);
        }

        self.trim_retries(&receipt.group);
        output.event(Event::Arrived(receipt.topic, receipt.queue));
        CommandResult::Done
    }

    /// Reserves a queue for a pull consumer and stops pops from it.
    ///
    /// In an unordered group, messages in flight become retries. In an ordered group, the claim is
    /// rejected until their invisible time has ended, and the pull consumer then starts with them.
    pub(super) fn claim_queue(
        &mut self,
        (name, topic, number): (&Name, &Name, u32),
        ms: u64,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let source = self.topic(topic).cloned();
        let Some(queue) = source.as_ref().and_then(|topic| topic.queue(number)) else {
            return CommandResult::Refused(Rejection::NoTopic(topic.clone()));
        };

        let timeout_ms = self.timeout_ms(now_ms);
        let Some(group) = self.group_mut(name) else {
            return too_many_groups();
        };

        let retries_max = group.config.retries_max;
        let Some(claimed) = group.claim((topic, number, queue), timeout_ms, ms) else {
            return CommandResult::Refused(Rejection::InUse);
        };

        // Drop the shared clone first. Otherwise the writes below would trigger a copy-on-write.
        drop(source);
        for (record, attempts, until_ms) in claimed.unacknowledged {
            let back = SendBack {
                group: name.clone(),
                place: record.place,
                tag: record.tag,
                id: record.id,
                after_ms: Some(until_ms.saturating_sub(timeout_ms)),
                level: 0,
                times_max: retries_max,
                bytes: record.bytes,
                from: None,
            };
            self.create_retry_or_dead_letter(back, attempts, now_ms, output);
        }

        self.trim_retries(name);
        CommandResult::Claimed(claimed.from)
    }
}
