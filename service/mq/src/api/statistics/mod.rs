//! Traffic statistics, for the metrics and for RocketMQ's admin tools.
//!
//! The numbers of stored messages come from the replicated state, so they cover the whole cluster.
//! All other figures count the requests that this node has served since it started.

mod latency;
mod series;

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::MessageLog;
use crate::state::{Name, Topic};
use latency::LatencyHistogram;
pub(super) use series::Growth;
use series::{CounterSeries, SAMPLE_INTERVAL};

/// Maximum number of series of topics and groups. A series uses about 1.5 KiB.
const SERIES_MAX: usize = 20_000;
/// Period that one distribution of send latencies covers.
const LATENCY_PERIOD_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

/// A counter of the whole broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum BrokerCounter {
    MessagesIn,
    /// Body bytes received, with one addition per message.
    BytesIn,
    MessagesOut,
    BytesOut,
    /// Pulls and pops that returned messages.
    ReadsFound,
    /// Pulls and pops that returned no message.
    ReadsEmpty,
}

/// Identifies a counter. Where there are two names, the group comes before the topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum CounterKey {
    Broker(BrokerCounter),
    TopicMessages(Name),
    TopicBytes(Name),
    GroupMessages(Name, Name),
    GroupBytes(Name, Name),
    SentBack(Name, Name),
}

/// Figures of the whole broker that are not rates.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TrafficSummary {
    /// Number of messages that this node has received from producers.
    pub(super) sends: u64,
    pub(super) send_ms_max: u64,
    pub(super) read_ms_max: u64,
    /// Send latencies of the last complete period.
    pub(super) latencies: LatencyHistogram,
    /// Messages stored and delivered up to the start of yesterday, in UTC.
    pub(super) yesterday: [u64; 2],
    /// Messages stored and delivered up to the start of today, in UTC.
    pub(super) today: [u64; 2],
}

pub(super) struct Statistics {
    started: Instant,
    counters: Mutex<CounterSet>,
}

struct CounterSet {
    /// The series of each [`BrokerCounter`].
    totals: [CounterSeries; 6],
    named: HashMap<CounterKey, CounterSeries, foldhash::fast::RandomState>,
    /// Time of the last sample, in milliseconds since the start. A new series begins there.
    sampled_ms: u64,
    /// Time of the last sample, in milliseconds since the Unix epoch, or `None` before the log has
    /// been replayed.
    sampled_wall_ms: Option<u64>,
    latencies: LatencyHistogram,
    summary: TrafficSummary,
}

impl Default for Statistics {
    fn default() -> Self {
        let counters = CounterSet {
            totals: std::array::from_fn(|_| CounterSeries::new(0, 0)),
            named: HashMap::default(),
            sampled_ms: 0,
            sampled_wall_ms: None,
            latencies: LatencyHistogram::default(),
            summary: TrafficSummary::default(),
        };
        Self {
            started: Instant::now(),
            counters: Mutex::new(counters),
        }
    }
}

impl CounterSet {
    fn broker_series(&mut self, total: BrokerCounter) -> &mut CounterSeries {
        &mut self.totals[total as usize]
    }

    /// Returns a series of a topic or group. A missing one is created with the value `initial`,
    /// unless the limit is reached.
    fn named_series(
        &mut self,
        counter: CounterKey,
        initial: impl FnOnce() -> u64,
    ) -> Option<&mut CounterSeries> {
        if self.named.len() >= SERIES_MAX {
            return self.named.get_mut(&counter);
        }
        let create = || CounterSeries::new(self.sampled_ms, initial());
        Some(self.named.entry(counter).or_insert_with(create))
    }

    fn add(&mut self, counter: CounterKey, amount: usize, additions: usize) {
        if let Some(series) = self.named_series(counter, || 0) {
            series.add(amount as u64, additions as u64);
        }
    }

    /// Updates the number of messages that have entered a topic.
    fn observe_topic(&mut self, topic: &Topic) {
        let messages_in_queues_before = |before_ms: u64| -> u64 {
            let queues = topic
                .queues()
                .filter(|(_, queue)| queue.since_ms < before_ms);
            queues.map(|(_, queue)| queue.next_offset()).sum()
        };

        let (messages, Some(sampled_wall_ms)) =
            (messages_in_queues_before(u64::MAX), self.sampled_wall_ms)
        else {
            return;
        };

        // Only the messages of queues that were empty at the last sample count as new.
        let initial = || messages_in_queues_before(sampled_wall_ms);
        if messages > 0
            && let Some(series) = self.named_series(
                CounterKey::TopicMessages(topic.config.name.clone()),
                initial,
            )
        {
            series.set(messages);
        }
    }

    /// Samples all series. `stored` is the number of messages that the log has ever stored.
    fn sample(&mut self, now_ms: u64, wall_ms: u64, stored: u64) {
        let totals = [stored, self.broker_series(BrokerCounter::MessagesOut).sum()];

        match self.sampled_wall_ms {
            None => {
                *self.broker_series(BrokerCounter::MessagesIn) = CounterSeries::new(now_ms, stored);
                (self.summary.yesterday, self.summary.today) = (totals, totals);
            }
            Some(last_ms) if last_ms / DAY_MS < wall_ms / DAY_MS => {
                (self.summary.yesterday, self.summary.today) = (self.summary.today, totals);
            }
            Some(_) => {}
        }

        if self.sampled_ms / LATENCY_PERIOD_MS < now_ms / LATENCY_PERIOD_MS {
            self.summary.latencies = std::mem::take(&mut self.latencies);
        }

        self.broker_series(BrokerCounter::MessagesIn).set(stored);
        for series in self.totals.iter_mut().chain(self.named.values_mut()) {
            series.take_sample(now_ms);
        }
        self.named.retain(|_, series| !series.is_idle());
        (self.sampled_ms, self.sampled_wall_ms) = (now_ms, Some(wall_ms));
    }
}

impl MessageLog {
    fn counters(&self) -> MutexGuard<'_, CounterSet> {
        self.0.statistics.counters.lock()
    }

    /// Returns the time since this log was started on this node.
    pub(super) fn uptime(&self) -> Duration {
        self.0.statistics.started.elapsed()
    }

    /// Counts a send of `count` messages with `bytes` body bytes, which began at `started`.
    pub(super) fn count_received(
        &self,
        topic: &Name,
        count: usize,
        bytes: usize,
        started: Instant,
    ) {
        let ms = started.elapsed().as_millis() as u64;
        let mut counters = self.counters();
        counters
            .broker_series(BrokerCounter::BytesIn)
            .add(bytes as u64, count as u64);
        counters.add(CounterKey::TopicBytes(topic.clone()), bytes, count);
        counters.latencies.record(ms);
        counters.summary.sends += count as u64;
        counters.summary.send_ms_max = counters.summary.send_ms_max.max(ms);
    }

    /// Counts a delivery of `count` messages with `bytes` body bytes, whose reading began at
    /// `started`.
    pub(super) fn count_delivered(
        &self,
        group: &Name,
        topic: &Name,
        count: usize,
        bytes: usize,
        started: Instant,
    ) {
        if count == 0 {
            return;
        }

        let ms = started.elapsed().as_millis() as u64;
        let mut counters = self.counters();
        counters
            .broker_series(BrokerCounter::MessagesOut)
            .add(count as u64, 1);
        counters
            .broker_series(BrokerCounter::BytesOut)
            .add(bytes as u64, 1);
        counters.broker_series(BrokerCounter::ReadsFound).add(1, 1);

        let group = || group.clone();
        let topic = || topic.clone();
        counters.add(CounterKey::GroupMessages(group(), topic()), count, 1);
        counters.add(CounterKey::GroupBytes(group(), topic()), bytes, 1);
        counters.summary.read_ms_max = counters.summary.read_ms_max.max(ms);
    }

    /// Counts a pull or pop that found no message.
    pub(super) fn count_empty_read(&self) {
        self.counters()
            .broker_series(BrokerCounter::ReadsEmpty)
            .add(1, 1);
    }

    /// Counts a message that a consumer has sent back for a retry.
    pub(super) fn count_sent_back(&self, group: Name, topic: Name) {
        self.counters()
            .add(CounterKey::SentBack(group, topic), 1, 1);
    }

    /// Returns the bytes received from producers, the number of messages delivered, and the bytes
    /// delivered.
    pub fn traffic_totals(&self) -> [u64; 3] {
        let mut counters = self.counters();
        [
            BrokerCounter::BytesIn,
            BrokerCounter::MessagesOut,
            BrokerCounter::BytesOut,
        ]
        .map(|total| counters.broker_series(total).sum())
    }

    pub(super) fn traffic_summary(&self) -> TrafficSummary {
        let counters = self.counters();
        let mut summary = counters.summary;
        if counters.sampled_ms < LATENCY_PERIOD_MS {
            summary.latencies = counters.latencies;
        }
        summary
    }

    /// Returns the growth of a counter in the last `period`, or `None` if the counter is not
    /// tracked because of the limit on series.
    pub(super) fn counter_growth(&self, counter: &CounterKey, period: Duration) -> Option<Growth> {
        let (stored, topic) = {
            let state = self.state().lock();
            let topic = match counter {
                CounterKey::TopicMessages(name) => state.topic(name).cloned(),
                _ => None,
            };
            (state.totals().messages, topic)
        };

        let mut counters = self.counters();
        if let Some(topic) = topic {
            counters.observe_topic(&topic);
        }
        if counters.sampled_wall_ms.is_some() {
            counters
                .broker_series(BrokerCounter::MessagesIn)
                .set(stored);
        }

        let series = match counter {
            CounterKey::Broker(total) => Some(&counters.totals[*total as usize]),
            _ => counters.named.get(counter),
        };
        match series {
            Some(series) => Some(series.growth(self.uptime().as_millis() as u64, period)),
            None => (counters.named.len() < SERIES_MAX).then(Growth::default),
        }
    }

    /// Samples the counters periodically.
    pub(super) async fn sample_statistics(self) {
        // Messages that are replayed at startup are not new traffic.
        while !self.catch_up().await {
            sleep(super::POLL_INTERVAL).await;
        }
        loop {
            let (state, stored) = {
                let state = self.state().lock();
                (state.frozen_view(), state.totals().messages)
            };

            for (index, (_, topic)) in state.topics().enumerate() {
                self.counters().observe_topic(topic);
                if index % 1_024 == 1_023 {
                    tokio::task::yield_now().await;
                }
            }
            drop(state);

            let now_ms = self.uptime().as_millis() as u64;
            let wall_ms = self.now_ms();
            self.counters().sample(now_ms, wall_ms, stored);
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_totals_start_at_the_replayed_total_and_advance_at_midnight() {
        let mut counters = Statistics::default().counters.into_inner();
        for (wall_ms, stored, expected) in [
            (DAY_MS - 2, 100, (100, 100)),
            (DAY_MS - 1, 130, (100, 100)),
            (DAY_MS, 150, (100, 150)),
            (2 * DAY_MS, 400, (150, 400)),
        ] {
            counters.sample(wall_ms, wall_ms, stored);
            let summary = counters.summary;
            assert_eq!((summary.yesterday[0], summary.today[0]), expected);
        }
    }

    #[test]
    fn the_number_of_series_is_bounded() {
        let mut counters = Statistics::default().counters.into_inner();
        for number in 0..SERIES_MAX + 10 {
            counters.add(
                CounterKey::TopicBytes(number.to_string().as_str().into()),
                1,
                1,
            );
        }
        assert_eq!(counters.named.len(), SERIES_MAX);
    }
}
