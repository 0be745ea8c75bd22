//! Several nodes that form one cluster.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use serde_json::Value;

use crate::builder::NODE_PORT;
use crate::{Node, NodeBuilder, eventually, free_host};

/// The members of a cluster, each on the default ports of its own loopback address. It dereferences
/// to the list of nodes.
pub struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts `size` members with their data below `root`, without waiting for them. `member`
    /// returns the options of the node with a given index.
    pub fn start(root: &Path, size: usize, mut member: impl FnMut(usize) -> NodeBuilder) -> Self {
        let hosts: Vec<String> = (0..size).map(|_| free_host()).collect();
        let ids: Vec<String> = hosts
            .iter()
            .map(|host| format!("{host}:{NODE_PORT}"))
            .collect();
        let peers = ids.join(",");

        let nodes = hosts.iter().enumerate().map(|(index, host)| {
            member(index)
                .args(["--peers", &peers])
                .start_on_host(&root.join(host), host)
        });
        Self {
            nodes: nodes.collect(),
        }
    }

    /// Calls [`Node::wait_for_groups`] and [`Node::wait_for_roles`] for every member.
    #[track_caller]
    pub fn wait_for_roles(&self) {
        for node in &self.nodes {
            node.wait_for_groups();
            node.wait_for_roles();
        }
    }
}

impl Deref for Cluster {
    type Target = Vec<Node>;

    fn deref(&self) -> &Vec<Node> {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Vec<Node> {
        &mut self.nodes
    }
}

/// Waits until the first responding node names a leader of the Raft group that is among `nodes`
/// and confirms its role. Returns the leader's index. Nodes may be killed, but not paused.
#[track_caller]
pub fn wait_for_leader(nodes: &[Node], group: &str) -> usize {
    let status_of = |node: &Node| {
        let (_, body) = node.try_request(&format!("GET /raft/{group}"), "")?;
        serde_json::from_str::<Value>(&body).ok()
    };
    let is_leading = |node: &Node| status_of(node).is_some_and(|status| status["leading"] == true);

    eventually(&format!("a leader of {group}"), || {
        let status = nodes.iter().find_map(status_of).unwrap_or_default();
        nodes
            .iter()
            .position(|node| status["leader"] == node.id && is_leading(node))
            .ok_or(status)
    })
}
