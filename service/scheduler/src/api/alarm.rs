//! Delivery of job alarms to webhooks.

use std::time::Duration;

use diwan_service_host::Host;
use serde_json::json;
use tokio::time::sleep;

use super::executor::Caller;
use super::submit;
use crate::state::{Alarm, Command, Scheduler};

/// Delay before the first retry. It doubles with each attempt.
const PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 6;

/// Posts an alarm to its webhook, with a limited number of retries, and then marks it as handled.
pub(super) async fn tell(host: Host<Scheduler>, caller: Caller, alarm: Alarm) {
    let body = json!({
        "id": alarm.id,
        "job": alarm.job,
        "alarm": alarm.what,
        "due": alarm.due_ms,
        "run": alarm.run,
        "message": alarm.message,
    });
    for attempt in 0..ATTEMPTS {
        match caller.post(&alarm.url, &body).await {
            Ok(()) => break,
            Err(error) => {
                tracing::warn!(job = alarm.job, alarm = alarm.what, %error, "cannot deliver a job alarm to its webhook");
            }
        }
        sleep(PAUSE * 2_u32.pow(attempt)).await;
    }
    let _ = submit(&host, Command::Alarmed(alarm.id)).await;
}
