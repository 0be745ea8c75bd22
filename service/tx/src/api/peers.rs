//! Protocol between coordinator nodes. Requests are forwarded to the leader, and phase-two calls to
//! the node that the resource manager is connected to.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_service_host::Caller;
use diwan_wire_seata::{BranchEndRequest, BranchStatus, BranchType};
use prost::{Message, Oneof};
use tokio::sync::watch;
use tokio::time::Instant;

use super::call::CallResult;
use super::contention::RowContention;
use super::queue::{ReplyTo, RequestQueue};
use crate::state::{CommandResult, Kind, Operation, success_status};

/// Message class of requests between coordinator nodes.
pub const TX_CLASS: &str = "diwan.tx";

/// Connection to the other coordinator nodes.
#[derive(Clone)]
pub struct ClusterNodes {
    /// Name of this node.
    pub name: String,
    /// Current names of all nodes.
    pub members: watch::Receiver<Vec<String>>,
    /// Current names of the nodes that are not standbys. Clients are sent only to these.
    pub voters: watch::Receiver<Vec<String>>,
    /// Sends requests to the other nodes.
    pub caller: Arc<dyn Caller>,
}

/// Request from one coordinator node to another.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PeerRequest {
    #[prost(oneof = "PeerOperation", tags = "1, 2, 3, 4, 7")]
    pub(super) kind: Option<PeerOperation>,
    /// Whether a branch registration may wait for its row locks.
    #[prost(bool, tag = "5")]
    pub(super) may_wait: bool,
    /// A call for which the node is to list its connections. This accompanies a request for the
    /// node's addresses, because earlier releases do not respond to an unknown operation.
    #[prost(message, optional, tag = "6")]
    pub(super) candidates_for: Option<BranchCall>,
}

impl From<PeerOperation> for PeerRequest {
    fn from(kind: PeerOperation) -> Self {
        Self {
            kind: Some(kind),
            ..Self::default()
        }
    }
}

impl ClusterNodes {
    /// Sends a request to another node. Returns `None` unless it has responded within `timeout`.
    pub(super) async fn query(
        &self,
        node: &str,
        request: &PeerRequest,
        timeout: Duration,
    ) -> Option<PeerResponse> {
        let response = self.caller.request(node, request.encode_to_vec().into());
        let content = tokio::time::timeout(timeout, response).await.ok()?.ok()?;
        PeerResponse::decode(&content[..]).ok()
    }
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum PeerOperation {
    /// An operation forwarded to the leader.
    #[prost(message, tag = "1")]
    Operation(Operation),
    /// A read forwarded to the leader.
    #[prost(message, tag = "2")]
    Read(ReadQuery),
    /// A phase-two call that the leader delegates to this node.
    #[prost(message, tag = "3")]
    Call(BranchCall),
    /// A request for the node's advertised addresses.
    #[prost(bool, tag = "4")]
    Ports(bool),
    /// A request for the rows with lock conflicts that the node has seen as the leader.
    #[prost(bool, tag = "7")]
    Contention(bool),
}

impl PeerOperation {
    /// Returns whether this records a phase-two call that has not failed.
    pub(super) fn is_confirmation(&self) -> bool {
        matches!(
            self,
            Self::Operation(Operation { kind: Some(Kind::Ended(ended)) }) if ended.why.is_empty()
        )
    }
}

/// Advertised addresses of a node, each as `host:port`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Ports {
    /// Address for Seata clients.
    #[prost(string, tag = "1")]
    pub(super) transaction: String,
    /// Address of the HTTP API.
    #[prost(string, tag = "2")]
    pub(super) control: String,
}

/// A query for the status of a transaction or for the availability of row locks.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ReadQuery {
    #[prost(sint64, tag = "1")]
    pub(super) transaction: i64,
    /// Rows to check for lock conflicts. If absent, the transaction's status is queried.
    #[prost(message, optional, tag = "2")]
    pub(super) rows: Option<LockRows>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LockRows {
    #[prost(string, tag = "1")]
    pub(super) resource: String,
    #[prost(string, tag = "2")]
    pub(super) lock_key: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct BranchCall {
    #[prost(bool, tag = "1")]
    pub(super) commit: bool,
    #[prost(string, tag = "2")]
    xid: String,
    #[prost(sint64, tag = "3")]
    pub(super) branch: i64,
    #[prost(uint32, tag = "4")]
    branch_type: u32,
    #[prost(string, tag = "5")]
    pub(super) resource: String,
    #[prost(string, tag = "6")]
    application_data: String,
    #[prost(string, tag = "7")]
    pub(super) client: String,
    /// The connection to call, or 0 to let the node select one.
    #[prost(uint64, tag = "8")]
    pub(super) connection: u64,
    /// Whether the branch was registered on `connection`.
    #[prost(bool, tag = "9")]
    pub(super) is_origin: bool,
    /// Whether to skip the connection if it has left its last call unanswered.
    #[prost(bool, tag = "10")]
    pub(super) skips_silent: bool,
}

/// A connection that may run a branch's phase two.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Candidate {
    #[prost(uint64, tag = "1")]
    pub(super) connection: u64,
    /// The number of an [`Affinity`](super::resources::Affinity).
    #[prost(uint32, tag = "2")]
    pub(super) affinity: u32,
    /// Whether the last call on the connection timed out.
    #[prost(bool, tag = "3")]
    pub(super) is_silent: bool,
}

/// One node's connections that may run a branch's phase two.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Candidates {
    #[prost(message, repeated, tag = "1")]
    pub(super) connections: Vec<Candidate>,
    /// Whether a resource manager on the node has already confirmed the call.
    #[prost(bool, tag = "2")]
    pub(super) is_confirmed: bool,
    /// Whether the node has closed the call's connection because its client stopped responding.
    #[prost(bool, tag = "3")]
    pub(super) has_timed_out: bool,
}

impl BranchCall {
    pub(super) fn new(commit: bool, end: BranchEndRequest, client: String) -> Self {
        Self {
            commit,
            xid: end.xid,
            branch: end.branch_id,
            branch_type: end.branch_type.byte().into(),
            resource: end.resource_id,
            application_data: end.application_data,
            client,
            ..Self::default()
        }
    }

    pub(super) fn kind(&self) -> BranchType {
        let code = u8::try_from(self.branch_type).ok();
        code.and_then(BranchType::from_byte)
            .unwrap_or(BranchType::At)
    }

    /// Returns the status with which the branch confirms this call.
    pub(super) fn success(&self) -> BranchStatus {
        success_status(self.commit)
    }

    /// Returns the call without the application's data, which can be large.
    pub(super) fn without_data(&self) -> Self {
        Self {
            application_data: String::new(),
            xid: String::new(),
            resource: self.resource.clone(),
            client: self.client.clone(),
            ..*self
        }
    }

    pub(super) fn to_request(&self) -> BranchEndRequest {
        BranchEndRequest {
            xid: self.xid.clone(),
            branch_id: self.branch,
            branch_type: self.kind(),
            resource_id: self.resource.clone(),
            application_data: self.application_data.clone(),
        }
    }
}

/// Response to a request from another coordinator node.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PeerResponse {
    /// Result of an operation or a read.
    #[prost(message, optional, tag = "1")]
    pub(super) answer: Option<CommandResult>,
    /// Branch status returned by a phase-two call.
    #[prost(uint32, optional, tag = "2")]
    pub(super) status: Option<u32>,
    /// Reason why a call or another request failed.
    #[prost(string, optional, tag = "3")]
    pub(super) why: Option<String>,
    /// Whether no resource manager for the branch is connected to this node.
    #[prost(bool, tag = "4")]
    pub(super) nobody: bool,
    /// Whether the failed operation may have been applied anyway.
    #[prost(bool, tag = "5")]
    pub(super) unknown: bool,
    /// Advertised addresses of the node.
    #[prost(message, optional, tag = "6")]
    pub(super) ports: Option<Ports>,
    /// The response to `candidates_for`, which earlier releases omit.
    #[prost(message, optional, tag = "7")]
    pub(super) candidates: Option<Candidates>,
    #[prost(message, repeated, tag = "8")]
    pub(super) contended_rows: Vec<RowContention>,
}

impl PeerResponse {
    fn from_call_result(result: Option<CallResult>) -> Self {
        let Some(CallResult { status, reason }) = result else {
            return Self {
                nobody: true,
                ..Self::default()
            };
        };
        Self {
            status: status.map(|status| status.byte().into()),
            why: Some(reason),
            ..Self::default()
        }
    }

    /// Returns the result of a call, or `None` if the node has no resource manager for the branch.
    pub(super) fn into_call_result(self) -> Option<CallResult> {
        if self.nobody {
            return None;
        }
        let status = self.status.and_then(|status| u8::try_from(status).ok());
        Some(CallResult {
            status: status.and_then(BranchStatus::from_byte),
            reason: self.why.unwrap_or_default(),
        })
    }
}

pub(super) type Reply = Box<dyn FnOnce(Bytes) + Send>;

pub(super) fn send_reply(reply: Reply, response: &PeerResponse) {
    reply(response.encode_to_vec().into());
}

/// Handles a request from another node.
pub(super) fn handle_request(queue: &Rc<RequestQueue>, content: &Bytes, reply_to: Reply) {
    let request = PeerRequest::decode(&content[..]).unwrap_or_default();

    match request.kind {
        Some(PeerOperation::Operation(operation)) => {
            queue.submit_with_lock_wait(operation, ReplyTo::Peer(reply_to), request.may_wait)
        }
        Some(PeerOperation::Read(read)) => queue.submit_read(read, ReplyTo::Peer(reply_to)),
        // The leader asks this node to call a branch whose resource manager may be connected here.
        Some(PeerOperation::Call(call)) => {
            let queue = queue.clone();
            tokio::task::spawn_local(async move {
                let result = queue.call_local_connection(&call).await;
                send_reply(reply_to, &PeerResponse::from_call_result(result));
            });
        }
        Some(PeerOperation::Ports(_)) => send_reply(
            reply_to,
            &PeerResponse {
                ports: Some(queue.ports.clone()),
                candidates: request
                    .candidates_for
                    .map(|call| queue.local_candidates(&call)),
                ..PeerResponse::default()
            },
        ),
        Some(PeerOperation::Contention(_)) => send_reply(
            reply_to,
            &PeerResponse {
                contended_rows: queue.contention.lock().rows(Instant::now()),
                ..PeerResponse::default()
            },
        ),
        None => queue.count_malformed(),
    }
}
