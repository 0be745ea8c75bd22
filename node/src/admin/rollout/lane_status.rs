//! The status of a lane: its members, its traffic, and what keeps it from working.

use std::collections::BTreeSet;

use axum::Json;
use diwan_core_promql::Query;
use diwan_core_rollout::{Routing, join_instances};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::instances::{AppInstance, ConnectionKind, InstanceConnection};
use diwan_wire_admin::lanes::{Lane, LaneProblem, LaneProblemKind as Kind, LaneState, LaneStatus};
use diwan_wire_admin::server::{ApiRequest, Reply};
use serde::de::IgnoredAny;

use super::Rollouts;
use super::lanes::{evaluate_condition, find_gray_item, is_member};
use super::observation::observe_cluster;
use super::traffic::{Traffic, member_scopes};
use super::{committed_routing, rule_error};
use crate::admin::reader::{percent_encode, read_role_route};

pub(super) async fn show_lane(rollouts: Rollouts, call: ApiRequest) -> Reply<LaneStatus> {
    let name = call.path_parameter("name");
    let routing = committed_routing(&rollouts).await?;
    let record = routing.rules().lane(name).map_err(rule_error)?.clone();

    let (report, traffic) = tokio::join!(
        observe_cluster(&rollouts, &routing, None),
        Traffic::collect(&rollouts)
    );
    let traffic = traffic?;
    let mut problems = report.lane_problems();

    let mut members = join_instances(report.observation.connections);
    let services = routing.services_without_base(name, &members).into_iter();
    problems.extend(services.map(|service| Kind::EmptyBase.about(service)));
    problems.extend(find_unknown_subscribers(&routing, name, &members));
    members.retain(|instance| is_member(&routing, instance, name));
    problems.extend(
        members
            .iter()
            .filter_map(|it| find_member_problem(&routing, it)),
    );

    if record.state != LaneState::Aborted
        && matches!(find_gray_item(&rollouts, name).await, Ok(Some(_)))
    {
        problems.extend(
            members
                .iter()
                .filter_map(|it| find_configuration_problem(&routing, name, it)),
        );
    }
    problems.extend(find_missing_jobs(&rollouts, &record.lane).await);

    if record.state == LaneState::Active {
        if record.lane.entry.is_some() && !traffic.has_gateway(&record.lane) {
            problems.push(Kind::NoGateway.about(""));
        }
        if let Some(condition) = &record.lane.abort_when {
            problems.extend(
                match find_expression_without_data(&rollouts, condition).await {
                    Ok(expression) => expression.map(|it| Kind::ConditionWithoutData.about(it)),
                    Err(error) => Some(Kind::InvalidCondition.with_detail("", error)),
                },
            );
        }
    }

    let connections = members.iter().flat_map(|it| &it.connections);
    let scopes = member_scopes(&routing, name, connections);
    let figures = traffic.summarize(name, |process| {
        process.is_affected_by(&record.lane)
            && (scopes.is_empty() || scopes.contains(&process.scope()))
    });
    let ignored = figures.ignored_scopes.iter();
    problems.extend(ignored.map(|scope| Kind::IgnoredNamespace.about(scope)));
    let denied = figures.denied_callers.iter();
    problems.extend(denied.map(|service| Kind::DeniedCaller.about(service)));
    if figures.traffic.requests == 0 && figures.traffic.fallbacks > 0 {
        problems.push(Kind::OnlyFallbacks.about(figures.traffic.fallbacks));
    }

    Ok(Json(LaneStatus {
        record,
        instances: members.into_iter().map(|instance| instance.id).collect(),
        traffic: figures.traffic,
        base_traffic: figures.base_traffic,
        warnings: problems.iter().map(ToString::to_string).collect(),
        problems,
    }))
}

async fn find_expression_without_data(
    rollouts: &Rollouts,
    condition: &str,
) -> Result<Option<String>, ApiError> {
    evaluate_condition(rollouts, condition).await?;

    let query = Query::parse(condition).map_err(ApiError::invalid)?;
    for expression in query.compared_expressions() {
        // The comparison drops NaN, which is the ratio of no requests.
        if evaluate_condition(rollouts, &format!("({expression}) >= -Inf"))
            .await?
            .is_none()
        {
            return Ok(Some(expression));
        }
    }
    Ok(None)
}

/// SOFARegistry's subscribers report no address, so behind NAT the node cannot distinguish them.
fn find_unknown_subscribers(
    routing: &Routing,
    lane: &str,
    instances: &[AppInstance],
) -> Option<LaneProblem> {
    let (members, others): (Vec<_>, Vec<_>) = instances
        .iter()
        .partition(|it| is_member(routing, it, lane));
    let connections = members.iter().flat_map(|it| &it.connections);
    let peers = BTreeSet::from_iter(connections.filter_map(|it| it.peer.as_ref()));

    let mut connections = others.iter().flat_map(|it| &it.connections);
    let subscriber =
        connections.find(|it| it.kind == ConnectionKind::Discovery && peers.contains(&it.host))?;
    Some(Kind::UnknownSubscribers.about(&subscriber.host))
}

/// An application reads its configuration before it registers, and over another connection.
fn find_configuration_problem(
    routing: &Routing,
    lane: &str,
    member: &AppInstance,
) -> Option<LaneProblem> {
    let id = &member.id;
    let connections = member.connections.iter();
    let clients = Vec::from_iter(
        connections
            .clone()
            .filter(|it| it.kind == ConnectionKind::Configuration),
    );

    if clients.iter().any(|it| !routing.selects(lane, *it)) {
        return Some(Kind::UnselectedConfiguration.about(id));
    }
    if !clients.is_empty() {
        let has_changed_lane = clients.iter().any(|it| it.has_changed_lane);
        return has_changed_lane.then(|| Kind::StartedOutsideLane.about(id));
    }

    let Some(source) = connections.filter_map(|it| it.source.as_ref()).next() else {
        return Some(Kind::NoConfigurationClient.about(id));
    };
    let client_at_source = InstanceConnection {
        host: source.clone(),
        ..InstanceConnection::default()
    };
    (!routing.selects(lane, &client_at_source))
        .then(|| Kind::RegisteredElsewhere.with_detail(id, source))
}

/// A lane may precede its jobs, so a misspelt name is not rejected.
async fn find_missing_jobs(rollouts: &Rollouts, lane: &Lane) -> Vec<LaneProblem> {
    let mut problems = Vec::new();
    for job in &lane.jobs {
        let path = format!("/job/v1/jobs/{}", percent_encode(job));
        match read_role_route::<IgnoredAny>(&rollouts.roles, "job", &path).await {
            Ok(_) => {}
            Err(error) if error.status == 404 => problems.push(Kind::MissingJob.about(job)),
            // The other requests would fail in the same way.
            Err(_) => break,
        }
    }
    problems
}

fn find_member_problem(routing: &Routing, member: &AppInstance) -> Option<LaneProblem> {
    if let Some(evidence) = &member.ambiguity {
        return Some(Kind::SharedAddress.with_detail(&member.id, evidence));
    }

    let is_in_two_lanes = member.connections.iter().any(|connection| {
        let lanes = routing.lanes_of(connection).into_iter();
        lanes.filter(|it| it.state != LaneState::Promoted).count() > 1
    });
    is_in_two_lanes.then(|| Kind::TwoLanes.about(&member.id))
}
