//! The metrics of the message queue. Where RocketMQ has one, it has that name.
//! Source: apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/metrics/BrokerMetricsConstant.java

use std::collections::BTreeMap;

use diwan_metrics::Readings;

use crate::api::{Lag, Messages};
use crate::state::{Name, Totals};

/// What a gauge shows of a group.
type Reading = fn(&Lag) -> u64;

/// Sums over all logs.
pub(crate) async fn read(logs: &[Messages], readings: &Readings) {
    let sum = |of: &dyn Fn(&Messages) -> u64| logs.iter().map(of).sum::<u64>();
    let total = |of: fn(&Totals) -> u64| sum(&|log| of(log.state().lock().totals()));
    let traffic = |kind: usize| sum(&|log| log.traffic()[kind]);
    let clients = |kind: usize| sum(&|log| log.clients_count()[kind] as u64);
    let figures = [
        (
            "rocketmq_messages_in_total",
            "Messages that came",
            total(|totals| totals.messages),
        ),
        (
            "rocketmq_throughput_in_total",
            "Bytes of messages that producers sent to this node",
            traffic(0),
        ),
        (
            "rocketmq_messages_out_total",
            "Messages that this node gave to consumers",
            traffic(1),
        ),
        (
            "rocketmq_throughput_out_total",
            "Bytes of these messages",
            traffic(2),
        ),
        (
            "rocketmq_send_to_dlq_messages_total",
            "Messages that a group has given up",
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
            "Old messages that went from queues in which no group has an offset",
            total(|totals| totals.unread),
        ),
        (
            "diwan_mq_requests_refused_total",
            "Requests that were answered with an error, or could not be read",
            sum(&Messages::refused),
        ),
        (
            "diwan_mq_expired_signatures_total",
            "gRPC calls that were rejected because their signed date was not recent",
            sum(&Messages::expired_signatures),
        ),
        (
            "rocketmq_half_messages",
            "Messages whose transaction is not decided",
            sum(&|log| log.state().lock().half_count() as u64),
        ),
        (
            "rocketmq_timing_messages",
            "Messages that wait for their time",
            sum(&|log| log.state().lock().timed_count() as u64),
        ),
        (
            "rocketmq_consumer_connections",
            "Members of groups of consumers",
            clients(0),
        ),
        (
            "rocketmq_producer_connections",
            "Members of groups of producers",
            clients(1),
        ),
        (
            "diwan_mq_grpc_clients",
            "Clients with a stream of telemetry",
            clients(2),
        ),
        (
            "diwan_mq_connections",
            "Connections of clients",
            sum(&|log| log.connections() as u64),
        ),
        (
            "diwan_mq_repeated_total",
            "Repetitions of messages that were there already",
            total(|totals| totals.repeated),
        ),
        (
            "diwan_mq_lost_total",
            "Messages that went although a group had not consumed them",
            total(|totals| totals.lost),
        ),
        (
            "diwan_mq_log_bytes",
            "Disk space of the queue's log entries on this node",
            sum(&|log| log.disk_usage().0),
        ),
        (
            "diwan_mq_retained_bytes",
            "Disk space of the retained messages on this node",
            sum(&|log| log.disk_usage().1),
        ),
        (
            "diwan_mq_copied_forward_total",
            "Messages that were copied to the end of the log so that older entries can be deleted",
            sum(&|log| log.state().lock().compaction().moved),
        ),
        (
            "diwan_mq_disk_full",
            "Whether this node's disk has less room than mq.reserve_mb",
            u64::from(logs.iter().any(|log| log.short_of_room().0)),
        ),
        (
            "diwan_mq_refused_total",
            "Messages that were refused because the disk was full",
            sum(&|log| log.short_of_room().1),
        ),
        (
            "diwan_mq_not_kept_total",
            "Messages that were answered before they were durable, and may be lost: of topics with durability async",
            sum(&Messages::not_kept),
        ),
        (
            "diwan_mq_remembered",
            "Messages whose repetition would be recognised",
            sum(&|log| log.state().lock().remembered().0 as u64),
        ),
        (
            "diwan_mq_forgotten_early_total",
            "Messages that were forgotten before ten minutes, for there were too many",
            sum(&|log| log.state().lock().remembered().1),
        ),
    ];
    readings.add_all("", figures);
    let mut behind = BTreeMap::<(Name, Name), Lag>::new();
    for log in logs {
        for (key, lag) in log.lags().await {
            let sum = behind.entry(key).or_default();
            sum.messages += lag.messages;
            sum.in_flight += lag.in_flight;
            sum.latency_ms = sum.latency_ms.max(lag.latency_ms);
            sum.queueing_ms = sum.queueing_ms.max(lag.queueing_ms);
        }
    }
    let gauges: [(&str, &str, Reading); 5] = [
        (
            "rocketmq_consumer_lag_messages",
            "Messages that a group has not consumed",
            |lag| lag.messages,
        ),
        (
            "rocketmq_consumer_inflight_messages",
            "Those among them that members have",
            |lag| lag.in_flight,
        ),
        (
            "rocketmq_consumer_ready_messages",
            "Those among them that no member has",
            |lag| lag.messages.saturating_sub(lag.in_flight),
        ),
        (
            "rocketmq_consumer_lag_latency",
            "How long the oldest message has been there that a group has not consumed, in milliseconds",
            |lag| lag.latency_ms,
        ),
        (
            "rocketmq_consumer_queueing_latency",
            "How long the oldest message has been there that no member has had, in milliseconds",
            |lag| lag.queueing_ms,
        ),
    ];
    for (name, help, of) in gauges {
        for ((group, topic), lag) in &behind {
            let labels = [("consumer_group", &**group), ("topic", &**topic)];
            readings.add(name, help, &labels, of(lag) as f64);
        }
    }
}
