//! Liveness pings between nodes, shared by all their groups. Idle groups may stay quiescent while
//! the pings succeed (see [`diwan_raft::Raft::nodes_answer`]).

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_raft::Time;

/// Tracks which other nodes respond to pings.
///
/// A response carries the node's incarnation, a number chosen at startup. It reveals restarts,
/// after which a node is no longer the leader of its groups.
#[derive(Debug)]
pub struct Liveness<K> {
    timeout: Duration,
    nodes: BTreeMap<K, Watched>,
}

#[derive(Debug)]
struct Watched {
    /// Incarnation of the node. `None` until it has responded as a Diwan node.
    incarnation: Option<u64>,
    /// Send time of the newest ping that got a response.
    heard: Time,
    due: Time,
    answers: bool,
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
    pub fn watch(&mut self, nodes: impl IntoIterator<Item = K>, now: Time) {
        let mut known = std::mem::take(&mut self.nodes);
        for node in nodes {
            let watched = known.remove(&node).unwrap_or(Watched {
                incarnation: None,
                heard: now,
                due: now,
                answers: false,
            });
            self.nodes.insert(node, watched);
        }
    }

    /// Returns whether `node` is a Diwan node and has responded recently.
    pub fn answers(&self, node: &K) -> bool {
        self.nodes.get(node).is_some_and(|watched| watched.answers)
    }

    /// Advances the clock to `now`. Returns the nodes to ping and the nodes that have just become
    /// unresponsive.
    pub fn advance(&mut self, now: Time) -> (Vec<K>, Vec<K>) {
        let (interval, timeout) = (self.interval(), self.timeout);
        let (mut ping, mut silent) = (Vec::new(), Vec::new());
        for (node, watched) in &mut self.nodes {
            if watched.answers && now.since(watched.heard) >= timeout {
                watched.answers = false;
                silent.push(node.clone());
            }
            if now >= watched.due {
                watched.due = now + interval;
                ping.push(node.clone());
            }
        }
        (ping, silent)
    }

    /// Returns the latest time at which `advance` must be called next.
    pub fn next_deadline(&self) -> Time {
        let times = self.nodes.values().map(|watched| {
            if watched.answers {
                watched.due.min(watched.heard + self.timeout)
            } else {
                watched.due
            }
        });
        times.min().unwrap_or(Time::NEVER)
    }

    /// Records a response to a ping sent at `sent`. `incarnation` is `None` for a node other than
    /// Diwan.
    ///
    /// Returns whether the result of [`Liveness::answers`] changed, in which case groups must wake
    /// up or may quiesce. A restarted node is considered unresponsive until its next response.
    pub fn answered(&mut self, node: &K, incarnation: Option<u64>, sent: Time, now: Time) -> bool {
        let interval = self.interval();
        let Some(watched) = self.nodes.get_mut(node) else {
            return false;
        };
        if incarnation.is_none() {
            watched.due = watched.due.max(now + interval * FOREIGN_INTERVALS);
        }
        watched.heard = watched.heard.max(sent);
        let before = watched.answers;
        let same = watched.incarnation == incarnation;
        watched.incarnation = incarnation;
        watched.answers = incarnation.is_some() && same && now.since(watched.heard) < self.timeout;
        before != watched.answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time(ms * 1000)
    }

    #[test]
    fn a_node_answers_until_it_is_silent_or_started_anew() {
        let mut liveness = Liveness::new(Duration::from_millis(1000));
        liveness.watch(["b"], at(0));
        assert_eq!(liveness.advance(at(0)), (vec!["b"], vec![]));
        assert!(!liveness.answered(&"b", Some(7), at(0), at(1)));
        assert!(
            !liveness.answers(&"b"),
            "one answer only names the incarnation"
        );
        assert_eq!(liveness.advance(at(250)), (vec!["b"], vec![]));
        assert!(liveness.answered(&"b", Some(7), at(250), at(251)));
        assert!(liveness.answers(&"b"));
        assert_eq!(liveness.next_deadline(), at(500));
        liveness.advance(at(500));
        assert!(
            !liveness.answered(&"b", Some(7), at(500), at(501)),
            "nothing new"
        );
        // The node restarted, so its quiescent groups must wake up.
        liveness.advance(at(750));
        assert!(liveness.answered(&"b", Some(8), at(750), at(751)));
        assert!(!liveness.answers(&"b"));
        liveness.advance(at(1000));
        assert!(liveness.answered(&"b", Some(8), at(1000), at(1001)));
        // An unresponsive node is reported only once.
        liveness.advance(at(1250));
        assert_eq!(liveness.advance(at(2000)), (vec!["b"], vec!["b"]));
        assert_eq!(liveness.advance(at(2100)), (vec![], vec![]));
        // A response to an old ping does not show that the node is alive now.
        assert!(!liveness.answered(&"b", Some(8), at(1100), at(2200)));
        assert!(!liveness.answers(&"b"));
    }

    #[test]
    fn a_foreign_node_is_asked_rarely_and_never_counts() {
        let mut liveness = Liveness::new(Duration::from_millis(1000));
        liveness.watch(["j"], at(0));
        liveness.advance(at(0));
        assert!(!liveness.answered(&"j", None, at(0), at(1)));
        assert!(!liveness.answers(&"j"));
        assert_eq!(liveness.next_deadline(), at(25_001));
        // A Diwan node replaces the JRaft node.
        liveness.advance(at(25_001));
        liveness.answered(&"j", Some(1), at(25_001), at(25_002));
        liveness.advance(at(50_001));
        assert!(liveness.answered(&"j", Some(1), at(50_001), at(50_002)));
    }
}
