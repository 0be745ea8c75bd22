//! `GET /audit`: the changes made through the nodes of the cluster.
//!
//! A request brings this node's copies of the other nodes' logs up to date, and then searches them.
//! Nodes of release 0.3.0 keep their changes to themselves, and are asked to search.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use bytes::Bytes;
use diwan_core_cold::ColdSort as _;
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{NodeHandle, ServiceReply};
use diwan_wire_admin::node::{AuditEntry, AuditLog, AuditQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ListQuery, Period};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::state::Admin;
use crate::access::audit::actions;
use crate::access::audit::{Audit, CopyError};

const DEFAULT_LIMIT: usize = 50;
/// Class name of the request for a node's own changes. Nodes before release 0.3.0 reject it.
const CHANGES_CLASS: &str = "diwan.AuditChanges";
const CHANGES_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of changes that another node sends at most. It keeps the response within one frame.
const REMOTE_CHANGES_MAX: usize = 2_000;

/// A request for the newest matching changes of one node.
#[derive(Clone, Serialize, Deserialize)]
struct ChangeFilter {
    list: ListQuery,
    who: Option<String>,
    object: Option<String>,
    period: Period,
}

impl ChangeFilter {
    /// Scans the chains on this node. It blocks on the disk.
    fn read(&self, audit: &Audit, is_own_only: bool) -> Vec<AuditLog> {
        let object = self.object.as_ref();
        audit.store.search(is_own_only, &self.list, &|entry| {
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
            let response = filter.and_then(|filter| {
                serde_json::to_vec(&merge_changes(filter.read(&audit, true), &filter.list))
            });
            reply.send(response.unwrap_or_default().into());
        });
    };
    node.serve(CHANGES_CLASS, Arc::new(handler));
}

/// Copies the newest lines of `node`. Returns what the copies still lack: the changes of an earlier
/// release, or a warning.
async fn gather_from(admin: Admin, node: String, filter: ChangeFilter) -> AuditLog {
    let gather = async {
        let Err(error) = admin.audit_copier.copy_from(&node).await else {
            return Ok(AuditLog::default());
        };

        let store = admin.audit.store.clone();
        let name = node.clone();
        if spawn_blocking(move || store.has_lines_of(&name)).await? {
            return Err(error);
        }
        fetch_changes(&admin, &node, filter).await
    };

    let gathered = timeout(CHANGES_TIMEOUT, gather)
        .await
        .unwrap_or_else(|_| Err("they were not received in time".into()));
    gathered.unwrap_or_else(|error| AuditLog {
        warnings: vec![format!(
            "the newest changes made through {node} may be missing: {error}"
        )],
        ..AuditLog::default()
    })
}

async fn fetch_changes(
    admin: &Admin,
    node: &str,
    mut filter: ChangeFilter,
) -> Result<AuditLog, CopyError> {
    let wanted = filter.list.end();
    filter.list = filter.list.with_limit_bounds(0, REMOTE_CHANGES_MAX);
    let request = serde_json::to_vec(&filter)?.into();
    let call = admin.node.call(
        node.parse::<PeerId>()?,
        CHANGES_CLASS,
        request,
        CHANGES_TIMEOUT,
    );
    let mut log: AuditLog = serde_json::from_slice(&call.await?)?;

    if log.more && log.changes.len() < wanted {
        log.warnings.push(format!(
            "only the newest {REMOTE_CHANGES_MAX} changes made through {node} are included; narrow \
             the filter, or ask that node"
        ));
    }
    for change in &mut log.changes {
        node.clone_into(&mut change.node);
    }
    Ok(log)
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

    let mut requests = JoinSet::new();
    if !local {
        let members = admin.cluster_status().await.nodes.into_iter();
        for member in members.filter(|member| member.node != admin.process.name) {
            requests.spawn(gather_from(admin.clone(), member.node, filter.clone()));
        }
    }
    let mut logs = requests.join_all().await;

    let found = spawn_blocking(move || filter.read(&admin.audit, local)).await;
    logs.extend(
        found.map_err(|error| ApiError::with_status(StatusCode::INTERNAL_SERVER_ERROR, error))?,
    );
    Ok(Json(merge_changes(logs, &query)))
}

/// Merges the newest changes of each source by time, and returns the requested page.
fn merge_changes(logs: Vec<AuditLog>, query: &ListQuery) -> AuditLog {
    let mut merged = AuditLog::default();
    let mut total = 0;

    for mut log in logs {
        total += log.total.unwrap_or_default();
        merged.changes.append(&mut log.changes);
        merged.warnings.append(&mut log.warnings);
    }
    merged.warnings.cold_sort();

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
    fn pages_follow_the_time_across_nodes() {
        let response = |node: &str, seconds: &[u32]| {
            let changes = seconds.iter().map(|second| AuditEntry {
                time: format!("2026-01-01T00:00:{second:02}Z"),
                node: node.to_owned(),
                ..AuditEntry::default()
            });
            AuditLog {
                changes: changes.collect(),
                total: Some(seconds.len()),
                ..AuditLog::default()
            }
        };

        for (offset, expected, more) in [(0, "ba", true), (2, "ab", true), (4, "a", false)] {
            let responses = vec![response("a", &[1, 2, 5]), response("b", &[3, 4])];
            let query = ListQuery {
                offset,
                ..ListQuery::new("", Some(2))
            };

            let page = merge_changes(responses, &query);
            let nodes = String::from_iter(page.changes.iter().map(|change| &*change.node));
            assert_eq!((&*nodes, page.more), (expected, more));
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
