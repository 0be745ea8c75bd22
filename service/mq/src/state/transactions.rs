//! Half messages: storing them, deciding them, and scheduling their transaction checks.

use diwan_storage_service_host::Output;
use serde::{Deserialize, Serialize};

use super::broker::{Broker, PendingMessage};
use super::clock::DualClockTime;
use super::command::{CommandResult, Event, Rejection, is_default};
use super::position::Position;

/// Topic that receives half messages that are still undecided after the last transaction check.
pub const UNDECIDED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

/// Schedule on which producers are asked for the outcome of undecided transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckSchedule {
    /// Delay between storing a half message and its first check, in milliseconds.
    pub first_ms: u64,
    /// Interval between checks, in milliseconds.
    pub every_ms: u64,
    /// Maximum number of checks per half message.
    pub count_max: u32,
}

impl Default for CheckSchedule {
    fn default() -> Self {
        Self {
            first_ms: 6_000,
            every_ms: 30_000,
            count_max: 15,
        }
    }
}

/// A half message: a transactional message that is neither committed nor rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HalfMessageState {
    /// The message to deliver if the transaction commits.
    pub waiter: PendingMessage,
    /// Time at which the message was stored, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Number of transaction checks that were sent.
    pub checks: u32,
    /// Number of checks that became due after the last one that was sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unsent_checks: u32,
    /// Checksum of the producer group, which is 0 if the message has none. It is `None` if the
    /// message was stored before log version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producer_group: Option<u32>,
    /// The time of the next check, on the timeout clock.
    pub check_ms: u64,
    due_ms: u64,
}

/// The parts of a half message that its producer has specified.
pub(super) struct NewHalfMessage {
    pub(super) waiter: PendingMessage,
    pub(super) producer_group: u32,
    pub(super) due_ms: u64,
    pub(super) check_after_s: u32,
}

impl Broker {
    pub(super) fn add_half(&mut self, position: Position, request: NewHalfMessage, now_ms: u64) {
        let delay_ms = if request.check_after_s > 0 && self.honours_first_check_delay() {
            u64::from(request.check_after_s) * 1_000
        } else {
            self.head.checks.first_ms
        };
        let check_ms = self.timeout_ms(now_ms) + delay_ms;

        let half = HalfMessageState {
            waiter: request.waiter,
            since_ms: now_ms,
            checks: 0,
            unsent_checks: 0,
            producer_group: self
                .records_producer_groups()
                .then_some(request.producer_group),
            check_ms,
            due_ms: request.due_ms,
        };
        self.waiting.halves.insert(position, half);
        self.waiting.checks.insert((check_ms, position), ());
    }

    pub(super) fn end_transaction(
        &mut self,
        position: Position,
        commit: bool,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let Some(half) = self.waiting.halves.remove(&position) else {
            return CommandResult::Refused(Rejection::NoHalf);
        };
        self.waiting.checks.remove(&(half.check_ms, position));

        if !commit {
            self.head.totals.rolled_back += 1;
            self.record_withdrawal(position, now_ms);
            return CommandResult::Done;
        }
        if self.is_topic_deleted(&half.waiter) {
            return CommandResult::Refused(Rejection::NoTopic(half.waiter.topic));
        }

        self.head.totals.committed += 1;
        if half.due_ms > now_ms {
            self.waiting
                .timed
                .insert((half.due_ms, position), half.waiter);
            return CommandResult::Done;
        }
        CommandResult::Stored(self.append_to_queue(&half.waiter, position, now_ms, output))
    }

    /// Requests the check of a half message and schedules the next one. After the last check, it
    /// moves the message to [`UNDECIDED_TOPIC`].
    pub(super) fn start_check(
        &mut self,
        position: Position,
        now: DualClockTime,
        output: &mut Output<Self>,
    ) {
        let schedule = self.head.checks;
        let counts_when_sent = self.counts_only_sent_attempts();
        let Some(half) = self.waiting.halves.get_mut(&position) else {
            return;
        };

        if half.checks < schedule.count_max {
            if counts_when_sent {
                half.unsent_checks = half.unsent_checks.saturating_add(1);
            } else {
                half.checks += 1;
            }
            half.check_ms = now.timeout_ms + schedule.every_ms;
            self.waiting.checks.insert((half.check_ms, position), ());
            output.event(Event::Check(position));
        } else if let Some(half) = self.waiting.halves.remove(&position) {
            let waiter = PendingMessage {
                topic: UNDECIDED_TOPIC.into(),
                queue: 0,
                ..half.waiter
            };
            self.append_to_queue(&waiter, position, now.wall_ms, output);
        }
    }

    /// Counts a check that was sent. It counts once, even if several nodes have sent it.
    pub(super) fn count_check(&mut self, position: Position) -> CommandResult {
        if let Some(half) = self.waiting.halves.get_mut(&position)
            && half.unsent_checks > 0
        {
            half.unsent_checks = 0;
            half.checks += 1;
        }
        CommandResult::Done
    }
}
