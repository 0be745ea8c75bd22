//! Delivery of job alarms to the job's webhook, to its email addresses and to the receivers of alerts.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_service_role::LocalMetrics;
use diwan_storage_service_host::{Host, SubmitError};
use serde_json::json;
use tokio::time::sleep;

use super::executor::ExecutorClient;
use super::{Mailer, submit_until_applied};
use crate::state::{Alarm, Command, Scheduler};

/// The value of a job's `alarm` setting that selects no webhook.
const RECEIVERS_ONLY: &str = "receivers";
/// Delay before the first retry. It doubles with each attempt.
pub(super) const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
pub(super) const DELIVERY_ATTEMPTS: u32 = 6;

/// Delivers an alarm with a limited number of retries, and then marks it as handled.
pub(super) async fn deliver_alarm(
    host: Host<Scheduler>,
    caller: ExecutorClient,
    metrics: Arc<LocalMetrics>,
    mailer: Mailer,
    alarm: Alarm,
) {
    tokio::join!(
        post_to_webhook(&caller, &alarm),
        queue_for_receivers(&metrics, &alarm),
        mailer.deliver_alarm(&alarm)
    );

    let _ = submit_until_applied(&host, Command::Alarmed(alarm.id)).await;
}

async fn post_to_webhook(caller: &ExecutorClient, alarm: &Alarm) {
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

    for attempt in 0..DELIVERY_ATTEMPTS {
        let Err(error) = caller.post(&alarm.url, &body).await else {
            return;
        };
        tracing::warn!(job = alarm.job, alarm = alarm.what, %error, "cannot deliver a job alarm to its webhook");
        sleep(FIRST_RETRY_DELAY * 2_u32.pow(attempt)).await;
    }
}

async fn queue_for_receivers(metrics: &LocalMetrics, alarm: &Alarm) {
    let Alarm {
        job,
        what: kind,
        message,
        ..
    } = alarm;

    if alarm.url.is_empty() || !metrics.is_enabled.load(Relaxed) {
        if alarm.url == RECEIVERS_ONLY {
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

    for attempt in 0..DELIVERY_ATTEMPTS {
        let result = match metrics.notifier.get() {
            Some(notifier) => notifier.notify(notification.clone()).await,
            None => Err(SubmitError::NotDone(
                "the metrics store is starting".to_owned(),
            )),
        };
        let Err(error) = result else {
            return;
        };
        tracing::warn!(job, alarm = kind, %error, "cannot queue a job alarm for the receivers");
        sleep(FIRST_RETRY_DELAY * 2_u32.pow(attempt)).await;
    }
}
