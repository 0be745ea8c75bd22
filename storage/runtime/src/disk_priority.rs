//! Lets the log of retained entries yield the disk to the other logs.
//!
//! A sync waits for everything that the device has been given before. While the other logs are in
//! use, the writers of retained entries therefore sync in small parts.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_storage_raft::Time;

/// The time after a sync for which more of them are expected.
const ACTIVE_MICROS: u64 = 2_000_000;
/// A fast disk writes about this much in a microsecond. A part that takes as long as a small sync
/// keeps half of the throughput, so a disk with slow syncs gets larger parts.
const BYTES_PER_MICRO: u64 = 1 << 10;
const PART_BYTES_MIN: u64 = 256 << 10;
const PART_BYTES_MAX: u64 = 4 << 20;

/// The syncs of the logs that have priority on the disk.
pub(crate) struct PrioritySyncs {
    active_until_micros: AtomicU64,
    fastest_micros: AtomicU64,
    shares_device: bool,
}

/// Returns false if two directories are known to be on different file systems.
pub(crate) fn share_a_device(directories: &[PathBuf; 2]) -> bool {
    match directories.each_ref().map(fs::metadata) {
        [Ok(first), Ok(second)] => first.dev() == second.dev(),
        _ => true,
    }
}

impl PrioritySyncs {
    pub(crate) fn new(shares_device: bool) -> Self {
        Self {
            active_until_micros: AtomicU64::new(0),
            fastest_micros: AtomicU64::new(u64::MAX),
            shares_device,
        }
    }

    pub(crate) fn record(&self, duration: Duration, now: Time) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.fastest_micros.fetch_min(micros, Relaxed);
        self.active_until_micros
            .store(now.0 + ACTIVE_MICROS, Relaxed);
    }

    /// Returns whether a log with priority has written recently.
    pub(crate) fn is_active(&self, now: Time) -> bool {
        now.0 < self.active_until_micros.load(Relaxed)
    }

    /// Returns the bytes after which other writers should sync, or `None` if they need not yield.
    pub(crate) fn yielding_part_bytes(&self, now: Time) -> Option<u64> {
        let must_yield = self.shares_device && self.is_active(now);
        let bytes = self
            .fastest_micros
            .load(Relaxed)
            .saturating_mul(BYTES_PER_MICRO);
        must_yield.then(|| bytes.clamp(PART_BYTES_MIN, PART_BYTES_MAX))
    }
}

/// The part that a write-ahead log has in sharing the disk.
pub(crate) enum DiskPriority {
    High(Arc<PrioritySyncs>),
    Low(Arc<PrioritySyncs>),
}

impl DiskPriority {
    pub(crate) fn record_sync(&self, duration: Duration, now: Time) {
        if let Self::High(syncs) = self {
            syncs.record(duration, now);
        }
    }

    pub(crate) fn yielding_part_bytes(&self, now: Time) -> Option<u64> {
        match self {
            Self::High(_) => None,
            Self::Low(syncs) => syncs.yielding_part_bytes(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_yields_only_to_recent_syncs_of_a_higher_priority() {
        let syncs = Arc::new(PrioritySyncs::new(true));
        let high = DiskPriority::High(syncs.clone());
        let low = DiskPriority::Low(syncs);

        low.record_sync(Duration::ZERO, Time(0));
        assert_eq!(low.yielding_part_bytes(Time(1)), None);

        high.record_sync(Duration::ZERO, Time(10));
        assert_eq!(high.yielding_part_bytes(Time(11)), None);
        assert_eq!(low.yielding_part_bytes(Time(11)), Some(PART_BYTES_MIN));
        assert_eq!(low.yielding_part_bytes(Time(10 + ACTIVE_MICROS)), None);
    }

    #[test]
    fn writes_to_another_device_do_not_yield() {
        let root = tempfile::tempdir().unwrap();
        let own = root.path().to_owned();
        assert!(share_a_device(&[own.clone(), own.clone()]));

        let syncs = PrioritySyncs::new(share_a_device(&[own, "/dev".into()]));
        syncs.record(Duration::ZERO, Time(0));
        assert!(syncs.is_active(Time(1)));
        assert_eq!(syncs.yielding_part_bytes(Time(1)), None);
    }

    #[test]
    fn parts_follow_the_fastest_sync_because_a_slow_one_may_have_waited_for_them() {
        let syncs = PrioritySyncs::new(true);
        for (sync_micros, expected_kib) in
            [(10_000, 4_096), (1_000, 1_000), (50_000, 1_000), (90, 256)]
        {
            syncs.record(Duration::from_micros(sync_micros), Time(0));
            assert_eq!(syncs.yielding_part_bytes(Time(0)), Some(expected_kib << 10));
        }
    }
}
