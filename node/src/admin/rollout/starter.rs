//! The routes of the Spring Boot starter. They are on Nacos' port, so that it needs no setting.

use std::sync::Arc;
use std::time::Duration;

use axum::{Json, Router, middleware};
use diwan_core_auth::{ItemKind, Items, Principal};
use diwan_core_clock::unix_ms;
use diwan_core_rollout::Routing;
use diwan_core_rollout::starter::{
    CallerLanes, LanesRequest, PlacedService, Process, ReportError, TrafficReport,
};
use diwan_service_role::{Availability, STARTER_PATH};
use diwan_wire_admin::instances::DrainStatus;
use diwan_wire_admin::routes::{Access, Method, Route, rollout};
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode};
use serde::Deserialize;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Rollouts;
use super::drains::{Caller, drain_as};
use crate::access::audit::audit_admin_requests;
use crate::admin::authorization::authorize_request;

const POLL_LANES: Route = Route {
    method: Method::Post,
    path: "/lanes",
    access: Access::AnyRight,
    summary: "Wait for a change of the lanes and their members",
};
const REPORT_TRAFFIC: Route = Route {
    method: Method::Post,
    path: "/traffic",
    access: Access::Register,
    summary: "Report an application's calls of the last minute",
};

const POLL_WAIT_MAX: Duration = Duration::from_secs(30);
const START_TIMEOUT: Duration = Duration::from_secs(3);
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a snapshot is at least this multiple of its duration, because a snapshot reads
/// the whole registry.
const PAUSE_FACTOR: u32 = 10;

#[derive(PartialEq)]
struct Snapshot {
    routing: Arc<Routing>,
    services: Vec<PlacedService>,
}

/// The snapshot that all long polls share. It is `None` while there is no poll.
#[derive(Default)]
pub(super) struct Snapshots {
    current: watch::Sender<Option<Arc<Snapshot>>>,
    demand: Notify,
}

pub(super) fn starter_routes(rollouts: &Rollouts) -> Router {
    let audit = middleware::from_fn_with_state(rollouts.audit.clone(), audit_admin_requests);
    let drain = ApiRouter::new(rollouts.clone())
        .bind(rollout::DRAIN_INSTANCE, drain_own_process)
        .into_router()
        .layer((audit, middleware::from_fn(authorize_request)));

    let routes = ApiRouter::new(rollouts.clone())
        .bind(POLL_LANES, poll_lanes)
        .bind(REPORT_TRAFFIC, report_traffic)
        .into_router();
    Router::new().nest(STARTER_PATH, routes.merge(drain))
}

/// Keeps the snapshot current while applications poll.
pub(super) async fn refresh_snapshots(rollouts: Rollouts) {
    let snapshots = &rollouts.local.snapshots;
    let mut changes = rollouts.routing.watch();
    loop {
        if snapshots.current.receiver_count() == 0 {
            snapshots.current.send_replace(None);
            snapshots.demand.notified().await;
        }

        let started = Instant::now();
        changes.mark_unchanged();
        let snapshot = match rollouts.registry.service.get() {
            Some(registry) if rollouts.routing.is_loaded() => registry.placed_services().await,
            _ => None,
        };
        let snapshot = snapshot.map(|(routing, services)| Arc::new(Snapshot { routing, services }));
        snapshots
            .current
            .send_if_modified(|current| std::mem::replace(current, snapshot.clone()) != snapshot);

        sleep(started.elapsed() * PAUSE_FACTOR).await;
        let _ = timeout(SNAPSHOT_INTERVAL, changes.changed()).await;
    }
}

fn service_item<'a>(process: &'a Process, name: &'a str) -> Items<'a> {
    Items {
        namespace: match process.namespace_label() {
            "public" => "",
            namespace => namespace,
        },
        group: process.group_or_default(),
        kind: ItemKind::Service,
        name,
    }
}

async fn poll_lanes(rollouts: Rollouts, call: ApiRequest) -> Reply<CallerLanes> {
    let request: LanesRequest = call.json()?;
    let process = &request.process;
    let caller: &Principal = call.extension()?;
    if caller
        .read(service_item(process, &process.service))
        .is_err()
    {
        caller.register(service_item(process, &process.service))?;
    }

    let deadline = Instant::now() + POLL_WAIT_MAX.min(Duration::from_millis(request.wait_ms));
    let mut snapshots = rollouts.local.snapshots.current.subscribe();
    rollouts.local.snapshots.demand.notify_one();
    loop {
        let snapshot = timeout(START_TIMEOUT, snapshots.wait_for(Option::is_some))
            .await
            .ok()
            .and_then(|it| it.ok()?.clone())
            .filter(|_| is_current(&rollouts))
            .ok_or_else(|| {
                ApiError::unavailable("the registry is disabled, still starting or cut off")
            })?;

        let readable = snapshot
            .services
            .iter()
            .filter(|it| caller.read(service_item(process, &it.name)).is_ok());
        let lanes = CallerLanes::derive(&snapshot.routing, process, readable);
        if lanes.version != request.version
            || timeout_at(deadline, snapshots.changed()).await.is_err()
        {
            return Ok(Json(lanes));
        }
    }
}

/// A node that is cut off from the others would keep an aborted lane, so the starter must move on.
fn is_current(rollouts: &Rollouts) -> bool {
    let availability = rollouts
        .view
        .availability(diwan_service_registry::role::ROLE.logs);
    availability < Availability::CutOff
}

async fn drain_own_process(rollouts: Rollouts, call: ApiRequest) -> Reply<DrainStatus> {
    #[derive(Deserialize)]
    struct DrainRequest {
        process: Process,
    }

    let DrainRequest { process } = call.json()?;
    let caller = Caller {
        principal: call.extension()?,
        own_process: Some(process.id()),
    };
    drain_as(&rollouts, &call, caller).await
}

/// Figures can abort a lane, so those of a reader are not counted. The lane's status names it.
async fn report_traffic(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    let mut report: TrafficReport = call.json()?;
    let caller: &Principal = call.extension()?;
    let service = service_item(&report.process, &report.process.service);
    let permission = caller.register(service).map(drop);
    report.is_denied = permission.is_err();
    if report.is_denied {
        caller.read(service_item(&report.process, &report.process.service))?;
        report.calls.clear();
    }

    let result = rollouts.local.reports.lock().insert(report, unix_ms());
    permission?;
    match result {
        Ok(()) => Ok(Json(Empty {})),
        Err(error @ ReportError::TooLarge) => Err(ApiError::new(ErrorCode::TooLarge, error)),
        Err(error @ ReportError::TableFull) => Err(ApiError::unavailable(error)),
    }
}
