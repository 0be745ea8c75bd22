//! Warnings about nodes whose clocks are ahead. Versions follow the clock that is furthest ahead.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::state::NodeState;

/// Clock lead of another node at which a warning is logged, in milliseconds.
const AHEAD_WARNING_MS: i64 = 500;

/// The nodes whose clocks have been reported as ahead.
#[derive(Debug, Default)]
pub(super) struct ClockSkewMonitor(RefCell<BTreeSet<Arc<str>>>);

impl ClockSkewMonitor {
    /// Checks all nodes, and logs once when a clock gets ahead and once when it recovers.
    pub(super) fn log_skew_changes(&self, nodes: &[NodeState]) {
        for (node, ahead_ms, is_ahead) in self.update_skewed_nodes(nodes) {
            if is_ahead {
                tracing::warn!(%node, ahead_ms, "another node's clock is ahead of this node's; registry versions follow the faster clock")
            } else {
                tracing::info!(%node, ahead_ms, "another node's clock is no longer ahead of this node's")
            }
        }
    }

    fn update_skewed_nodes(&self, nodes: &[NodeState]) -> Vec<(Arc<str>, i64, bool)> {
        let mut skewed = self.0.borrow_mut();
        skewed.retain(|node| nodes.iter().any(|state| state.node == *node));

        let mut changes = Vec::new();
        for NodeState { node, ahead_ms, .. } in nodes {
            // Use hysteresis, so that a clock near the threshold is not logged repeatedly.
            let changed = match *ahead_ms {
                AHEAD_WARNING_MS.. => skewed.insert(node.clone()),
                ahead if ahead < AHEAD_WARNING_MS / 2 => skewed.remove(node),
                _ => false,
            };
            if changed {
                changes.push((node.clone(), *ahead_ms, *ahead_ms >= AHEAD_WARNING_MS));
            }
        }

        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_skew_is_reported_once_per_episode() {
        let clocks = ClockSkewMonitor::default();
        let observe = |ahead_ms| {
            let node = NodeState {
                node: "n".into(),
                serving: true,
                synced: true,
                behind: 0,
                ahead_ms,
            };
            clocks
                .update_skewed_nodes(&[node])
                .first()
                .map(|(_, _, is_ahead)| *is_ahead)
        };

        let observed = [10, 600, 700, 400, 600, 10, 20, 501].map(observe);
        let expected = [
            None,
            Some(true),
            None,
            None,
            None,
            Some(false),
            None,
            Some(true),
        ];

        assert_eq!(observed, expected);
    }
}
