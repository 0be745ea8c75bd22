//! Limits the rate at which a consumer group reads sealed messages. A group that replays a topic
//! would otherwise take as much of the disk and the cores as it can get.
//!
//! A request waits for the earlier reads of its group before it takes any message. The wait
//! therefore does not use up a message's invisible time, and delays no other group.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::MessageLog;
use super::deliver::DeliveredMessage;
use crate::state::{MessageLocation, Name};

/// The time by which reads may be ahead of the rate. Timers are too coarse for less.
const BURST: Duration = Duration::from_millis(5);
/// The longest wait of one request. It is well below the timeouts of clients.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The longest time for which earlier reads delay a group.
const DEBT_MAX: Duration = Duration::from_secs(10);

pub(super) struct ReplayBudget {
    bytes_per_second: NonZeroU64,
    /// For each group, the time at which its reads so far conform to the rate.
    spent_until: Mutex<HashMap<Name, Instant>>,
}

impl ReplayBudget {
    pub(super) fn new(bytes_per_second: NonZeroU64) -> Self {
        Self {
            bytes_per_second,
            spent_until: Mutex::default(),
        }
    }

    fn delay(&self, group: &Name, now: Instant) -> Duration {
        let until = self.spent_until.lock().get(group).copied().unwrap_or(now);
        until.saturating_duration_since(now + BURST).min(WAIT_MAX)
    }

    fn charge(&self, group: &Name, bytes: u32, now: Instant) {
        let cost = Duration::from_nanos(u64::from(bytes) * 1_000_000_000 / self.bytes_per_second);
        let mut spent_until = self.spent_until.lock();
        if !spent_until.contains_key(group) {
            spent_until.retain(|_, until| *until > now);
        }

        let until = spent_until.entry(group.clone()).or_insert(now);
        *until = (now.max(*until) + cost).min(now + DEBT_MAX);
    }
}

impl MessageLog {
    /// Waits while a group exceeds `mq.replay_bytes_per_second`.
    pub(super) async fn wait_for_replay_budget(&self, group: &Name) {
        let budget = self.0.replay_budget.as_ref();
        let delay = budget.map_or(Duration::ZERO, |budget| budget.delay(group, Instant::now()));
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }

    /// Counts a message that was read for a group against its budget, if the message is sealed.
    pub(super) fn charge_replay_budget(&self, group: &Name, message: &DeliveredMessage) {
        let Some(budget) = &self.0.replay_budget else {
            return;
        };

        let location = self.state().lock().locate(message.position);
        if matches!(location, Some(MessageLocation::Segment(..))) {
            budget.charge(group, message.message.bytes, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;

    #[test]
    fn a_group_waits_only_for_its_own_reads_and_idle_time_is_not_saved() {
        let budget = ReplayBudget::new(NonZeroU64::new(1_000_000).unwrap());
        let start = Instant::now();

        for (now_ms, group, expected_delay_ms, bytes) in [
            (0, "a", 0, 4_000),
            (0, "a", 0, 100_000),
            (0, "b", 0, 1_000),
            (50, "a", 49, 1_000),
            (60_000, "a", 0, 200_000),
            (60_000, "a", 195, 60_000_000),
            (60_000, "a", 2_000, 0),
            (70_000, "a", 0, 0),
        ] {
            let now = start + Duration::from_millis(now_ms);
            let delay = budget.delay(&group.into(), now);
            assert_eq!(
                delay.as_millis(),
                expected_delay_ms,
                "{group} at {now_ms} ms"
            );
            budget.charge(&group.into(), bytes, now);
        }

        budget.charge(&"c".into(), 1, start + Duration::from_secs(80));
        assert_eq!(budget.spent_until.lock().len(), 1);
    }
}
