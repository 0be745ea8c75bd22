//! Conversion between the log's time and wall time, for services with schedules or retention.

use diwan_storage_log::LogTime;
use serde::{Deserialize, Serialize};

use crate::service::Context;

/// Wall time minus log time in milliseconds, as of the last entry. It is part of a service's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WallOffset(pub i64);

impl WallOffset {
    /// Returns the offset at which `time` corresponds to `wall_ms`.
    pub fn between(time: LogTime, wall_ms: u64) -> Self {
        let log_ms = (time.0 / 1_000).cast_signed();
        Self(wall_ms.cast_signed().saturating_sub(log_ms))
    }

    /// Takes the offset from an entry. In a log that predates [`Context::wall`], the time comes from
    /// the service's [clock command](crate::Service::clock_command), which is passed as `reported_ms`.
    pub fn update(&mut self, context: Context, reported_ms: Option<u64>) {
        if let Some(wall_ms) = context.wall.map(|wall| wall.ms).or(reported_ms) {
            *self = Self::between(context.now, wall_ms);
        }
    }

    /// Converts a log time to milliseconds since 1970.
    pub fn wall_ms(self, time: LogTime) -> u64 {
        (time.0 / 1_000).saturating_add_signed(self.0)
    }

    /// Converts milliseconds since 1970 to a log time.
    pub fn log_time(self, wall_ms: u64) -> LogTime {
        let log_ms = wall_ms.saturating_add_signed(self.0.saturating_neg());
        LogTime(log_ms.saturating_mul(1_000))
    }
}
