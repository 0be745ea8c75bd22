//! Collects the lanes' traffic from proxies and applications, and exports it as metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_clock::unix_ms;
use diwan_core_metrics::Readings;
use diwan_core_rollout::Routing;
use diwan_core_rollout::starter::{
    LaneFigures, Process, ReceivedReport, TrafficReport, newest_reports,
};
use diwan_service_role::ConnectionQuery;
use diwan_storage_runtime::ServiceReply;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_admin::lanes::{
    LATENCY_BOUNDS_MS, Lane, LaneState, LaneTraffic, LaneTrafficSummary,
};
use diwan_wire_admin::proxies::ProxyStatusList;
use tokio::time::sleep;

use super::Rollouts;
use super::observation::query_other_nodes;
use super::supervisor::is_supervisor;
use crate::admin::reader::read_role_route;

/// Class name of the request for the reports that a node has received.
const REPORTS_CLASS: &str = "diwan.TrafficReports";
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(5);

/// The last minute's figures from all sources.
pub(super) struct Traffic {
    proxies: Vec<LaneTraffic>,
    reports: Vec<TrafficReport>,
    has_proxy: bool,
}

impl Traffic {
    pub(super) async fn collect(rollouts: &Rollouts) -> Result<Self, ApiError> {
        let path = "/registry/v1/proxies?limit=100000";
        let ProxyStatusList { proxies, .. } =
            read_role_route(&rollouts.roles, "registry", path).await?;
        let reports = newest_reports(collect_reports(rollouts).await);

        Ok(Self {
            has_proxy: !proxies.is_empty(),
            proxies: proxies.into_iter().flat_map(|it| it.lanes).collect(),
            reports,
        })
    }

    /// Returns whether a proxy or an application applies the lane's entry rule.
    pub(super) fn has_gateway(&self, lane: &Lane) -> bool {
        let mut reports = self.reports.iter();
        self.has_proxy || reports.any(|it| it.is_gateway && it.process.is_affected_by(lane))
    }

    pub(super) fn summarize(
        &self,
        lane: &str,
        is_counted: impl Fn(&Process) -> bool,
    ) -> LaneFigures {
        LaneFigures::summarize(lane, &self.proxies, &self.reports, is_counted)
    }
}

/// The figures of an active lane, which can abort it.
#[derive(Clone, Default)]
pub(super) struct Measurement {
    figures: LaneFigures,
    /// The scopes whose applications count. They are kept while the lane has no member, so that the
    /// failures of a strict lane still count, but those of another team never do.
    scopes: BTreeSet<String>,
}

/// Returns the namespaces and groups in which the lane's members have registered.
pub(super) fn member_scopes<'a>(
    routing: &Routing,
    lane: &str,
    connections: impl Iterator<Item = &'a InstanceConnection>,
) -> BTreeSet<String> {
    let members = connections.filter(|connection| {
        let lanes = routing.lanes_of(*connection);
        lanes.iter().any(|it| it.lane.name == lane)
    });
    let scopes = members.filter_map(|it| {
        Some(format!(
            "{}/{}",
            it.labels.get("namespace")?,
            it.group.as_ref()?
        ))
    });
    scopes.collect()
}

pub(super) fn serve_reports(rollouts: &Rollouts) {
    let rollouts = rollouts.clone();
    let handler = move |_: Bytes, reply: ServiceReply| {
        let reports = rollouts.local.reports.lock().current_reports(unix_ms());
        reply.send(serde_json::to_vec(&reports).unwrap_or_default().into());
    };
    rollouts.node.serve(REPORTS_CLASS, Arc::new(handler));
}

/// A node that does not respond is skipped, because its applications report to another one.
async fn collect_reports(rollouts: &Rollouts) -> Vec<ReceivedReport> {
    let responses = query_other_nodes::<Vec<ReceivedReport>>(rollouts, REPORTS_CLASS).await;
    let mut reports = rollouts.local.reports.lock().current_reports(unix_ms());
    reports.extend(responses.into_iter().flatten().flatten());
    reports
}

/// Keeps the figures of the active lanes current on the supervising node.
pub(super) async fn measure_lanes(rollouts: Rollouts) {
    loop {
        let measurements = measure_active_lanes(&rollouts).await;
        *rollouts.local.measurements.lock() = measurements.unwrap_or_default();
        sleep(MEASUREMENT_INTERVAL).await;
    }
}

async fn measure_active_lanes(rollouts: &Rollouts) -> Option<BTreeMap<String, Measurement>> {
    let routing = rollouts.routing.current();
    if routing.rules().lanes.is_empty() || !is_supervisor(rollouts) {
        return None;
    }

    let traffic = Traffic::collect(rollouts).await.ok()?;
    let mut registrations = Vec::new();
    if !traffic.reports.is_empty() {
        let registry = rollouts
            .roles
            .iter()
            .find(|it| it.role.name == "registry")?;
        let query = ConnectionQuery::default();
        registrations = registry.running.get()?.connections(&query).await;
    }

    let records = routing.rules().lanes.iter();
    let active = records.filter(|record| record.state == LaneState::Active);
    let mut previous = rollouts.local.measurements.lock().clone();
    let measurements = active.map(|record| {
        let name = &record.lane.name;
        let mut scopes = member_scopes(&routing, name, registrations.iter());
        if scopes.is_empty() {
            scopes = previous.remove(name).unwrap_or_default().scopes;
        }

        let figures = traffic.summarize(name, |process| scopes.contains(&process.scope()));
        (name.clone(), Measurement { figures, scopes })
    });
    Some(measurements.collect())
}

pub(crate) fn read_lane_metrics(rollouts: &Rollouts, readings: &Readings) {
    for (lane, Measurement { figures, .. }) in &*rollouts.local.measurements.lock() {
        add_summary(readings, lane, "diwan_lane", &figures.traffic);
        add_summary(readings, lane, "diwan_lane_base", &figures.base_traffic);
        readings.add(
            "diwan_lane_recent_fallbacks",
            "Marked calls of the last minute that were sent to the base",
            &[("lane", lane)],
            figures.traffic.fallbacks as f64,
        );
    }
}

fn add_summary(readings: &Readings, lane: &str, prefix: &str, traffic: &LaneTrafficSummary) {
    let add = |name: &str, help: &str, value: f64| {
        readings.add(&format!("{prefix}_{name}"), help, &[("lane", lane)], value);
    };
    let requests = traffic.requests as f64;
    add("recent_requests", "Calls of the last minute", requests);
    if traffic.requests == 0 {
        return;
    }

    let help = "Share of the last minute's calls that failed";
    add("error_ratio", help, traffic.errors as f64 / requests);

    // The last bucket has no bound, and a chart cannot show an infinite value.
    let above_bounds_ms = 2 * LATENCY_BOUNDS_MS[LATENCY_BOUNDS_MS.len() - 1];
    for (name, bound_ms) in [("p50", traffic.p50_ms), ("p99", traffic.p99_ms)] {
        let seconds = bound_ms.unwrap_or(above_bounds_ms) as f64 / 1000.0;
        let help = "Upper bound of a percentile of the last minute's latency";
        add(&format!("latency_{name}_seconds"), help, seconds);
    }
}
