//! Rebalancing of log ownership.
//!
//! After restarts, one node could end up owning all logs. An owner therefore hands a log to a node
//! that precedes it in the log's takeover order, once that node has nearly caught up.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_runtime::NodeHandle;

use crate::host::{LogStatus, preceding_nodes};
use crate::logs::Logs;

/// Message class of the progress query between nodes. The request is a log name, and the response
/// is the number of the next block that the node will apply.
const PROGRESS_CLASS: &str = "diwan.log.next";
/// Interval at which an owner checks whether a log should move to another node.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of a progress query.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which an owner leaves a log to the preferred node before it may take the log back.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(2);
/// Maximum lag, in blocks, of a node that a log is handed to.
const LAG_BLOCKS_MAX: u64 = 16;

impl Logs {
    /// Starts serving progress queries and handing logs over to their preferred nodes.
    pub fn spread(&self, node: &NodeHandle, own_name: String, members: Vec<String>) {
        // A progress query names a log. The response is the number of the next block that this node
        // will apply.
        let logs = self.clone();
        node.serve(
            PROGRESS_CLASS,
            Arc::new(move |name, reply| {
                logs.run_on_host(move |host| {
                    let is_requested_log = |log: &LogStatus| log.name.as_bytes() == &*name;
                    if let Some(log) = host.status().into_iter().find(is_requested_log) {
                        let next = log.status.position.next.to_be_bytes();
                        reply.send(Bytes::copy_from_slice(&next));
                    }
                });
            }),
        );

        // Periodically release each log that another node should lead, and pause so that it can
        // take over.
        let logs = self.clone();
        let node = node.clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(REBALANCE_INTERVAL).await;
                let Some(statuses) = logs.status().await else {
                    return;
                };

                // If the store rejects writes, for example because it is full, no other node could
                // take over.
                let can_hand_over = |log: &LogStatus| log.leading && !log.status.is_refused;
                for log in statuses.into_iter().filter(can_hand_over) {
                    let Some(preferred) =
                        find_preferred_node(&node, &own_name, &members, &log).await
                    else {
                        continue;
                    };

                    let log = log.name;
                    tracing::info!(
                        log,
                        node = preferred,
                        "handing the log over to its preferred node"
                    );
                    logs.run_on_host(move |host| host.rest(&log, HAND_OVER_PAUSE));
                }
            }
        });
    }
}

/// Returns the first node in the log's takeover order that precedes this node, responds and has
/// nearly caught up.
async fn find_preferred_node<'a>(
    node: &NodeHandle,
    own_name: &str,
    members: &'a [String],
    log: &LogStatus,
) -> Option<&'a String> {
    let mut order: Vec<&String> = preceding_nodes(&log.name, own_name, members).collect();
    order.sort_by_key(|member| preceding_nodes(&log.name, member, members).count());

    for candidate in order {
        let name = Bytes::copy_from_slice(log.name.as_bytes());
        let response = node
            .call(candidate.parse().ok()?, PROGRESS_CLASS, name, PEER_TIMEOUT)
            .await;
        let next = response.ok().and_then(|next| next.as_ref().try_into().ok());
        if next.is_some_and(|next| u64::from_be_bytes(next) + LAG_BLOCKS_MAX >= log.status.next) {
            return Some(candidate);
        }
    }
    None
}
