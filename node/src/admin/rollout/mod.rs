//! Application instances, their drains, lanes and zone affinity.
//!
//! The registry stores the rules and derives the routing that all roles follow. This module changes
//! the rules, and combines what the roles of all nodes report about their clients.

mod drains;
mod instances;
mod lane_status;
mod lanes;
mod observation;
mod spreading;
mod starter;
mod supervisor;
mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_core_rollout::starter::ReportTable;
use diwan_core_rollout::{Routing, RuleError, Rules};
use diwan_service_role::{RegistryService, RulesError};
use diwan_wire_admin::routes::rollout as routes;
use diwan_wire_admin::server::ApiRouter;
use diwan_wire_admin::{ApiError, ErrorCode, Reason};

use super::nodes::ProcessInfo;
use super::role_state::RoleState;
use crate::access::audit::Audit;
use crate::cluster::monitor::Monitor;
use diwan_service_role::{Cluster, ClusterView, LocalRegistry, LocalRouting};
use diwan_storage_runtime::NodeHandle;
use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;

pub(super) use traffic::read_lane_metrics;

/// Maximum number of attempts to change the rules while other requests change them too.
const ATTEMPTS_MAX: usize = 50;

/// The parts of a node that lanes and drains use, and their state that only this node has.
#[derive(Clone)]
pub(crate) struct Rollouts {
    pub(crate) node: NodeHandle,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) monitor: Monitor,
    pub(crate) view: Arc<ClusterView>,
    pub(crate) registry: Arc<LocalRegistry>,
    pub(crate) routing: Arc<LocalRouting>,
    pub(crate) roles: Arc<[RoleState]>,
    pub(crate) process: Arc<ProcessInfo>,
    pub(crate) audit: Audit,
    pub(crate) stopping: Arc<AtomicBool>,
    pub(crate) has_external_logs: bool,
    pub(crate) local: Arc<LocalRollouts>,
}

#[derive(Default)]
pub(crate) struct LocalRollouts {
    snapshots: starter::Snapshots,
    reports: Mutex<ReportTable>,
    /// Queues the drains that have lost a race for the rules, as in a large deployment.
    drain_retries: tokio::sync::Mutex<()>,
    /// The traffic of each active lane. It is empty unless this node supervises the lanes.
    measurements: Mutex<BTreeMap<String, traffic::Measurement>>,
}

/// Responds to other nodes and to the starter, and starts the background tasks.
pub(crate) fn start_rollouts(rollouts: &Rollouts) {
    observation::serve_reports(rollouts);
    traffic::serve_reports(rollouts);
    let _ = rollouts
        .registry
        .starter_routes
        .set(starter::starter_routes(rollouts));

    diwan_core_cold::spawn(starter::refresh_snapshots(rollouts.clone()));
    diwan_core_cold::spawn(traffic::measure_lanes(rollouts.clone()));
    diwan_core_cold::spawn(spreading::spread_clients(rollouts.clone()));
    diwan_core_cold::spawn(supervisor::follow_drains(rollouts.clone()));
    diwan_core_cold::spawn(supervisor::follow_abort_conditions(rollouts.clone()));
}

pub(super) fn rollout_routes(rollouts: Rollouts) -> axum::Router {
    ApiRouter::new(rollouts)
        .bind(routes::LIST_INSTANCES, instances::list_instances)
        .bind(routes::SHOW_INSTANCE, instances::show_instance)
        .bind(routes::DRAIN_INSTANCE, drains::drain_instance)
        .bind(routes::UNDO_DRAIN, drains::undo_drain)
        .bind(routes::LIST_LANES, lanes::list_lanes)
        .bind(routes::CREATE_LANE, lanes::create_lane)
        .bind(routes::SHOW_LANE, lane_status::show_lane)
        .bind(routes::REPLACE_LANE, lanes::replace_lane)
        .bind(routes::PROMOTE_LANE, lanes::promote_lane)
        .bind(routes::ABORT_LANE, lanes::abort_lane)
        .bind(routes::DELETE_LANE, lanes::delete_lane)
        .bind(routes::SHOW_ZONE_AFFINITY, lanes::show_zone_affinity)
        .bind(routes::SET_ZONE_AFFINITY, lanes::set_zone_affinity)
        .into_router()
}

fn running_registry(rollouts: &Rollouts) -> Result<&dyn RegistryService, ApiError> {
    let registry = rollouts.registry.service.get().map(Arc::as_ref);
    registry.ok_or_else(|| ApiError::unavailable("the registry is disabled or still starting"))
}

/// Returns the routing with all committed changes of the rules.
async fn committed_routing(rollouts: &Rollouts) -> Result<Arc<Routing>, ApiError> {
    let refreshed = running_registry(rollouts)?.refresh_routing().await;
    refreshed.map_err(ApiError::unavailable)?;
    Ok(rollouts.routing.current())
}

/// Stores `rules` in place of those of `routing`. Returns false if those have changed meanwhile.
async fn store_rules(
    rollouts: &Rollouts,
    routing: &Routing,
    rules: &Rules,
) -> Result<bool, ApiError> {
    if *rules == **routing.rules() {
        return Ok(true);
    }

    match running_registry(rollouts)?
        .replace_rules(rules, routing.revision())
        .await
    {
        Ok(()) => Ok(true),
        Err(RulesError::Conflict) => Ok(false),
        Err(error @ RulesError::TooLarge) => Err(ApiError::new(ErrorCode::TooLarge, error)),
        Err(error) => Err(ApiError::unavailable(error)),
    }
}

/// Applies `change` to the current rules. It may be called several times.
async fn change_rules(
    rollouts: &Rollouts,
    change: &(dyn Fn(&mut Rules) -> Result<(), RuleError> + Sync),
) -> Result<(), ApiError> {
    for _ in 0..ATTEMPTS_MAX {
        let routing = committed_routing(rollouts).await?;
        let mut rules = Rules::clone(routing.rules());
        change(&mut rules).map_err(rule_error)?;

        if store_rules(rollouts, &routing, &rules).await? {
            return Ok(());
        }
    }
    Err(contention_error())
}

fn contention_error() -> ApiError {
    ApiError::unavailable("other requests keep changing the lanes and drains; try again")
}

fn rule_error(error: RuleError) -> ApiError {
    match error {
        RuleError::Invalid { field, detail } => ApiError::invalid_field(field, detail),
        RuleError::LaneExists(name) => ApiError::already_exists("lane", name),
        RuleError::Changed(name) => ApiError::edit_conflict("lane", &name),
        RuleError::TakesBase(ref names) => ApiError::new(ErrorCode::Conflict, &error)
            .with_reason(Reason::LastInstance, &[("names", names)]),
        RuleError::NoLane(name) => ApiError::missing("lane", name),
        RuleError::Ambiguous { .. } => ApiError::new(ErrorCode::AmbiguousName, error),
        RuleError::NotActive { .. } | RuleError::Overlap { .. } | RuleError::TooMany(..) => {
            ApiError::new(ErrorCode::Conflict, error)
        }
    }
}
