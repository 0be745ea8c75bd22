//! Simulated network links that drop, duplicate, delay and reorder packets, in one or both
//! directions.

use std::collections::BTreeSet;

use crate::random::Random;

/// Current fault settings of the network.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) loss_permille: u64,
    pub(crate) duplicate_permille: u64,
    pub(crate) delay_micros: (u64, u64),
    /// Probability, in permille, that a packet is delayed by up to 3 s more.
    pub(crate) slow_permille: u64,
    /// Directed links that are cut.
    pub(crate) cut_links: BTreeSet<(usize, usize)>,
}

impl Network {
    pub(crate) fn fault_free() -> Self {
        Self {
            loss_permille: 0,
            duplicate_permille: 0,
            delay_micros: (200, 2_000),
            slow_permille: 0,
            cut_links: BTreeSet::new(),
        }
    }

    /// Returns the delay in microseconds of each delivered copy of a packet. There are zero, one or
    /// two copies.
    pub(crate) fn delivery_delays(&self, from: usize, to: usize, random: &mut Random) -> Vec<u64> {
        if self.cut_links.contains(&(from, to)) || random.permille(self.loss_permille) {
            return Vec::new();
        }

        let copies = 1 + u64::from(random.permille(self.duplicate_permille));
        let mut delay = || {
            let (low, high) = self.delay_micros;
            let base_delay = random.between(low, high);
            if random.permille(self.slow_permille) {
                base_delay + random.below(3_000_000)
            } else {
                base_delay
            }
        };
        (0..copies).map(|_| delay()).collect()
    }
}
