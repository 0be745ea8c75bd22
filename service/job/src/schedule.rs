//! Job schedules and the computation of due times.

use diwan_wire_xxl::UnknownZone;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, Serialize};

use crate::cron::{Cron, CronError};
use crate::state::{Command, LATE_MS, Misfire};

/// Number of due times computed per plan.
const TIMES_PER_PLAN: usize = 32;
/// Maximum number of missed due times of a cron expression that one plan counts. Each takes an
/// evaluation, and all jobs are planned together after an outage.
const MISSED_COUNT_MAX: usize = 1_000;
/// Minimum period or delay of a schedule, in milliseconds.
const PERIOD_MS_MIN: u64 = 100;
const PERIOD_MS_MAX: u64 = 100 * 366 * 24 * 3_600_000;

/// A job's schedule as configured. If no field is set, the job runs only when triggered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Schedule {
    /// Cron expression in Quartz syntax.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// Time zone of `cron`, such as `Asia/Shanghai`. The default is UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Fixed rate: the interval between due times, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// Fixed delay: the time from the end of a run to the next due time, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Single due time, in milliseconds since the Unix epoch. An RFC 3339 string is also accepted.
    #[serde(
        skip_serializing_if = "Option::is_none",
        deserialize_with = "deserialize_time"
    )]
    pub at: Option<u64>,
}

fn deserialize_time<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Time {
        Millis(u64),
        Text(String),
    }

    let millis = |text: &str| {
        let time: Timestamp = text.parse().map_err(serde::de::Error::custom)?;
        u64::try_from(time.as_millisecond()).map_err(serde::de::Error::custom)
    };
    Ok(match Option::deserialize(input)? {
        None => None,
        Some(Time::Millis(at)) => Some(at),
        Some(Time::Text(text)) => Some(millis(&text)?),
    })
}

/// Reason why a schedule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The cron expression is invalid.
    #[error("schedule.cron: {0}")]
    Cron(#[from] CronError),
    /// The time zone is unknown.
    #[error("schedule.zone: {0}")]
    Zone(#[from] UnknownZone),
    /// The period or delay is out of range.
    #[error("schedule.{0}: must be between 100 ms and 100 years")]
    Period(&'static str),
    /// More than one kind of schedule is set, or `zone` is set without `cron`.
    #[error("schedule: set only one of cron, every_ms, delay_ms and at; zone requires cron")]
    Kinds,
}

/// A validated schedule that can compute due times.
#[derive(Clone, Debug)]
pub enum Timing {
    /// The job runs only when triggered.
    OnDemand,
    /// A cron expression in a time zone.
    Cron(Box<Cron>, TimeZone),
    /// A fixed rate, in milliseconds between due times.
    Every(u64),
    /// A fixed delay after the end of the last run, in milliseconds.
    Delay(u64),
    /// A single due time, in milliseconds since the Unix epoch.
    At(u64),
}

impl Timing {
    /// Returns the first due time after `after_ms`. Returns `None` if there is none, or if it
    /// depends on the end of a run.
    pub fn next(&self, after_ms: u64) -> Option<u64> {
        match self {
            Self::OnDemand | Self::Delay(_) => None,
            Self::Every(period_ms) => after_ms.checked_add(*period_ms),
            Self::At(at) => Some(*at).filter(|at| *at > after_ms),
            Self::Cron(cron, zone) => {
                let after = Timestamp::from_millisecond(i64::try_from(after_ms).ok()?).ok()?;
                let next = cron.next(after, zone)?;
                u64::try_from(next.as_millisecond()).ok()
            }
        }
    }

    /// Counts the due times from `first_ms`, which is one of them, until just before `end_ms`.
    fn count_until(&self, first_ms: u64, end_ms: u64) -> u64 {
        if let Self::Every(period_ms) = self {
            return (end_ms - first_ms).div_ceil(*period_ms);
        }
        let times = std::iter::successors(Some(first_ms), |due_ms| self.next(*due_ms));
        let missed = times.take_while(|due_ms| *due_ms < end_ms);
        missed.take(MISSED_COUNT_MAX).count() as u64
    }

    /// Returns the first due time after `now_ms` for a job that is decided up to `after_ms`.
    fn next_from(&self, after_ms: u64, now_ms: u64) -> Option<u64> {
        match self {
            // A fixed rate keeps its phase.
            Self::Every(period_ms) if after_ms < now_ms => {
                let periods = (now_ms - after_ms) / period_ms + 1;
                after_ms.checked_add(periods * period_ms)
            }
            _ => self.next(after_ms.max(now_ms)),
        }
    }
}

impl Schedule {
    pub(crate) fn is_cron_without_zone(&self) -> bool {
        self.cron.is_some() && self.zone.is_none()
    }

    /// Validates and parses the schedule.
    ///
    /// # Errors
    ///
    /// See [`ScheduleError`].
    pub fn timing(&self) -> Result<Timing, ScheduleError> {
        let period = |name, period_ms| match period_ms {
            PERIOD_MS_MIN..=PERIOD_MS_MAX => Ok(period_ms),
            _ => Err(ScheduleError::Period(name)),
        };

        if self.zone.is_some() && self.cron.is_none() {
            return Err(ScheduleError::Kinds);
        }

        match (&self.cron, self.every_ms, self.delay_ms, self.at) {
            (None, None, None, None) => Ok(Timing::OnDemand),
            (Some(cron), None, None, None) => {
                let zone = diwan_wire_xxl::find_zone(self.zone.as_deref().unwrap_or("UTC"))?;
                Ok(Timing::Cron(Box::new(cron.parse()?), zone))
            }
            (None, Some(every), None, None) => Ok(Timing::Every(period("every_ms", every)?)),
            (None, None, Some(delay), None) => Ok(Timing::Delay(period("delay_ms", delay)?)),
            (None, None, None, Some(at)) => Ok(Timing::At(at)),
            _ => Err(ScheduleError::Kinds),
        }
    }
}

/// A request to compute the next due times of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanRequest {
    /// Job ID.
    pub job: i32,
    /// Version of the job.
    pub version: u32,
    /// Schedule of the job.
    pub schedule: Schedule,
    /// Policy for missed due times.
    pub misfire: Misfire,
    /// Only due times after this time are requested, in milliseconds since the Unix epoch.
    pub after_ms: u64,
    /// The wall time of the request.
    pub now_ms: u64,
}

impl PlanRequest {
    /// Computes the due times. Missed times are reported as the first one and their number, unless
    /// the misfire policy runs all of them.
    pub fn compute_plan(&self) -> Command {
        let mut missed_ms = None;
        let mut missed_count = 0;
        let mut times = Vec::new();
        match self.schedule.timing() {
            Ok(timing) => {
                let mut next = timing.next(self.after_ms);

                let late_before_ms = self.now_ms.saturating_sub(LATE_MS);
                if let Some(first) = next
                    && first < late_before_ms
                    && self.misfire != Misfire::FireAll
                {
                    missed_ms = Some(first);
                    missed_count = timing.count_until(first, late_before_ms);
                    next = timing.next_from(self.after_ms, late_before_ms - 1);
                }

                while let Some(due) = next
                    && times.len() < TIMES_PER_PLAN
                {
                    times.push(due);
                    next = timing.next(due);
                }
            }
            // This is unexpected, because the schedule was validated when the job was saved.
            Err(error) => {
                tracing::error!(job = self.job, %error, "a job's schedule is invalid on this node, so the job will not be scheduled")
            }
        }

        Command::Planned {
            job: self.job,
            version: self.version,
            after_ms: self.after_ms,
            missed_ms,
            missed_count,
            is_over: times.len() < TIMES_PER_PLAN,
            times,
            now_ms: self.now_ms,
        }
    }
}
