//! Liveness pings between nodes, shared by all their groups. A group may stay quiescent while all
//! its nodes respond.
//!
//! The ping is JRaft's own. A Diwan node puts its incarnation in the response text, and a JRaft
//! node sends no text.

use std::rc::Rc;
use std::time::Duration;

use diwan_jraft::{ErrorResponse, Message, PingRequest};
use diwan_raft::{PeerId, Time};
use diwan_replica::Liveness;

use crate::clock;
use crate::group::Hosted;
use crate::handle::NodeHandle;
use crate::node::Node;
use crate::peers::node_of;

const PROGRAM: &str = "diwan ";
/// The timestamp in a companion's pings. The other node's companion responds to them, so a group
/// does not stay quiescent if only that thread hangs.
pub(crate) const COMPANION_PING: i64 = -1;

/// Liveness state of the other nodes.
pub(crate) struct Watch {
    liveness: Liveness<PeerId>,
    /// Time at which the set of watched nodes is recomputed. `Time::NEVER` unless a membership has
    /// changed.
    collect_at: Time,
    collected: Time,
    /// Random ID of this run of the node. It also changes when another node stops responding.
    incarnation: u64,
    timeout: Duration,
}

impl Watch {
    /// Creates a tracker that considers a node unresponsive after `timeout` without a ping
    /// response.
    pub(crate) fn new(timeout: Duration, incarnation: u64) -> Self {
        Self {
            liveness: Liveness::new(timeout),
            collect_at: Time(0),
            collected: Time(0),
            incarnation,
            timeout,
        }
    }

    /// Schedules recomputing the watched nodes. The work is rate-limited, because it visits all
    /// groups.
    pub(crate) fn members_changed(&mut self) {
        self.collect_at = self.collected + self.timeout / 4;
    }

    fn next_deadline(&self) -> Time {
        self.liveness.next_deadline().min(self.collect_at)
    }

    /// Returns the response to a ping.
    pub(crate) fn pong(&self) -> Message {
        Message::ErrorResponse(ErrorResponse {
            error_code: 0,
            error_message: Some(format!("{PROGRAM}{:016x}", self.incarnation)),
        })
    }
}

/// Extracts the incarnation from a ping response. Returns `None` unless it comes from a Diwan node.
fn incarnation_in(pong: &Message) -> Option<u64> {
    let Message::ErrorResponse(response) = pong else {
        return None;
    };
    let text = response.error_message.as_deref()?.strip_prefix(PROGRAM)?;
    u64::from_str_radix(text, 16).ok()
}

impl Node {
    /// Sends the pings that are due. Returns the time of the next check.
    pub(crate) fn watch_nodes(self: &Rc<Self>, now: Time) -> Time {
        let mut watch = self.watch.borrow_mut();
        if now < watch.next_deadline() {
            return watch.next_deadline();
        }
        if now >= watch.collect_at {
            (watch.collect_at, watch.collected) = (Time::NEVER, now);
            let own = node_of(&self.id);
            let mut nodes = Vec::new();
            self.each_group(|hosted| {
                let members = hosted.group.raft().configuration().members();
                nodes.extend(members.iter().map(node_of));
            });
            nodes.sort();
            nodes.dedup();
            nodes.retain(|node| *node != own);
            watch.liveness.watch(nodes, now);
            drop(watch);
            self.tell_groups();
            watch = self.watch.borrow_mut();
        }
        let (ping, silent) = watch.liveness.advance(now);
        if !silent.is_empty() {
            // A node that cannot open connections still responds to pings, but cannot tell its
            // quiescent followers that it has stepped down. They wake up as if it had restarted.
            watch.incarnation = watch.incarnation.wrapping_add(1);
        }

        let next = watch.next_deadline();
        let timeout = watch.timeout;
        drop(watch);
        if !silent.is_empty() {
            let names: Vec<String> = silent.iter().map(PeerId::to_string).collect();
            tracing::info!(node = %self.id, silent = ?names, "nodes are not responding to pings");
            self.tell_groups();
        }
        for node in ping {
            tokio::task::spawn_local(self.clone().ping(node, now, timeout));
        }
        next
    }

    async fn ping(self: Rc<Self>, node: PeerId, sent: Time, timeout: Duration) {
        let ping = Message::PingRequest(PingRequest {
            send_timestamp: match self.main {
                Some(_) => COMPANION_PING,
                None => i64::try_from(sent.0 / 1000).unwrap_or(0),
            },
        });
        let Ok(pong) = self.ask_member(&node, &ping, timeout).await else {
            return;
        };
        let now = clock::now();
        self.peer_is_ours(&node, incarnation_in(&pong).is_some());
        let changed =
            self.watch
                .borrow_mut()
                .liveness
                .answered(&node, incarnation_in(&pong), sent, now);
        if changed {
            self.tell_groups();
        }
    }

    /// Notifies each group whether all of its nodes respond.
    fn tell_groups(&self) {
        let own = node_of(&self.id);
        let watch = self.watch.borrow();
        let all_answer = |hosted: &Hosted| {
            let members = hosted.group.raft().configuration().members();
            members
                .iter()
                .map(node_of)
                .all(|node| node == own || watch.liveness.answers(&node))
        };
        for place in 0..self.group_count() {
            self.with_group(place, |hosted| {
                let all = all_answer(hosted);
                hosted.group.raft_mut().nodes_answer(all);
            });
        }
    }
}

impl NodeHandle {
    /// Returns whether another node responds within `timeout`.
    pub async fn ping(&self, to: PeerId, timeout: Duration) -> bool {
        let ping = Message::PingRequest(PingRequest { send_timestamp: 0 });
        let mut content = Vec::new();
        ping.encode(&mut content);
        self.call(to, ping.class(), content.into(), timeout)
            .await
            .is_ok()
    }
}
