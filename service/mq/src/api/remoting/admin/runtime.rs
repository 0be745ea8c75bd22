//! The broker's runtime statistics and traffic counters.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_rocketmq::codes::response;
use serde::Serialize;

use crate::api::MessageLog;
use crate::api::disk_retention::free_and_total_bytes;
use crate::api::remoting::request::{HandlerResult, Reply, Request};
use crate::api::remoting::session::VERSION;
use crate::api::statistics::{BrokerCounter, CounterKey};
use crate::segment::{IndexReader, SegmentError};
use crate::state::Position;

/// Figures of RocketMQ's thread pools, page cache lock and asynchronous indexing. Diwan has none of
/// these, but rocketmq-exporter discards the whole table if a key is missing.
const ALWAYS_ZERO_KEYS: [&str; 17] = [
    "sendThreadPoolQueueSize",
    "sendThreadPoolQueueCapacity",
    "sendThreadPoolQueueHeadWaitTimeMills",
    "pullThreadPoolQueueSize",
    "pullThreadPoolQueueCapacity",
    "pullThreadPoolQueueHeadWaitTimeMills",
    "queryThreadPoolQueueSize",
    "queryThreadPoolQueueCapacity",
    "queryThreadPoolQueueHeadWaitTimeMills",
    "ackThreadPoolQueueSize",
    "ackThreadPoolQueueHeadWaitTimeMills",
    "pageCacheLockTimeMills",
    "dispatchBehindBytes",
    "dispatchMaxBuffer",
    "remainTransientStoreBufferNumbs",
    "startAcceptSendRequestTimeStamp",
    "timerOffsetBehind",
];

#[derive(Default, Serialize)]
struct RuntimeTable {
    table: BTreeMap<&'static str, String>,
}

impl RuntimeTable {
    fn set(&mut self, key: &'static str, value: impl ToString) {
        self.table.insert(key, value.to_string());
    }
}

pub(super) async fn get_runtime_info(messages: &MessageLog) -> HandlerResult {
    let mut table = RuntimeTable::default();
    for key in ALWAYS_ZERO_KEYS {
        table.set(key, 0);
    }

    let seconds = messages.uptime().as_secs();
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
    let uptime = format!(
        "[ {days} days, {hours} hours, {minutes} minutes, {} seconds ]",
        seconds % 60
    );
    table.set("runtime", uptime);
    let uptime_ms = messages.uptime().as_millis() as u64;
    table.set("bootTimestamp", messages.now_ms().saturating_sub(uptime_ms));

    table.set("brokerActive", messages.leader().is_some());
    table.set("brokerVersion", VERSION);
    table.set("brokerVersionDesc", "diwan");

    add_traffic(messages, &mut table);
    add_storage(messages, &mut table).await?;
    Reply::json(&table)
}

/// Adds the message rates, totals and send latencies to `table`, under RocketMQ's keys.
fn add_traffic(messages: &MessageLog, table: &mut RuntimeTable) {
    // Each value has the rates over ten seconds, one minute and ten minutes.
    for (key, totals) in [
        ("putTps", &[BrokerCounter::MessagesIn][..]),
        ("getFoundTps", &[BrokerCounter::ReadsFound]),
        ("getMissTps", &[BrokerCounter::ReadsEmpty]),
        (
            "getTotalTps",
            &[BrokerCounter::ReadsFound, BrokerCounter::ReadsEmpty],
        ),
        ("getTransferredTps", &[BrokerCounter::MessagesOut]),
        // RocketMQ 4 uses this spelling.
        ("getTransferedTps", &[BrokerCounter::MessagesOut]),
    ] {
        let rates = [10, 60, 600].map(Duration::from_secs).map(|period| {
            let growth = |total: &BrokerCounter| {
                messages.counter_growth(&CounterKey::Broker(*total), period)
            };
            let rate: f64 = totals
                .iter()
                .filter_map(growth)
                .map(|growth| growth.per_second)
                .sum();
            format!("{rate:.3}")
        });
        table.set(key, rates.join(" "));
    }

    let summary = messages.traffic_summary();
    let [bytes_in, messages_out, _] = messages.traffic_totals();
    let stored = messages.state().lock().totals().messages;
    // The daily totals have the messages stored at index 0, and those delivered at index 1.
    for (key, value) in [
        ("msgPutTotalYesterdayMorning", summary.yesterday[0]),
        ("msgPutTotalTodayMorning", summary.today[0]),
        ("msgPutTotalTodayNow", stored),
        ("msgGetTotalYesterdayMorning", summary.yesterday[1]),
        ("msgGetTotalTodayMorning", summary.today[1]),
        ("msgGetTotalTodayNow", messages_out),
        ("putMessageTimesTotal", summary.sends),
        ("putMessageSizeTotal", bytes_in),
        ("putMessageEntireTimeMax", summary.send_ms_max),
        ("getMessageEntireTimeMax", summary.read_ms_max),
    ] {
        table.set(key, value);
    }

    let average = bytes_in as f64 / summary.sends.max(1) as f64;
    table.set("putMessageAverageSize", format!("{average:.1}"));

    let buckets = summary.latencies.buckets();
    let buckets: Vec<_> = buckets
        .map(|(label, count)| format!("[{label}]:{count}"))
        .collect();
    table.set("putMessageDistributeTime", buckets.join(" "));

    for (key, quantile) in [("putLatency99", 0.99), ("putLatency999", 0.999)] {
        table.set(
            key,
            format!("{:.2}", summary.latencies.quantile_ms(quantile)),
        );
    }
}

/// Returns the oldest message that is the first in its queue. Retries and dead letters are ignored.
fn oldest_message(reader: IndexReader<'_>) -> Result<Option<Position>, SegmentError> {
    let queues = reader.state.topics().flat_map(|(name, topic)| {
        topic.queues().filter_map(move |(number, queue)| {
            // A run's oldest entry is close enough, and it avoids reading a segment for each queue.
            let position = match queue.run_at(queue.first_offset()) {
                Some(run) => Position::entry(run.oldest, 0),
                None => queue.unsealed_record(queue.first_offset())?.place,
            };
            Some((position, name, number))
        })
    });

    let Some((_, topic, queue)) = queues
        .min()
        .filter(|(position, ..)| *position < Position::copy(0))
    else {
        return Ok(None);
    };
    Ok(reader
        .records(topic, queue, 0, 1)?
        .pop()
        .map(|(_, record)| record.place))
}

async fn add_storage(messages: &MessageLog, table: &mut RuntimeTable) -> std::io::Result<()> {
    let (free, total) = free_and_total_bytes(&messages.settings().data).unwrap_or_default();
    let used = total.saturating_sub(free) as f64 / total.max(1) as f64;
    // The index and the messages are on the same disk.
    for key in ["commitLogDiskRatio", "consumeQueueDiskRatio"] {
        table.set(key, format!("{used:.4}"));
    }

    let [total, free] = [total, free].map(|bytes| bytes as f64 / f64::from(1 << 30));
    let capacity = format!("Total : {total:.3} GiB, Free : {free:.3} GiB.");
    table.set("commitLogDirCapacity", capacity);
    // Only messages that are on disk are visible.
    table.set("remainHowManyDataToFlush", "0 B");

    let oldest = messages.scan_segments(oldest_message).await?;
    let oldest_ms = match oldest {
        Some(position) => messages.read_stored_ms(position).await?,
        None => None,
    };

    let state = messages.frozen_state();
    let now_ms = messages.now_ms();
    let end = Position::entry(state.last_applied_index() + 1, 0);
    table.set("earliestMessageTimeStamp", oldest_ms.unwrap_or(now_ms));
    table.set("commitLogMinOffset", oldest.unwrap_or(end).offset());
    table.set("commitLogMaxOffset", end.offset());

    table.set("timerCongestNum", state.delayed_count());
    let next_due_ms = state
        .delayed_messages()
        .next()
        .map_or(now_ms, |(due_ms, ..)| due_ms);
    table.set(
        "timerReadBehind",
        now_ms.saturating_sub(next_due_ms) / 1_000,
    );
    Ok(())
}

#[derive(Serialize)]
struct PeriodStatistics {
    sum: u64,
    tps: f64,
    /// Average amount per operation.
    avgpt: f64,
}

/// Reports the growth of one counter in the last minute, hour and day.
///
/// Source of the names: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/stats/Stats.java
pub(super) fn get_counter_statistics(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.text_field("statsName")?;
    let key = request.text_field("statsKey")?;
    let not_found = || {
        let reason = format!("The stats <{name}> <{key}> not exist");
        Reply::new(response::SYSTEM_ERROR, reason)
    };

    let counter = match (name, key.split_once('@')) {
        ("BROKER_PUT_NUMS", _) => CounterKey::Broker(BrokerCounter::MessagesIn),
        ("BROKER_GET_NUMS", _) => CounterKey::Broker(BrokerCounter::MessagesOut),
        ("TOPIC_PUT_NUMS", _) => CounterKey::TopicMessages(key.into()),
        ("TOPIC_PUT_SIZE", _) => CounterKey::TopicBytes(key.into()),
        ("GROUP_GET_NUMS", Some((topic, group))) => {
            CounterKey::GroupMessages(group.into(), topic.into())
        }
        ("GROUP_GET_SIZE", Some((topic, group))) => {
            CounterKey::GroupBytes(group.into(), topic.into())
        }
        ("SNDBCK_PUT_NUMS", Some((topic, group))) => {
            CounterKey::SentBack(group.into(), topic.into())
        }
        _ => return Err(not_found()),
    };

    let mut periods = BTreeMap::new();
    for (period, seconds) in [
        ("statsMinute", 60),
        ("statsHour", 3_600),
        ("statsDay", 86_400),
    ] {
        let growth = messages
            .counter_growth(&counter, Duration::from_secs(seconds))
            .ok_or_else(not_found)?;
        let sum = growth.sum;
        let tps = growth.per_second;
        let avgpt = growth.average;
        periods.insert(period, PeriodStatistics { sum, tps, avgpt });
    }

    Reply::json(&periods)
}
