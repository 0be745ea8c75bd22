//! The figures that applications report about their calls, and their sum for one lane.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_admin::lanes::{LATENCY_BOUNDS_MS, LaneTraffic, LaneTrafficSummary};
use serde::{Deserialize, Serialize};

use super::Process;
use crate::{BASE_LANE, PROCESS_LABEL};

/// The age at which a report is forgotten. An application reports every 5 s.
const REPORT_LIFETIME_MS: u64 = 15_000;
const REPORT_CALLS_MAX: usize = 2_000;
/// Maximum number of reports and their entries on one node.
const TABLE_ENTRIES_MAX: usize = 100_000;
const NAME_BYTES_MAX: usize = 256;
const BUCKET_COUNT: usize = LATENCY_BOUNDS_MS.len() + 1;

/// The calls of the last minute that an application has made to one service in one lane.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceCalls {
    pub service: String,
    #[serde(flatten)]
    pub traffic: LaneTraffic,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficReport {
    pub process: Process,
    /// Whether the application applies the entry rules.
    pub is_gateway: bool,
    pub calls: Vec<ServiceCalls>,
    /// Whether the node has removed the calls, because the account may not report them.
    pub is_denied: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReceivedReport {
    pub report: TrafficReport,
    pub age_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    #[error(
        "a report can have {REPORT_CALLS_MAX} entries with {BUCKET_COUNT} buckets each, and names \
         of {NAME_BYTES_MAX} bytes"
    )]
    TooLarge,
    #[error("the reports on this node already have {TABLE_ENTRIES_MAX} entries")]
    TableFull,
}

/// The fields that distinguish a report's sender from the others.
type ProcessKey = ([String; 5], bool);

fn process_key(report: &TrafficReport) -> ProcessKey {
    let process = &report.process;
    let names = [
        process.namespace_label(),
        process.group_or_default(),
        &process.service,
        &process.host,
        process.id(),
    ];
    (names.map(str::to_owned), report.is_denied)
}

/// The latest report of each application that reports to this node, with its time of arrival.
#[derive(Debug, Default)]
pub struct ReportTable(BTreeMap<ProcessKey, (u64, TrafficReport)>);

impl ReportTable {
    pub fn insert(&mut self, mut report: TrafficReport, now_ms: u64) -> Result<(), ReportError> {
        let key = process_key(&report);
        let calls = report.calls.iter();
        let names = calls.clone().flat_map(|it| [&it.service, &it.traffic.lane]);
        if report.calls.len() > REPORT_CALLS_MAX
            || names.chain(&key.0).any(|name| name.len() > NAME_BYTES_MAX)
            || calls
                .clone()
                .any(|it| it.traffic.latency_buckets.len() > BUCKET_COUNT)
        {
            return Err(ReportError::TooLarge);
        }

        self.0.remove(&key);
        self.forget_outdated(now_ms);
        let reports = self.0.values().map(|(_, stored)| stored).chain([&report]);
        if reports.map(|it| it.calls.len() + 1).sum::<usize>() > TABLE_ENTRIES_MAX {
            return Err(ReportError::TableFull);
        }

        // Only the fields of the key have a limited size.
        report.process.namespace.clone_from(&key.0[0]);
        report
            .process
            .labels
            .retain(|name, _| name == PROCESS_LABEL);
        self.0.insert(key, (now_ms, report));
        Ok(())
    }

    pub fn current_reports(&mut self, now_ms: u64) -> Vec<ReceivedReport> {
        self.forget_outdated(now_ms);
        let reports = self.0.values().map(|(received_ms, report)| ReceivedReport {
            report: report.clone(),
            age_ms: now_ms.abs_diff(*received_ms),
        });
        reports.collect()
    }

    fn forget_outdated(&mut self, now_ms: u64) {
        self.0
            .retain(|_, (received_ms, _)| now_ms.abs_diff(*received_ms) < REPORT_LIFETIME_MS);
    }
}

/// Returns one report for each application. Behind a load balancer, it reports to several nodes.
pub fn newest_reports(mut received: Vec<ReceivedReport>) -> Vec<TrafficReport> {
    received.sort_by_key(|it| Reverse(it.age_ms));
    let reports = received.into_iter().map(|it| it.report);
    let by_process = BTreeMap::from_iter(reports.map(|it| (process_key(&it), it)));
    by_process.into_values().collect()
}

/// The traffic of one lane in the last minute, and that of the base for comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneFigures {
    pub traffic: LaneTrafficSummary,
    pub base_traffic: LaneTrafficSummary,
    /// The namespaces and groups whose calls to members are not counted.
    pub ignored_scopes: BTreeSet<String>,
    /// The applications whose accounts may not report their calls.
    pub denied_callers: BTreeSet<String>,
}

impl LaneFigures {
    /// Adds the figures of the proxies and those of the applications for which `is_counted` holds.
    /// The base is compared only for the services that the lane has served.
    pub fn summarize(
        lane: &str,
        proxies: &[LaneTraffic],
        reports: &[TrafficReport],
        is_counted: impl Fn(&Process) -> bool,
    ) -> Self {
        let (counted, ignored): (Vec<_>, Vec<_>) =
            reports.iter().partition(|it| is_counted(&it.process));
        let is_served = |it: &&ServiceCalls| it.traffic.lane == lane && it.traffic.requests > 0;
        let ignored = ignored
            .into_iter()
            .filter(|report| report.calls.iter().any(|it| is_served(&it)));

        let calls = counted.iter().flat_map(|report| &report.calls);
        let services = BTreeSet::from_iter(calls.clone().filter(is_served).map(|it| &it.service));
        let compared = calls
            .clone()
            .filter(|it| services.is_empty() || services.contains(&it.service));

        let denied = counted.iter().filter(|report| report.is_denied);
        Self {
            denied_callers: denied.map(|it| it.process.service.clone()).collect(),
            traffic: add_traffic(lane, calls.map(|it| &it.traffic).chain(proxies)),
            base_traffic: add_traffic(BASE_LANE, compared.map(|it| &it.traffic).chain(proxies)),
            ignored_scopes: ignored.map(|it| it.process.scope()).collect(),
        }
    }
}

fn add_traffic<'a>(
    lane: &str,
    reports: impl Iterator<Item = &'a LaneTraffic>,
) -> LaneTrafficSummary {
    let mut summary = LaneTrafficSummary::default();
    let mut buckets = [0_u64; BUCKET_COUNT];
    for report in reports.filter(|report| report.lane == lane) {
        summary.requests = summary.requests.saturating_add(report.requests);
        summary.fallbacks = summary.fallbacks.saturating_add(report.fallbacks);
        summary.errors = summary.errors.saturating_add(report.errors);
        for (sum, count) in buckets.iter_mut().zip(&report.latency_buckets) {
            *sum = sum.saturating_add(*count);
        }
    }

    summary.p50_ms = percentile_bound_ms(&buckets, 50);
    summary.p99_ms = percentile_bound_ms(&buckets, 99);
    summary
}

fn percentile_bound_ms(buckets: &[u64], percentile: u128) -> Option<u64> {
    let total: u128 = buckets.iter().copied().map(u128::from).sum();
    let mut below = 0;
    let index = buckets.iter().position(|count| {
        below += u128::from(*count);
        below > 0 && below * 100 >= total * percentile
    })?;
    LATENCY_BOUNDS_MS.get(index).copied()
}
