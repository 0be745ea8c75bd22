//! Pauses that limit the rate of a background reader.

use std::time::Duration;

/// Smaller amounts are accumulated, because very short pauses are imprecise.
const BURST_BYTES: u64 = 256 << 10;

/// Computes the pauses that keep a reader below a rate, however fast its disk is.
#[derive(Debug)]
pub struct BytePacer {
    bytes_per_second: u64,
    unpaused_bytes: u64,
}

impl BytePacer {
    /// Creates a pacer. A rate of zero counts as one byte per second.
    pub fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1),
            unpaused_bytes: 0,
        }
    }

    /// Counts `bytes`, and returns the pause that must follow them. It is zero within a burst.
    pub fn pause_after(&mut self, bytes: u64) -> Duration {
        self.unpaused_bytes += bytes;
        if self.unpaused_bytes < BURST_BYTES {
            return Duration::ZERO;
        }

        let bytes = std::mem::take(&mut self.unpaused_bytes);
        Duration::from_micros(bytes * 1_000_000 / self.bytes_per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_reads_share_one_pause() {
        let mut pacer = BytePacer::new(1 << 20);
        let pauses_ms = [128, 128, 1, 1_023].map(|kib| pacer.pause_after(kib << 10).as_millis());
        assert_eq!(pauses_ms, [0, 250, 0, 1_000]);
    }
}
