//! `GET /audit`: the changes made through the nodes of the cluster.
//!
//! Each node stores the changes that it has received, so a request reads the logs of all nodes.

mod actions;
pub(crate) mod details;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use bytes::Bytes;
use diwan_core_cold::ColdSort as _;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{NodeHandle, ServiceReply};
use diwan_wire_admin::node::{AuditEntry, AuditLog, AuditQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ListQuery, Period};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::Admin;
use crate::audit::Audit;

const DEFAULT_LIMIT: usize = 50;
/// Class name of the request for a node's changes. Nodes of earlier releases reject it.
const CHANGES_CLASS: &str = "diwan.AuditChanges";
const CHANGES_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of changes that another node sends at most. It keeps the response within one frame.
const REMOTE_CHANGES_MAX: usize = 2_000;

type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// A request for the newest matching changes of one node.
#[derive(Clone, Serialize, Deserialize)]
struct ChangeFilter {
    list: ListQuery,
    who: Option<String>,
    object: Option<String>,
    period: Period,
}

impl ChangeFilter {
    /// Scans this node's log. It blocks on the disk.
    fn read(&self, audit: &Audit) -> AuditLog {
        let object = self.object.as_ref();
        audit.read_page(&self.list, |entry| {
            (self.who.is_none() || entry.who == self.who)
                && object.is_none_or(|object| concerns_object(&entry.what, object))
                && self
                    .period
                    .includes(parse_time(entry).as_millisecond().cast_unsigned())
        })
    }
}

fn parse_time(entry: &AuditEntry) -> Timestamp {
    entry.time.parse().unwrap_or_default()
}

/// Returns whether a recorded request concerns `object`. See [`AuditQuery::object`].
fn concerns_object(request: &str, object: &str) -> bool {
    let decode = |text| percent_decode_str(text).decode_utf8_lossy();
    let (path, query) = request.split_once('?').unwrap_or((request, ""));
    if object.starts_with('/') {
        let mut segments = path.split('/').map(decode);
        let mut wanted = object.trim_end_matches('/').split('/').map(decode);
        return wanted.all(|wanted| segments.next() == Some(wanted));
    }

    let values = query
        .split('&')
        .filter_map(|pair| Some(pair.split_once('=')?.1));
    // Requests of protocols other than HTTP are recorded as words.
    path.split(['/', ' '])
        .chain(values)
        .any(|part| decode(part) == object)
}

/// Serves the other nodes' requests for this node's changes on the current runtime.
pub(crate) fn serve_changes(audit: Audit, node: &NodeHandle) {
    let runtime = tokio::runtime::Handle::current();
    let handler = move |request: Bytes, reply: ServiceReply| {
        let audit = audit.clone();
        runtime.spawn_blocking(move || {
            let filter = serde_json::from_slice::<ChangeFilter>(&request);
            let response = filter.and_then(|filter| serde_json::to_vec(&filter.read(&audit)));
            reply.send(response.unwrap_or_default().into());
        });
    };
    node.serve(CHANGES_CLASS, Arc::new(handler));
}

async fn fetch_changes(
    admin: Admin,
    node: &str,
    mut filter: ChangeFilter,
) -> Result<AuditLog, ReadError> {
    if node == admin.process.name {
        return Ok(tokio::task::spawn_blocking(move || filter.read(&admin.audit)).await?);
    }

    filter.list = filter.list.with_limit_bounds(0, REMOTE_CHANGES_MAX);
    let request = serde_json::to_vec(&filter)?.into();
    let peer = node.parse::<PeerId>()?;
    let response = admin
        .node
        .call(peer, CHANGES_CLASS, request, CHANGES_TIMEOUT);
    Ok(serde_json::from_slice(&response.await?)?)
}

pub(super) async fn list_changes(admin: Admin, call: ApiRequest) -> Reply<AuditLog> {
    let query = call
        .list_query()?
        .with_limit_bounds(DEFAULT_LIMIT, usize::MAX);
    let AuditQuery { who, object, local } = call.query()?;

    // Any one node may have all changes of the page and of the pages before it.
    let filter = ChangeFilter {
        list: ListQuery {
            offset: 0,
            limit: Some(query.end()),
            ..query.clone()
        },
        who,
        object,
        period: call.query()?,
    };

    let mut nodes = vec![admin.process.name.clone()];
    if !local {
        let members = admin.cluster_status().await.nodes;
        nodes.extend(members.into_iter().map(|member| member.node));
        nodes.cold_sort();
        nodes.dedup();
    }

    let mut requests = JoinSet::new();
    for node in nodes {
        let admin = admin.clone();
        let filter = filter.clone();
        requests.spawn(async move { (fetch_changes(admin, &node, filter).await, node) });
    }
    Ok(Json(merge_changes(requests.join_all().await, &query)))
}

/// Merges the newest changes of each named node by time, and returns the requested page.
fn merge_changes(
    mut responses: Vec<(Result<AuditLog, ReadError>, String)>,
    query: &ListQuery,
) -> AuditLog {
    let mut merged = AuditLog::default();
    let mut total = 0;

    responses.cold_sort_by(|(_, node), (_, other_node)| node.cmp(other_node));
    for (response, node) in responses {
        let mut log = match response {
            Ok(log) => log,
            Err(error) => {
                let warning = format!("the changes made through {node} are missing: {error}");
                merged.warnings.push(warning);
                continue;
            }
        };

        if log.more && log.changes.len() < query.end() {
            merged.warnings.push(format!(
                "only the newest {REMOTE_CHANGES_MAX} changes made through {node} are included; \
                 narrow the filter, or ask that node"
            ));
        }
        total += log.total.unwrap_or_default();
        for change in &mut log.changes {
            change.node.clone_from(&node);
        }
        merged.changes.append(&mut log.changes);
    }

    // The offset counts back from the newest change.
    merged.changes.sort_by_cached_key(parse_time);
    let count = merged.changes.len();
    merged.changes.truncate(count.saturating_sub(query.offset));
    merged.changes.drain(..count.saturating_sub(query.end()));
    let undescribed = merged.changes.iter_mut();
    for change in undescribed.filter(|change| change.action.is_none()) {
        change.action = actions::describe_request(&change.method, &change.what);
    }

    merged.more = total > query.end();
    merged.total = Some(total);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_follow_the_time_across_nodes_and_a_silent_node_is_named() {
        let response = |node: &str, seconds: &[u32]| {
            let changes = seconds.iter().map(|second| AuditEntry {
                time: format!("2026-01-01T00:00:{second:02}Z"),
                ..AuditEntry::default()
            });
            let log = AuditLog {
                changes: changes.collect(),
                total: Some(seconds.len()),
                ..AuditLog::default()
            };
            (Ok(log), node.to_owned())
        };

        for (offset, expected, more) in [(0, "ba", true), (2, "ab", true), (4, "a", false)] {
            let responses = vec![
                response("a", &[1, 2, 5]),
                response("b", &[3, 4]),
                (Err("timed out".into()), "c".to_owned()),
            ];
            let query = ListQuery {
                offset,
                ..ListQuery::new("", Some(2))
            };

            let page = merge_changes(responses, &query);
            let nodes = String::from_iter(page.changes.iter().map(|change| &*change.node));
            assert_eq!((&*nodes, page.more), (expected, more));
            assert_eq!(
                page.warnings,
                ["the changes made through c are missing: timed out"]
            );
        }
    }

    #[test]
    fn an_object_matches_whole_segments_and_values() {
        for (request, object, expected) in [
            ("/job/v1/jobs/daily", "/job/v1/jobs/daily", true),
            ("/job/v1/jobs/daily/pause", "/job/v1/jobs/daily", true),
            (
                "/job/v1/jobs/daily?expected_version=1",
                "/job/v1/jobs/daily",
                true,
            ),
            ("/job/v1/jobs/daily-2", "/job/v1/jobs/daily", false),
            ("/job/v1/jobs", "/job/v1/jobs/daily", false),
            ("/job/v1/jobs/a%20b", "/job/v1/jobs/a b", true),
            (
                "/nacos/v1/cs/configs?group=G&dataId=db.yaml",
                "db.yaml",
                true,
            ),
            (
                "/config/v1/items/public/G/db.yaml/rollback",
                "db.yaml",
                true,
            ),
            ("/config/v1/items/public/G/db.yaml.old", "db.yaml", false),
            ("/registry/v1/endpoints?service=a%23%40%23b", "a#@#b", true),
        ] {
            assert_eq!(
                concerns_object(request, object),
                expected,
                "{request} {object}"
            );
        }
    }
}
