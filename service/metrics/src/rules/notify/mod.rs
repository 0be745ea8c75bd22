//! Delivery of the queued notifications to each receiver.
//!
//! A receiver's position in the queue advances after its messages have been sent. A notification is
//! therefore delivered at least once, and twice if the leader fails between the two steps.

pub(super) mod message;
pub(super) mod receiver;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_core_timer::Backoff;
use diwan_service_role::{Alarm, Notifier, Task};
use diwan_storage_service_host::SubmitError;
use diwan_wire_admin::alerts::{ReceiverKind, ReceiverSettings};
use tokio::time::{sleep, timeout};

use super::leader::{Leader, RETRY_INTERVAL};
use super::state::{Alert, Command, Notification};
use super::{RuleError, alerting};
use crate::Metrics;
use crate::service::now_ms;
use receiver::{Receiver, SendError};

/// The wait for further notifications, so that alerts that fire together share a message.
const GROUP_WAIT: Duration = Duration::from_secs(1);
/// Minimum time between two chat messages. DingTalk and WeCom allow 20 in a minute.
const CHAT_PAUSE: Duration = Duration::from_secs(5);
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The interval at which Alertmanager receives all firing alerts again.
const RESEND_MS: i64 = 60_000;
/// The default interval of reminders for the other receivers.
const REPEAT_MS: i64 = 4 * 3_600_000;
/// The interval at which an idle receiver checks whether a reminder is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

impl Leader {
    /// Sends the notifications of one receiver. It runs until the receiver is changed or deleted.
    pub(super) async fn run_delivery(self: Arc<Self>, name: String, settings: ReceiverSettings) {
        let receiver = match Receiver::new(&name, settings) {
            Ok(receiver) => receiver,
            Err(error) => return self.record_attempt(&name, Some(error.to_string())),
        };

        let is_alertmanager = receiver.settings.kind == ReceiverKind::Alertmanager;
        let mut changes = self.metrics.rules.changes.subscribe();
        let mut resent_ms = None;
        loop {
            let Some((position, repeated_ms, is_queued)) = self.delivery_progress(&name) else {
                return;
            };

            let (notifications, position, repeated_ms) = if is_queued {
                sleep(GROUP_WAIT).await;
                let ledger = self.host.state().lock();
                // The position has advanced during the wait if the queue has overflowed.
                let position = ledger
                    .receivers
                    .get(&name)
                    .map_or(position, |it| it.position);
                let queued = Vec::from_iter(ledger.queued_from(position).cloned());
                let end = position + queued.len() as u64;
                (queued, end, None)
            } else if let Some(firing) = self.due_reminder(
                &receiver,
                if is_alertmanager {
                    resent_ms
                } else {
                    repeated_ms
                },
            ) {
                resent_ms = Some(now_ms());
                (firing, position, resent_ms.filter(|_| !is_alertmanager))
            } else {
                let _ = timeout(IDLE_INTERVAL, changes.changed()).await;
                continue;
            };

            let accepted =
                Vec::from_iter(notifications.into_iter().filter(|it| receiver.accepts(it)));
            for part in message::split_into_messages(receiver.settings.kind, &accepted) {
                self.send_until_settled(&receiver, &part).await;
            }

            // Resending to Alertmanager is not recorded, because it happens every minute.
            let delivered_command = || Command::Delivered {
                receiver: name.clone(),
                position,
                repeated_ms,
            };
            while (is_queued || repeated_ms.is_some())
                && self
                    .metrics
                    .rules
                    .submit(delivered_command())
                    .await
                    .is_err()
            {
                sleep(RETRY_INTERVAL).await;
            }

            if receiver.is_chat() && !accepted.is_empty() {
                sleep(CHAT_PAUSE).await;
            }
        }
    }

    /// Returns a receiver's position, the time of its last reminder, and whether it has queued
    /// notifications.
    fn delivery_progress(&self, name: &str) -> Option<(u64, Option<i64>, bool)> {
        let ledger = self.host.state().lock();
        let stored = ledger.receivers.get(name)?;
        Some((
            stored.position,
            stored.repeated_ms,
            ledger.queued_from(stored.position).len() > 0,
        ))
    }

    /// Returns the firing alerts, if it is time to send them again. A receiver that has not had a
    /// reminder yet receives them at once.
    fn due_reminder(&self, receiver: &Receiver, last_ms: Option<i64>) -> Option<Vec<Notification>> {
        let interval_ms = match (receiver.settings.kind, receiver.settings.repeat_ms) {
            (ReceiverKind::Alertmanager, _) => RESEND_MS,
            (_, None) => REPEAT_MS,
            (_, Some(0)) => i64::MAX,
            (_, Some(ms)) => i64::try_from(ms).unwrap_or(i64::MAX),
        };

        let is_due = |since_ms: i64| (now_ms() - since_ms).abs() >= interval_ms;
        if last_ms.is_some_and(|it| !is_due(it)) {
            return None;
        }

        let logged = {
            let ledger = self.host.state().lock();
            // An alert that has just fired is also in the queue, and must not be sent twice.
            if ledger
                .queued_from(ledger.receivers.get(&receiver.name)?.position)
                .len()
                > 0
            {
                return None;
            }
            ledger.alerts.clone()
        };

        let rules = self.rules.lock();
        let mut firing = Vec::new();
        for (key, alerts) in &logged {
            for (id, alert) in alerts.iter().filter(|(_, it)| it.fired_ms.is_some()) {
                let latest = rules
                    .get(key)
                    .and_then(|it| it.tracked.alerts.get(id))
                    .filter(|it| it.fired_ms == alert.fired_ms);
                firing.push(Notification {
                    alert: latest.unwrap_or(alert).clone(),
                    resolved_ms: None,
                });
            }
        }

        firing.retain(|it| receiver.accepts(it));
        (last_ms.is_none() || firing.iter().filter_map(|it| it.alert.fired_ms).any(is_due))
            .then_some(firing)
    }

    /// Sends one message until the receiver accepts it or rejects it for good.
    async fn send_until_settled(&self, receiver: &Receiver, notifications: &[&Notification]) {
        let counters = &self.metrics.rules.counters;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let result = receiver.send(notifications).await;
            self.record_attempt(
                &receiver.name,
                result.as_ref().err().map(ToString::to_string),
            );

            let counter = match result {
                Ok(()) => &counters.delivered_messages,
                Err(SendError::Rejected(_)) => &counters.rejected_messages,
                Err(SendError::Unavailable(_)) => &counters.retried_messages,
            };
            counter.fetch_add(1, Relaxed);

            if !matches!(result, Err(SendError::Unavailable(_))) {
                return;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Records the result of an attempt, and logs when a receiver starts or stops failing.
    fn record_attempt(&self, receiver: &str, error: Option<String>) {
        let mut deliveries = self.deliveries.lock();
        let delivery = deliveries.entry(receiver.to_owned()).or_default();
        match (&delivery.error, &error) {
            (None, Some(error)) => tracing::warn!(receiver, error, "cannot deliver a notification"),
            (Some(_), None) => tracing::info!(receiver, "notifications are delivered again"),
            _ => {}
        }
        if error.is_none() {
            delivery.delivered_ms = Some(now_ms());
        }
        delivery.error = error;
    }
}

/// Returns a firing alert that belongs to no rule.
pub(super) fn standalone_alert(
    Alarm {
        mut labels,
        mut annotations,
    }: Alarm,
) -> Arc<Alert> {
    alerting::truncate_values(&mut labels);
    alerting::truncate_values(&mut annotations);

    let time_ms = now_ms();
    Arc::new(Alert {
        labels,
        annotations,
        active_ms: time_ms,
        fired_ms: Some(time_ms),
        ..Alert::default()
    })
}

impl Notifier for Metrics {
    fn notify(&self, alarm: Alarm) -> Task<'_, Result<(), SubmitError>> {
        Box::pin(async {
            let to_submit_error = |error: RuleError| SubmitError::NotDone(error.to_string());

            let host = &self.rules.member().map_err(to_submit_error)?.host;
            let has_receivers = || !host.state().lock().receivers.is_empty();
            // This node's copy can lag, for example right after a restart.
            if !has_receivers()
                && host.read_barrier(super::SUBMIT_TIMEOUT).await
                && !has_receivers()
            {
                return Ok(());
            }

            self.rules
                .submit(Command::Notify(standalone_alert(alarm)))
                .await
                .map(drop)
                .map_err(to_submit_error)
        })
    }
}
