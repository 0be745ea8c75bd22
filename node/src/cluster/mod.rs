//! Node-to-node requests about Raft groups.
//!
//! Any node can serve an operator, because it forwards each request to the group's leader.

mod auto_join;
pub(crate) mod conflict;
mod member_health;
mod membership;
mod membership_change;
pub(crate) mod monitor;
mod new_members;
pub mod peer_check;
mod recovery;
mod standbys;
mod status;
mod switchover;
pub(crate) mod zones;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_service_role::Epoch;
use diwan_storage_raft::{ErrorCode, PeerId};
use diwan_storage_runtime::{CliClient, NAME_CLASS, NodeHandle, ServiceError, ServiceReply};
use diwan_wire_admin::logs::{RaftGroup, RaftResult};
use diwan_wire_jraft::Message;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::logs::clock;
use crate::logs::describe_group;
use crate::logs::raft_operation::{MemberResponse, Operation};
use crate::settings::Settings;
pub(crate) use auto_join::add_joining_nodes;
pub(crate) use membership::apply_membership_change;
pub(crate) use membership_change::MembershipChange;
use new_members::{LogPosition, NewMembers};
pub(crate) use recovery::{RecoveryMode, recover_cluster};
pub(crate) use status::{collect_cluster_status, external_store_status};
pub(crate) use switchover::switch_over;

/// RPC class name of cluster requests between nodes.
const CLUSTER_REQUEST_CLASS: &str = "diwan.Cluster";
/// Timeout of a membership change, including the time that a new member needs to catch up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time that a status request waits for each node's report.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of damaged files that the status lists for one node.
const DAMAGE_LISTED_MAX: usize = 20;
const NO_LEADER: &str = "no leader is known";
/// Error message for a node that has no working group.
const NO_MEMBER: &str = "this node is not in a working cluster: it has not been added yet, or a majority of the \
     members is unreachable";

/// The reason why a request to a node has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{NO_LEADER}")]
    NoLeader,
    #[error("leader {leader}: {error}")]
    AtLeader { leader: PeerId, error: Box<Self> },
    #[error(transparent)]
    Call(#[from] ServiceError),
    /// The request or the envelope of its response is not valid JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("invalid response: {0}")]
    InvalidResponse(serde_json::Error),
    /// The node has responded with this error message.
    #[error("{0}")]
    Rejected(String),
    #[error("the node has stopped")]
    NodeStopped,
}

/// A request to a group's leader, or to a node about itself.
#[derive(Default, Serialize, Deserialize)]
struct LeaderRequest {
    /// Name of the group, or empty to request the node's own report.
    group: String,
    /// Name and parameters of an [`Operation`], or `None` to request the group's status.
    operation: Option<(String, BTreeMap<String, String>)>,
    /// Makes the node enter this epoch, as a survivor of a forced recovery.
    new_epoch: Option<Epoch>,
    /// Replaces the group's voters and standbys. Earlier releases ignore it.
    new_members: Option<NewMembers>,
}

impl LeaderRequest {
    fn status(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            ..Self::default()
        }
    }

    fn for_operation(group: &str, operation: &Operation) -> Self {
        let operation = operation.to_parameters();
        Self {
            group: group.to_owned(),
            operation: operation.map(|(name, parameters)| (name.to_owned(), parameters)),
            ..Self::default()
        }
    }
}

/// The response to a [`LeaderRequest`].
#[derive(Serialize, Deserialize)]
struct LeaderResponse {
    /// JRaft error code, or 0 on success.
    code: i32,
    answer: Value,
}

/// The content of a response about a group.
#[derive(Default, Serialize, Deserialize)]
struct GroupReport {
    answer: Option<RaftResult>,
    status: Option<RaftGroup>,
}

/// The content of a response about the node itself. Earlier releases omit some fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    name: String,
    disk_full: bool,
    clock_problems: Vec<String>,
    pub(crate) histories: BTreeMap<String, conflict::GroupHistory>,
    epoch: Option<Epoch>,
    /// The groups in which the node lacks entries that were committed before it started.
    catching_up: Vec<String>,
    /// Descriptions of the first damaged files.
    damage: Vec<String>,
    /// The groups of which the node has no complete copy, because of damaged files.
    damaged_logs: Vec<String>,
    /// The end of each log. It is empty if the node runs a release without standbys.
    positions: BTreeMap<String, LogPosition>,
}

impl NodeReport {
    /// Returns `None` if the node has stopped.
    async fn collect(node: &NodeHandle) -> Option<Self> {
        let metrics = node.metrics().await?;
        let mut disks = std::iter::once(&metrics.disk).chain(&metrics.entries_disk);
        let catching_up = metrics
            .groups
            .iter()
            .filter(|group| group.status.leader.is_some() && group.status.catching_up_to.is_some());
        let catching_up = catching_up.map(|group| group.name.clone()).collect();

        let damage = node.damage();
        let logs = metrics.groups.iter().map(|group| group.name.clone());
        let damaged_logs = logs
            .filter(|log| damage.iter().any(|file| file.affects(log)))
            .collect();
        let damage = damage
            .iter()
            .take(DAMAGE_LISTED_MAX)
            .map(ToString::to_string)
            .collect();

        Some(Self {
            name: metrics.id.to_string(),
            disk_full: disks.any(|disk| disk.wal.full),
            clock_problems: clock::read_clock_status(node).await?.problems,
            histories: conflict::GroupHistory::from_groups(&metrics.groups),
            epoch: Some(Epoch::from_suffix(&node.cluster_suffix().await?)),
            catching_up,
            damage,
            damaged_logs,
            positions: LogPosition::from_groups(&metrics.groups),
        })
    }
}

fn parse_response<T: serde::de::DeserializeOwned>(content: Value) -> Result<T, RequestError> {
    serde_json::from_value(content).map_err(RequestError::InvalidResponse)
}

impl LeaderResponse {
    fn rejected(code: ErrorCode, reason: impl ToString) -> Self {
        Self {
            code: code.number(),
            answer: reason.to_string().into(),
        }
    }
}

/// Serves the requests of the other nodes.
pub(crate) fn serve_cluster_requests(node: &NodeHandle) {
    let handle = node.clone();
    let handler = move |content: Bytes, reply: ServiceReply| {
        let request = serde_json::from_slice(&content);
        let respond = move |response: LeaderResponse| {
            reply.send(serde_json::to_vec(&response).unwrap_or_default().into());
        };
        match request {
            Ok(request) => handle_request(&handle, request, respond),
            Err(error) => respond(LeaderResponse::rejected(ErrorCode::Invalid, error)),
        }
    };

    node.serve(CLUSTER_REQUEST_CLASS, Arc::new(handler));
}

/// Returns whether another running node with the same name is reachable at this node's address.
///
/// Both nodes would vote as one member, so a term could have two leaders.
pub(crate) async fn has_duplicate_node(settings: &Settings) -> bool {
    // No check is needed if the node listens on its advertised address or its port is in use: a
    // duplicate then fails to bind.
    if settings
        .listen
        .is_none_or(|address| TcpListener::bind(address).is_err())
    {
        return false;
    }

    let name = request_node_name(settings);
    matches!(tokio::time::timeout(REQUEST_TIMEOUT, name).await, Ok(Some(name)) if name == settings.node)
}

/// Returns the name of the node that responds at this node's advertised address, if there is one.
async fn request_node_name(settings: &Settings) -> Option<PeerId> {
    let node = &settings.node;
    let security = &settings.security;

    // Try a plain TCP connection first. Usually nothing listens there, and the RPC client would
    // log a warning.
    let host = node.host().trim_matches(['[', ']']);
    TcpStream::connect((host, node.port())).await.ok()?;

    let client = CliClient::new(
        REQUEST_TIMEOUT,
        security.token.clone(),
        security.tls.as_ref(),
    );
    let mut client = client.ok()?;
    let request = serde_json::to_vec(&LeaderRequest::default()).ok()?;
    let Ok(response) = client
        .call(node, CLUSTER_REQUEST_CLASS, &request)
        .await
        .ok()?
        .await
    else {
        // A node that serves only its members still reports its name.
        let name = client.call(node, NAME_CLASS, &[]).await.ok()?.await.ok()?;
        return std::str::from_utf8(&name).ok()?.parse().ok();
    };

    let response: LeaderResponse = serde_json::from_slice(&response).ok()?;
    NodeReport::deserialize(response.answer)
        .ok()?
        .name
        .parse::<PeerId>()
        .ok()
}

/// Handles a request from another node or from this one.
fn handle_request(
    node: &NodeHandle,
    request: LeaderRequest,
    respond: impl FnOnce(LeaderResponse) + Send + 'static,
) {
    let LeaderRequest {
        group,
        operation,
        new_epoch,
        new_members,
    } = request;

    if let Some(members) = new_members {
        return members.apply(node, group, respond);
    }

    if let Some(epoch) = new_epoch {
        tracing::warn!(epoch = epoch.number, "a forced recovery starts a new epoch");
        return node.run(move |node| {
            respond(match node.set_cluster_suffix(&epoch.to_suffix()) {
                Ok(()) => LeaderResponse {
                    code: 0,
                    answer: Value::Null,
                },
                Err(error) => LeaderResponse::rejected(ErrorCode::Internal, error),
            });
        });
    }

    // A request without a group asks for the node's own report.
    if group.is_empty() {
        let node = node.clone();
        tokio::spawn(async move {
            if let Some(report) = NodeReport::collect(&node).await {
                respond(LeaderResponse {
                    code: 0,
                    answer: json!(report),
                });
            }
        });
        return;
    }

    // A request without an operation asks for the group's status and its live members.
    let operation = match operation {
        None => Operation::Peers { alive: true },
        Some((name, parameters)) => match Operation::parse(&name, &parameters) {
            Ok(operation) => operation,
            Err(reason) => return respond(LeaderResponse::rejected(ErrorCode::Invalid, reason)),
        },
    };

    node.of(&group).run(move |node| {
        let message = operation.message(&group, node.id());
        let metrics = node.metrics();
        let status = metrics
            .groups
            .iter()
            .find(|candidate| candidate.name == group);
        let status = status.map(|status| describe_group(&metrics.id, status));

        node.operate(message, move |message| {
            respond(match message {
                Message::ErrorResponse(error_response) if error_response.error_code != 0 => {
                    LeaderResponse {
                        code: error_response.error_code,
                        answer: error_response.error_message.unwrap_or_default().into(),
                    }
                }
                other => {
                    let result = MemberResponse::of(other).map(MemberResponse::into_result);
                    let report = GroupReport {
                        answer: result,
                        status,
                    };
                    LeaderResponse {
                        code: 0,
                        answer: json!(report),
                    }
                }
            });
        });
    });
}

/// Sends a request to the group's current leader, and retries for up to `wait_max`.
async fn send_to_leader_with_retries(
    node: &NodeHandle,
    request: &LeaderRequest,
    wait_max: Duration,
) -> Result<GroupReport, RequestError> {
    let timeout = if request.operation.is_some() || request.new_members.is_some() {
        CHANGE_TIMEOUT
    } else {
        REQUEST_TIMEOUT
    };

    let started = Instant::now();
    loop {
        let response = send_to_leader(node, request, timeout).await;
        let reason = match response {
            Ok(LeaderResponse { code: 0, answer }) => return parse_response(answer),
            Ok(LeaderResponse { code, answer }) => {
                let reason =
                    RequestError::Rejected(answer.as_str().unwrap_or("refused").to_owned());
                let transient_codes = [ErrorCode::NotPermitted, ErrorCode::Busy, ErrorCode::Again];
                if !transient_codes.contains(&ErrorCode::of(code)) {
                    return Err(reason);
                }
                reason
            }
            Err(reason) => reason,
        };

        if started.elapsed() >= wait_max {
            return Err(reason);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn send_to_leader(
    node: &NodeHandle,
    request: &LeaderRequest,
    timeout: Duration,
) -> Result<LeaderResponse, RequestError> {
    let name = request.group.clone();
    let host = node.of(&name);
    let leader = host
        .query(move |node| node.status(&name)?.leader)
        .await
        .flatten()
        .ok_or(RequestError::NoLeader)?;
    let response = send_request(node, &leader, request, timeout).await;
    response.map_err(|error| RequestError::AtLeader {
        leader,
        error: Box::new(error),
    })
}

/// Queries the nodes concurrently, and returns each node's report or error.
pub(crate) async fn probe_nodes<'n>(
    node: &NodeHandle,
    names: impl IntoIterator<Item = &'n String>,
    timeout: Duration,
) -> BTreeMap<String, Result<NodeReport, RequestError>> {
    let mut requests = JoinSet::new();

    for peer in names
        .into_iter()
        .filter_map(|name| name.parse::<PeerId>().ok())
    {
        let node = node.clone();
        requests.spawn(async move {
            let response = send_request(&node, &peer, &LeaderRequest::default(), timeout).await;
            (
                peer.to_string(),
                response.and_then(|response| parse_response(response.answer)),
            )
        });
    }

    requests.join_all().await.into_iter().collect()
}

/// Executes a request on one member, whether it is the leader or not.
async fn execute_on_member(
    node: &NodeHandle,
    member: &PeerId,
    request: &LeaderRequest,
) -> Result<(), RequestError> {
    let response = send_request(node, member, request, monitor::STALLED_AFTER).await?;
    match response.code {
        0 => Ok(()),
        _ => Err(RequestError::Rejected(
            response.answer.as_str().unwrap_or("rejected").to_owned(),
        )),
    }
}

/// Executes an operation on one member, and returns its result or its error code and message.
pub(crate) async fn forward_operation(
    node: &NodeHandle,
    member: &PeerId,
    group: &str,
    operation: &Operation,
) -> Result<Option<RaftResult>, (ErrorCode, String)> {
    let request = LeaderRequest::for_operation(group, operation);
    let response = send_request(node, member, &request, CHANGE_TIMEOUT).await;
    let LeaderResponse { code, answer } =
        response.map_err(|reason| (ErrorCode::TimedOut, reason.to_string()))?;

    if code == 0 {
        let report = parse_response::<GroupReport>(answer)
            .map_err(|reason| (ErrorCode::Invalid, reason.to_string()))?;
        return Ok(report.answer);
    }

    let reason = answer.as_str().unwrap_or("rejected");
    Err((ErrorCode::of(code), reason.to_owned()))
}

/// Sends a request to a node, which may be this node.
async fn send_request(
    node: &NodeHandle,
    peer: &PeerId,
    request: &LeaderRequest,
    timeout: Duration,
) -> Result<LeaderResponse, RequestError> {
    let content = serde_json::to_vec(request).unwrap_or_default();
    if node.query(|node| node.id().clone()).await.as_ref() != Some(peer) {
        let response_body = node
            .call(peer.clone(), CLUSTER_REQUEST_CLASS, content.into(), timeout)
            .await?;
        return Ok(serde_json::from_slice(&response_body)?);
    }

    let (sender, receiver) = oneshot::channel();
    let request = serde_json::from_slice(&content)?;
    handle_request(node, request, |response| drop(sender.send(response)));
    receiver.await.map_err(|_| RequestError::NodeStopped)
}

/// Returns the groups whose voters this node knows, each with its voters, and the names of the
/// remaining groups.
async fn voters_by_group(node: &NodeHandle) -> (Vec<(String, Vec<String>)>, Vec<String>) {
    let metrics = node.metrics().await;
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for group in metrics.into_iter().flat_map(|metrics| metrics.groups) {
        match &group.status.configuration.peers[..] {
            [] => unknown.push(group.name),
            voters => known.push((group.name, voters.iter().map(PeerId::to_string).collect())),
        }
    }
    (known, unknown)
}

/// Returns how many more voters can fail, or `None` if the live voters are not a majority.
fn tolerated_failures(voters: usize, alive: usize) -> Option<usize> {
    alive.checked_sub(voters / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerated_failures_leave_a_majority() {
        for (voters, alive, expected) in [
            (1, 1, Some(0)),
            (2, 2, Some(0)),
            (3, 3, Some(1)),
            (3, 2, Some(0)),
            (3, 1, None),
            (5, 5, Some(2)),
            (5, 4, Some(1)),
        ] {
            assert_eq!(
                tolerated_failures(voters, alive),
                expected,
                "{alive} of {voters}"
            );
        }
    }
}
