//! Retention: deletes expired messages from the index.
//!
//! Index records carry no timestamp. A message's age is derived from the log entry that first
//! stored it, using *marks* that pair a wall time with a log index. The sealed messages of a run
//! expire together, when the newest of them is old. Deleting a record frees no disk space by itself.
//! A segment's file is rewritten or deleted later.

use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::command::CommandResult;
use super::deduplication::{DeduplicationWindow, WithdrawnMessages};
use super::position::Name;
use super::queue::Queue;
use super::subscriptions::UnusedRule;
use super::thinning::thin_marks;
use super::topic::TopicConfig;

/// Minimum interval between two marks, in milliseconds. It determines the precision of message
/// ages.
const MARK_INTERVAL_MS: u64 = 60_000;
/// Maximum number of queues, groups and records that one batch of expiry visits.
const BATCH_VISITS: u64 = 50_000;

/// The rule that decides which messages expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionRule {
    /// Minimum age of an expired message, in milliseconds, unless its topic has its own.
    pub keep_ms: u64,
    /// Whether messages expire even if a consumer group has not consumed them.
    pub even_unconsumed: bool,
    /// Whether messages are kept in queues in which no group has an offset.
    pub keeps_unread: bool,
}

/// The parameters of [`Command::ExpireBatch`](super::Command::ExpireBatch).
pub(super) struct ExpiryBatch {
    pub(super) horizon_ms: u64,
    pub(super) keep_ms_max: Option<u64>,
    pub(super) unused: Option<UnusedRule>,
    pub(super) from: Option<(Name, u32)>,
}

/// The age at which the messages of one topic expire.
#[derive(Clone, Copy)]
struct ExpiryCutoff {
    /// Messages that were first stored before this log entry are old.
    index: u64,
    /// Messages that entered their queue at or after this time are kept.
    time_ms: u64,
}

impl Broker {
    /// Records a mark for the entry `index` if the last mark is at least `MARK_INTERVAL_MS` old.
    pub(super) fn record_time_mark(&mut self, index: u64, now_ms: u64) {
        let last = self.head.marks.back();
        if last.is_none_or(|(ms, _)| ms + MARK_INTERVAL_MS <= now_ms) {
            self.head.marks.push_back((now_ms, index));
            if self.thins_time_marks() {
                thin_marks(&mut self.head.marks, now_ms, |(time_ms, _)| time_ms);
            }
        }
    }

    /// Deletes expired messages. This is the only entry point of expiry. Without a `batch` it
    /// visits everything in one command, as log versions before 4 require.
    pub(super) fn expire_messages(
        &mut self,
        now_ms: u64,
        rule: RetentionRule,
        batch: Option<ExpiryBatch>,
    ) -> CommandResult {
        let default_cutoff = self.cutoff_for(now_ms, rule.keep_ms);
        let keep_ms_max = batch.as_ref().and_then(|batch| batch.keep_ms_max);
        let unused_rule = batch.as_ref().and_then(|batch| batch.unused);
        let unused = unused_rule.map(|rule| (rule, self.timeout_ms(now_ms)));
        let mut budget = batch.as_ref().map_or(u64::MAX, |_| BATCH_VISITS);

        self.forget_old_times(now_ms, rule, batch.as_ref());
        let from = batch.and_then(|batch| batch.from);
        let (first_topic, first_queue) = from.unwrap_or_else(|| ("".into(), 0));

        // From log version 5 on, keys stay until they are sealed, because their topic may have a
        // longer retention time.
        if !self.has_topic_retention() {
            let Some(cutoff) = default_cutoff else {
                return CommandResult::Done;
            };
            let end = self.keys.first_offset().saturating_add(budget);
            let first_key = self.first_unexpired_offset(&self.keys, cutoff.index, end);
            budget -= first_key - self.keys.first_offset();
            self.keys.trim(first_key, |_| {});
            if budget == 0 {
                return CommandResult::Resume(first_topic, first_queue);
            }
        }

        // The budget bounds how long one command blocks the log. The topic map is cloned, which is
        // cheap, because trimming modifies it during the loop.
        for (name, topic) in self.topics.clone().iter_from(first_topic.clone()) {
            let cutoff = if self.has_topic_retention() {
                self.cutoff_for(now_ms, effective_keep_ms(&topic.config, rule, keep_ms_max))
            } else {
                default_cutoff
            };

            // A batch that resumes inside a topic skips the queues that an earlier one has visited.
            let skipped = if *name == first_topic { first_queue } else { 0 };
            for (number, queue) in topic.queues().skip(skipped as usize) {
                // Check the first message before consulting the groups: most queues have no old
                // message, and there may be many groups.
                let mut visits = 1;
                if let Some(cutoff) = cutoff
                    && self.first_unexpired_offset(queue, cutoff.index, queue.first_offset() + 1)
                        > queue.first_offset()
                {
                    let end = queue.first_offset().saturating_add(budget);
                    let needed = self.lowest_needed_offset(name, number, unused);
                    let first = self.first_retained_offset(
                        (name, number, queue),
                        needed,
                        rule,
                        cutoff,
                        end,
                    );
                    self.trim_queue(name, number, first);
                    // The budget ran out inside this queue, so it may have more expired messages.
                    if first == end {
                        return CommandResult::Resume(name.clone(), number);
                    }
                    // The cost is the deleted messages and the groups that were consulted.
                    visits += first - queue.first_offset() + self.groups.len() as u64;
                }

                budget = budget.saturating_sub(visits);
                if budget == 0 {
                    return CommandResult::Resume(name.clone(), number + 1);
                }
            }
        }

        CommandResult::Done
    }

    /// Converts a retention time to a cutoff. Returns `None` if no entry is that old.
    fn cutoff_for(&self, now_ms: u64, keep_ms: u64) -> Option<ExpiryCutoff> {
        let old_count = self.old_mark_count(now_ms, keep_ms);
        let first_unexpired_offset = self.head.marks.get(old_count);

        (old_count > 0).then(|| ExpiryCutoff {
            index: first_unexpired_offset.map_or(self.head.index, |(_, index)| *index),
            time_ms: now_ms - keep_ms,
        })
    }

    /// Drops the marks, clock offsets and recent sends that are no longer needed.
    fn forget_old_times(&mut self, now_ms: u64, rule: RetentionRule, batch: Option<&ExpiryBatch>) {
        let Some(batch) = batch else {
            if let Some(cutoff) = self.cutoff_for(now_ms, rule.keep_ms) {
                self.forget_unused_marks(self.old_mark_count(now_ms, rule.keep_ms), cutoff.index);
            }
            return;
        };

        if self.has_topic_retention() {
            // Marks are only thinned, because a topic may have any retention time. Only nodes of
            // earlier releases request deduplication.
            self.recent = DeduplicationWindow::default();
            self.head.withdrawn = WithdrawnMessages::default();
        } else {
            // The newest obsolete mark stays, so that a later pass finds an old mark.
            let obsolete = self.old_mark_count(now_ms, batch.horizon_ms.max(rule.keep_ms));
            self.head.marks.drain(..obsolete.saturating_sub(1));
        }

        // A segment file has store times, but a slow node may not have written it yet.
        let oldest = self.segments().next().map(|segment| segment.first);
        let needed = oldest.unwrap_or(self.head.sealed + 1);
        self.head.clock.forget_before(needed);
    }

    /// Returns the number of marks whose entries are all older than `keep_ms`.
    fn old_mark_count(&self, now_ms: u64, keep_ms: u64) -> usize {
        // The entries before the next mark were stored less than `MARK_INTERVAL_MS` after this one.
        let is_old =
            |(ms, _): &(u64, u64)| (ms + MARK_INTERVAL_MS).saturating_add(keep_ms) < now_ms;
        self.head.marks.partition_point(is_old)
    }

    /// Drops the marks and clock offsets that are no longer needed. Used before log version 4.
    fn forget_unused_marks(&mut self, mut old_count: usize, before: u64) {
        let needed = self.oldest_origin().unwrap_or(before).min(before);
        if self.keeps_unread_messages() {
            // Keep the marks of retained messages. A message that is kept now may later expire
            // under another rule, which needs its age.
            let marks = &self.head.marks;
            old_count = marks
                .partition_point(|(_, index)| *index <= needed)
                .saturating_sub(1);
        }
        self.head.marks.drain(..old_count);
        self.head.clock.forget_before(needed);
    }

    /// Returns the offset of the first message of a queue that does not expire, but at most `end`.
    /// Messages that expire without having been consumed are counted. `needed` is the first offset
    /// that a group needs.
    fn first_retained_offset(
        &mut self,
        (name, number, queue): (&Name, u32, &Queue),
        needed: Option<u64>,
        rule: RetentionRule,
        cutoff: ExpiryCutoff,
        end: u64,
    ) -> u64 {
        let cutoff_index = cutoff.index;
        let keeps_unread_messages = self.keeps_unread_messages();

        // A delayed message or a dead letter may have been stored long before it entered this
        // queue, and its retention time starts when it entered. Before log version 5, that holds
        // only if no group consumes the queue.
        let first_late = self.first_late_since(name, number, cutoff.time_ms);
        let end_before_late = first_late.map_or(end, |offset| offset.min(end));
        let end = if self.has_topic_retention() {
            end_before_late
        } else {
            end
        };

        match needed {
            // By default, the slowest group limits what is deleted.
            Some(committed_offset) if !rule.even_unconsumed => {
                self.first_unexpired_offset(queue, cutoff_index, committed_offset.min(end))
            }
            Some(committed_offset) => {
                let first = self.first_unexpired_offset(queue, cutoff_index, end);
                // A group's offset can be before the start of the queue. From log version 3 on,
                // the messages that an earlier pass deleted are not counted as lost again.
                let counted_until = if keeps_unread_messages {
                    queue.first_offset()
                } else {
                    0
                };
                self.head.totals.lost += first.saturating_sub(committed_offset.max(counted_until));
                first
            }
            // No group consumes the queue. Older log versions must keep their own rule, so that all
            // replicas delete the same messages during an upgrade.
            None if !keeps_unread_messages => self.first_unexpired_offset(queue, cutoff_index, end),
            None if rule.keeps_unread => queue.first_offset(),
            None => {
                let first = self.first_unexpired_offset(queue, cutoff_index, end_before_late);
                self.head.totals.unread += first - queue.first_offset();
                first
            }
        }
    }

    /// Returns the longest retention time that a topic has for itself, in milliseconds. This visits
    /// all topics, so call it on a frozen state.
    pub fn longest_keep_ms(&self) -> Option<u64> {
        let configs = self.topics.values().map(|topic| &topic.config);
        configs.filter_map(TopicConfig::keep_ms).max()
    }

    /// Returns the topic with the oldest message. This scans the index, so call it on a frozen
    /// state.
    pub fn oldest_topic(&self) -> Option<&Name> {
        let queued = self.topics.iter().flat_map(|(name, topic)| {
            topic
                .queues
                .iter()
                .filter_map(move |queue| Some((queue.oldest_entry_index()?, name)))
        });
        let timed = self
            .delayed_messages()
            .map(|(_, _, waiter)| (waiter.oldest, &waiter.topic));
        queued.chain(timed).min().map(|(_, name)| name)
    }

    /// Returns the offset of the first message that was stored in entry `before` or later. The
    /// search stops at offset `end`.
    fn first_unexpired_offset(&self, queue: &Queue, before: u64, end: u64) -> u64 {
        let end = end.max(queue.first_offset());
        for run in queue.runs() {
            if run.newest >= before {
                return run.start.max(queue.first_offset());
            } else if run.end >= end {
                return end;
            }
        }

        let mut records = queue.unsealed_from(0);
        let first_unexpired = records.find(|(offset, record)| {
            *offset >= end || self.origin_entry_index(record.place) >= before
        });
        first_unexpired.map_or(queue.next_offset(), |(offset, _)| offset)
    }

    /// Returns the lowest offset that a group needs in a queue, or `None` if no group consumes it.
    /// `unused` has the rule for the subscriptions that do not count, and the timeout clock's time.
    fn lowest_needed_offset(
        &self,
        topic: &Name,
        queue: u32,
        unused: Option<(UnusedRule, u64)>,
    ) -> Option<u64> {
        let groups = self.groups.values().filter(|group| {
            !unused.is_some_and(|(rule, now_ms)| group.is_released(topic, rule, now_ms))
        });
        let offsets = groups.filter_map(|group| group.progress(topic, queue)?.first_needed());
        // A retry topic belongs to its group even before the group has an offset in it, so treat
        // that case as offset 0.
        let owner = topic
            .strip_prefix("%RETRY%")
            .and_then(|group| self.group(group));
        offsets
            .min()
            .or(owner.filter(|_| self.keeps_unread_messages()).map(|_| 0))
    }
}

fn effective_keep_ms(topic: &TopicConfig, rule: RetentionRule, keep_ms_max: Option<u64>) -> u64 {
    let keep_ms = topic.keep_ms().unwrap_or(rule.keep_ms);
    keep_ms.min(keep_ms_max.unwrap_or(u64::MAX))
}
