//! The dispatch of commands, and the handlers of those that have no module of their own.

use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::broker::Broker;
use super::clock::DualClockTime;
use super::command::{Command, CommandResult, Event, Receipt, Rejection, ResetReached};
use super::configure::too_many_groups;
use super::group::{Group, GroupConfig};
use super::position::{Name, Position};
use super::retention::{ExpiryBatch, RetentionRule};

/// Tolerance around the delivery time within which a recalled message is searched, in milliseconds.
const RECALL_WINDOW_MS: u64 = 60_000;

impl Broker {
    /// Executes the command of the entry that is being applied. `now_ms` is the entry's time, and
    /// `now` is the same instant on both clocks.
    pub(super) fn execute_command(
        &mut self,
        command: Command,
        now_ms: u64,
        now: DualClockTime,
        output: &mut Output<Self>,
    ) -> CommandResult {
        match command {
            // Sending.
            Command::Put(put) => self
                .store_message(self.head.index, now_ms, *put, output)
                .map_or_else(CommandResult::Refused, CommandResult::Stored),
            Command::Append(append) => {
                CommandResult::Appended(self.append_messages(&append, now_ms, output))
            }
            // Decoding an entry never yields this command.
            Command::Store(_) => CommandResult::Done,
            Command::End {
                place: position,
                commit,
            } => self.end_transaction(position, commit, now_ms, output),
            Command::Checked(position) => self.count_check(position),
            Command::Recall { topic, due_ms, id } => {
                self.recall_message(&topic, due_ms, id, now_ms)
            }

            // Topics and groups.
            Command::Topic(config) => self.set_topic(config, true),
            Command::TopicIf(expected, config) => self.set_topic_if(expected.as_deref(), config),
            Command::NewTopic(config) => self.set_topic(config, false),
            Command::DeleteTopic(name) => self.drop_topic(&name),
            Command::Group(config) => self.set_group(config, true),
            Command::GroupIf(expected, config) => self.set_group_if(expected.as_deref(), config),
            Command::NewGroup(name) => self.set_group(GroupConfig::new(&name), false),
            Command::DeleteGroup(name) => self.delete_group(name),
            Command::DeleteGroupKeepingOffsets(name) => self.delete_group_keeping_offsets(name),

            // Subscriptions.
            Command::Named { group, topics } => self.record_named(&group, &topics, now.timeout_ms),
            Command::Skipped {
                group,
                topic,
                queue,
                offsets,
            } => self.record_skipped((&group, topic, queue), offsets),
            Command::Unsubscribe { group, topic } => self.unsubscribe(group, &topic),

            // Pull consumers.
            Command::Consumed { group, offsets } => {
                self.commit_offsets(&group, offsets, now.timeout_ms)
            }
            Command::Reset { group, offsets } => {
                self.reset_offsets(group, offsets, now.timeout_ms, output)
            }
            Command::ResetKnown {
                group,
                topic,
                queue,
            } => self.confirm_reset(&group, &topic, queue),
            Command::ResetReached(reached) => self.finish_reset(reached),
            Command::Lock {
                group,
                client,
                queues,
                ms,
            } => self.lock_queues(&group, &client, queues, now, ms),
            Command::Back(back) => self.send_back(back, now_ms, output),
            Command::Claim {
                group,
                topic,
                queue,
                ms,
            } => self.claim_queue((&group, &topic, queue), ms, now_ms, output),
            Command::Unclaim(group) => self.modify_group(&group, Group::release_claims),

            // Pop consumers.
            Command::Pop(pop) => self.pop_messages(&pop, None, now_ms, output),
            Command::PopSelected(pop, selections) => {
                self.pop_messages(&pop, Some(&selections), now_ms, output)
            }
            Command::Release(release) => self.release_pop(&release, now, output),
            Command::Ack(receipts) => self.acknowledge_all(&receipts, now.timeout_ms, output),
            Command::Hide { receipt, ms } => {
                self.change_invisibility(receipt, now.after(ms), output)
            }
            Command::Bury(receipt) => self.acknowledge_as_dead_letter(receipt, now_ms, output),
            Command::Renew { group, client, ms } => {
                self.modify_group(&group, |group| group.renew(client, now.timeout_ms, ms))
            }
            Command::Load(load) => self.load_records(load),
            Command::Postpone(postpone) => self.postpone(&postpone, self.timeout_ms(now_ms)),

            // Deletion and storage.
            Command::Drop {
                topic,
                queue,
                before,
            } => {
                self.trim_queue(&topic, queue, before);
                CommandResult::Done
            }
            Command::RemoveDead {
                group,
                places: positions,
                resends,
            } => self.remove_dead_letters(&group, &positions, resends, now_ms, output),
            Command::Expire {
                keep_ms,
                even_unconsumed,
                keeps_unread,
            } => {
                let rule = RetentionRule {
                    keep_ms,
                    even_unconsumed,
                    keeps_unread,
                };
                self.expire_messages(now_ms, rule, None)
            }
            Command::ExpireBatch {
                rule,
                horizon_ms,
                keep_ms_max,
                unused,
                from,
            } => {
                let batch = ExpiryBatch {
                    horizon_ms,
                    keep_ms_max,
                    unused,
                    from,
                };
                self.expire_messages(now_ms, rule, Some(batch))
            }
            Command::Seal { through } => self.seal(through, now_ms),
            Command::Tiered { segment, object } => self.mark_tiered(segment, object),
            Command::Untiered(segment) => self.mark_untiered(segment),
            Command::Forget(segments) => self.forget_segments(&segments),

            // Nodes, settings and time.
            Command::Room { node, is_short } => self.set_low_on_disk(node, is_short),
            Command::Node {
                name,
                at: addresses,
            } => {
                self.head.nodes.insert(name, addresses);
                CommandResult::Done
            }
            Command::Restored => self.apply_restore_marker(output),
            Command::Checks(checks) => {
                self.head.checks = checks;
                CommandResult::Done
            }
            // The time has advanced, so process the timers that are due.
            Command::Tick | Command::Clock { .. } => {
                self.correct_timers();
                self.process_due_timers(now, output);
                CommandResult::Done
            }
        }
    }

    /// Applies `change` to a group, unless the group does not exist.
    fn modify_group(&mut self, name: &Name, change: impl FnOnce(&mut Group)) -> CommandResult {
        if let Some(group) = self.groups.get_mut(name) {
            change(Arc::make_mut(group));
        }
        CommandResult::Done
    }

    /// Sets a group's offsets in those of the listed queues that exist, and wakes its consumers.
    fn reset_offsets(
        &mut self,
        name: Name,
        offsets: Vec<(Name, u32, u64)>,
        timeout_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let offsets = self.retain_existing_queues(offsets);
        let tracks_subscription_use = self.tracks_subscription_use();
        let Some(group) = self.group_mut(&name) else {
            return too_many_groups();
        };

        for (topic, queue, offset) in offsets {
            let progress = group.progress_mut(&topic, queue);
            let had_offset = progress.offset.is_some();
            progress.reset(offset);

            if tracks_subscription_use {
                progress.is_uncommitted |= !had_offset;
                progress.advanced_ms = timeout_ms;
                group.record_use(&topic, timeout_ms);
            }
        }

        output.event(Event::Reset(name));
        CommandResult::Done
    }

    /// Records that a consumer has been told of a reset, so that the group's commits count again.
    fn confirm_reset(&mut self, group: &Name, topic: &Name, queue: u32) -> CommandResult {
        if self.has_queue(topic, queue)
            && let Some(group) = self.group_mut(group)
        {
            group.progress_mut(topic, queue).reset = None;
        }
        CommandResult::Done
    }

    /// Lets the group's commits count again, except those that a reset has skipped.
    fn finish_reset(&mut self, reached: ResetReached) -> CommandResult {
        let end = self.queue_end(&reached.topic, reached.queue);
        let key = (reached.topic, reached.queue);

        self.modify_group(&reached.group, |group| {
            let progress = group.progress.get_mut(&key);
            let Some(progress) = progress.filter(|it| it.reset == Some(reached.offset)) else {
                return;
            };
            progress.reset = None;
            progress.claimed_from = reached.offset.min(end);

            // No consumer would advance this offset, so it would keep the messages forever.
            if reached.is_broadcasting && progress.is_uncommitted {
                group.progress.remove(&key);
            }
        })
    }

    /// Locks queues for `client` for `lock_ms` milliseconds, and returns those that it now holds.
    fn lock_queues(
        &mut self,
        group: &Name,
        client: &str,
        mut queues: Vec<(Name, u32)>,
        now: DualClockTime,
        lock_ms: u64,
    ) -> CommandResult {
        queues.retain(|(topic, queue)| self.has_queue(topic, *queue));
        let Some(group) = self.group_mut(group) else {
            return too_many_groups();
        };

        queues.retain(|(topic, queue)| {
            group
                .progress_mut(topic, *queue)
                .lock(client, now.timeout_ms, lock_ms)
        });
        CommandResult::Locked(queues)
    }

    /// Hides a popped message until `until`, and returns its new receipt.
    fn change_invisibility(
        &mut self,
        receipt: Receipt,
        until: DualClockTime,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.head.receipts += 1;
        let number = self.head.receipts;

        let Some(group) = self.groups.get_mut(&receipt.group) else {
            return CommandResult::Refused(Rejection::NoGroup(receipt.group));
        };
        match Arc::make_mut(group).change_invisibility(&receipt, until, number) {
            Ok(()) => {
                // The message may now be visible earlier than the long polls expect.
                output.event(Event::Arrived(receipt.topic, receipt.queue));
                // A client that identifies a delivery by the end of its invisible time gets the
                // new time. Any other gets the new number.
                CommandResult::Receipt(receipt.until_ms.map_or(number, |_| until.wall_ms))
            }
            Err(rejection) => CommandResult::Refused(rejection),
        }
    }

    /// Cancels the delayed message whose unique ID has the checksum `id`.
    fn recall_message(&mut self, topic: &Name, due_ms: u64, id: u32, now_ms: u64) -> CommandResult {
        let timed = &mut self.waiting.timed;
        // The time in the recall handle came from the receiving node's clock and may differ
        // from the log's, so search a window around it.
        let from = due_ms.saturating_sub(RECALL_WINDOW_MS);
        let to = due_ms.saturating_add(RECALL_WINDOW_MS);

        let recalled_key = timed
            .iter_from((from, Position(0)))
            .take_while(|((due_ms, _), _)| *due_ms < to)
            .find(|(_, waiter)| waiter.topic == *topic && waiter.id == id)
            .map(|(key, _)| *key);

        match recalled_key {
            Some(key) => {
                timed.remove(&key);
                self.record_withdrawal(key.1, now_ms);
                CommandResult::Done
            }
            None => CommandResult::Refused(Rejection::NotWaiting),
        }
    }

    /// Records whether a node is low on disk space.
    fn set_low_on_disk(&mut self, node: String, is_low: bool) -> CommandResult {
        if is_low {
            self.head.short_of_room.insert(node);
        } else {
            self.head.short_of_room.remove(&node);
        }
        CommandResult::Done
    }
}
