//! A sliding window of buckets
//! (`alibaba/Sentinel:sentinel-cluster/sentinel-cluster-server-default/.../flow/statistic/metric/ClusterMetric.java`).

/// Token counts of one bucket of a window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bucket {
    pub(crate) pass: u64,
    pub(crate) blocked: u64,
    pub(crate) borrowed: u64,
}

impl Bucket {
    fn add(&mut self, other: &Self) {
        self.pass += other.pass;
        self.blocked += other.blocked;
        self.borrowed += other.borrowed;
    }

    fn subtract(&mut self, other: &Self) {
        self.pass -= other.pass;
        self.blocked -= other.blocked;
        self.borrowed -= other.borrowed;
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SlidingWindow {
    bucket_ms: u64,
    /// Number of the newest bucket, counted from the clock's origin.
    newest: u64,
    buckets: Box<[Bucket]>,
    sum: Bucket,
    /// Tokens borrowed from the next bucket.
    lent: u64,
}

impl SlidingWindow {
    pub(crate) fn new(window_ms: u64, samples: u64) -> Self {
        Self {
            bucket_ms: window_ms / samples,
            newest: 0,
            buckets: vec![Bucket::default(); samples as usize].into(),
            sum: Bucket::default(),
            lent: 0,
        }
    }

    /// Advances the window to `now_ms` and clears the buckets that have left it.
    pub(crate) fn advance_to(&mut self, now_ms: u64) {
        let newest = now_ms / self.bucket_ms;
        if newest <= self.newest {
            return;
        }

        let count = self.buckets.len() as u64;
        for bucket in (self.newest + 1..=newest).rev().take(self.buckets.len()) {
            let bucket = &mut self.buckets[(bucket % count) as usize];
            self.sum.subtract(bucket);
            *bucket = Bucket::default();
        }

        self.newest = newest;

        // Tokens that were borrowed from the new bucket now count as granted.
        let lent = std::mem::take(&mut self.lent);
        self.add(Bucket {
            pass: lent,
            ..Bucket::default()
        });
    }

    pub(crate) fn add(&mut self, counts: Bucket) {
        let index = (self.newest % self.buckets.len() as u64) as usize;
        self.buckets[index].add(&counts);
        self.sum.add(&counts);
    }

    pub(crate) fn sum(&self) -> &Bucket {
        &self.sum
    }

    /// Borrows tokens from the next bucket if the limit allows it. Returns the time that the calls
    /// must wait, in milliseconds.
    pub(crate) fn borrow_from_next_bucket(&mut self, count: u64, limit: f64) -> Option<u64> {
        let seconds = (self.bucket_ms * self.buckets.len() as u64) as f64 / 1_000.0;
        let oldest = &self.buckets[((self.newest + 1) % self.buckets.len() as u64) as usize];
        let passes = self.sum.pass as f64 / seconds + (self.lent + count) as f64;
        if passes - oldest.pass as f64 > limit {
            return None;
        }

        self.lent += count;
        self.add(Bucket {
            borrowed: count,
            ..Bucket::default()
        });
        Some(self.bucket_ms)
    }
}
