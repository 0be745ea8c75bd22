//! Sliding-window statistics of the last second, in two 500 ms buckets that are aligned to the
//! clock.

/// Length of a bucket (`alibaba/Sentinel:sentinel-core/.../node/StatisticNode.java`: 2 x 500 ms).
pub(crate) const BUCKET_MS: u64 = 500;
/// Initial minimum response time of an empty bucket.
const LONGEST_RT_MS: u64 = 5_000;
/// Maximum tolerated skew between timestamps that concurrent threads have read.
pub(crate) const JITTER_MS: u64 = 1_000;

/// Call counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[repr(C)]
pub struct Figures {
    /// Number of calls that passed.
    pub pass: u64,
    /// Number of calls that completed.
    pub ended: u64,
    /// Number of calls that completed with an error.
    pub errors: u64,
    /// Total response time of the completed calls, in milliseconds.
    pub rt_ms: u64,
    /// Number of calls that were blocked.
    pub refused: u64,
    /// Number of priority calls that borrowed from the next bucket.
    pub borrowed: u64,
}

impl Figures {
    fn add(&mut self, other: &Self) {
        self.pass += other.pass;
        self.refused += other.refused;
        self.ended += other.ended;
        self.errors += other.errors;
        self.rt_ms += other.rt_ms;
        self.borrowed += other.borrowed;
    }
}

/// Statistics of one 500 ms interval. Here and in [`CallStatistics`], the fields that every call
/// writes come first.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
struct Bucket {
    start: u64,
    min_rt: u64,
    figures: Figures,
    /// The part of `figures.pass` that was already counted when it was borrowed.
    lent: u64,
}

impl Bucket {
    fn new(start: u64) -> Self {
        Self {
            start,
            lent: 0,
            min_rt: LONGEST_RT_MS,
            figures: Figures::default(),
        }
    }

    /// Returns the bucket's counters without the borrowed passes, for adding to totals.
    fn counters_without_borrowed(&self) -> Figures {
        Figures {
            pass: self.figures.pass - self.lent,
            ..self.figures
        }
    }
}

/// Call statistics of a resource, of one of its callers, or of the whole application.
#[derive(Clone, Debug)]
#[repr(C)]
pub(crate) struct CallStatistics {
    /// Number of calls in flight.
    pub(crate) threads: u64,
    current: Bucket,
    previous: Bucket,
    /// Start of the bucket that priority calls have borrowed from, and the amount borrowed.
    borrowed: (u64, u64),
    /// Passed calls in each of the last two seconds, excluding the two live buckets.
    seconds: [(u64, u64); 2],
    /// Cumulative counters, excluding the two live buckets.
    earlier_totals: Figures,
}

impl Default for CallStatistics {
    fn default() -> Self {
        Self {
            current: Bucket::new(0),
            previous: Bucket::new(0),
            borrowed: (0, 0),
            seconds: [(0, 0); 2],
            earlier_totals: Figures::default(),
            threads: 0,
        }
    }
}

impl CallStatistics {
    /// Starts a new bucket if the current one has expired.
    #[inline]
    pub(crate) fn advance_to(&mut self, now_ms: u64) {
        // Most calls fall into the same bucket as the previous call, so this check avoids a
        // division.
        if now_ms.wrapping_sub(self.current.start) >= BUCKET_MS {
            self.start_bucket(now_ms - now_ms % BUCKET_MS);
        }
    }

    #[cold]
    fn start_bucket(&mut self, start: u64) {
        if start < self.current.start && self.current.start - start <= JITTER_MS {
            return;
        }

        let follows = start == self.current.start + BUCKET_MS;
        let expired = std::mem::replace(
            &mut self.previous,
            if follows {
                self.current
            } else {
                Bucket::new(0)
            },
        );
        self.add_to_totals(&expired);
        if !follows {
            let expired = self.current;
            self.add_to_totals(&expired);
        }

        self.current = Bucket::new(start);
        if self.borrowed.0 == start {
            self.current.figures.pass = self.borrowed.1;
            self.current.lent = self.borrowed.1;
        }
    }

    fn add_to_totals(&mut self, expired: &Bucket) {
        let counters = expired.counters_without_borrowed();
        self.earlier_totals.add(&counters);
        self.add_to_second(expired.start / 1_000, counters.pass);
    }

    fn add_to_second(&mut self, second: u64, pass: u64) {
        let slot = &mut self.seconds[(second % 2) as usize];
        if slot.0 != second {
            *slot = (second, 0);
        }
        slot.1 += pass;
    }

    /// Returns the number of calls that passed in the last second. Like all getters, it requires a
    /// prior call to [`CallStatistics::process_groups`].
    #[inline]
    pub(crate) fn passed_last_second(&self) -> u64 {
        self.current.figures.pass + self.previous.figures.pass
    }

    /// Returns the number of calls that passed in the previous full second.
    pub(crate) fn pass_of_previous_second(&self, now_ms: u64) -> u64 {
        let second = (now_ms / 1_000).wrapping_sub(1);
        let live = [&self.current, &self.previous]
            .into_iter()
            .filter(|bucket| bucket.start / 1_000 == second);
        let kept = self.seconds[(second % 2) as usize];
        let kept = if kept.0 == second { kept.1 } else { 0 };
        kept + live
            .map(|bucket| bucket.counters_without_borrowed().pass)
            .sum::<u64>()
    }

    pub(crate) fn average_rt(&self) -> f64 {
        match self.current.figures.ended + self.previous.figures.ended {
            0 => 0.0,
            ended => {
                (self.current.figures.rt_ms + self.previous.figures.rt_ms) as f64 / ended as f64
            }
        }
    }

    pub(crate) fn min_rt(&self) -> u64 {
        self.current.min_rt.min(self.previous.min_rt).max(1)
    }

    /// Returns the peak completion rate per second, based on the busier of the two buckets.
    pub(crate) fn peak_completion_rate(&self) -> u64 {
        let best = self.current.figures.ended.max(self.previous.figures.ended);
        best.max(1) * (1_000 / BUCKET_MS)
    }

    #[inline]
    pub(crate) fn record_pass(&mut self, count: u64) {
        self.threads += 1;
        self.current.figures.pass += count;
    }

    pub(crate) fn record_blocked(&mut self, count: u64) {
        self.current.figures.refused += count;
    }

    #[inline]
    pub(crate) fn record_completion(&mut self, count: u64, rt_ms: u64, error: bool) {
        self.threads = self.threads.saturating_sub(1);
        let bucket = &mut self.current;
        bucket.figures.ended += count;
        bucket.figures.rt_ms += rt_ms;
        bucket.min_rt = bucket.min_rt.min(rt_ms);
        if error {
            bucket.figures.errors += count;
        }
    }

    /// Lets a priority call borrow from the next bucket. Returns the wait in milliseconds, or
    /// `None` if that bucket has no capacity.
    pub(crate) fn borrow(&mut self, now_ms: u64, count: u64, limit: f64) -> Option<u64> {
        let next = self.current.start + BUCKET_MS;
        let borrowed = match self.borrowed {
            (start, borrowed) if start == next => borrowed,
            _ => 0,
        };

        let wait = next.checked_sub(now_ms).filter(|wait| *wait < BUCKET_MS)?;
        let remains = self.current.figures.pass;
        if borrowed as f64 >= limit || (remains + borrowed + count) as f64 > limit {
            return None;
        }

        self.borrowed = (next, borrowed + count);
        self.earlier_totals.pass += count;
        self.earlier_totals.borrowed += count;
        self.add_to_second(now_ms / 1_000, count);
        Some(wait)
    }

    /// Returns the cumulative counters.
    pub(crate) fn totals(&self) -> Figures {
        let mut totals = self.earlier_totals;
        totals.add(&self.current.counters_without_borrowed());
        totals.add(&self.previous.counters_without_borrowed());
        totals
    }
}
