//! Decides when the log is sealed and truncated, and when a segment file is rewritten.

use std::ops::Range;

/// The state of this node's log.
pub(super) struct LogExtent<'a> {
    /// The last deleted entry, followed by the index of each later snapshot.
    pub(super) points: &'a [u64],
    /// Index of the last sealed entry. All sealed segments are written.
    pub(super) sealed: u64,
    /// Index of the last applied entry.
    pub(super) newest: u64,
    /// Returns the disk space of a range of entries.
    pub(super) bytes: &'a dyn Fn(Range<u64>) -> u64,
    /// The size at which the log is sealed.
    pub(super) segment_bytes: u64,
    pub(super) is_leader: bool,
    /// Whether the free disk space is below the reserve, so that sends are rejected.
    pub(super) is_low_on_disk: bool,
}

impl LogExtent<'_> {
    /// Returns whether a snapshot lets the log be truncated. A log can start only at a snapshot, so
    /// each seal is followed by one, and the next seal releases the entries before it.
    pub(super) fn needs_snapshot(&self) -> bool {
        let is_released = |point: Option<&u64>| point.is_some_and(|index| *index <= self.sealed);
        self.sealed > 0 && (is_released(self.points.get(1)) || is_released(self.points.last()))
    }

    /// Returns the entry through which the log should be sealed now.
    pub(super) fn seal_through(&self) -> Option<u64> {
        let start = self.points.first()? + 1;
        let first = start.max(self.sealed + 1);
        let bytes = |from, through| (self.bytes)(from..through + 1);
        let unsealed = bytes(first, self.newest);

        // When the disk is short of space, a small seal also releases the previous segment's entries.
        let frees_space = self.is_low_on_disk
            && !self.needs_snapshot()
            && bytes(start, self.newest) >= self.segment_bytes / 4;
        if first > self.newest || !(frees_space || self.is_leader && unsealed >= self.segment_bytes)
        {
            return None;
        }

        // A long log, such as one from an older release, is sealed in several steps.
        let mut low = first;
        let mut high = self.newest;
        while low < high {
            let middle = low.midpoint(high);
            if bytes(first, middle) < self.segment_bytes + self.segment_bytes / 2 {
                low = middle + 1;
            } else {
                high = middle;
            }
        }

        Some(low)
    }
}

/// Returns the size of the retained messages up to which a file with `message_bytes` is rewritten.
///
/// Tolerating some garbage avoids copying the same messages repeatedly. The new file may use the
/// reserve, because that is the only way to free it.
pub(super) fn rewrite_limit(message_bytes: u64, free_bytes: u64, is_low_on_disk: bool) -> u64 {
    let garbage_max = message_bytes.div_ceil(if is_low_on_disk { 16 } else { 4 });
    (message_bytes - garbage_max).min(free_bytes / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry has one byte, and a segment has 64.
    fn leader_log(points: &[u64], sealed: u64, newest: u64) -> LogExtent<'_> {
        LogExtent {
            points,
            sealed,
            newest,
            bytes: &|range| range.end.saturating_sub(range.start),
            segment_bytes: 64,
            is_leader: true,
            is_low_on_disk: false,
        }
    }

    #[test]
    fn the_leader_seals_a_full_segment_of_bounded_size() {
        assert_eq!(leader_log(&[0], 0, 63).seal_through(), None);
        assert_eq!(leader_log(&[0], 0, 70).seal_through(), Some(70));
        assert_eq!(leader_log(&[500, 900], 0, 1_000).seal_through(), Some(596));
        let follower = LogExtent {
            is_leader: false,
            ..leader_log(&[0], 0, 70)
        };
        assert_eq!(follower.seal_through(), None);
    }

    #[test]
    fn sealing_converges_and_leaves_less_than_one_segment_unsealed() {
        for seed in diwan_sim_cluster::seed_range(0..200) {
            let mut random = diwan_sim_cluster::Random::new(seed);
            let mut sealed = 0;
            let mut newest = random.below(2_000);
            let mut points = vec![0];
            points.extend((1..newest).filter(|_| random.chance(1, 300)));
            let is_low_on_disk = random.chance(1, 2);

            for steps in 0.. {
                assert!(steps < 100, "seed {seed}");
                let log = LogExtent {
                    is_low_on_disk,
                    ..leader_log(&points, sealed, newest)
                };

                if log.needs_snapshot() {
                    points.push(newest);
                    points.drain(..points.partition_point(|index| *index <= sealed) - 1);
                } else if let Some(through) = log.seal_through() {
                    (sealed, newest) = (through, newest + 1);
                } else {
                    break;
                }
            }

            assert!(newest - sealed < 64, "seed {seed}");
            assert!(!is_low_on_disk || newest - points[0] < 16, "seed {seed}");
        }
    }
}
