//! The leader's choice of the connection for a phase-two call, among those of all nodes.
//!
//! The connection that registered the branch comes first, because only its process may be able to
//! finish it: it holds a prepared XA connection, or a TCC action's state in memory.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use diwan_wire_seata::{BranchStatus, BranchType};
use futures_util::future::join_all;

use super::call::CallResult;
use super::peers::{BranchCall, Candidate, Candidates, ClusterNodes, PeerOperation, PeerRequest};
use super::queue::{ReplyTo, RequestQueue};
use super::resources::Affinity;
use crate::state::{ConnectionId, Ended, Kind};

/// Time after which another node that has not responded counts as unreachable. While it delivers a
/// call, it is probed at this interval.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connections that an XA branch is offered to in one round.
const XA_ATTEMPTS_MAX: usize = 32;

/// A candidate and the name of its node.
type Target = (String, Candidate);

impl RequestQueue {
    /// Asks a branch to commit or roll back, and submits the result to the log.
    pub(super) fn call_branch(
        self: &Rc<Self>,
        transaction: i64,
        call: BranchCall,
        origin: Option<ConnectionId>,
        round: u32,
    ) {
        let BranchCall { branch, commit, .. } = call;
        tracing::debug!(
            transaction,
            branch,
            commit,
            "calling a branch for phase two"
        );

        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let (result, is_owner_unresponsive) = queue.route_call(call, origin, round).await;
            // The rollback of an XA branch whose SQL has failed ends like this.
            let is_ordinary = !commit && round == 0 && result.is_unknown_xa_branch();
            let CallResult { status, reason } = result;
            if reason.is_empty() || is_ordinary {
                tracing::debug!(
                    transaction,
                    branch,
                    ?status,
                    "a branch responded to phase two"
                );
            } else {
                tracing::warn!(
                    transaction,
                    branch,
                    commit,
                    reason,
                    "a phase-two call to a branch failed"
                );
            }

            let ended = Kind::Ended(Ended {
                transaction,
                branch,
                commit,
                status: status.map(|status| status.byte().into()),
                why: reason,
                is_owner_unresponsive,
            });
            queue.submit(ended.into(), ReplyTo::Own);
        });
    }

    /// Returns the result of the call, and whether the registering connection has timed out.
    async fn route_call(
        &self,
        mut call: BranchCall,
        origin: Option<ConnectionId>,
        round: u32,
    ) -> (CallResult, bool) {
        let is_xa = call.kind() == BranchType::Xa;
        let mut failure = None;
        if let Some(origin) = &origin {
            call.connection = origin.number;
            call.is_origin = true;
            // A timeout of another branch's call is a reason only if any process can do the work.
            call.skips_silent = round > 0 || call.kind() == BranchType::At;

            // After a restart of its database, a client keeps using the XA branch's dead
            // connection, whereas other clients can finish the branch.
            match self.call_on_node(&origin.node, &call).await {
                Some(result) if is_xa && has_database_error(&result) => failure = Some(result),
                Some(result) => return (result, false),
                None => {}
            }
        }

        call.skips_silent = false;
        let responses = self.query_candidates(&call).await;
        if responses
            .iter()
            .any(|(_, candidates)| candidates.is_confirmed)
        {
            return (CallResult::confirmed(&call), false);
        }

        let origin_node = origin.as_ref().map(|origin| &*origin.node);
        let mut is_owner_unresponsive = false;
        let mut targets = Vec::new();
        for (node, candidates) in responses {
            is_owner_unresponsive |= candidates.has_timed_out && origin_node == Some(&node);
            let connections = candidates.connections.into_iter();
            targets.extend(connections.map(|candidate| (node.clone(), candidate)));
        }

        let targets = order_targets(targets, is_xa, round as usize);
        let result = self.call_in_turn(call, targets, origin, failure).await;
        (result, is_owner_unresponsive)
    }

    /// Calls the first target that still has its connection. `failure` is the response of the
    /// registering connection, if it was called.
    async fn call_in_turn(
        &self,
        mut call: BranchCall,
        targets: Vec<Target>,
        origin: Option<ConnectionId>,
        mut failure: Option<CallResult>,
    ) -> CallResult {
        let has_called_origin = failure.is_some();
        for (node, candidate) in targets {
            call.connection = candidate.connection;
            call.is_origin = match &origin {
                Some(origin) => *origin.node == node && origin.number == candidate.connection,
                None => candidate.affinity == Affinity::Address as u32,
            };
            if call.is_origin && has_called_origin {
                continue;
            }
            let Some(result) = self.call_on_node(&node, &call).await else {
                continue;
            };

            // Only the process that holds an XA branch can finish it, so all are tried. The branch
            // counts as unknown only if none of them fails in another way.
            if call.kind() != BranchType::Xa || result.status == Some(call.success()) {
                return result;
            }
            if failure
                .as_ref()
                .is_none_or(CallResult::is_unknown_xa_branch)
            {
                failure = Some(result);
            }
        }

        failure.unwrap_or_else(|| {
            let reason = format!("no resource manager for {} is connected", call.resource);
            CallResult::no_response(reason)
        })
    }

    /// Lists the suitable connections on all reachable nodes, by the name of the node.
    async fn query_candidates(&self, call: &BranchCall) -> Vec<(String, Candidates)> {
        let mut responses = vec![(self.node_name().to_owned(), self.local_candidates(call))];

        if let Some(nodes) = &self.nodes {
            let request = PeerRequest {
                candidates_for: Some(call.without_data()),
                ..PeerOperation::Ports(true).into()
            };
            let mut peers = nodes.members.borrow().clone();
            peers.retain(|peer| *peer != nodes.name);

            let queries = peers
                .iter()
                .map(|peer| nodes.query(peer, &request, NODE_TIMEOUT));
            let results = join_all(queries).await;
            for (peer, response) in peers.into_iter().zip(results) {
                let Some(response) = response else { continue };
                // A node with an earlier release selects the connection itself.
                let candidates = response.candidates.unwrap_or_else(|| Candidates {
                    connections: vec![Candidate::default()],
                    ..Candidates::default()
                });
                responses.push((peer, candidates));
            }
        }
        responses
    }

    /// Returns `None` if the node is gone, is unreachable or no longer has the connection.
    async fn call_on_node(&self, node: &str, call: &BranchCall) -> Option<CallResult> {
        let Some(nodes) = self.nodes.as_ref().filter(|nodes| nodes.name != node) else {
            return self.call_local_connection(call).await;
        };

        // In a restored copy, a branch names a node of the original cluster.
        if !nodes.members.borrow().iter().any(|member| member == node) {
            return None;
        }

        let request = PeerOperation::Call(call.clone()).into();
        tokio::select! {
            biased;
            response = nodes.query(node, &request, Duration::MAX) => response?.into_call_result(),
            () = wait_until_unreachable(nodes, node) => None,
        }
    }
}

fn has_database_error(result: &CallResult) -> bool {
    matches!(
        result.status,
        Some(
            BranchStatus::PhaseTwoCommitFailedRetryable
                | BranchStatus::PhaseTwoRollbackFailedRetryable
        )
    )
}

async fn wait_until_unreachable(nodes: &ClusterNodes, node: &str) {
    let probe = PeerOperation::Ports(true).into();
    loop {
        tokio::time::sleep(NODE_TIMEOUT).await;
        if nodes.query(node, &probe, NODE_TIMEOUT).await.is_none() {
            return;
        }
    }
}

/// Orders the connections for one round: the responsive ones first, and then by their affinity.
/// Each round starts elsewhere, so that one broken process does not block the branch.
fn order_targets(mut targets: Vec<Target>, is_xa: bool, round: usize) -> Vec<Target> {
    let rank = |(_, candidate): &Target| (candidate.is_silent, Reverse(candidate.affinity));
    targets.sort_by_key(rank);

    if is_xa && targets.len() > XA_ATTEMPTS_MAX {
        let start = round.wrapping_mul(XA_ATTEMPTS_MAX) % targets.len();
        targets.rotate_left(start);
        targets.truncate(XA_ATTEMPTS_MAX);
    } else if let Some(best) = targets.first().map(rank) {
        let equal_count = targets.partition_point(|target| rank(target) == best);
        targets[..equal_count].rotate_left(round % equal_count);
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_connections(candidates: &[(Affinity, bool)], is_xa: bool) -> Vec<u64> {
        let numbered = (1..).zip(candidates);
        let targets = Vec::from_iter(numbered.map(|(connection, &(affinity, is_silent))| {
            let candidate = Candidate {
                connection,
                affinity: affinity as u32,
                is_silent,
            };
            (String::new(), candidate)
        }));
        let first = |round| order_targets(targets.clone(), is_xa, round)[0].1.connection;
        (0..3).map(first).collect()
    }

    #[test]
    fn rounds_rotate_among_the_closest_responsive_connections() {
        let candidates = [
            (Affinity::Address, true),
            (Affinity::Application, false),
            (Affinity::Host, false),
            (Affinity::Host, false),
        ];
        assert_eq!(first_connections(&candidates, false), [3, 4, 3]);
    }

    #[test]
    fn an_xa_branch_reaches_every_connection_within_a_few_rounds() {
        let candidates = [(Affinity::Host, false); 70];
        assert_eq!(first_connections(&candidates, true), [1, 33, 65]);
    }
}
