//! The messages of the gRPC clients, package `apache.rocketmq.v2`, without lite topics.
//! Source: apache/rocketmq-apis:apache/rocketmq/v2/{definition,service}.proto
#![allow(
    clippy::large_enum_variant,
    reason = "these values are not stored in bulk"
)]

mod definition;
mod kinds;
mod service;

pub use definition::*;
pub use kinds::*;
pub use service::*;

/// Name of the gRPC service.
pub const SERVICE: &str = "apache.rocketmq.v2.MessagingService";

/// `google.protobuf.Duration`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Duration {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

/// `google.protobuf.Timestamp`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl Duration {
    pub fn from_ms(ms: u64) -> Self {
        let (seconds, nanos) = split_ms(ms);
        Self { seconds, nanos }
    }

    /// Returns the duration in milliseconds. A negative duration is 0.
    pub fn as_ms(&self) -> u64 {
        to_ms(self.seconds, self.nanos)
    }
}

impl Timestamp {
    pub fn from_unix_ms(ms: u64) -> Self {
        let (seconds, nanos) = split_ms(ms);
        Self { seconds, nanos }
    }

    /// Returns the time in milliseconds since the Unix epoch.
    pub fn unix_ms(&self) -> u64 {
        to_ms(self.seconds, self.nanos)
    }
}

fn split_ms(ms: u64) -> (i64, i32) {
    let seconds = i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
    (seconds, (ms % 1_000) as i32 * 1_000_000)
}

fn to_ms(seconds: i64, nanos: i32) -> u64 {
    let seconds = u64::try_from(seconds).unwrap_or_default();
    let nanos = u64::try_from(nanos).unwrap_or_default();
    seconds
        .saturating_mul(1_000)
        .saturating_add(nanos / 1_000_000)
}

/// A response that contains only a status. Used for Heartbeat, EndTransaction,
/// ForwardMessageToDeadLetterQueue, NotifyClientTermination and SyncLiteSubscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub status: Option<Status>,
}
