//! A sliding window of buckets
//! (`alibaba/Sentinel:sentinel-cluster/sentinel-cluster-server-default/.../flow/statistic/metric/ClusterMetric.java`).

/// Token counts of one bucket of a window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Part {
    pub(crate) pass: u64,
    pub(crate) blocked: u64,
    pub(crate) borrowed: u64,
}

impl Part {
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
pub(crate) struct Window {
    part_ms: u64,
    /// Number of the newest bucket, counted from the clock's origin.
    newest: u64,
    parts: Box<[Part]>,
    sum: Part,
    /// Tokens borrowed from the next bucket.
    lent: u64,
}

impl Window {
    pub(crate) fn new(window_ms: u64, samples: u64) -> Self {
        Self {
            part_ms: window_ms / samples,
            newest: 0,
            parts: vec![Part::default(); samples as usize].into(),
            sum: Part::default(),
            lent: 0,
        }
    }

    /// Advances the window to `now_ms` and clears the buckets that have left it.
    pub(crate) fn turn(&mut self, now_ms: u64) {
        let newest = now_ms / self.part_ms;
        if newest <= self.newest {
            return;
        }
        let count = self.parts.len() as u64;
        for part in (self.newest + 1..=newest).rev().take(self.parts.len()) {
            let part = &mut self.parts[(part % count) as usize];
            self.sum.subtract(part);
            *part = Part::default();
        }
        self.newest = newest;
        let lent = std::mem::take(&mut self.lent);
        self.add(Part {
            pass: lent,
            ..Part::default()
        });
    }

    pub(crate) fn add(&mut self, more: Part) {
        let place = (self.newest % self.parts.len() as u64) as usize;
        self.parts[place].add(&more);
        self.sum.add(&more);
    }

    pub(crate) fn sum(&self) -> &Part {
        &self.sum
    }

    /// Borrows tokens from the next bucket if the limit allows it. Returns the time that the calls
    /// must wait, in milliseconds.
    pub(crate) fn lend(&mut self, count: u64, limit: f64) -> Option<u64> {
        let seconds = (self.part_ms * self.parts.len() as u64) as f64 / 1_000.0;
        let oldest = &self.parts[((self.newest + 1) % self.parts.len() as u64) as usize];
        let passes = self.sum.pass as f64 / seconds + (self.lent + count) as f64;
        if passes - oldest.pass as f64 > limit {
            return None;
        }
        self.lent += count;
        self.add(Part {
            borrowed: count,
            ..Part::default()
        });
        Some(self.part_ms)
    }
}
