//! The routes that start and undo drains.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use diwan_core_auth::{ItemKind, Items, Principal, Role};
use diwan_core_clock::unix_ms;
use diwan_core_rollout::{
    Drain, DrainPhase, InstanceName, Observation, PROCESS_LABEL, Routing, RuleError, Rules,
    registered_elsewhere,
};
use diwan_wire_admin::instances::{
    AppInstance, ConnectionKind, DrainQuery, DrainState, DrainStatus, InstanceConnection,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode, Reason};
use tokio::time::{Instant, sleep};

use super::Rollouts;
use super::instances::{
    ambiguous_name_error, describe_instances, find_host, observe_host, select_instance,
};
use super::observation::{ClusterReport, observe_cluster};
use super::{
    ATTEMPTS_MAX, change_rules, committed_routing, contention_error, rule_error, store_rules,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum wait, cache time and warm-up.
const DURATION_MS_MAX: u64 = 3_600_000;
/// Maximum time for which a new drain waits until all nodes have applied the earlier ones.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) principal: &'a Principal,
    /// The ID of a process that drains itself through Nacos' port. That port may have no login, so
    /// such a caller never has more rights than an application's own account.
    pub(super) own_process: Option<&'a str>,
}

impl<'a> Caller<'a> {
    fn from_request(call: &'a ApiRequest) -> Result<Self, ApiError> {
        Ok(Self {
            principal: call.extension()?,
            own_process: None,
        })
    }

    fn require_operator(self) -> Result<(), ApiError> {
        if self.own_process.is_some() {
            return Err(ApiError::invalid(
                "a process without a registration needs no drain",
            ));
        }
        self.principal.require(Role::Operator)?;
        Ok(())
    }

    /// A task that is started from a server's JAR has the server's name and address.
    fn check_own_process(self, instance: &AppInstance) -> Result<(), ApiError> {
        let connections = instance.connections.iter();
        let mut ids = connections
            .filter(|it| it.kind == ConnectionKind::Registration)
            .filter_map(|it| it.labels.get(PROCESS_LABEL));
        if self.own_process.is_none_or(|own| ids.any(|id| id == own)) {
            return Ok(());
        }

        let message = format!("this process has no registration as {}", instance.id);
        Err(ApiError::new(ErrorCode::Conflict, message))
    }
}

pub(super) async fn drain_instance(rollouts: Rollouts, call: ApiRequest) -> Reply<DrainStatus> {
    drain_as(&rollouts, &call, Caller::from_request(&call)?).await
}

pub(super) async fn drain_as(
    rollouts: &Rollouts,
    call: &ApiRequest,
    caller: Caller<'_>,
) -> Reply<DrainStatus> {
    let options = call.query::<DrainQuery>()?;
    if options
        .wait_ms
        .max(options.cache_ms)
        .max(options.warm_up_ms)
        > Some(DURATION_MS_MAX)
    {
        return Err(ApiError::invalid(
            "the wait, the cache time and the warm-up can be at most 1 h",
        ));
    }
    if options.hold && caller.own_process.is_some() {
        return Err(ApiError::invalid("only the admin API can hold a drain"));
    }
    let deadline = options
        .wait_ms
        .map(|ms| Instant::now() + Duration::from_millis(ms));

    let name = InstanceName::parse(call.path_parameter("id"));
    let (drain, observation) = start_drain(rollouts, caller, &name, &options).await?;

    match deadline {
        Some(deadline) => wait_until_drained(rollouts, &drain, deadline)
            .await
            .map(Json),
        None => Ok(Json(drain.status(&observation, unix_ms()))),
    }
}

async fn start_drain(
    rollouts: &Rollouts,
    caller: Caller<'_>,
    name: &InstanceName,
    options: &DrainQuery,
) -> Result<(Drain, Observation), ApiError> {
    let (name, hosts) = locate_process(rollouts, name).await?;

    let mut turn = None;
    for _ in 0..ATTEMPTS_MAX {
        let (routing, report) = observe_with_current_rules(rollouts, &hosts).await?;
        let drain = plan_drain(caller, (&routing, &report.observation), &name, options)?;
        if let Some(node) = report.older_node.filter(|_| drain.needs_upgrade()) {
            let message = format!("this drain needs a newer release on the node {node}");
            return Err(ApiError::new(ErrorCode::NotUpgraded, message));
        }

        let mut rules = Rules::clone(routing.rules());
        if !rules.drains.contains(&drain) {
            tracing::info!(instance = drain.id(), "draining an instance");
            rules.add_drain(drain.clone()).map_err(rule_error)?;
        }
        if store_rules(rollouts, &routing, &rules).await? {
            return Ok((drain, report.observation));
        }
        if turn.is_none() {
            turn = Some(rollouts.local.drain_retries.lock().await);
        }
    }
    Err(contention_error())
}

/// Returns the name under which a process has registered, and all of its addresses.
async fn locate_process(
    rollouts: &Rollouts,
    name: &InstanceName,
) -> Result<(InstanceName, BTreeSet<String>), ApiError> {
    let routing = rollouts.routing.current();
    let host = find_host(rollouts, &routing, name).await?;
    let observation = observe_host(rollouts, &routing, &host).await.observation;

    let at_host = observation.connections.iter().filter(|it| it.host == host);
    let mut hosts = BTreeSet::from_iter(at_host.filter_map(|it| it.source.clone()));
    let registered = registered_elsewhere(&host, &observation).filter(|_| name.port().is_none());
    hosts.extend(registered.map(str::to_owned));
    hosts.insert(host);
    Ok((
        registered.map_or_else(|| name.clone(), InstanceName::parse),
        hosts,
    ))
}

/// Returns the drain to store, which may exist already.
fn plan_drain(
    caller: Caller<'_>,
    (routing, observation): (&Routing, &Observation),
    name: &InstanceName,
    options: &DrainQuery,
) -> Result<Drain, ApiError> {
    let instances = describe_instances(routing, observation);
    let mut instance = select_instance(name, &instances)?;
    let shared_port = name.port().filter(|_| instance.ambiguity.is_some());
    if shared_port.is_some() {
        instance.connections.retain(|it| it.port == shared_port);
        instance.id = name.to_string();
        instance.ambiguity = None;
    }
    let namespaces = authorize_drain(caller, &instance.connections, options.hold)?;
    caller.check_own_process(&instance)?;

    // Repeating the request must not restart the wait for the callers' caches.
    let mut drains = routing.rules().drains.iter();
    let shown = instance.drain.as_ref().filter(|_| shared_port.is_none());
    let drain_id = shown.map_or(&instance.id, |status| &status.instance);
    if let Some(existing) = drains.find(|it| it.id() == *drain_id)
        && let Some(advanced) = existing.advance(observation, unix_ms())
        && advanced.phase != DrainPhase::WarmingUp
    {
        let mut drain = existing.clone();
        drain.extend(options);
        // An operator's drain also covers what an application's own drain has left out.
        drain.widen_to_namespaces(namespaces);
        return Ok(drain);
    }

    if caller.own_process.is_some() {
        // The process stops anyway, so its last queues and jobs are no reason to fail its calls.
        for connection in &mut instance.connections {
            connection.is_last &= connection.kind == ConnectionKind::Registration;
        }
    }
    check_may_drain(&instance, options)?;
    let running = instances
        .iter()
        .filter(|it| it.host == instance.host && !it.connections.is_empty());
    let mut drain = Drain::start(&instance, running.count() == 1, options, unix_ms());
    drain.namespaces = namespaces;
    match shared_port {
        Some(port) => drain.limit_to_port(port),
        None if caller.require_operator().is_ok() => drain.join_source(observation),
        None => {}
    }
    Ok(drain)
}

/// Checks that a caller without the role `operator` may register all that an instance has
/// registered. A held drain takes the right to write, as disabling an instance does.
///
/// Anyone can register any address. So unless the registrations come from their own address, the
/// drain is limited to their namespaces, which are returned.
fn authorize_drain(
    caller: Caller<'_>,
    connections: &[InstanceConnection],
    is_held: bool,
) -> Result<BTreeSet<String>, ApiError> {
    let Err(denied) = caller.require_operator() else {
        return Ok(BTreeSet::new());
    };

    let mut namespaces = BTreeSet::new();
    let mut is_at_own_address = true;
    for registration in connections
        .iter()
        .filter(|it| it.kind == ConnectionKind::Registration)
    {
        let namespace = registration.labels.get("namespace").map_or("", |it| it);
        let service = Items {
            namespace: if namespace == "public" { "" } else { namespace },
            group: registration.group.as_deref().unwrap_or("*"),
            kind: ItemKind::Service,
            name: &registration.name,
        };
        if is_held {
            caller.principal.write(service)?;
        } else {
            caller.principal.register(service)?;
        }
        namespaces.insert(namespace.to_owned());
        is_at_own_address &= registration.peer.as_ref() == Some(&registration.host);
    }

    match (namespaces.is_empty(), is_at_own_address) {
        (true, _) => Err(denied),
        (false, true) => Ok(BTreeSet::new()),
        (false, false) => Ok(namespaces),
    }
}

/// Observes addresses once all nodes follow the stored rules. Two concurrent drains could
/// otherwise each count on the other's instance.
async fn observe_with_current_rules(
    rollouts: &Rollouts,
    hosts: &BTreeSet<String>,
) -> Result<(Arc<Routing>, ClusterReport), ApiError> {
    let routing = committed_routing(rollouts).await?;
    let deadline = Instant::now() + LAG_TIMEOUT;

    loop {
        let report = observe_cluster(rollouts, &routing, Some(hosts.clone())).await;
        let Some(node) = report.lagging_node() else {
            return Ok((routing, report));
        };

        if Instant::now() >= deadline {
            report.require_support()?;
            return Err(ApiError::unavailable(format!(
                "nothing was changed, because the registry of the node {node} is off or lagging"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn check_may_drain(instance: &AppInstance, options: &DrainQuery) -> Result<(), ApiError> {
    if let Some(evidence) = instance.ambiguity.clone() {
        let host = instance.host.clone();
        return Err(rule_error(RuleError::Ambiguous { host, evidence }));
    }
    if instance.connections.is_empty() {
        return Err(ApiError::missing("instance", &instance.id));
    }

    let last = instance.connections.iter().filter(|it| it.is_last);
    let names = Vec::from_iter(BTreeSet::from_iter(last.map(|it| &*it.name))).join(", ");
    if names.is_empty() || options.force {
        return Ok(());
    }

    let message = format!("{} is the last instance of {names}", instance.id);
    let error = ApiError::new(ErrorCode::Conflict, message);
    Err(error.with_reason(Reason::LastInstance, &[("names", &names)]))
}

async fn wait_until_drained(
    rollouts: &Rollouts,
    started: &Drain,
    deadline: Instant,
) -> Result<DrainStatus, ApiError> {
    let id = started.id();
    loop {
        let routing = committed_routing(rollouts)
            .await
            .unwrap_or_else(|_| rollouts.routing.current());
        let report = observe_host(rollouts, &routing, &started.host).await;
        let drain = routing.rules().drains.iter().find(|drain| drain.id() == id);
        let status = drain.map(|drain| drain.status(&report.observation, unix_ms()));

        let message = match status {
            Some(status) if status.state == DrainState::Drained && status.is_incomplete => {
                status.describe_incompleteness()
            }
            Some(status) if matches!(status.state, DrainState::Drained | DrainState::Stopped) => {
                return Ok(status);
            }
            Some(status) if status.state == DrainState::Draining => {
                if Instant::now() < deadline {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                format!(
                    "{id} is still draining, and waits for {}",
                    status.describe_waiting()
                )
            }
            _ => format!(
                "{id} receives work again, because it has restarted or the drain was undone"
            ),
        };
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
}

pub(super) async fn undo_drain(rollouts: Rollouts, call: ApiRequest) -> Reply<Empty> {
    let text = call.path_parameter("id");
    let routing = committed_routing(&rollouts).await?;
    let name = InstanceName::parse(text);
    let drains = routing.rules().drains.iter();
    let mut matches = Vec::from_iter(drains.clone().filter(|drain| drain.id() == text));
    if matches.is_empty() {
        matches.extend(drains.clone().filter(|drain| drain.is_named(&name)));
    }
    if matches.is_empty() {
        // A held process may have returned with another name.
        let report = observe_cluster(&rollouts, &routing, None).await;
        let instance = select_instance(&name, &describe_instances(&routing, &report.observation));
        let id = instance.ok().and_then(|it| Some(it.drain?.instance));
        matches.extend(drains.filter(|drain| Some(drain.id()) == id));
    }

    if matches.iter().any(|it| it.phase != DrainPhase::Stopped) {
        matches.retain(|it| it.phase != DrainPhase::Stopped);
    }

    let drain = match matches[..] {
        [] => return Err(ApiError::missing("drain", text)),
        [drain] => drain,
        _ => {
            return Err(ambiguous_name_error(
                &name,
                matches.iter().map(|it| it.id()),
            ));
        }
    };
    let caller = Caller::from_request(&call)?;
    if let Err(denied) = caller.require_operator() {
        let observation = observe_host(&rollouts, &routing, &drain.host)
            .await
            .observation;
        let limit = authorize_drain(
            caller,
            &drain.covered_connections(&observation),
            drain.is_held,
        )?;
        if !limit.is_empty() && limit != drain.namespaces {
            return Err(denied);
        }
    }

    let id = drain.id();
    change_rules(&rollouts, &|rules| {
        rules.drains.retain(|drain| drain.id() != id);
        Ok(())
    })
    .await?;
    Ok(Json(Empty {}))
}
