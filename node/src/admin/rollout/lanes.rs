//! The routes that list and change lanes, and those under `/zone-affinity`.

use axum::Json;
use diwan_core_clock::unix_ms;
use diwan_core_rollout::{LANE_LABEL, Routing, RuleError, Rules, join_instances};
use diwan_wire_admin::config::{Audience, ConfigItemList, GrayRelease};
use diwan_wire_admin::instances::AppInstance;
use diwan_wire_admin::lanes::{
    DeleteLaneQuery, Lane, LaneList, LaneRecord, LaneState, SaveLaneQuery, ZoneAffinity,
};
use diwan_wire_admin::metrics::QueryResult;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode, Reason, VersionQuery};

use super::Rollouts;
use super::observation::observe_cluster;
use super::{change_rules, committed_routing, rule_error};
use crate::admin::reader::{has_role, percent_encode, read_role_route};

pub(super) async fn list_lanes(rollouts: Rollouts, call: ApiRequest) -> Reply<LaneList> {
    let query = call.list_query()?;
    let mut lanes = committed_routing(&rollouts).await?.rules().lanes.clone();
    lanes.retain(|record| query.matches(&record.lane.name));

    let page = query.page(lanes);
    Ok(Json(LaneList {
        lanes: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn create_lane(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    let lane: Lane = call.json()?;
    save_lane(&rollouts, &lane, &call.query()?, &|rules, instances| {
        rules.create_lane(&lane, instances, unix_ms())
    })
    .await
}

pub(super) async fn replace_lane(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    let lane = Lane {
        name: call.path_parameter("name").to_owned(),
        ..call.json()?
    };
    let VersionQuery { expected_version } = call.query()?;

    save_lane(&rollouts, &lane, &call.query()?, &|rules, instances| {
        let version = rules.lane(&lane.name)?.changed_ms;
        if expected_version.is_some_and(|expected| expected != version) {
            return Err(RuleError::Changed(lane.name.clone()));
        }
        rules.replace_lane(&lane, instances, unix_ms())
    })
    .await
}

/// Adds a lane to the rules, or replaces it there, given the running instances.
type LaneChange<'a> = dyn Fn(&mut Rules, &[AppInstance]) -> Result<(), RuleError> + Sync + 'a;

async fn save_lane(
    rollouts: &Rollouts,
    lane: &Lane,
    query: &SaveLaneQuery,
    change: &LaneChange<'_>,
) -> Reply<Empty> {
    let instances = check_environment(rollouts, lane).await?;

    change_rules(rollouts, &|rules| {
        let previous = rules.clone();
        change(rules, &instances)?;
        if query.force {
            return Ok(());
        }
        rules.check_base_remains(&previous, &lane.name, &instances)
    })
    .await?;
    Ok(Json(Empty {}))
}

/// Checks that the cluster can enforce a lane, and returns the instances that it must fit.
async fn check_environment(rollouts: &Rollouts, lane: &Lane) -> Result<Vec<AppInstance>, ApiError> {
    if let Some(condition) = &lane.abort_when {
        let result = evaluate_condition(rollouts, condition)
            .await
            .map_err(|error| ApiError::invalid_field("abort_when", error))?;
        if let Some(value) = result {
            let detail = format!("it is already true, with the value {value}");
            return Err(ApiError::invalid_field("abort_when", detail));
        }
    }

    let report = observe_cluster(rollouts, &rollouts.routing.current(), None).await;
    report.require_support()?;
    Ok(join_instances(report.observation.connections))
}

/// Returns the first value of a PromQL expression, if it has a result.
pub(super) async fn evaluate_condition(
    rollouts: &Rollouts,
    condition: &str,
) -> Result<Option<String>, ApiError> {
    let path = format!("/metrics/v1/query?query={}", percent_encode(condition));
    let result: QueryResult = read_role_route(&rollouts.roles, "metrics", &path).await?;
    Ok(result.series.into_iter().flat_map(|it| it.values).next())
}

pub(super) async fn promote_lane(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    finish_lane(&rollouts, call.path_parameter("name"), LaneState::Promoted).await
}

pub(super) async fn abort_lane(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    finish_lane(&rollouts, call.path_parameter("name"), LaneState::Aborted).await
}

async fn finish_lane(rollouts: &Rollouts, name: &str, state: LaneState) -> Reply<Empty> {
    change_rules(rollouts, &|rules| {
        rules.finish_lane(name, state, None, unix_ms())
    })
    .await?;
    Ok(Json(Empty {}))
}

pub(super) async fn delete_lane(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    let name = call.path_parameter("name");
    let routing = committed_routing(&rollouts).await?;
    let record = routing.rules().lane(name).map_err(rule_error)?;

    if !call.query::<DeleteLaneQuery>()?.force {
        check_may_delete(&rollouts, &routing, record).await?;
    }

    change_rules(&rollouts, &|rules| {
        rules.lanes.retain(|record| record.lane.name != name);
        Ok(())
    })
    .await?;
    Ok(Json(Empty {}))
}

/// Fails if deleting a lane would change the traffic or the configuration of a running member.
async fn check_may_delete(
    rollouts: &Rollouts,
    routing: &Routing,
    record: &LaneRecord,
) -> Result<(), ApiError> {
    let name = &record.lane.name;
    let report = observe_cluster(rollouts, routing, None).await;
    let instances = join_instances(report.observation.connections);
    let members = instances.iter().filter(|it| is_member(routing, it, name));
    let count = members.count();
    if count == 0 {
        return Ok(());
    }

    let effect = if record.state != LaneState::Promoted {
        "receive the base's traffic".to_owned()
    } else if let Some(item) = find_gray_item(rollouts, name).await? {
        format!("lose the gray release of {item}")
    } else {
        return Ok(());
    };

    let message = format!("the running members of the lane {name} ({count}) would {effect}");
    let error = ApiError::new(ErrorCode::Conflict, message);
    Err(error.with_reason(Reason::LaneHasMembers, &[("name", name), ("count", &count)]))
}

/// Returns the name of a configuration that has a gray release for the lane.
pub(super) async fn find_gray_item(
    rollouts: &Rollouts,
    lane: &str,
) -> Result<Option<String>, ApiError> {
    if !has_role(&rollouts.roles, "config") {
        return Ok(None);
    }

    let path = "/config/v1/items?gray=true&limit=100000";
    let ConfigItemList { items, .. } = read_role_route(&rollouts.roles, "config", path).await?;
    let is_for_lane = |gray: &GrayRelease| match &gray.audience {
        Audience::Label { name, value } => name == LANE_LABEL && value == lane,
        Audience::Percent(_) | Audience::Ips(_) => false,
    };

    let mut items = items.into_iter();
    Ok(items
        .find(|item| item.grays.values().any(is_for_lane))
        .map(|item| item.name))
}

pub(super) fn is_member(routing: &Routing, instance: &AppInstance, lane: &str) -> bool {
    let mut lanes = instance
        .connections
        .iter()
        .flat_map(|it| routing.lanes_of(it));
    lanes.any(|record| record.lane.name == lane)
}

pub(super) async fn show_zone_affinity(rollouts: Rollouts, _: ApiRequest) -> Reply<ZoneAffinity> {
    let routing = committed_routing(&rollouts).await?;
    Ok(Json(routing.rules().zone_affinity.clone()))
}

pub(super) async fn set_zone_affinity(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    let affinity: ZoneAffinity = call.json()?;
    change_rules(&rollouts, &|rules| rules.set_zone_affinity(&affinity)).await?;
    Ok(Json(Empty {}))
}
