//! Compaction planning: decides when a node's log should be truncated, and up to which entry.

/// The entries between two points at which the log can be truncated.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    /// Index of the span's last entry. A snapshot exists at this index, except for the last span of
    /// a log.
    pub(super) last: u64,
    /// Disk space of all entries in the span, in bytes.
    pub(super) bytes: u64,
    /// The part of `bytes` that retained messages use.
    pub(super) retained_bytes: u64,
}

impl Span {
    fn garbage_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.retained_bytes)
    }
}

/// The disk that holds the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    /// This log's share of one log segment, in bytes.
    pub(super) segment_bytes: u64,
    pub(super) free_bytes: u64,
    /// Whether the free space is below the reserve, so that sends are rejected.
    pub(super) is_short: bool,
}

impl Disk {
    /// Returns true if copies of this size fit. Copies may use the reserve, because they are the
    /// only way to free it. Small copies fit into the segment that is already allocated.
    pub(super) fn fits(&self, bytes: u64) -> bool {
        bytes <= (self.free_bytes / 4 * 3).max(self.segment_bytes / 4)
    }
}

/// The next step of compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The log's garbage is within the allowed amount, so nothing needs to be done.
    Wait,
    /// All garbage is after the newest snapshot. A new snapshot is needed, because the log can be
    /// truncated only at a snapshot.
    Snapshot,
    /// Compact the log so that it starts at this index.
    Compact(u64),
    /// The log has too much garbage, but the disk has no space for this many bytes of copies.
    NoSpace(u64),
}

/// Returns the next step for a log that consists of `spans`.
///
/// Garbage may reach a quarter of the retained bytes plus one segment. One step copies a single
/// span, or several spans that retain at most one segment. This limits the additional space that
/// is used until the old entries are deleted.
pub(super) fn next_step(spans: &[Span], disk: Disk) -> Step {
    let retained: u64 = spans.iter().map(|span| span.retained_bytes).sum();
    let garbage: u64 = spans.iter().map(Span::garbage_bytes).sum();
    // Tolerating some garbage avoids copying the same messages repeatedly. When the disk is low on
    // space, freeing it matters more than the cost of the copies.
    let allowed = retained / if disk.is_short { 16 } else { 4 } + disk.segment_bytes;
    // The last span does not end at a snapshot, so it cannot be deleted yet.
    let closed = &spans[..spans.len().saturating_sub(1)];
    let (mut copied, mut freed, mut last) = (0, 0, None);
    for span in closed {
        let total = copied + span.retained_bytes;
        let is_small = copied == 0 || total <= disk.segment_bytes;
        let must_copy = garbage - freed > allowed && is_small && disk.fits(total);
        // A span without retained messages costs nothing to delete. The log is truncated only from
        // its start, so the first span that stays also keeps all later ones.
        if span.retained_bytes > 0 && !must_copy {
            break;
        }
        (copied, freed, last) = (total, freed + span.garbage_bytes(), Some(span.last));
    }
    match (last, closed.first()) {
        // Skip steps that free very little. Each step itself writes a few entries and a snapshot,
        // which must not trigger another step.
        (Some(last), _) if garbage > allowed || freed >= disk.segment_bytes / 8 => {
            Step::Compact(last + 1)
        }
        _ if garbage <= allowed => Step::Wait,
        (_, Some(first)) => Step::NoSpace(first.retained_bytes),
        (_, None) => Step::Snapshot,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: Disk = Disk {
        segment_bytes: 64,
        free_bytes: 10_000,
        is_short: false,
    };

    /// Builds spans of ten entries each from pairs of total and retained bytes.
    fn spans(sizes: &[(u64, u64)]) -> Vec<Span> {
        let span = |(number, &(bytes, retained_bytes)): (u64, &(u64, u64))| Span {
            last: 10 * number,
            bytes,
            retained_bytes,
        };
        (1u64..).zip(sizes).map(span).collect()
    }

    #[test]
    fn messages_are_copied_only_when_garbage_exceeds_the_bound() {
        let short = Disk {
            free_bytes: 0,
            is_short: true,
            ..DISK
        };
        let cases: [(&[_], _, _); 9] = [
            (&[(1, 0), (1, 0)], DISK, Step::Wait),
            (&[(40, 0), (400, 400), (9, 9)], DISK, Step::Compact(11)),
            (&[(400, 400), (160, 0), (0, 0)], DISK, Step::Wait),
            (&[(400, 400), (170, 0), (0, 0)], DISK, Step::Compact(21)),
            (&[(400, 400), (400, 400), (900, 0)], DISK, Step::Compact(11)),
            (
                &[(64, 1), (64, 1), (64, 1), (0, 0)],
                DISK,
                Step::Compact(21),
            ),
            (&[(100, 1)], DISK, Step::Snapshot),
            (&[(100, 1), (0, 0)], short, Step::Compact(11)),
            (&[(500, 400), (0, 0)], short, Step::NoSpace(400)),
        ];
        for (sizes, disk, expected) in cases {
            assert_eq!(next_step(&spans(sizes), disk), expected, "{sizes:?}");
        }
    }

    #[test]
    fn every_log_comes_to_rest_within_the_bound() {
        for seed in diwan_sim::seeds(0..200) {
            let mut random = diwan_sim::Random::new(seed);
            let mut size = |_| {
                let bytes = random.below(500);
                (bytes, random.below(bytes + 1) * random.below(2))
            };
            let mut log = spans(&(0..9).map(&mut size).collect::<Vec<_>>());
            for steps in 0.. {
                assert!(steps < 20, "seed {seed}: {log:?}");
                let before = match next_step(&log, DISK) {
                    Step::Wait => break,
                    Step::Compact(before) => before,
                    Step::Snapshot => 0,
                    Step::NoSpace(_) => panic!("seed {seed}"),
                };
                let deleted = log.extract_if(.., |span| span.last < before);
                let copied: u64 = deleted.map(|span| span.retained_bytes).sum();
                let tail = log.last_mut().unwrap();
                tail.bytes += copied;
                tail.retained_bytes += copied;
                let last = tail.last + 10;
                log.push(Span {
                    last,
                    bytes: 1,
                    retained_bytes: 0,
                });
            }
            let bytes: u64 = log.iter().map(|span| span.bytes).sum();
            let retained: u64 = log.iter().map(|span| span.retained_bytes).sum();
            assert!(bytes <= retained + retained / 4 + 64, "seed {seed}");
        }
    }
}
