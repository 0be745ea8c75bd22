//! Transport of replication messages between registry nodes.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use diwan_registry_wire::nodes::{NodesAnswer, NodesMessage};
use diwan_service_host::Caller;
use prost::Message as _;
use tokio::sync::watch;

use super::Shared;

/// This node's identity in the cluster and its transport to the other nodes.
#[derive(Clone)]
pub struct Nodes {
    /// Name of this node.
    pub name: String,
    /// Names of all nodes, updated when the membership changes.
    pub all: watch::Receiver<Vec<String>>,
    /// Sends requests to the other nodes.
    pub caller: Arc<dyn Caller>,
}

impl Shared {
    /// Sends the replication messages that are due to the other nodes.
    pub(super) fn tell_nodes(self: &Rc<Self>) {
        let Some(nodes) = &self.nodes else { return };
        let messages = self.registry.borrow_mut().to_nodes(self.now());
        for (node, message) in messages {
            let called = nodes.caller.request(&node, message.encode_to_vec().into());
            let edge = self.clone();
            tokio::task::spawn_local(async move {
                let answer = called.await.map_err(|error| error.to_string());
                let answer = answer.and_then(|answer| {
                    NodesAnswer::decode(answer).map_err(|error| error.to_string())
                });
                edge.act(|registry, now| match answer {
                    Ok(answer) => registry.answered(&node, answer, now),
                    Err(error) => {
                        tracing::debug!(%node, error, "a replication request to another registry node failed");
                        registry.unanswered(&node, now);
                    }
                });
                edge.clocks.look(&edge.registry.borrow().nodes());
            });
        }
    }

    /// Handles a replication message from another node. Returns the response, or `None` if the
    /// message is malformed.
    pub(super) fn received(&self, content: Bytes) -> Option<Bytes> {
        match NodesMessage::decode(content) {
            Ok(message) => {
                let answer = self.act(|registry, now| registry.received(message, now));
                Some(answer.encode_to_vec().into())
            }
            Err(error) => {
                tracing::warn!(%error, "ignored a malformed replication message from another registry node");
                None
            }
        }
    }
}
