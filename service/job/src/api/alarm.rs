//! Delivery of job alarms to the job's webhook, to its email addresses and to the receivers of alerts.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_service_role::{
    DeliveryError, Email, LocalMetrics, MailService as _, deliver_with_retries,
};
use diwan_storage_service_host::{Host, SubmitError};
use jiff::Timestamp;
use serde_json::json;
use tokio::task::JoinSet;

use super::executor::ExecutorClient;
use super::{Mailer, submit_until_applied};
use crate::state::{Alarm, Command, Scheduler};

/// The value of a job's `alarm` setting that selects no webhook.
const RECEIVERS_ONLY: &str = "receivers";

/// The delivery of one alarm.
#[derive(Clone)]
struct AlarmDelivery {
    host: Host<Scheduler>,
    alarm: Arc<Alarm>,
    /// Number of failed attempts, for all destinations together.
    failures: Arc<AtomicU64>,
}

/// Delivers an alarm to each destination independently, and then marks it as handled.
pub(super) async fn deliver_alarm(
    host: Host<Scheduler>,
    caller: ExecutorClient,
    metrics: Arc<LocalMetrics>,
    mailer: Mailer,
    alarm: Alarm,
) {
    let delivery = AlarmDelivery {
        host,
        alarm: Arc::new(alarm),
        failures: Arc::default(),
    };

    // Each recipient gets a separate email, so that one rejected address does not affect others.
    let mut destinations = JoinSet::new();
    destinations.spawn(delivery.clone().post_to_webhook(caller));
    destinations.spawn(delivery.clone().queue_for_receivers(metrics));
    for address in &delivery.alarm.emails {
        destinations.spawn(delivery.clone().send_email(mailer.clone(), address.clone()));
    }
    destinations.join_all().await;

    let _ = submit_until_applied(&delivery.host, Command::Alarmed(delivery.alarm.id)).await;
}

impl AlarmDelivery {
    /// Logs a failed attempt, and returns whether the alarm is worth another one.
    fn report_failure(&self, destination: &str, error: &dyn Display) -> bool {
        let Alarm { job, what, .. } = &*self.alarm;
        // The first failures are logged, and later ones more and more rarely.
        let failures = self.failures.fetch_add(1, Relaxed) + 1;
        if failures < 8 || failures.is_power_of_two() {
            tracing::warn!(job, alarm = what, %error, "cannot deliver a job alarm to {destination}");
        }

        self.host.state().lock().should_retry_alarm(&self.alarm)
    }

    async fn post_to_webhook(self, caller: ExecutorClient) {
        let alarm = &self.alarm;
        if alarm.url.is_empty() || alarm.url == RECEIVERS_ONLY {
            return;
        }

        let body = json!({
            "id": alarm.id,
            "job": alarm.job,
            "alarm": alarm.what,
            "due": alarm.due_ms,
            "run": alarm.run,
            "message": alarm.message,
        });
        let _ = deliver_with_retries(
            || caller.post(&alarm.url, &body),
            |error| self.report_failure("its webhook", error),
        )
        .await;
    }

    async fn send_email(self, mailer: Mailer, address: String) {
        let alarm = &self.alarm;
        let due = Timestamp::from_millisecond(alarm.due_ms.cast_signed()).unwrap_or_default();
        let run = alarm
            .run
            .map(|run| format!("Run: {run}\n"))
            .unwrap_or_default();
        let subject = format!("Job {}: {}", alarm.job, alarm.what);
        let text = format!(
            "Job: {}\nAlarm: {}\nDue: {due}\n{run}\n{}\n",
            alarm.job, alarm.what, alarm.message
        );

        let email = || Email {
            to: &address,
            subject: &subject,
            text: &text,
        };
        let should_retry = |error: &DeliveryError| {
            self.report_failure(&address, error) && !matches!(error, DeliveryError::Rejected(_))
        };
        if deliver_with_retries(|| mailer.send(email()), should_retry)
            .await
            .is_err()
        {
            mailer.count_undelivered();
        }
    }

    async fn queue_for_receivers(self, metrics: Arc<LocalMetrics>) {
        let Alarm {
            job,
            what: kind,
            message,
            url,
            ..
        } = &*self.alarm;
        if url.is_empty() || !metrics.is_enabled.load(Relaxed) {
            if url == RECEIVERS_ONLY {
                tracing::warn!(
                    job,
                    alarm = kind,
                    "a job alarm is dropped, because the metrics store is disabled"
                );
            }
            return;
        }

        // The label `job` is reserved for the job of a scrape.
        let labels = [
            ("alertname", "DiwanJobAlarm"),
            ("job_name", job),
            ("alarm", kind),
            ("severity", "warning"),
        ];
        let notification =
            diwan_service_role::Alarm::new(&labels, &format!("Job {job} {kind}: {message}"));

        let enqueue = || async {
            let starting = || SubmitError::NotDone("the metrics store is starting".to_owned());
            let notifier = metrics.notifier.get().ok_or_else(starting)?;
            notifier.notify(notification.clone()).await
        };
        let should_retry = |error: &SubmitError| self.report_failure("the receivers", error);
        let _ = deliver_with_retries(enqueue, should_retry).await;
    }
}
