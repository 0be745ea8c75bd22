//! Who is to be told that something went wrong.

use diwan_service_host::Output;
use serde::{Deserialize, Serialize};

use super::{Effect, Scheduler};

/// Alarms that wait to be told. What comes when there are more is counted.
const WAITING_MAX: usize = 1_000;

/// Something that went wrong with a job whose `alarm` names somebody.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// The same one has the same number, whoever tells it.
    pub id: u64,
    /// Who is told.
    pub url: String,
    /// The job.
    pub job: String,
    /// `FAILED`, `UNKNOWN`, `MISSED` or `LATE`.
    pub what: String,
    /// The due time, or the first of several.
    pub due_ms: u64,
    /// The run, if there was one.
    pub run: Option<u64>,
    /// What is known of it.
    pub message: String,
    /// The leadership that has to tell it.
    pub(super) epoch: u64,
}

impl Scheduler {
    /// Tells whoever the job names.
    pub(super) fn alarm(
        &mut self,
        job: i32,
        (what, due_ms, run): (&str, u64, Option<u64>),
        message: &str,
        output: &mut Output<Self>,
    ) {
        let Some((url, name)) = self
            .jobs
            .get(job)
            .and_then(|job| Some((job.template.alarm.clone()?, job.name().to_owned())))
        else {
            return;
        };
        let head = &mut self.head;
        if head.alarms.len() >= WAITING_MAX {
            head.totals.alarms_lost += 1;
            return;
        }
        head.last_alarm += 1;
        let alarm = Alarm {
            id: head.last_alarm,
            url,
            job: name,
            what: what.to_owned(),
            due_ms,
            run,
            message: message.to_owned(),
            epoch: head.epoch,
        };
        head.alarms.insert(alarm.id, alarm.clone());
        output.effect(Effect::Alarm(Box::new(alarm)));
    }
}
