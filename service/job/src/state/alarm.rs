//! Alarms about failed, lost, missed and late runs.

use diwan_storage_service_host::Output;
use serde::{Deserialize, Serialize};

use super::{Effect, Scheduler};

/// Maximum number of undelivered alarms. Further alarms are dropped and counted.
const PENDING_ALARMS_MAX: usize = 1_000;

/// A notification for a job's webhook and email addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Alarm ID. It stays the same if a new leader resends the alarm.
    pub id: u64,
    /// URL of the webhook, `receivers` for only the receivers of alerts, or an empty string.
    pub url: String,
    /// The recipients of the email.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub emails: Vec<String>,
    /// Job name.
    pub job: String,
    /// Kind of alarm: `FAILED`, `UNKNOWN`, `MISSED`, `LATE` or `APPROVAL`.
    pub what: String,
    /// The affected due time, or the first of several, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// ID of the affected run, if there is one.
    pub run: Option<u64>,
    /// Description of the problem.
    pub message: String,
    /// Epoch of the leader that must deliver the alarm.
    pub(super) epoch: u64,
}

impl Scheduler {
    /// Returns whether a failed delivery should be repeated. It should not if a later leader has
    /// delivered the alarm. An old alarm also gives way while newer ones accumulate, so that one
    /// dead webhook cannot fill the list of pending alarms.
    pub(crate) fn should_retry_alarm(&self, alarm: &Alarm) -> bool {
        let pending = &self.head.alarms;
        pending.contains_key(&alarm.id)
            && pending.range(alarm.id..).count() <= PENDING_ALARMS_MAX / 4
    }

    /// Raises an alarm if the job has a webhook or an email address.
    pub(super) fn raise_alarm(
        &mut self,
        job: i32,
        (kind, due_ms, run): (&str, u64, Option<u64>),
        message: &str,
        output: &mut Output<Self>,
    ) {
        let Some(job) = self.jobs.get(job) else {
            return;
        };

        let spec = &job.template;
        if spec.alarm.is_none() && spec.alarm_emails.is_empty() {
            return;
        }

        let head = &mut self.head;
        if head.alarms.len() >= PENDING_ALARMS_MAX {
            head.totals.alarms_lost += 1;
            return;
        }

        head.last_alarm += 1;
        let alarm = Alarm {
            id: head.last_alarm,
            url: spec.alarm.clone().unwrap_or_default(),
            emails: spec.alarm_emails.clone(),
            job: job.name().to_owned(),
            what: kind.to_owned(),
            due_ms,
            run,
            message: message.to_owned(),
            epoch: head.epoch,
        };

        head.alarms.insert(alarm.id, alarm.clone());
        output.effect(Effect::Alarm(Box::new(alarm)));
    }
}
