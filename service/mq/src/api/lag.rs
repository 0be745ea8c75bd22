//! Consumer group lag, in messages and in time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::MessageLog;
use crate::state::{ConsumerProgress, Name};

/// Maximum number of messages read to determine lag times. Further queues do not contribute to the
/// times.
const TIME_READS_MAX: usize = 2_000;
/// Maximum time for those reads. A slow object store must not delay the metrics.
const TIME_READS_TIMEOUT: Duration = Duration::from_secs(2);

/// A consumer group's lag on one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Number of messages after the committed offset.
    pub messages: u64,
    /// Number of messages that are delivered but not acknowledged.
    pub in_flight: u64,
    /// Age of the oldest unconsumed message, in milliseconds.
    pub latency_ms: u64,
    /// Age of the oldest message that has not been delivered yet, in milliseconds.
    pub queueing_ms: u64,
}

impl MessageLog {
    /// Returns the lag of each consumer group on each topic, keyed by group and topic.
    pub async fn lags(&self) -> BTreeMap<(Name, Name), Lag> {
        self.lags_of_groups(|_| true).await
    }

    /// Returns the lag by group and topic, for the groups that `is_wanted` accepts.
    pub(super) async fn lags_of_groups(
        &self,
        is_wanted: impl Fn(&Name) -> bool,
    ) -> BTreeMap<(Name, Name), Lag> {
        let mut lags = BTreeMap::<(Name, Name), Lag>::new();
        // The messages whose age is needed: group and topic, whether the message is undelivered,
        // and its queue and offset.
        let mut oldest = Vec::<((Name, Name), bool, u32, u64)>::new();
        let state = self.frozen_state();
        for (name, group) in state.groups().filter(|(name, _)| is_wanted(name)) {
            for backlog in state.backlogs(group) {
                let (queue, Some(offset)) = (backlog.queue, backlog.first_needed()) else {
                    continue;
                };

                let key = (name.clone(), backlog.topic.clone());
                let lag = lags.entry(key.clone()).or_default();
                lag.messages += backlog.lag();
                lag.in_flight += backlog.in_flight() as u64;

                // The oldest unacknowledged message gives the latency, and the oldest undelivered
                // one the queueing time.
                let undelivered_offset = backlog
                    .progress
                    .and_then(ConsumerProgress::first_undelivered)
                    .unwrap_or(offset);
                for (is_undelivered, offset) in [(false, offset), (true, undelivered_offset)] {
                    let offset = offset.max(queue.first_offset());
                    if offset < queue.next_offset() {
                        oldest.push((key.clone(), is_undelivered, backlog.number, offset));
                    }
                }
            }
        }
        drop(state);

        // Store times may need disk reads, so their number and duration are limited.
        let add_times = async {
            for (key, is_undelivered, queue, offset) in oldest.into_iter().take(TIME_READS_MAX) {
                // A message that cannot be read does not contribute.
                let time = self
                    .stored_ms_at(&key.1, queue, offset)
                    .await
                    .ok()
                    .flatten();
                if let Some((lag, stored_ms)) = lags.get_mut(&key).zip(time) {
                    let age_ms = if is_undelivered {
                        &mut lag.queueing_ms
                    } else {
                        &mut lag.latency_ms
                    };
                    *age_ms = self.now_ms().saturating_sub(stored_ms).max(*age_ms);
                }
            }
        };

        let _ = tokio::time::timeout(TIME_READS_TIMEOUT, add_times).await;
        lags
    }
}
