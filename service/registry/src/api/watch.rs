//! Warnings about nodes whose clocks are ahead. Versions follow the clock that is furthest ahead.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::state::NodeState;

/// Clock lead of another node at which a warning is logged, in milliseconds.
const AHEAD_MS: i64 = 500;

/// The nodes whose clocks have been reported as ahead.
#[derive(Debug, Default)]
pub(super) struct Clocks(RefCell<BTreeSet<Arc<str>>>);

impl Clocks {
    /// Checks all nodes, and logs once when a clock gets ahead and once when it recovers.
    pub(super) fn look(&self, nodes: &[NodeState]) {
        for (node, ahead_ms, begins) in self.news(nodes) {
            if begins {
                tracing::warn!(%node, ahead_ms, "another node's clock is ahead of this node's; registry versions follow the faster clock")
            } else {
                tracing::info!(%node, ahead_ms, "another node's clock is no longer ahead of this node's")
            }
        }
    }

    fn news(&self, nodes: &[NodeState]) -> Vec<(Arc<str>, i64, bool)> {
        let mut known = self.0.borrow_mut();
        known.retain(|node| nodes.iter().any(|one| one.node == *node));
        let mut news = Vec::new();
        for NodeState { node, ahead_ms, .. } in nodes {
            // Use hysteresis, so that a clock near the threshold is not logged repeatedly.
            let changed = match *ahead_ms {
                AHEAD_MS.. => known.insert(node.clone()),
                ahead if ahead < AHEAD_MS / 2 => known.remove(node),
                _ => false,
            };
            if changed {
                news.push((node.clone(), *ahead_ms, *ahead_ms >= AHEAD_MS));
            }
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_said_once_in_each_episode() {
        let clocks = Clocks::default();
        let said = |ahead_ms| {
            let node = NodeState {
                node: "n".into(),
                serving: true,
                synced: true,
                behind: 0,
                ahead_ms,
            };
            clocks.news(&[node]).first().map(|(_, _, begins)| *begins)
        };
        let all = [10, 600, 700, 400, 600, 10, 20, 501].map(said);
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
        assert_eq!(all, expected);
    }
}
