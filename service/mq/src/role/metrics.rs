//! Metrics of the message queue. A metric that RocketMQ also has uses RocketMQ's name.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/metrics/BrokerMetricsConstant.java

use std::collections::BTreeMap;

use diwan_core_cold::ColdSort as _;
use diwan_core_metrics::Readings;

use crate::api::{Lag, MessageLog};
use crate::state::{Name, Totals, dead_letter_topic};

/// Extracts a gauge's value from a consumer group's lag.
type LagExtractor = fn(&Lag) -> u64;

/// Maximum number of topics that have a series of their own.
const TOPICS_MAX: usize = 500;

/// Reports the queue's metrics, aggregated over all logs.
pub(crate) async fn collect_readings(logs: &[MessageLog], readings: &Readings) {
    collect_totals(logs, readings);
    collect_gauges(logs, readings);
    collect_storage_readings(logs, readings);
    collect_loss_readings(logs, readings);
    collect_segment_errors(logs, readings);
    collect_topic_readings(logs, readings);
    collect_group_readings(logs, readings);
    collect_lag_readings(logs, readings).await;
}

/// Sums a value over all logs.
fn sum_over(logs: &[MessageLog], value_of: &dyn Fn(&MessageLog) -> u64) -> u64 {
    logs.iter().map(value_of).sum()
}

/// Reports the counters of messages, transactions and rejected requests.
fn collect_totals(logs: &[MessageLog], readings: &Readings) {
    let sum = |value_of: &dyn Fn(&MessageLog) -> u64| sum_over(logs, value_of);
    let total = |value_of: fn(&Totals) -> u64| sum(&|log| value_of(log.state().lock().totals()));
    let [bytes_in, messages_out, bytes_out] =
        [0, 1, 2].map(|index| sum(&|log| log.traffic_totals()[index]));

    let figures = [
        (
            "rocketmq_messages_in_total",
            "Messages stored",
            total(|totals| totals.messages),
        ),
        (
            "rocketmq_throughput_in_total",
            "Bytes of message bodies that producers sent to this node",
            bytes_in,
        ),
        (
            "rocketmq_messages_out_total",
            "Messages that this node delivered to consumers",
            messages_out,
        ),
        (
            "rocketmq_throughput_out_total",
            "Bytes of message bodies that this node delivered to consumers",
            bytes_out,
        ),
        (
            "rocketmq_send_to_dlq_messages_total",
            "Messages moved to a dead-letter queue",
            total(|totals| totals.dead),
        ),
        (
            "rocketmq_commit_messages_total",
            "Transactions committed",
            total(|totals| totals.committed),
        ),
        (
            "rocketmq_rollback_messages_total",
            "Transactions rolled back",
            total(|totals| totals.rolled_back),
        ),
        (
            "diwan_mq_expired_unread_total",
            "Expired messages deleted from queues in which no consumer group has an offset",
            total(|totals| totals.unread),
        ),
        (
            "diwan_mq_requests_refused_total",
            "Client requests that were malformed or received an error response",
            sum(&MessageLog::error_response_count),
        ),
        (
            "diwan_mq_invalid_filters_total",
            "Subscriptions and consume requests that were rejected because their filter is invalid",
            sum(&MessageLog::invalid_filter_count),
        ),
        (
            "diwan_mq_filter_errors_total",
            "Evaluations of an SQL92 filter that failed on a property's type and skipped the message",
            sum(&MessageLog::filter_error_count),
        ),
        (
            "diwan_mq_expired_signatures_total",
            "gRPC calls that were rejected because their signed date was not recent",
            sum(&MessageLog::expired_signature_count),
        ),
    ];
    readings.add_all("", figures);
}

/// Reports the current numbers of pending messages and of clients.
fn collect_gauges(logs: &[MessageLog], readings: &Readings) {
    let sum = |value_of: &dyn Fn(&MessageLog) -> u64| sum_over(logs, value_of);
    let [consumers, producers, grpc_clients] =
        [0, 1, 2].map(|index| sum(&|log| log.client_counts()[index] as u64));

    let figures = [
        (
            "rocketmq_half_messages",
            "Half messages whose transaction is undecided",
            sum(&|log| log.state().lock().half_count() as u64),
        ),
        (
            "rocketmq_timing_messages",
            "Messages that are waiting for their delivery time",
            sum(&|log| log.state().lock().delayed_count() as u64),
        ),
        (
            "rocketmq_consumer_connections",
            "Remoting consumers connected to this node, counted once per group",
            consumers,
        ),
        (
            "rocketmq_producer_connections",
            "Remoting producers connected to this node, counted once per group",
            producers,
        ),
        (
            "diwan_mq_grpc_clients",
            "gRPC clients with an open telemetry stream",
            grpc_clients,
        ),
        (
            "diwan_mq_connections",
            "Open client connections",
            sum(&|log| log.connection_count() as u64),
        ),
    ];
    readings.add_all("", figures);
}

/// Reports the messages that were dropped, the disk usage, and the state of the tier.
fn collect_storage_readings(logs: &[MessageLog], readings: &Readings) {
    let sum = |value_of: &dyn Fn(&MessageLog) -> u64| sum_over(logs, value_of);
    let total = |value_of: fn(&Totals) -> u64| sum(&|log| value_of(log.state().lock().totals()));

    let figures = [
        (
            "diwan_mq_repeated_total",
            "Sends that nodes of release 0.2.0 or earlier have dropped as duplicates",
            total(|totals| totals.repeated),
        ),
        (
            "diwan_mq_lost_total",
            "Messages deleted by retention before a consumer group had consumed them",
            total(|totals| totals.lost),
        ),
        (
            "diwan_mq_log_bytes",
            "Disk space of the queue's log entries on this node, in bytes",
            sum(&|log| log.disk_usage().log_bytes),
        ),
        (
            "diwan_mq_segment_bytes",
            "Disk space of the queue's segment files on this node, in bytes",
            sum(&|log| log.disk_usage().segment_bytes),
        ),
        (
            "diwan_mq_tiered_bytes",
            "Size of the queue's segments in object storage, in bytes",
            sum(&|log| log.disk_usage().tiered_bytes),
        ),
        (
            "diwan_mq_retained_bytes",
            "Estimated size of the retained messages on disk and in object storage, in bytes",
            sum(&|log| log.disk_usage().retained_bytes),
        ),
        (
            "diwan_mq_sealing_failing",
            "1 if this node's last attempt to write a segment file failed, otherwise 0",
            u64::from(logs.iter().any(|log| log.disk_usage().is_sealing_failing)),
        ),
        (
            "diwan_mq_sends_delayed_total",
            "Send requests that waited because this node's sealing was behind",
            sum(&MessageLog::delayed_send_count),
        ),
        (
            "diwan_mq_sends_rejected_total",
            "Send requests that were rejected because they waited too long for this node's sealing",
            sum(&MessageLog::rejected_send_count),
        ),
        (
            "diwan_mq_tier_failing",
            "1 if this node's last attempt to upload, check or delete a segment in mq.tier failed, otherwise 0",
            u64::from(
                logs.iter()
                    .map(MessageLog::disk_usage)
                    .any(|usage| usage.is_tier_failing || usage.is_review_failing),
            ),
        ),
        (
            "diwan_mq_tier_inherited_objects",
            "Objects that this cluster needs and another cluster owns, as seen by the leader",
            sum(&|log| log.disk_usage().objects.inherited),
        ),
        (
            "diwan_mq_tier_endangered_objects",
            "Inherited objects whose deletion their owner has scheduled, as seen by the leader",
            sum(&|log| log.disk_usage().objects.endangered),
        ),
        (
            "diwan_mq_tier_missing_objects",
            "Objects that this cluster needs and that are missing or have the wrong size, as seen by the leader",
            sum(&|log| log.disk_usage().objects.missing),
        ),
        (
            "diwan_mq_tier_released_bytes",
            "Size of the objects that stay in mq.tier only for the grace period, in bytes, as seen by the leader",
            sum(&|log| log.disk_usage().objects.released_bytes),
        ),
    ];
    readings.add_all("", figures);
}

/// Reports the sends that were rejected or may be lost, and the state of deduplication.
fn collect_loss_readings(logs: &[MessageLog], readings: &Readings) {
    let sum = |value_of: &dyn Fn(&MessageLog) -> u64| sum_over(logs, value_of);

    let figures = [
        (
            "diwan_mq_disk_full",
            "1 if this node's free disk space is below mq.reserve_mb, otherwise 0",
            u64::from(logs.iter().any(|log| log.low_disk_status().0)),
        ),
        (
            "diwan_mq_refused_total",
            "Messages rejected because of low disk space",
            sum(&|log| log.low_disk_status().1),
        ),
        (
            "diwan_mq_not_kept_total",
            "Acknowledged messages of topics with durability async that may have been lost",
            sum(&MessageLog::lost_async_count),
        ),
        (
            "diwan_mq_remembered",
            "Messages in the deduplication window, which only earlier releases use",
            sum(&|log| log.state().lock().deduplication_counts().0 as u64),
        ),
        (
            "diwan_mq_forgotten_early_total",
            "Messages evicted early from the ten-minute deduplication window because it was full",
            sum(&|log| log.state().lock().deduplication_counts().1),
        ),
    ];
    readings.add_all("", figures);
}

fn collect_segment_errors(logs: &[MessageLog], readings: &Readings) {
    let mut errors = BTreeMap::<&str, u64>::new();
    for (kind, count) in logs
        .iter()
        .flat_map(|log| log.segment_errors().counts_by_kind())
    {
        *errors.entry(kind).or_default() += count;
    }

    for (kind, count) in errors {
        let help = "Reads that failed because a segment is missing, corrupt or unavailable";
        readings.add(
            "diwan_mq_segment_errors_total",
            help,
            &[("kind", kind)],
            count as f64,
        );
    }
}

/// Reports the dead letters and the findings of each consumer group.
fn collect_group_readings(logs: &[MessageLog], readings: &Readings) {
    // A group without dead letters has a series too, so that its first one shows as an increase.
    let mut dead_letters = BTreeMap::<Name, u64>::new();
    for log in logs {
        let state = log.state().lock().frozen_view();
        for (name, _) in state.groups() {
            let count = state.queue_end(&dead_letter_topic(name), 0);
            *dead_letters.entry(name.clone()).or_default() += count;
        }
    }
    for (group, count) in dead_letters {
        let help = "Messages that have entered the dead-letter topic of a consumer group";
        let labels = [("consumer_group", &*group)];
        readings.add("diwan_mq_dead_letters_total", help, &labels, count as f64);
    }

    for ((group, kind), count) in logs.iter().flat_map(MessageLog::finding_counts) {
        let help = "Findings in the diagnosis of a consumer group, as seen by the leader";
        let labels = [("consumer_group", &*group), ("kind", kind.name())];
        readings.add("diwan_mq_group_findings", help, &labels, count as f64);
    }
}

/// Reports the lag of each consumer group in each topic.
async fn collect_lag_readings(logs: &[MessageLog], readings: &Readings) {
    let mut lags = BTreeMap::<(Name, Name), Lag>::new();
    for log in logs {
        for (key, lag) in log.lags().await {
            let sum = lags.entry(key).or_default();
            sum.messages += lag.messages;
            sum.in_flight += lag.in_flight;
            sum.latency_ms = sum.latency_ms.max(lag.latency_ms);
            sum.queueing_ms = sum.queueing_ms.max(lag.queueing_ms);
        }
    }

    let gauges: [(&str, &str, LagExtractor); 5] = [
        (
            "rocketmq_consumer_lag_messages",
            "Messages that a consumer group has not consumed",
            |lag| lag.messages,
        ),
        (
            "rocketmq_consumer_inflight_messages",
            "Messages delivered to a consumer group and not yet acknowledged",
            |lag| lag.in_flight,
        ),
        (
            "rocketmq_consumer_ready_messages",
            "Messages ready for a consumer group and not yet delivered",
            |lag| lag.messages.saturating_sub(lag.in_flight),
        ),
        (
            "rocketmq_consumer_lag_latency",
            "Age of the oldest message that a consumer group has not consumed, in milliseconds",
            |lag| lag.latency_ms,
        ),
        (
            "rocketmq_consumer_queueing_latency",
            "Age of the oldest message not yet delivered to a consumer group, in milliseconds",
            |lag| lag.queueing_ms,
        ),
    ];

    for (name, help, value_of) in gauges {
        for ((group, topic), lag) in &lags {
            let labels = [("consumer_group", &**group), ("topic", &**topic)];
            readings.add(name, help, &labels, value_of(lag) as f64);
        }
    }
}

/// Reports the number of messages of the topics that have received the most.
fn collect_topic_readings(logs: &[MessageLog], readings: &Readings) {
    let mut totals = BTreeMap::<Name, u64>::new();
    for log in logs {
        let state = log.state().lock().frozen_view();
        for (name, topic) in state.topics().filter(|(name, _)| !name.starts_with('%')) {
            let messages: u64 = topic.queues().map(|(_, queue)| queue.next_offset()).sum();
            if messages > 0 {
                *totals.entry(name.clone()).or_default() += messages;
            }
        }
    }

    let mut totals = Vec::from_iter(totals);
    totals.cold_sort_by_key(|(_, messages)| std::cmp::Reverse(*messages));
    for (topic, messages) in totals.iter().take(TOPICS_MAX) {
        readings.add(
            "diwan_mq_topic_messages_total",
            "Messages that have entered a topic, for the 500 topics with the most",
            &[("topic", topic)],
            *messages as f64,
        );
    }
}
