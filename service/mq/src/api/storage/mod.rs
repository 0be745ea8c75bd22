//! The background tasks that move messages from the log to segment files and to object storage.

mod collect;
mod plan;
mod review;
mod seal;
mod throttle;

use std::io;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::MessageLog;
use crate::segment::{ErrorCounts, ReviewFindings};

pub(crate) use review::TIER_GRACE_HOURS_DEFAULT;
pub(super) use throttle::SendThrottle;

/// The interval at which a failed step is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The last measurement of one log's storage. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct StorageUsage {
    /// Disk space of the log entries on this node.
    pub log_bytes: u64,
    /// Disk space of the segment files on this node.
    pub segment_bytes: u64,
    /// Estimated size of the retained messages, wherever they are stored.
    pub retained_bytes: u64,
    /// Size of the segments in object storage.
    pub tiered_bytes: u64,
    /// Whether this node's last attempt to write a segment file has failed.
    pub is_sealing_failing: bool,
    /// Whether this node's last attempt to upload, check or release an object has failed.
    pub is_tier_failing: bool,
    /// Whether this node's last review of the objects has failed.
    pub is_review_failing: bool,
    /// The result of the last review of the objects. It is empty unless this node is the leader.
    pub objects: ReviewFindings,
}

pub(super) type SharedUsage = Mutex<StorageUsage>;

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let task = tokio::task::spawn_blocking(work);
    task.await.map_err(io::Error::other)?
}

impl MessageLog {
    /// Returns the last measurement of this log's storage.
    pub fn disk_usage(&self) -> StorageUsage {
        *self.lock_usage()
    }

    /// Returns the counters of failed reads of segments.
    pub fn segment_errors(&self) -> &ErrorCounts {
        self.0.store.errors()
    }

    /// Returns the number of send requests that have waited for sealing.
    pub fn delayed_send_count(&self) -> u64 {
        self.0.throttle.delayed_send_count()
    }

    /// Returns the number of send requests that were rejected after waiting too long for sealing.
    pub fn rejected_send_count(&self) -> u64 {
        self.0.throttle.rejected_send_count()
    }

    fn lock_usage(&self) -> MutexGuard<'_, StorageUsage> {
        self.0.usage.lock()
    }

    fn is_leader(&self) -> bool {
        self.leader().as_ref() == Some(&self.settings().node)
    }
}

/// Returns whether a step must run because its input has changed or `interval` has passed, and
/// records that it runs.
fn is_due<T: PartialEq>(last: &mut Option<(T, Instant)>, input: T, interval: Duration) -> bool {
    let is_due = last
        .as_ref()
        .is_none_or(|(last_input, time)| *last_input != input || time.elapsed() >= interval);
    if is_due {
        *last = Some((input, Instant::now()));
    }
    is_due
}
