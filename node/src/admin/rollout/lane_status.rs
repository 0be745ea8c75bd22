//! The status of a lane: its members, its traffic, and what keeps it from working.

use std::collections::BTreeSet;

use axum::Json;
use diwan_core_promql::Query;
use diwan_core_rollout::{BASE_LANE, Routing, join_instances};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::instances::{AppInstance, ConnectionKind, InstanceConnection};
use diwan_wire_admin::lanes::{
    LATENCY_BOUNDS_MS, Lane, LaneState, LaneStatus, LaneTraffic, LaneTrafficSummary,
};
use diwan_wire_admin::proxies::ProxyStatusList;
use diwan_wire_admin::server::{ApiRequest, Reply};
use serde::de::IgnoredAny;

use super::lanes::{evaluate_condition, find_gray_item, is_member};
use super::observation::observe_cluster;
use super::{committed_routing, rule_error};
use crate::admin::Admin;
use crate::admin::reader::{percent_encode, read_role_route};

pub(super) async fn show_lane(admin: Admin, call: ApiRequest) -> Reply<LaneStatus> {
    let name = call.path_parameter("name");
    let routing = committed_routing(&admin).await?;
    let record = routing.rules().lane(name).map_err(rule_error)?.clone();

    let report = observe_cluster(&admin, &routing, None).await;
    let mut warnings = report.warnings();
    warnings.extend(
        report
            .lagging_node()
            .map(|node| format!("the node {node} has not applied the lane")),
    );

    let mut members = join_instances(report.observation.connections);
    let services = routing.services_without_base(name, &members).into_iter();
    warnings.extend(services.map(|service| format!("the base has no instance of {service}")));
    warnings.extend(describe_unknown_subscribers(&routing, name, &members));
    members.retain(|instance| is_member(&routing, instance, name));
    warnings.extend(
        members
            .iter()
            .filter_map(|it| describe_member_problem(&routing, it)),
    );

    if record.state != LaneState::Aborted
        && matches!(find_gray_item(&admin, name).await, Ok(Some(_)))
    {
        warnings.extend(
            members
                .iter()
                .filter_map(|it| describe_configuration_problem(&routing, name, it)),
        );
    }
    warnings.extend(describe_missing_jobs(&admin, &record.lane).await);

    let path = "/registry/v1/proxies?limit=100000";
    let ProxyStatusList { proxies, .. } = read_role_route(&admin, "registry", path).await?;
    if record.state == LaneState::Active {
        if record.lane.entry.is_some() && proxies.is_empty() {
            warnings
                .push("no managed proxy is running, so nothing applies the entry rule".to_owned());
        }
        if let Some(condition) = &record.lane.abort_when {
            match find_expression_without_data(&admin, condition).await {
                Ok(None) => {}
                Ok(Some(expression)) => {
                    warnings.push(format!("the abort condition has no data for {expression}"))
                }
                Err(error) => {
                    warnings.push(format!("the abort condition cannot be evaluated: {error}"))
                }
            }
        }
    }

    let reports = Vec::from_iter(proxies.iter().flat_map(|proxy| &proxy.lanes));
    let traffic = summarize_traffic(&reports, name);
    if traffic.requests == 0 && traffic.fallbacks > 0 {
        let count = traffic.fallbacks;
        warnings.push(format!(
            "the gateways have sent no request to a member; {count} fell back to the base"
        ));
    }
    Ok(Json(LaneStatus {
        record,
        instances: members.into_iter().map(|instance| instance.id).collect(),
        traffic,
        base_traffic: summarize_traffic(&reports, BASE_LANE),
        warnings,
    }))
}

async fn find_expression_without_data(
    admin: &Admin,
    condition: &str,
) -> Result<Option<String>, ApiError> {
    evaluate_condition(admin, condition).await?;

    let query = Query::parse(condition).map_err(ApiError::invalid)?;
    for expression in query.compared_expressions() {
        // The comparison drops NaN, which is the ratio of no requests.
        if evaluate_condition(admin, &format!("({expression}) >= -Inf"))
            .await?
            .is_none()
        {
            return Ok(Some(expression));
        }
    }
    Ok(None)
}

/// SOFARegistry's subscribers report no address, so behind NAT the node cannot distinguish them.
fn describe_unknown_subscribers(
    routing: &Routing,
    lane: &str,
    instances: &[AppInstance],
) -> Option<String> {
    let (members, others): (Vec<_>, Vec<_>) = instances
        .iter()
        .partition(|it| is_member(routing, it, lane));
    let connections = members.iter().flat_map(|it| &it.connections);
    let peers = BTreeSet::from_iter(connections.filter_map(|it| it.peer.as_ref()));

    let mut connections = others.iter().flat_map(|it| &it.connections);
    let subscriber =
        connections.find(|it| it.kind == ConnectionKind::Discovery && peers.contains(&it.host))?;
    Some(format!(
        "members connect from {}, where subscribers such as SOFARPC's have no address of their own and call the base",
        subscriber.host
    ))
}

/// An application reads its configuration before it registers, and over another connection.
fn describe_configuration_problem(
    routing: &Routing,
    lane: &str,
    member: &AppInstance,
) -> Option<String> {
    let id = &member.id;
    let connections = member.connections.iter();
    let mut clients = connections
        .clone()
        .filter(|it| it.kind == ConnectionKind::Configuration)
        .peekable();

    if clients.peek().is_some() {
        return clients.any(|client| !routing.selects(lane, client)).then(|| {
            format!("{id} may have started with the base's configuration: select it by its address, or give its configuration client the label")
        });
    }
    Some(
        match connections.filter_map(|it| it.source.as_ref()).next() {
            Some(source)
                if routing.selects(
                    lane,
                    &InstanceConnection {
                        host: source.clone(),
                        ..InstanceConnection::default()
                    },
                ) =>
            {
                return None;
            }
            Some(source) => format!(
                "{id} has registered from {source}, and gets the lane's configuration only if a selector matches its client there"
            ),
            None => format!(
                "{id} has no connected configuration client, so it may lack the lane's configuration"
            ),
        },
    )
}

/// A lane may precede its jobs, so a misspelt name is not rejected.
async fn describe_missing_jobs(admin: &Admin, lane: &Lane) -> Vec<String> {
    let mut warnings = Vec::new();
    for job in &lane.jobs {
        let path = format!("/job/v1/jobs/{}", percent_encode(job));
        match read_role_route::<IgnoredAny>(admin, "job", &path).await {
            Ok(_) => {}
            Err(error) if error.status == 404 => {
                warnings.push(format!("the job {job} does not exist"));
            }
            // The other requests would fail in the same way.
            Err(_) => break,
        }
    }
    warnings
}

fn describe_member_problem(routing: &Routing, member: &AppInstance) -> Option<String> {
    let id = &member.id;
    if let Some(evidence) = &member.ambiguity {
        return Some(format!(
            "several processes share {id}, because {evidence}; only the connections that match a selector are in the lane"
        ));
    }

    let is_in_two_lanes = member.connections.iter().any(|connection| {
        let lanes = routing.lanes_of(connection).into_iter();
        lanes.filter(|it| it.state != LaneState::Promoted).count() > 1
    });
    is_in_two_lanes.then(|| format!("{id} is in two lanes, so it receives no work"))
}

fn summarize_traffic(reports: &[&LaneTraffic], lane: &str) -> LaneTrafficSummary {
    let mut summary = LaneTrafficSummary::default();
    let mut buckets = [0_u64; LATENCY_BOUNDS_MS.len() + 1];
    for report in reports.iter().filter(|report| report.lane == lane) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_of_all_gateways_is_added_for_one_lane() {
        let report = |lane: &str, latency_buckets: &[u64]| LaneTraffic {
            lane: lane.to_owned(),
            requests: latency_buckets.iter().sum(),
            errors: 1,
            fallbacks: 3,
            latency_buckets: latency_buckets.to_vec(),
        };
        let reports = [
            report("gray", &[0, 60]),
            report("gray", &[0, 0, 38, 2]),
            report("base", &[9]),
        ];
        let reports = Vec::from_iter(&reports);

        let expected = LaneTrafficSummary {
            requests: 100,
            errors: 2,
            fallbacks: 6,
            p50_ms: Some(2),
            p99_ms: Some(10),
        };
        assert_eq!(summarize_traffic(&reports, "gray"), expected);
        assert_eq!(
            summarize_traffic(&reports, "idle"),
            LaneTrafficSummary::default()
        );
    }
}
