//! Liveness pings between nodes, shared by all their groups. Idle groups may stay quiescent while
//! the pings succeed (see [`diwan_storage_raft::Raft::set_nodes_responding`]).

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_storage_raft::Time;

/// Tracks which other nodes respond to pings.
///
/// A response carries the node's incarnation, a number chosen at startup. It reveals restarts,
/// after which a node is no longer the leader of its groups.
#[derive(Debug)]
pub struct Liveness<K> {
    timeout: Duration,
    nodes: BTreeMap<K, NodeLiveness>,
}

#[derive(Debug)]
struct NodeLiveness {
    /// Incarnation of the node. `None` until it has responded as a Diwan node.
    incarnation: Option<u64>,
    /// Send time of the newest ping that got a response.
    last_response_at: Time,
    next_ping_at: Time,
    is_responsive: bool,
}

/// Number of ping intervals between pings to a node that reports no incarnation, such as a JRaft
/// node.
const FOREIGN_INTERVALS: u32 = 100;

impl<K: Ord + Clone> Liveness<K> {
    /// Creates a tracker that considers a node unresponsive after `timeout` without a response.
    /// Four pings are sent per timeout.
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            nodes: BTreeMap::new(),
        }
    }

    fn interval(&self) -> Duration {
        self.timeout / 4
    }

    /// Replaces the set of tracked nodes.
    pub fn set_tracked_nodes(&mut self, nodes: impl IntoIterator<Item = K>, now: Time) {
        let mut previous_nodes = std::mem::take(&mut self.nodes);
        for node in nodes {
            let watched = previous_nodes.remove(&node).unwrap_or(NodeLiveness {
                incarnation: None,
                last_response_at: now,
                next_ping_at: now,
                is_responsive: false,
            });
            self.nodes.insert(node, watched);
        }
    }

    /// Returns whether `node` is a Diwan node and has responded recently.
    pub fn is_responsive(&self, node: &K) -> bool {
        self.nodes
            .get(node)
            .is_some_and(|watched| watched.is_responsive)
    }

    /// Advances the clock to `now`. Returns the nodes to ping and the nodes that have just become
    /// unresponsive.
    pub fn advance(&mut self, now: Time) -> (Vec<K>, Vec<K>) {
        let interval = self.interval();
        let timeout = self.timeout;
        let mut to_ping = Vec::new();
        let mut unresponsive = Vec::new();

        for (node, watched) in &mut self.nodes {
            if watched.is_responsive && now.since(watched.last_response_at) >= timeout {
                watched.is_responsive = false;
                unresponsive.push(node.clone());
            }
            if now >= watched.next_ping_at {
                watched.next_ping_at = now + interval;
                to_ping.push(node.clone());
            }
        }

        (to_ping, unresponsive)
    }

    /// Returns the latest time at which `advance` must be called next.
    pub fn next_deadline(&self) -> Time {
        let times = self.nodes.values().map(|watched| {
            if watched.is_responsive {
                watched
                    .next_ping_at
                    .min(watched.last_response_at + self.timeout)
            } else {
                watched.next_ping_at
            }
        });
        times.min().unwrap_or(Time::NEVER)
    }

    /// Records a response to a ping sent at `sent_at`. `incarnation` is `None` for a node other
    /// than Diwan.
    ///
    /// Returns whether the result of [`Liveness::is_responsive`] changed, in which case groups must
    /// wake up or may quiesce. A restarted node is considered unresponsive until its next response.
    pub fn record_response(
        &mut self,
        node: &K,
        incarnation: Option<u64>,
        sent_at: Time,
        now: Time,
    ) -> bool {
        let interval = self.interval();
        let Some(watched) = self.nodes.get_mut(node) else {
            return false;
        };

        if incarnation.is_none() {
            watched.next_ping_at = watched.next_ping_at.max(now + interval * FOREIGN_INTERVALS);
        }

        watched.last_response_at = watched.last_response_at.max(sent_at);
        let was_responsive = watched.is_responsive;
        let is_same_incarnation = watched.incarnation == incarnation;
        watched.incarnation = incarnation;
        watched.is_responsive = incarnation.is_some()
            && is_same_incarnation
            && now.since(watched.last_response_at) < self.timeout;
        was_responsive != watched.is_responsive
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Time {
        Time(ms * 1000)
    }

    #[test]
    fn node_is_responsive_until_it_times_out_or_restarts() {
        let mut liveness = Liveness::new(Duration::from_millis(1000));
        liveness.set_tracked_nodes(["b"], at_ms(0));

        assert_eq!(liveness.advance(at_ms(0)), (vec!["b"], vec![]));
        assert!(!liveness.record_response(&"b", Some(7), at_ms(0), at_ms(1)));
        assert!(
            !liveness.is_responsive(&"b"),
            "one answer only names the incarnation"
        );

        assert_eq!(liveness.advance(at_ms(250)), (vec!["b"], vec![]));
        assert!(liveness.record_response(&"b", Some(7), at_ms(250), at_ms(251)));
        assert!(liveness.is_responsive(&"b"));

        assert_eq!(liveness.next_deadline(), at_ms(500));
        liveness.advance(at_ms(500));
        assert!(
            !liveness.record_response(&"b", Some(7), at_ms(500), at_ms(501)),
            "nothing new"
        );

        // The node restarted, so its quiescent groups must wake up.
        liveness.advance(at_ms(750));
        assert!(liveness.record_response(&"b", Some(8), at_ms(750), at_ms(751)));
        assert!(!liveness.is_responsive(&"b"));
        liveness.advance(at_ms(1000));
        assert!(liveness.record_response(&"b", Some(8), at_ms(1000), at_ms(1001)));

        // An unresponsive node is reported only once.
        liveness.advance(at_ms(1250));
        assert_eq!(liveness.advance(at_ms(2000)), (vec!["b"], vec!["b"]));
        assert_eq!(liveness.advance(at_ms(2100)), (vec![], vec![]));

        // A response to an old ping does not show that the node is alive now.
        assert!(!liveness.record_response(&"b", Some(8), at_ms(1100), at_ms(2200)));
        assert!(!liveness.is_responsive(&"b"));
    }

    #[test]
    fn jraft_node_is_pinged_rarely_and_is_never_responsive() {
        let mut liveness = Liveness::new(Duration::from_millis(1000));
        liveness.set_tracked_nodes(["j"], at_ms(0));
        liveness.advance(at_ms(0));
        assert!(!liveness.record_response(&"j", None, at_ms(0), at_ms(1)));
        assert!(!liveness.is_responsive(&"j"));
        assert_eq!(liveness.next_deadline(), at_ms(25_001));
        // A Diwan node replaces the JRaft node.
        liveness.advance(at_ms(25_001));
        liveness.record_response(&"j", Some(1), at_ms(25_001), at_ms(25_002));
        liveness.advance(at_ms(50_001));
        assert!(liveness.record_response(&"j", Some(1), at_ms(50_001), at_ms(50_002)));
    }
}
