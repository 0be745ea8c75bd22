//! The node role that stores the XA decisions of database proxies (`diwan db --cluster`) in a
//! replicated log.

use std::collections::BTreeSet;

use axum::{Json, Router};
use bytes::Bytes;
use diwan_core_cold::ColdSort as _;
use diwan_core_metrics::Readings;
use diwan_service_role::settings::ConfigError;
use diwan_service_role::{
    LogSpec, Node, Prepared, Role, RoleDescriptor, RoleError, Running, Storage, Task, role_section,
};
use diwan_storage_service_host::submit_entry;
use diwan_wire_admin::db::{ProxyList, ProxyLog, ProxyReport};
use diwan_wire_admin::routes::db as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use tokio::runtime::Handle;

use crate::{
    CONFIGURATION_LOG, KILL_LOG, NODE_CLASS, NodeLogStatus, NodeLogs, REPORT_LOG_PREFIX,
    RUNNING_OUT_HELP, SEQUENCE_LOG,
};

const GROUP: &str = "db";
/// Age of its last report after which a proxy is shown as stopped, in milliseconds.
const REPORT_AGE_MS_MAX: u64 = 20_000;

/// The entry for the node's table of roles.
pub static ROLE: RoleDescriptor = RoleDescriptor {
    title: "decision store for database proxies",
    off: ("no-db", "Do not store XA decisions of database proxies"),
    logs: &[GROUP],
    after_restore: Some(|_| Bytes::from_static(NodeLogs::RESTORED)),
    ..RoleDescriptor::new("db", Config::KEYS, read_role)
};

role_section! { db: Config {
    /// store the XA decisions of database proxies
    enabled: bool = true,
} }

fn read_role(text: &str) -> Result<Box<dyn Role>, ConfigError> {
    Ok(Box::new(Config::read(text)?))
}

impl Role for Config {
    fn is_enabled(&self) -> bool {
        self.enabled
    }

    fn prepare(self: Box<Self>, _: &Storage) -> Result<Prepared, RoleError> {
        let logs = NodeLogs::default();
        let replica = logs.clone();
        let log = LogSpec::new(GROUP, move || replica.machine());
        Ok(Prepared::new(vec![log], async |node| {
            node.until_member(GROUP).await;
            serve_proxy_requests(&node, &logs);
            Ok(logs)
        }))
    }
}

/// Starts serving requests from proxies. A proxy that receives no response retries, possibly on
/// another node.
fn serve_proxy_requests(node: &Node, logs: &NodeLogs) {
    let logs = logs.clone();
    let runtime = Handle::current();
    let proposer = node.cluster.proposer(GROUP);
    let read_barrier = node.cluster.barrier(GROUP);

    node.cluster.serve(
        NODE_CLASS,
        Box::new(move |request: Bytes, reply| {
            let proposer = proposer.clone();
            let logs = logs.clone();
            let read_barrier = read_barrier.clone();
            runtime.spawn(async move {
                if NodeLogs::is_change(&request) {
                    if let Ok(response) = submit_entry(&*proposer, request).await {
                        reply(response);
                    }
                } else if read_barrier.confirmed().await {
                    reply(logs.read(request));
                }
            });
        }),
    );
}

impl Running for NodeLogs {
    fn routes(&self) -> Router {
        ApiRouter::new(self.clone())
            .bind(routes::LIST_PROXIES, list_proxies)
            .into_router()
    }

    fn metrics<'a>(&'a self, readings: &'a Readings) -> Task<'a, ()> {
        let logs = self.status();
        let bytes: u64 = logs.iter().map(|log| log.bytes).sum();
        let help = "Size of the database proxies' decision logs on this node, in bytes";
        readings.add("diwan_db_kept_bytes", help, &[], bytes as f64);

        // The node's alert then fires even if nothing scrapes the proxies.
        let report_logs = logs
            .iter()
            .filter(|log| log.name.starts_with(REPORT_LOG_PREFIX));
        let tables: BTreeSet<String> = report_logs
            .filter_map(parse_proxy_report)
            .filter(|report| report.running)
            .flat_map(|report| report.tables_running_out)
            .collect();
        for table in &tables {
            let labels = [("table", table.as_str())];
            readings.add(
                "diwan_db_periods_running_out",
                RUNNING_OUT_HELP,
                &labels,
                1.0,
            );
        }
        Box::pin(async {})
    }
}

fn parse_proxy_report(log: &NodeLogStatus) -> Option<ProxyReport> {
    let mut report: ProxyReport = serde_json::from_str(log.snapshot.as_ref()?).ok()?;
    let age_ms = diwan_core_clock::unix_ms().saturating_sub(report.reported_ms);
    report.running = log.owner.is_some() && age_ms < REPORT_AGE_MS_MAX;
    Some(report)
}

async fn list_proxies(logs: NodeLogs, call: ApiRequest) -> Reply<ProxyList> {
    let query = call.list_query()?;
    let (report_logs, other_logs): (Vec<_>, Vec<_>) = logs
        .status()
        .into_iter()
        .partition(|log| log.name.starts_with(REPORT_LOG_PREFIX));

    let mut reports: Vec<ProxyReport> = report_logs.iter().filter_map(parse_proxy_report).collect();
    reports.retain(|report| query.matches(&report.name));
    // A proxy that was restarted after a crash has left an older report.
    reports.cold_sort_by_key(|report| (report.name.clone(), std::cmp::Reverse(report.reported_ms)));
    reports.dedup_by(|older, newer| older.name == newer.name);

    let matching_logs = other_logs.into_iter().filter(|log| {
        ![CONFIGURATION_LOG, KILL_LOG, SEQUENCE_LOG].contains(&&*log.name)
            && query.matches(&log.name)
    });
    let matching_logs = matching_logs.map(|log| ProxyLog {
        log: log.name,
        owner: log.owner,
        term: log.term,
        blocks: log.blocks,
        bytes: log.bytes,
    });
    let page = query.page(matching_logs.collect());
    Ok(Json(ProxyList {
        proxies: page.items,
        reports,
        more: page.more,
        total: page.total,
    }))
}
