//! The wall clocks of a simulated group, checked by the production rules.

use diwan_storage_log::provider::{ClockGuard, ClockLimits, Clocks};

use super::NODES;

/// The clocks of all nodes, and each node's guard.
pub(super) struct WallClocks {
    /// Microseconds by which each clock is wrong.
    pub(super) errors_us: [i64; NODES],
    guards: [ClockGuard; NODES],
}

fn new_guard(node: usize) -> ClockGuard {
    let mut guard = ClockGuard::new(ClockLimits::default());
    let peers = (0..NODES).filter(|peer| *peer != node);
    guard.set_peers(peers.map(|peer| peer.to_string()));
    guard
}

impl WallClocks {
    pub(super) fn new() -> Self {
        Self {
            errors_us: [0; NODES],
            guards: std::array::from_fn(new_guard),
        }
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.guards[node] = new_guard(node);
    }

    /// Returns the time that `node` trusts after it has polled the `reachable` nodes.
    pub(super) fn trusted_wall_us(
        &mut self,
        node: usize,
        reachable: impl Iterator<Item = usize>,
        now_us: u64,
    ) -> u64 {
        let wall_us = |node: usize| now_us.saturating_add_signed(self.errors_us[node]);
        let guard = &mut self.guards[node];
        for peer in reachable {
            guard.record(&peer.to_string(), Some(wall_us(peer)), now_us);
        }

        let now = Clocks {
            monotonic: now_us,
            wall: wall_us(node),
        };
        guard.read(now).wall_us
    }
}
