//! Messages between token server nodes, and the token leases that followers hold.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use diwan_wire_sentinel::Status;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::applications::Application;
use super::delivery::DeliveryStatus;
use super::{Leadership, Quota, now_ms, undecided_grants};
use crate::share::{Grant, TOKEN_LIFETIME_MS, TokenDemand, TokenKind};

/// Time without a response after which a node is considered dead, in milliseconds.
const PEER_DEAD_AFTER_MS: u64 = 400;
/// Timeout for querying other nodes on behalf of an admin request.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// A request from one token server node to another.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum NodeRequest {
    /// Asks a node to confirm that the sender is still the leader.
    Confirm {
        epoch: u64,
        /// Client count per namespace, excluding the clients of the receiving node.
        clients: HashMap<String, u32>,
        /// Token port address of each node, by node name.
        nodes: HashMap<String, String>,
    },
    /// Forwards token requests from a follower's clients to the leader.
    Ask { epoch: u64, asks: Vec<TokenDemand> },
    /// Forwards an application's registration heartbeat.
    Application(Application),
    /// Requests the resource metrics of the processes that report to the receiving node.
    Programs,
    /// Requests the cluster rule metrics of these namespaces.
    Limits { namespaces: Vec<String> },
    /// Requests the node's current token leases.
    Leases,
    /// Starts recording the calls of a resource.
    Record {
        resource: String,
        until_ms: u64,
        /// Duration of the recording, in milliseconds. It overrides `until_ms`, because node clocks
        /// differ. Older nodes omit it.
        #[serde(default)]
        for_ms: Option<u64>,
    },
    /// Requests the calls recorded for a resource.
    Recorded { resource: String },
    /// Requests the result of the latest rule delivery to each Java application.
    Deliveries,
}

/// A node's response to a `NodeRequest`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum NodeResponse {
    Confirmed {
        /// Time since the node last confirmed a different leader, in milliseconds. `None` if it
        /// does not confirm this one.
        age_ms: Option<u64>,
        clients: HashMap<String, u32>,
        tokens_at: String,
    },
    Granted(Vec<Grant>),
    Programs(Vec<Json>),
    Deliveries(HashMap<SocketAddr, DeliveryStatus>),
    Done,
}

/// Fuzzes the parsers of messages and replies between nodes.
pub(super) fn fuzz_node_messages(bytes: &[u8]) {
    let _ = serde_json::from_slice::<NodeRequest>(bytes).is_ok();
    let _ = serde_json::from_slice::<NodeResponse>(bytes).is_ok();
}

/// The last known state of another node.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) seen_ms: u64,
    pub(super) clients: HashMap<String, u32>,
    pub(super) token_address: String,
}

impl Peer {
    pub(super) fn is_alive(&self, now_ms: u64) -> bool {
        now_ms < self.seen_ms + PEER_DEAD_AFTER_MS
    }
}

/// Tokens of one rule that this node may grant without contacting the leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lease {
    tokens_left: u32,
    until_ms: u64,
    remaining: i32,
    /// Number of tokens that clients have requested since this node last contacted the leader.
    requested: u32,
}

impl Quota {
    pub(super) async fn send_to_node(
        &self,
        node: &str,
        message: &NodeRequest,
    ) -> Option<NodeResponse> {
        let content = serde_json::to_vec(message).ok()?;
        let response = self.inner.caller.request(node, content.into()).await.ok()?;
        serde_json::from_slice(&response).ok()
    }

    /// Sends a message to all other nodes concurrently and returns the replies that arrive in time.
    pub(super) async fn broadcast(&self, message: &NodeRequest) -> Vec<NodeResponse> {
        let content = Bytes::from(serde_json::to_vec(message).unwrap_or_default());
        let members = self.inner.members.borrow().clone();

        let mut requests = JoinSet::new();
        for node in members.iter().filter(|node| **node != self.inner.node) {
            let response = self.inner.caller.request(node, content.clone());
            requests.spawn(timeout(PEER_TIMEOUT, response));
        }

        let mut replies = Vec::new();
        while let Some(response) = requests.join_next().await {
            if let Ok(Ok(Ok(response))) = response {
                replies.extend(serde_json::from_slice::<NodeResponse>(&response).ok());
            }
        }
        replies
    }

    /// Handles a message from another node and passes the encoded reply to `respond`. May be called
    /// from any thread.
    pub fn handle_node_request(
        &self,
        content: Bytes,
        respond: impl FnOnce(Bytes) + Send + 'static,
    ) {
        let quota = self.clone();
        self.inner.runtime.spawn(async move {
            let reply = match serde_json::from_slice(&content) {
                Ok(message) => quota.process_message(message).await,
                // The message may be from a newer release. Acknowledge and ignore it.
                Err(_) => NodeResponse::Done,
            };
            respond(serde_json::to_vec(&reply).unwrap_or_default().into());
        });
    }

    /// Handles a request from another node of the group.
    async fn process_message(&self, message: NodeRequest) -> NodeResponse {
        match message {
            NodeRequest::Confirm {
                epoch,
                clients,
                nodes,
            } => {
                let followed_epoch = self.inner.leadership.borrow().epoch();
                let age_ms =
                    self.inner
                        .decider
                        .lock()
                        .witness
                        .confirm(epoch, followed_epoch, now_ms());

                // Accept the cluster-wide data only from a leader that this node has confirmed.
                if age_ms.is_some() {
                    *self.inner.remote_clients.lock() = clients;
                    self.store_token_addresses(nodes);
                }

                NodeResponse::Confirmed {
                    age_ms,
                    clients: self.inner.clients.lock().clone(),
                    tokens_at: self.inner.advertise.clone(),
                }
            }
            NodeRequest::Ask {
                epoch,
                asks: demands,
            } => {
                let grants = self.decide_as_leader(epoch, &demands).await;
                NodeResponse::Granted(grants.unwrap_or_else(|| undecided_grants(&demands)))
            }
            NodeRequest::Application(application) => {
                self.inner.applications.add(application, now_ms());
                NodeResponse::Done
            }
            NodeRequest::Programs => NodeResponse::Programs(self.local_resource_metrics()),
            NodeRequest::Limits { namespaces } => {
                NodeResponse::Programs(self.local_rule_metrics(&namespaces))
            }
            NodeRequest::Leases => NodeResponse::Programs(vec![self.local_leases()]),
            NodeRequest::Record {
                resource,
                until_ms,
                for_ms,
            } => {
                // A duration takes precedence over a deadline, because it does not depend on the
                // sender's clock.
                let until_ms = for_ms.map_or(until_ms, |ms| now_ms().saturating_add(ms));
                if let Err(error) = self.start_local_recording(&resource, until_ms) {
                    tracing::warn!(
                        resource,
                        why = error.to_string(),
                        "cannot start recording calls on this node"
                    );
                }
                NodeResponse::Done
            }
            NodeRequest::Recorded { resource } => {
                NodeResponse::Programs(self.take_local_recorded_calls(&resource))
            }
            NodeRequest::Deliveries => {
                NodeResponse::Deliveries(self.inner.applications.delivery_statuses())
            }
        }
    }

    /// Queries the other nodes and appends their results to this node's results in `results`.
    pub(super) async fn gather_from_nodes(
        &self,
        mut results: Vec<Json>,
        request: &NodeRequest,
    ) -> Vec<Json> {
        for reply in self.broadcast(request).await {
            if let NodeResponse::Programs(mut remote_results) = reply {
                results.append(&mut remote_results);
            }
        }
        results
    }

    /// Returns the cluster rule metrics of each namespace. They come from the leader if it is
    /// reachable.
    pub(super) async fn leader_rule_metrics(&self, namespaces: &[String]) -> Vec<Json> {
        let leadership = self.inner.leadership.borrow().clone();
        if let Leadership::There(leader, _) = leadership {
            let namespaces = namespaces.to_vec();
            let reply = self
                .send_to_node(&leader, &NodeRequest::Limits { namespaces })
                .await;
            if let Some(NodeResponse::Programs(limits)) = reply {
                return limits;
            }
        }
        self.local_rule_metrics(namespaces)
    }

    fn local_rule_metrics(&self, namespaces: &[String]) -> Vec<Json> {
        namespaces
            .iter()
            .map(|name| self.rule_metrics(name))
            .collect()
    }

    /// Returns the results of the rule deliveries, which only the leader makes.
    pub(super) async fn delivery_statuses(&self) -> HashMap<SocketAddr, DeliveryStatus> {
        let leadership = self.inner.leadership.borrow().clone();
        let Leadership::There(leader, _) = leadership else {
            return self.inner.applications.delivery_statuses();
        };
        match self.send_to_node(&leader, &NodeRequest::Deliveries).await {
            Some(NodeResponse::Deliveries(statuses)) => statuses,
            _ => HashMap::new(),
        }
    }

    /// Returns the token leases of all nodes.
    pub(super) async fn cluster_leases(&self) -> Vec<Json> {
        let local = vec![self.local_leases()];
        self.gather_from_nodes(local, &NodeRequest::Leases).await
    }

    fn local_leases(&self) -> Json {
        let now_ms = now_ms();
        let leases = self.inner.leases.lock();
        let valid = leases
            .iter()
            .filter(|(_, lease)| lease.tokens_left > 0 && now_ms < lease.until_ms);
        let valid =
            valid.map(|(rule, lease)| json!({ "flowId": rule, "tokens": lease.tokens_left }));
        json!({ "node": self.inner.node, "leases": valid.collect::<Vec<_>>() })
    }

    /// Returns the known token port address of each node.
    pub(super) fn token_addresses(&self) -> HashMap<String, String> {
        let peers = self.inner.peers.lock();
        let addresses = peers.iter();
        let mut addresses: HashMap<String, String> = addresses
            .map(|(node, peer)| (node.clone(), peer.token_address.clone()))
            .collect();
        addresses.insert(self.inner.node.clone(), self.inner.advertise.clone());
        addresses
    }

    /// Stores the nodes' token addresses, which this node needs to redirect clients if it becomes
    /// the leader.
    fn store_token_addresses(&self, nodes: HashMap<String, String>) {
        let mut peers = self.inner.peers.lock();
        for (node, tokens_at) in nodes {
            if node != self.inner.node {
                peers.entry(node).or_default().token_address = tokens_at;
            }
        }
    }

    /// Decides token requests from this node's leases, and forwards the remaining requests to the
    /// leader.
    pub(super) async fn decide_via_leader(
        &self,
        node: &str,
        epoch: u64,
        demands: &[TokenDemand],
    ) -> Vec<Grant> {
        let requested_ms = now_ms();
        let mut grants = undecided_grants(demands);

        let (indexes, forwarded) = self.grant_from_leases(demands, &mut grants, requested_ms);
        if forwarded.is_empty() {
            return grants;
        }

        let request = NodeRequest::Ask {
            epoch,
            asks: forwarded,
        };
        let reply = self.send_to_node(node, &request).await;

        // The demands are moved back out of the message to avoid a copy.
        let NodeRequest::Ask {
            asks: forwarded, ..
        } = request
        else {
            return grants;
        };

        // Discard a late reply. A new leader assumes that granted tokens are used within
        // `TOKEN_LIFETIME_MS`.
        if let Some(NodeResponse::Granted(leader_grants)) = reply
            && now_ms() <= requested_ms + TOKEN_LIFETIME_MS
        {
            let mut leases = self.inner.leases.lock();
            for ((index, demand), grant) in indexes.into_iter().zip(&forwarded).zip(leader_grants) {
                grants[index] = grant;
                // Extra tokens in the leader's grant replace the rule's lease.
                if grant.status == Status::Ok && matches!(demand.tokens, TokenKind::Flow { .. }) {
                    let lease = leases.entry(demand.flow_id).or_default();
                    if grant.extra > 0 {
                        lease.tokens_left = grant.extra;
                        lease.until_ms = requested_ms + TOKEN_LIFETIME_MS;
                        lease.remaining = grant.remaining;
                    }
                }
            }
        }
        grants
    }

    /// Fills in `grants` for the demands that this node's leases cover. Returns the indexes of the
    /// other demands, and their copies for the leader.
    fn grant_from_leases(
        &self,
        demands: &[TokenDemand],
        grants: &mut [Grant],
        requested_ms: u64,
    ) -> (Vec<usize>, Vec<TokenDemand>) {
        let mut indexes = Vec::new();
        let mut forwarded = Vec::new();

        let mut leases = self.inner.leases.lock();
        for (index, demand) in demands.iter().enumerate() {
            let mut demand = demand.clone();
            let may_use_lease = matches!(
                demand.tokens,
                TokenKind::Flow {
                    has_priority: false
                }
            );

            let lease = leases.get_mut(&demand.flow_id);
            if let Some(lease) = lease.filter(|_| may_use_lease && demand.count > 0) {
                let count = demand.count.unsigned_abs();
                lease.requested = lease.requested.saturating_add(count);
                if lease.tokens_left >= count && requested_ms < lease.until_ms {
                    lease.tokens_left -= count;
                    grants[index] = Grant {
                        status: Status::Ok,
                        remaining: lease.remaining,
                        wait_ms: 0,
                        extra: 0,
                    };
                    continue;
                }

                // The node asks for twice as many extra tokens as its clients have requested
                // since the last contact.
                demand.wish = std::mem::take(&mut lease.requested).saturating_mul(2);
            }

            indexes.push(index);
            forwarded.push(demand);
        }

        (indexes, forwarded)
    }
}
