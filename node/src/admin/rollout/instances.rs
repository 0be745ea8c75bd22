//! The routes that list and show instances.

use axum::Json;
use diwan_core_clock::unix_ms;
use diwan_core_rollout::{Drain, DrainPhase, InstanceName, Observation, Routing, join_instances};
use diwan_wire_admin::instances::{AppInstance, AppInstanceList};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};

use super::Rollouts;
use super::observation::{ClusterReport, observe_cluster};

const LIST_LIMIT_DEFAULT: usize = 1_000;

/// Returns the observed instances, followed by the drained ones that have no connection.
pub(super) fn describe_instances(routing: &Routing, observation: &Observation) -> Vec<AppInstance> {
    let mut instances = join_instances(observation.connections.clone());
    for instance in instances.iter_mut().filter(|it| it.ambiguity.is_none()) {
        for connection in &instance.connections {
            let lane = routing
                .lanes_of(connection)
                .pop()
                .map(|record| record.lane.name.clone());
            let zone = routing.place(connection).zone.map(|zone| zone.to_string());
            instance.lane = instance.lane.take().or(lane);
            instance.zone = instance.zone.take().or(zone);
        }
    }

    for drain in &routing.rules().drains {
        let status = drain.status(observation, unix_ms());
        let by_id = instances.iter().position(|it| it.id == status.instance);
        match by_id.or_else(|| find_renamed(drain, observation, &instances)) {
            Some(index) => instances[index].drain = Some(status),
            None => instances.push(AppInstance {
                drain: Some(status),
                ..drained_instance(drain)
            }),
        }
    }
    instances
}

/// Returns the index of a held instance that has restarted with another name.
fn find_renamed(
    drain: &Drain,
    observation: &Observation,
    instances: &[AppInstance],
) -> Option<usize> {
    let covered = drain.covered_connections(observation);
    instances.iter().position(|instance| {
        drain.is_held
            && instance.name.is_some()
            && instance
                .connections
                .iter()
                .any(|it| it.port.is_some() && covered.contains(it))
    })
}

fn drained_instance(drain: &Drain) -> AppInstance {
    AppInstance {
        id: drain.id(),
        host: drain.host.clone(),
        name: drain.name.clone(),
        ..AppInstance::default()
    }
}

/// Returns the one instance that `name` means. A running instance precedes a stopped one.
pub(super) fn select_instance(
    name: &InstanceName,
    instances: &[AppInstance],
) -> Result<AppInstance, ApiError> {
    let mut matches = Vec::from_iter(instances.iter().filter(|it| name.matches(it)));
    if matches.iter().any(|it| !it.connections.is_empty()) {
        matches.retain(|it| !it.connections.is_empty());
    }

    match matches[..] {
        [] => Err(ApiError::missing("instance", name)),
        [instance] => Ok(instance.clone()),
        _ => Err(ambiguous_name_error(
            name,
            matches.iter().map(|it| it.id.clone()),
        )),
    }
}

pub(super) fn ambiguous_name_error(
    name: &InstanceName,
    ids: impl Iterator<Item = String>,
) -> ApiError {
    let ids = Vec::from_iter(ids.take(10)).join(", ");
    let message = format!("{name} is ambiguous; name one of these by its label or its port: {ids}");
    ApiError::new(ErrorCode::AmbiguousName, message)
}

/// Observes an address, and the sources of the drains there.
pub(super) async fn observe_host(
    rollouts: &Rollouts,
    routing: &Routing,
    host: &str,
) -> ClusterReport {
    let drains = routing
        .rules()
        .drains
        .iter()
        .filter(|drain| drain.host == host);
    let hosts = drains
        .flat_map(Drain::observed_hosts)
        .chain([host.to_owned()]);
    observe_cluster(rollouts, routing, Some(hosts.collect())).await
}

pub(super) async fn find_host(
    rollouts: &Rollouts,
    routing: &Routing,
    name: &InstanceName,
) -> Result<String, ApiError> {
    if let Some(host) = name.host() {
        return Ok(host.to_owned());
    }

    let report = observe_cluster(rollouts, routing, None).await;
    Ok(select_instance(name, &describe_instances(routing, &report.observation))?.host)
}

pub(super) async fn list_instances(rollouts: Rollouts, call: ApiRequest) -> Reply<AppInstanceList> {
    let query = call
        .list_query()?
        .with_limit_bounds(LIST_LIMIT_DEFAULT, usize::MAX);
    let routing = rollouts.routing.current();
    let report = observe_cluster(&rollouts, &routing, None).await;

    let mut instances = describe_instances(&routing, &report.observation);
    instances.retain(|instance| {
        query.matches(&instance.id)
            || instance
                .connections
                .iter()
                .any(|it| query.matches(&it.name))
    });
    add_pending_work(&rollouts, &routing, &mut instances).await;

    let page = query.page(instances);
    Ok(Json(AppInstanceList {
        instances: page.items,
        more: page.more,
        total: page.total,
        warnings: report.warnings(),
    }))
}

/// Corrects the drains in a list, because roles count pending work only for given addresses.
async fn add_pending_work(rollouts: &Rollouts, routing: &Routing, instances: &mut [AppInstance]) {
    let drains = routing.rules().drains.iter();
    let drains = Vec::from_iter(drains.filter(|drain| drain.phase != DrainPhase::WarmingUp));
    if drains.is_empty() {
        return;
    }

    let hosts = drains.iter().flat_map(|drain| drain.observed_hosts());
    let report = observe_cluster(rollouts, routing, Some(hosts.collect())).await;
    for drain in drains {
        let status = drain.status(&report.observation, unix_ms());
        if let Some(instance) = instances.iter_mut().find(|it| it.id == status.instance) {
            instance.drain = Some(status);
        }
    }
}

pub(super) async fn show_instance(rollouts: Rollouts, call: ApiRequest) -> Reply<AppInstance> {
    let id = call.path_parameter("id");
    let name = InstanceName::parse(id);
    let routing = rollouts.routing.current();
    let host = find_host(&rollouts, &routing, &name).await?;

    let report = observe_host(&rollouts, &routing, &host).await;
    let instances = describe_instances(&routing, &report.observation);
    match instances.iter().find(|instance| instance.id == id) {
        Some(instance) => Ok(Json(instance.clone())),
        None => select_instance(&name, &instances).map(Json),
    }
}
