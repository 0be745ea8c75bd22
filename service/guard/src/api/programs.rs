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
use super::nodes::NodeRequest;
use super::recordings::ReportedCalls;
use super::report_totals::ReportTotals;
use super::{Quota, now_ms};
use crate::state::{RuleText, StoredRuleKind};

const PROCESSES_MAX: usize = 10_000;
/// Length to which a reported application name is truncated.
const APP_NAME_CHARS_MAX: usize = 200;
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
        let app: String = message.app.chars().take(APP_NAME_CHARS_MAX).collect();
        let instance = format!("{from} {}", message.process);
        self.inner.recordings.add(&app, &instance, message.recorded);
        let recorded_resources = self.inner.recordings.active_resources();

        let key = (app.clone(), from, message.process);
        self.store_resource_metrics(key, &instance, message.resources, now_ms);

        let (revision, rules) = self.changed_local_rules(&app, message.revision);
        json!({ "revision": revision, "rules": rules, "record": recorded_resources, "tokens": self.inner.advertise })
    }

    /// Replaces a process's resource metrics, and appends them to the metrics store. A new process
    /// is ignored if the table is full after expired ones have been removed.
    fn store_resource_metrics(
        &self,
        key: (String, IpAddr, u32),
        instance: &str,
        resources: Vec<Json>,
        now_ms: u64,
    ) {
        let mut programs = self.inner.programs.by_process.lock();
        programs.retain(|_, program| now_ms < program.seen_ms + REPORT_TIMEOUT_MS);
        if programs.len() >= PROCESSES_MAX && !programs.contains_key(&key) {
            return;
        }

        let mut totals = programs
            .remove(&key)
            .map(|entry| entry.totals)
            .unwrap_or_default();
        let store = self.inner.programs.metrics.get().cloned();
        if let Some(store) = store.filter(|_| !resources.is_empty()) {
            let (app, ..) = &key;
            let batch = totals.add_report(app, instance, &resources, unix_ms() as i64);
            // The store counts what it rejects, and the next samples include these calls.
            self.inner.runtime.spawn(async move {
                if let Ok(Some(store)) = store.get() {
                    let _ = store.append("sentinel", batch).await;
                }
            });
        }

        let program = ReportingProcess {
            seen_ms: now_ms,
            resources,
            totals,
        };
        programs.insert(key, program);
    }

    /// Returns the revision that a process should have, and the application's local rules if the
    /// process has another revision.
    fn changed_local_rules(&self, app: &str, client_revision: u64) -> (u64, Option<Json>) {
        let namespace = self.with_rules(|quotas| quotas.namespaces().get(app).cloned());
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

        (revision, rules)
    }

    /// Returns the last second's resource metrics of all processes in the cluster. Java
    /// applications that use Sentinel are queried directly.
    pub(super) async fn guarded_resources(&self, app: Option<&str>) -> Vec<Json> {
        let local = self.local_resource_metrics();
        let mut reports = self.gather_from_nodes(local, &NodeRequest::Programs).await;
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
