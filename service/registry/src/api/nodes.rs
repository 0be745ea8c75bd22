//! Transport of replication messages between registry nodes.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_service_host::Caller;
use diwan_wire_registry::nodes::{NodesMessage, NodesResponse};
use prost::Message as _;
use tokio::sync::watch;

use super::RegistryContext;

/// This node's identity in the cluster and its transport to the other nodes.
#[derive(Clone)]
pub struct NodeTransport {
    /// Name of this node.
    pub name: String,
    /// Names of all nodes, updated when the membership changes.
    pub members: watch::Receiver<Vec<String>>,
    /// Names of the nodes that are not standbys. Clients are sent only to these.
    pub voters: watch::Receiver<Vec<String>>,
    /// Sends requests to the other nodes.
    pub caller: Arc<dyn Caller>,
}

impl RegistryContext {
    /// Sends the replication messages that are due to the other nodes.
    pub(super) fn send_replication_messages(self: &Rc<Self>) {
        let Some(nodes) = &self.nodes else { return };

        let messages = self.registry.borrow_mut().due_node_messages(self.now());
        for (node, message) in messages {
            let pending = nodes.caller.request(&node, message.encode_to_vec().into());
            let context = self.clone();
            tokio::task::spawn_local(async move {
                let response =
                    pending
                        .await
                        .map_err(|error| error.to_string())
                        .and_then(|response| {
                            NodesResponse::decode(response).map_err(|error| error.to_string())
                        });

                context.update_registry(|registry, now| match response {
                    Ok(response) => registry.handle_node_response(&node, response, now),
                    Err(error) => {
                        tracing::debug!(%node, error, "a replication request to another registry node failed");
                        registry.handle_request_failure(&node, now);
                    }
                });

                context
                    .clocks
                    .log_skew_changes(&context.registry.borrow().nodes());
            });
        }
    }

    /// Handles a replication message from another node. Returns the response, or `None` if the
    /// message is malformed.
    pub(super) fn handle_node_message(&self, content: Bytes) -> Option<Bytes> {
        match NodesMessage::decode(content) {
            Ok(message) => {
                let response = self
                    .update_registry(|registry, now| registry.handle_node_message(message, now));
                Some(response.encode_to_vec().into())
            }
            Err(error) => {
                tracing::warn!(%error, "ignored a malformed replication message from another registry node");
                None
            }
        }
    }
}
