//! Liveness pings between nodes, shared by all their groups. A group may stay quiescent while all
//! its nodes respond.
//!
//! The ping is JRaft's own. A Diwan node puts its incarnation in the response text, and a JRaft
//! node sends no text.

use std::rc::Rc;
use std::time::Duration;

use diwan_storage_raft::{PeerId, Time};
use diwan_storage_replica::Liveness;
use diwan_wire_jraft::{ErrorResponse, Message, PingRequest};

use crate::clock;
use crate::group::HostedGroup;
use crate::handle::NodeHandle;
use crate::node::Node;
use crate::peers::node_of;

const PONG_PREFIX: &str = "diwan ";
/// The timestamp in a companion's pings. The other node's companion responds to them, so a group
/// does not stay quiescent if only that thread hangs.
pub(crate) const COMPANION_PING: i64 = -1;

/// Liveness state of the other nodes.
pub(crate) struct NodeMonitor {
    liveness: Liveness<PeerId>,
    /// Time at which the set of watched nodes is recomputed. `Time::NEVER` unless a membership has
    /// changed.
    refresh_at: Time,
    refreshed_at: Time,
    /// Random ID of this run of the node. It also changes when another node stops responding.
    incarnation: u64,
    timeout: Duration,
}

impl NodeMonitor {
    /// Creates a tracker that considers a node unresponsive after `timeout` without a ping
    /// response.
    pub(crate) fn new(timeout: Duration, incarnation: u64) -> Self {
        Self {
            liveness: Liveness::new(timeout),
            refresh_at: Time(0),
            refreshed_at: Time(0),
            incarnation,
            timeout,
        }
    }

    /// Schedules recomputing the watched nodes. The work is rate-limited, because it visits all
    /// groups.
    pub(crate) fn schedule_refresh(&mut self) {
        self.refresh_at = self.refreshed_at + self.timeout / 4;
    }

    fn next_deadline(&self) -> Time {
        self.liveness.next_deadline().min(self.refresh_at)
    }

    /// Returns the response to a ping.
    pub(crate) fn ping_response(&self) -> Message {
        Message::ErrorResponse(ErrorResponse {
            error_code: 0,
            error_message: Some(format!("{PONG_PREFIX}{:016x}", self.incarnation)),
        })
    }
}

/// Extracts the incarnation from a ping response. Returns `None` unless it comes from a Diwan node.
fn parse_incarnation(pong: &Message) -> Option<u64> {
    let Message::ErrorResponse(response) = pong else {
        return None;
    };
    let text = response
        .error_message
        .as_deref()?
        .strip_prefix(PONG_PREFIX)?;
    u64::from_str_radix(text, 16).ok()
}

impl Node {
    /// Sends the pings that are due. Returns the time of the next check.
    pub(crate) fn send_due_pings(self: &Rc<Self>, now: Time) -> Time {
        let mut watch = self.watch.borrow_mut();
        if now < watch.next_deadline() {
            return watch.next_deadline();
        }

        // After a membership change, collect again the nodes that share a group with this one.
        if now >= watch.refresh_at {
            (watch.refresh_at, watch.refreshed_at) = (Time::NEVER, now);
            let own_node = node_of(&self.id);
            let mut nodes = Vec::new();
            self.for_each_group(|hosted| {
                let members = hosted.group.raft().configuration().members();
                nodes.extend(members.iter().map(node_of));
            });
            nodes.sort();
            nodes.dedup();
            nodes.retain(|node| *node != own_node);

            watch.liveness.set_tracked_nodes(nodes, now);
            drop(watch);
            self.notify_groups_of_liveness();
            watch = self.watch.borrow_mut();
        }

        let (to_ping, unresponsive) = watch.liveness.advance(now);
        if !unresponsive.is_empty() {
            // A node that cannot open connections still responds to pings, but cannot tell its
            // quiescent followers that it has stepped down. They wake up as if it had restarted.
            watch.incarnation = watch.incarnation.wrapping_add(1);
        }

        let next_check_at = watch.next_deadline();
        let timeout = watch.timeout;
        drop(watch);

        if !unresponsive.is_empty() {
            let names: Vec<String> = unresponsive.iter().map(PeerId::to_string).collect();
            tracing::info!(node = %self.id, silent = ?names, "nodes are not responding to pings");
            self.notify_groups_of_liveness();
        }

        for node in to_ping {
            tokio::task::spawn_local(self.clone().ping_node(node, now, timeout));
        }
        next_check_at
    }

    async fn ping_node(self: Rc<Self>, node: PeerId, sent_at: Time, timeout: Duration) {
        let ping = Message::PingRequest(PingRequest {
            send_timestamp: match self.main {
                Some(_) => COMPANION_PING,
                None => i64::try_from(sent_at.0 / 1000).unwrap_or(0),
            },
        });

        let Ok(pong) = self.call_member(&node, &ping, timeout).await else {
            return;
        };

        let now = clock::now();
        self.set_peer_supports_batches(&node, parse_incarnation(&pong).is_some());
        let changed = self.watch.borrow_mut().liveness.record_response(
            &node,
            parse_incarnation(&pong),
            sent_at,
            now,
        );
        if changed {
            self.notify_groups_of_liveness();
        }
    }

    /// Notifies each group whether all of its nodes respond.
    fn notify_groups_of_liveness(&self) {
        let own_node = node_of(&self.id);
        let watch = self.watch.borrow();
        let all_respond = |hosted: &HostedGroup| {
            let members = hosted.group.raft().configuration().members();
            members
                .iter()
                .map(node_of)
                .all(|node| node == own_node || watch.liveness.is_responsive(&node))
        };

        for group_index in 0..self.group_count() {
            self.with_group(group_index, |hosted| {
                let is_all_responsive = all_respond(hosted);
                hosted
                    .group
                    .raft_mut()
                    .set_nodes_responding(is_all_responsive);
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
