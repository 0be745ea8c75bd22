//! Processes that enforce local rules themselves. They report their resource metrics here and
//! receive their rules in the response.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use diwan_core_clock::unix_ms;
use diwan_service_role::LocalMetrics;
use diwan_wire_sentinel::rules::RuleLists;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::java;
use super::nodes::NodeRequest as NodeMessage;
use super::recordings::ReportedCalls;
use super::report_totals::ReportTotals;
use super::{Quota, now_ms};
use crate::state::{RuleText, StoredRuleKind};

const PROCESSES_MAX: usize = 10_000;
/// Time without a report after which a process is removed, in milliseconds.
const REPORT_TIMEOUT_MS: u64 = 10_000;

/// A periodic report from a process.
#[derive(Deserialize)]
pub(super) struct ProcessReport {
    app: String,
    #[serde(default)]
    process: u32,
    #[serde(default)]
    revision: u64,
    #[serde(default)]
    resources: Vec<Json>,
    #[serde(default)]
    recorded: Vec<ReportedCalls>,
}

/// Fuzzes the parser of process reports.
pub(super) fn fuzz_process_report(bytes: &[u8]) {
    let _ = serde_json::from_slice::<ProcessReport>(bytes).is_ok();
}

struct ReportingProcess {
    seen_ms: u64,
    resources: Vec<Json>,
    totals: ReportTotals,
}

#[derive(Default)]
pub(super) struct ReportingProcesses {
    by_process: Mutex<HashMap<(String, IpAddr, u32), ReportingProcess>>,
    /// The store that receives the statistics of the reports.
    pub(super) metrics: OnceLock<Arc<LocalMetrics>>,
}

impl Quota {
    /// Stores a process's report. The response includes its rules if they have changed.
    pub(super) fn handle_process_report(&self, message: ProcessReport, from: IpAddr) -> Json {
        let now_ms = now_ms();
        let client_revision = message.revision;
        let name: String = message.app.chars().take(200).collect();
        let program = format!("{from} {}", message.process);
        self.inner.recordings.add(&name, &program, message.recorded);
        let recorded_resources = self.inner.recordings.active_resources();

        let mut programs = self.inner.programs.by_process.lock();
        programs.retain(|_, program| now_ms < program.seen_ms + REPORT_TIMEOUT_MS);
        let key = (name.clone(), from, message.process);

        if programs.len() < PROCESSES_MAX || programs.contains_key(&key) {
            let mut totals = programs
                .remove(&key)
                .map(|entry| entry.totals)
                .unwrap_or_default();
            let store = self.inner.programs.metrics.get().cloned();
            if let Some(store) = store.filter(|_| !message.resources.is_empty()) {
                let batch =
                    totals.add_report(&name, &program, &message.resources, unix_ms() as i64);
                // The store counts what it rejects, and the next samples include these calls.
                self.inner.runtime.spawn(async move {
                    if let Ok(Some(store)) = store.get() {
                        let _ = store.append("sentinel", batch).await;
                    }
                });
            }

            let program = ReportingProcess {
                seen_ms: now_ms,
                resources: message.resources,
                totals,
            };
            programs.insert(key, program);
        }
        drop(programs);

        let namespace = self.with_rules(|quotas| quotas.namespaces().get(&name).cloned());
        let changed = namespace
            .filter(|entry| entry.revision != client_revision && entry.has_had_local_rules());
        let revision = changed
            .as_ref()
            .map_or(client_revision, |entry| entry.revision);
        let rules = changed.map(|namespace| {
            let local = namespace
                .rules
                .get(&StoredRuleKind::Local)
                .and_then(|entry| entry.first());
            let mut rules =
                RuleLists::from_stored(&local.map(RuleText::to_json).unwrap_or_default());
            // Libraries of earlier releases reject all rules if they do not know one kind.
            rules.lists.retain(|kind, _| !kind.is_for_gateways());
            rules.into_json()
        });

        json!({ "revision": revision, "rules": rules, "record": recorded_resources, "tokens": self.inner.advertise })
    }

    /// Returns the last second's resource metrics of all processes in the cluster. Java
    /// applications that use Sentinel are queried directly.
    pub(super) async fn guarded_resources(&self, app: Option<&str>) -> Vec<Json> {
        let local = self.local_resource_metrics();
        let mut reports = self.gather_from_nodes(local, &NodeMessage::Programs).await;
        reports.retain(|report| app.is_none_or(|app| report["app"] == app));

        // Every node has all registered applications, so query them from this node only.
        let mut requests = tokio::task::JoinSet::new();
        for (application, _) in self.inner.applications.list_live() {
            if app.is_none_or(|app| app == application.app) {
                requests.spawn(java::fetch_resource_metrics(application));
            }
        }

        while let Some(metrics) = requests.join_next().await {
            reports.extend(metrics.into_iter().flatten());
        }
        reports
    }

    /// Returns the resource metrics of the processes that report to this node.
    pub(super) fn local_resource_metrics(&self) -> Vec<Json> {
        let mut reports = Vec::new();
        for ((app, ip, process), program) in self.inner.programs.by_process.lock().iter() {
            if now_ms() < program.seen_ms + REPORT_TIMEOUT_MS {
                let local = program.resources.iter().cloned().map(|mut resource| {
                    resource["app"] = app.as_str().into();
                    resource["program"] = format!("{ip} {process}").into();
                    resource
                });
                reports.extend(local);
            }
        }
        reports
    }
}
