//! Cluster-wide queries. Applications may send spans to any node, so the node that receives a query
//! forwards it to all other nodes and merges the results.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderValue;
use axum::response::Response;
use bytes::Bytes;
use diwan_core_cold::ColdSort as _;
use diwan_core_net::admission::TelemetryMemoryError;
use diwan_storage_service_host::{Caller, PendingCall};
use diwan_wire_admin::observe::{Dependency, ObserveStatus};
use diwan_wire_otlp::{from_hex, to_hex};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::TraceService;
use super::kept::KeptResponse;
use super::loading::{encode_spans_for_peer, reserve_for_links};
use crate::activity::ServiceActivity;
use crate::store::{
    LOADED_SPANS_MAX, NanosecondRange, Operation, ServiceLinks, ServiceStatistics, SpanQuery,
    TraceId,
};

/// Message class of trace requests between nodes.
pub const NODES_CLASS: &str = "diwan.observe";
/// Response header that explains why a result may be incomplete.
pub const GAPS_HEADER: &str = diwan_wire_admin::STALE_HEADER;

/// Connection to the other nodes of the cluster.
#[derive(Clone)]
pub struct PeerNodes {
    /// Current names of all other nodes.
    pub others: watch::Receiver<Vec<String>>,
    /// Sends requests to the other nodes.
    pub caller: Arc<dyn Caller>,
}

/// Timeout of the cheap probe sent to a node that failed its last request. Without the probe, a
/// hung node would delay every step of every query.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of seconds for which applications keep spans buffered because a node does not
/// respond.
const UNRESPONSIVE_ROUNDS_MAX: u32 = 60;

/// Position up to which this node has read another node's list of kept traces.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerPosition {
    /// Sequence number of the last ID received.
    last: u64,
    /// Epoch of the other node to which `last` belongs.
    epoch: u64,
    unresponsive_rounds: u32,
}

/// Request from one node to another.
#[derive(Serialize, Deserialize)]
pub(super) enum PeerRequest {
    /// Requests the IDs and start times of the newest traces with a matching span.
    Find(SpanQuery),
    /// Like `Find`, for a query with [`SpanQuery::filters`]. As a separate variant, it makes an
    /// older node fail instead of ignoring the filters.
    Filter(SpanQuery),
    /// Requests the spans of these traces.
    Load(Vec<String>),
    /// Requests the list of services and their operations.
    Operations,
    /// Requests the data for the service dependency graph.
    Links(NanosecondRange),
    /// Like `ServiceLinks`, with the failed calls marked. Earlier releases reject it.
    LinksWithErrors(NanosecondRange),
    /// Requests the statistics of a service's operations. Earlier releases reject it.
    Statistics(String, NanosecondRange),
    /// Requests the call statistics of the last minute.
    Activity,
    /// Requests the status of the node's store.
    Status,
    /// Requests the IDs of kept traces after the given sequence number and epoch.
    Kept(u64, u64),
}

/// Reasons why a query result may be incomplete.
#[derive(Debug, Default)]
pub(super) struct ResultGaps {
    /// Nodes that did not respond, each with its error.
    nodes: BTreeMap<String, String>,
    /// Whether the result was truncated.
    pub(super) has_more: bool,
    /// Descriptions of lost spans, by application and reason.
    lost: Vec<String>,
}

impl ResultGaps {
    /// Adds a header that describes the gaps to `response`, if there are any.
    pub(super) fn add_header(&self, mut response: Response) -> Response {
        if let Some(text) = self.description()
            && let Ok(value) = HeaderValue::from_str(&text)
        {
            response.headers_mut().insert(GAPS_HEADER, value);
        }
        response
    }

    /// Returns the description if the result lacks spans that the cluster has. Spans that were lost
    /// earlier do not count, because no repetition of the query can return them.
    pub(super) fn omission(&self) -> Option<String> {
        self.description()
            .filter(|_| self.has_more || !self.nodes.is_empty())
    }

    /// Returns `message`, followed by the reason why the missing traces may exist after all.
    pub(super) fn qualify_not_found(&self, message: &str) -> String {
        match self.omission() {
            Some(omission) => format!("{message}; {omission}"),
            None => message.to_owned(),
        }
    }

    /// Returns a description of the gaps, or `None` if there are none.
    pub(super) fn description(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.has_more {
            parts.push(format!(
                "the result is truncated to the first {LOADED_SPANS_MAX} spans"
            ));
        }
        if !self.lost.is_empty() {
            parts.push(format!("spans were lost: {}", self.lost.join(", ")));
        }

        if !self.nodes.is_empty() {
            let nodes = self.nodes.iter().map(|(name, error)| {
                if error.starts_with(name) {
                    error.clone()
                } else {
                    format!("{name}: {error}")
                }
            });
            let nodes = nodes.collect::<Vec<_>>().join("; ");
            parts.push(format!(
                "spans may be missing because some nodes did not respond: {nodes}"
            ));
        }

        let to_printable = |char: char| if matches!(char, ' '..='~') { char } else { '?' };
        (!parts.is_empty()).then(|| parts.join("; ").chars().map(to_printable).collect())
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.nodes.extend(other.nodes);
        self.has_more |= other.has_more;
        self.lost.extend(other.lost);
    }

    /// Adds the counts of spans that applications and nodes have lost since the nodes started.
    pub(super) fn with_lost_spans(mut self, status: &ObserveStatus) -> Self {
        let applications = status.programs.iter().flat_map(|(name, counts)| {
            ["overflow", "unsent"].map(|reason| {
                let count = counts.dropped.get(reason).copied().unwrap_or(0);
                (format!("{name}, {reason}"), count)
            })
        });

        let stores = ["busy", "disk"].map(|reason| {
            let count = status.dropped.get(reason).copied().unwrap_or(0);
            (
                format!("rejected by nodes (unless resent), {reason}"),
                count,
            )
        });

        let corrupt = [("corrupt blocks on disk,".to_owned(), status.damaged)];
        let lost = applications
            .chain(stores)
            .chain(corrupt)
            .filter(|(_, count)| *count > 0);
        self.lost = lost
            .map(|(label, count)| format!("{label} {count}"))
            .collect();
        self
    }
}

impl TraceService {
    /// Enables cluster-wide queries through `nodes`.
    #[must_use]
    pub fn with_peers(mut self, nodes: PeerNodes) -> Self {
        self.nodes = Some(nodes);
        self.kept.start_resend_wait();
        self
    }

    /// Handles a request from another node. Returns `None` if the request cannot be decoded.
    pub async fn handle_peer_request(&self, content: &[u8]) -> Option<Bytes> {
        let request: PeerRequest = serde_json::from_slice(content).ok()?;
        let response = match request {
            PeerRequest::Find(query) | PeerRequest::Filter(query) => {
                let found = self
                    .query_store(move |store| store.find_traces(&query))
                    .await?;
                let found = found.iter().map(|(id, start)| (to_hex(id), *start));
                serde_json::to_vec(&found.collect::<Vec<_>>())
            }
            PeerRequest::Load(ids) => {
                let ids: Vec<TraceId> = ids.iter().filter_map(|id| from_hex(id)).collect();
                let encoded = self.query_store(move |store| encode_spans_for_peer(store, &ids));
                return Some(encoded.await?.ok()?.into());
            }
            PeerRequest::Operations => serde_json::to_vec(&self.store.operations()),
            PeerRequest::Links(range) => {
                let links =
                    self.query_store(move |store| store.links(range).encode_without_errors());
                return Some(links.await?.into());
            }
            PeerRequest::LinksWithErrors(range) => {
                let links = self.query_store(move |store| store.links(range).encode_with_errors());
                return Some(links.await?.into());
            }
            PeerRequest::Statistics(service, range) => serde_json::to_vec(
                &self
                    .query_store(move |store| store.statistics(&service, range))
                    .await?,
            ),
            PeerRequest::Activity => serde_json::to_vec(&self.activity.last_minute()),
            PeerRequest::Status => serde_json::to_vec(&self.local_status()),
            PeerRequest::Kept(after, epoch) => {
                serde_json::to_vec(&self.kept.local_ids_since(after, epoch))
            }
        };

        response.ok().map(Bytes::from)
    }

    /// Sends a request to all other nodes concurrently and collects their responses.
    pub(super) async fn query_other_nodes<T: Send + 'static, E: ToString + Send + 'static>(
        &self,
        request_body: &PeerRequest,
        read: fn(&[u8]) -> Result<T, E>,
    ) -> (Vec<T>, ResultGaps) {
        let mut responses = Vec::new();
        let mut gaps = ResultGaps::default();
        let Some(nodes) = &self.nodes else {
            return (responses, gaps);
        };

        let request_body = Bytes::from(serde_json::to_vec(request_body).unwrap_or_default());
        let others = nodes.others.borrow().clone();
        let probe = || Bytes::from(serde_json::to_vec(&PeerRequest::Activity).unwrap_or_default());
        let unresponsive = || self.unresponsive_nodes.lock();

        let mut calls = JoinSet::new();
        for name in others {
            let call = nodes.caller.request(&name, request_body.clone());
            // A node that failed last time also gets a cheap request, whose timeout ends the wait
            // early.
            let probe = unresponsive()
                .contains(&name)
                .then(|| nodes.caller.request(&name, probe()));
            calls.spawn(async move {
                let response = tokio::select! {
                    response = call => response.map_err(|error| error.to_string()),
                    true = has_probe_timed_out(probe) => Err("still not responding".to_owned()),
                };
                let decode = move || read(&response?).map_err(|error| error.to_string());
                let decoded = tokio::task::spawn_blocking(decode).await;
                (name, decoded.unwrap_or_else(|error| Err(error.to_string())))
            });
        }

        for (name, response) in calls.join_all().await {
            match response {
                Ok(response) => {
                    unresponsive().remove(&name);
                    responses.push(response);
                }
                Err(error) => {
                    unresponsive().insert(name.clone());
                    gaps.nodes.insert(name, error);
                }
            }
        }

        (responses, gaps)
    }

    /// Fetches the IDs of kept traces from the other nodes. The applications in one trace may
    /// report to different nodes. Call this once a second.
    pub async fn fetch_kept_ids_from_peers(&self, positions: &mut HashMap<String, PeerPosition>) {
        self.kept.advance_resend_wait();
        let Some(nodes) = self
            .nodes
            .as_ref()
            .filter(|_| self.kept.has_polling_applications())
        else {
            return;
        };

        let others = nodes.others.borrow().clone();
        positions.retain(|name, _| others.contains(name));

        let mut calls = JoinSet::new();
        for name in others {
            let position = positions.entry(name.clone()).or_default();
            position.unresponsive_rounds = position.unresponsive_rounds.saturating_add(1);
            let request_body =
                serde_json::to_vec(&PeerRequest::Kept(position.last, position.epoch));
            let call = nodes
                .caller
                .request(&name, request_body.unwrap_or_default().into());
            calls.spawn(async move { (name, call.await) });
        }

        for (name, response) in calls.join_all().await {
            if let Ok(Ok(response)) = response.map(|response| parse_json::<KeptResponse>(&response))
            {
                self.kept.add_remote_ids(response.ids());
                let previous_rounds = positions
                    .get(&name)
                    .map_or(0, |position| position.unresponsive_rounds);
                let position = PeerPosition {
                    last: response.last,
                    epoch: response.epoch,
                    // A node that has just restarted has an incomplete list, so it still counts as
                    // unresponsive.
                    unresponsive_rounds: if response.is_partial {
                        previous_rounds
                    } else {
                        0
                    },
                };
                positions.insert(name, position);
            }
        }

        // Stop waiting for a node after the limit, because it may never return.
        let mut positions = positions.values();
        let is_partial = positions
            .any(|position| (1..UNRESPONSIVE_ROUNDS_MAX).contains(&position.unresponsive_rounds));
        self.kept.set_partial(is_partial);
    }

    /// Returns the IDs of the newest traces with a matching span, newest first.
    pub(super) async fn find_trace_ids(&self, query: SpanQuery) -> (Vec<TraceId>, ResultGaps) {
        let limit = query.limit;
        let request = if query.filters.is_empty() {
            PeerRequest::Find(query.clone())
        } else {
            PeerRequest::Filter(query.clone())
        };

        let local = self.query_store(move |store| store.find_traces(&query));
        let (local, (others, gaps)) = tokio::join!(
            local,
            self.query_other_nodes::<Vec<(String, u64)>, _>(&request, parse_json)
        );

        let mut found = local.unwrap_or_default();
        let others = others.into_iter().flatten();
        found.extend(others.filter_map(|(id, start)| Some((from_hex(&id)?, start))));

        // If several nodes hold parts of a trace, sort it by its newest span.
        found.cold_sort_by_key(|(id, start)| (std::cmp::Reverse(*start), *id));
        let mut seen = BTreeSet::new();
        found.retain(|(id, _)| seen.insert(*id));
        found.truncate(limit);
        (found.into_iter().map(|(id, _)| id).collect(), gaps)
    }

    /// Returns the operations of all services, from all nodes.
    pub(super) async fn operations(&self) -> (Vec<Operation>, ResultGaps) {
        let (others, gaps) = self
            .query_other_nodes::<Vec<Operation>, _>(&PeerRequest::Operations, parse_json)
            .await;

        let mut merged: Vec<Operation> = self.store.operations();
        if !others.is_empty() {
            merged.extend(others.into_iter().flatten());
            merged.cold_sort();
            merged.dedup_by(|next, first| {
                let same = (&next.service, &next.name, next.kind)
                    == (&first.service, &first.name, first.kind);
                if same {
                    first.spans += next.spans;
                    first.bytes += next.bytes;
                }
                same
            });
        }
        (merged, gaps)
    }

    /// Returns the names of all services.
    pub(super) async fn services(&self) -> (Vec<String>, ResultGaps) {
        let (operations, gaps) = self.operations().await;
        let mut names: Vec<String> = operations
            .into_iter()
            .map(|operation| operation.service)
            .collect();
        names.dedup();
        (names, gaps)
    }

    /// Returns the service dependencies. Without `with_errors`, the failed calls on other nodes
    /// count as successful, but nodes of earlier releases can respond.
    pub(super) async fn dependencies(
        &self,
        range: NanosecondRange,
        with_errors: bool,
    ) -> Result<(Vec<Dependency>, ResultGaps), TelemetryMemoryError> {
        let _memory = reserve_for_links(&self.store)?;
        let request = if with_errors {
            PeerRequest::LinksWithErrors(range)
        } else {
            PeerRequest::Links(range)
        };

        let (others, gaps) = self.query_other_nodes(&request, ServiceLinks::decode).await;
        let links = self.query_store(move |store| {
            let mut links = store.links(range);
            others.into_iter().for_each(|other| links.merge(other));
            links.dependencies()
        });
        Ok((links.await.unwrap_or_default(), gaps))
    }

    /// Returns the statistics of a service's operations, summed over all nodes.
    pub(super) async fn statistics(
        &self,
        service: String,
        range: NanosecondRange,
    ) -> (ServiceStatistics, ResultGaps) {
        let request = PeerRequest::Statistics(service.clone(), range);
        let local = self.query_store(move |store| store.statistics(&service, range));
        let (local, (others, gaps)) =
            tokio::join!(local, self.query_other_nodes(&request, parse_json));
        let mut total = local.unwrap_or_default();
        others.into_iter().for_each(|other| total.merge(other));
        (total, gaps)
    }

    /// Returns the call statistics of the last minute, summed over all nodes.
    pub(super) async fn recent_activity(&self) -> (Vec<ServiceActivity>, ResultGaps) {
        let (others, gaps) = self
            .query_other_nodes(&PeerRequest::Activity, parse_json)
            .await;
        let local = self.activity.last_minute();
        (crate::activity::merge_activities(local, others), gaps)
    }

    /// Returns the store status, summed over all nodes.
    pub(super) async fn status(&self) -> (ObserveStatus, ResultGaps) {
        let (others, gaps) = self
            .query_other_nodes::<ObserveStatus, _>(&PeerRequest::Status, parse_json)
            .await;
        let mut total = self.local_status();
        others.into_iter().for_each(|other| total.add_node(other));
        (total, gaps)
    }
}

async fn has_probe_timed_out(probe: Option<PendingCall>) -> bool {
    match probe {
        Some(probe) => tokio::time::timeout(PROBE_TIMEOUT, probe).await.is_err(),
        None => false,
    }
}

fn parse_json<T: DeserializeOwned>(response: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(response)
}
