//! The health checks of persistent instances.
//!
//! Every node checks every instance and applies the result to its own lists. The results are not
//! replicated, so checks also work without a majority.
//!
//! Source: `healthcheck/v2/processor`

use std::io;
use std::rc::Rc;
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, Request, StatusCode, Uri};
use bytes::Bytes;
use diwan_core_http::client::{self, Client, Origin};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::error::ApiError;
use super::identity::RegistrationKind;
use super::{RegistryContext, data};
use crate::state::{RegistId, ServiceName};

const TCP_TIMEOUT: Duration = Duration::from_secs(1);
const HTTP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of checks in progress, which bounds the sockets that they use.
const CHECKS_MAX: usize = 512;

/// The method by which the instances of a cluster are checked, in the JSON form of Nacos.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "UPPERCASE")]
pub(super) enum Checker {
    /// The instance must accept a connection.
    #[default]
    Tcp,
    Http(HttpChecker),
    /// An operator sets the instance's health.
    None,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct HttpChecker {
    path: String,
    /// Request headers, as `name:value|name:value`.
    headers: String,
    expected_response_code: u16,
}

impl Default for HttpChecker {
    fn default() -> Self {
        Self {
            path: String::new(),
            headers: String::new(),
            expected_response_code: StatusCode::OK.as_u16(),
        }
    }
}

impl HttpChecker {
    fn build_request(&self) -> Result<axum::http::request::Builder, axum::http::Error> {
        let path = Uri::try_from(format!("/{}", self.path.trim_start_matches('/')))?;
        let mut request = Request::get(path);
        for (name, value) in self
            .headers
            .split('|')
            .filter_map(|header| header.split_once(':'))
        {
            let name = HeaderName::try_from(name.trim())?;
            request = request.header(name, HeaderValue::try_from(value.trim())?);
        }
        Ok(request)
    }

    async fn check(&self, address: &str) -> CheckOutcome {
        let Ok(request) = self.build_request() else {
            return CheckOutcome::Down;
        };

        let client = Client::default();
        let origin = Origin::plain(address);
        let response = timeout(HTTP_TIMEOUT, client.stream(&origin, request, Bytes::new())).await;

        match response.map(|response| response.map(|response| response.status())) {
            Ok(Ok(status)) if status == self.expected_response_code => CheckOutcome::Up,
            Ok(Ok(StatusCode::SERVICE_UNAVAILABLE | StatusCode::FOUND)) => CheckOutcome::Doubtful,
            Ok(Ok(_)) => CheckOutcome::Down,
            Ok(Err(client::Error::Connect(error))) => CheckOutcome::from_connect_error(&error),
            Ok(Err(_)) | Err(_) => CheckOutcome::Doubtful,
        }
    }
}

impl Checker {
    /// Parses the parameter `healthChecker`.
    pub(super) fn parse(text: &str) -> Result<Self, ApiError> {
        let invalid = |error: &dyn std::fmt::Display| {
            ApiError::invalid(format!("Param 'healthChecker' is illegal: {error:.200}"))
        };
        diwan_wire_limits::check_json(text.as_bytes()).map_err(|error| invalid(&error))?;
        let checker = serde_json::from_str(text).map_err(|error| invalid(&error))?;
        if let Self::Http(http) = &checker {
            http.build_request()
                .map_err(|error| invalid(&error))
                .map(drop)?;
        }
        Ok(checker)
    }

    async fn check(&self, address: &str) -> CheckOutcome {
        if let Self::Http(http) = self {
            return http.check(address).await;
        }
        match timeout(TCP_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => CheckOutcome::Up,
            Ok(Err(error)) => CheckOutcome::from_connect_error(&error),
            Err(_) => CheckOutcome::Doubtful,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckOutcome {
    Up,
    /// The check failed in a way that may be temporary, such as a timeout.
    Doubtful,
    Down,
}

impl CheckOutcome {
    fn from_connect_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::Down,
            _ => Self::Doubtful,
        }
    }
}

/// The health of one instance according to this node's checks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Health {
    is_registered_healthy: bool,
    is_healthy: bool,
    /// Number of consecutive outcomes that contradict `is_healthy`.
    streak: u32,
    /// Time of the next check. `None` while one is in progress.
    due: Option<Duration>,
}

impl Health {
    pub(super) fn new(is_healthy: bool, due: Duration) -> Self {
        Self {
            is_registered_healthy: is_healthy,
            is_healthy,
            streak: 0,
            due: Some(due),
        }
    }

    /// Returns the checked health if it differs from the registered one.
    pub(super) fn health_override(&self) -> Option<bool> {
        (self.is_healthy != self.is_registered_healthy).then_some(self.is_healthy)
    }

    /// Records an outcome, and returns whether the health has changed. That takes `check_times`
    /// equal outcomes in a row, unless the instance is clearly down.
    fn record_outcome(&mut self, outcome: CheckOutcome, check_times: u32) -> bool {
        let is_contradicted = (outcome == CheckOutcome::Up) != self.is_healthy;
        self.streak = if is_contradicted { self.streak + 1 } else { 0 };
        let is_changed =
            is_contradicted && (outcome == CheckOutcome::Down || self.streak >= check_times);
        if is_changed {
            (self.is_healthy, self.streak) = (!self.is_healthy, 0);
        }
        is_changed
    }
}

/// A check that is due.
struct DueCheck {
    service: ServiceName,
    id: RegistId,
    version: i64,
    address: String,
    checker: Checker,
}

impl RegistryContext {
    /// Returns the time of the first check of an instance that is loaded now. A new instance gets
    /// time to open its port. A starting node checks immediately, because it has no results yet.
    pub(super) fn first_health_check_time(&self) -> Duration {
        let now = self.now().monotonic;
        let interval = self.nacos.health_interval;
        if now < super::TICK {
            now
        } else {
            now + interval
        }
    }

    /// Discards the results of a cluster's checks if they have been turned off.
    pub(super) fn reset_unchecked_health(&self, service: &ServiceName, cluster: &str) {
        let checker = self.configured_checker(service, cluster);
        if checker != Some(Checker::None) {
            return;
        }

        let mut changed = Vec::new();
        let mut persistent = self.nacos.persistent.borrow_mut();
        for (_, instance) in persistent.0.get_mut(service).into_iter().flatten() {
            let health = &mut instance.health;
            if instance.endpoint.cluster == cluster && health.health_override().is_some() {
                (health.is_healthy, health.streak) = (health.is_registered_healthy, 0);
                changed.push(instance.endpoint.clone());
            }
        }

        drop(persistent);
        for endpoint in changed {
            self.apply_edit(service, &endpoint);
        }
    }

    fn configured_checker(&self, service: &ServiceName, cluster: &str) -> Option<Checker> {
        let services = self.nacos.services.borrow();
        Some(services.cluster(service, cluster)?.checker.clone())
    }

    /// Starts the checks that are due, beginning with those that have waited longest.
    pub(super) fn start_health_checks(self: &Rc<Self>) {
        let now = self.now().monotonic;
        let is_enabled = self.nacos.switches.borrow().health_check_enabled;

        let mut due_checks = Vec::new();
        let mut overrides_to_clear = Vec::new();
        let mut running_count = 0;
        let mut persistent = self.nacos.persistent.borrow_mut();
        let services = self.nacos.services.borrow();

        for (service, instances) in &mut persistent.0 {
            for (id, instance) in instances {
                let health = &mut instance.health;
                // An instance has no due time while its check is running.
                let Some(due_at) = health.due else {
                    running_count += 1;
                    continue;
                };
                if due_at > now {
                    continue;
                }

                // An instance that an earlier release has stored has no check by default.
                let cluster = services
                    .cluster(service, &instance.endpoint.cluster)
                    .cloned();
                let cluster = cluster.or_else(|| {
                    RegistrationKind::Persistent
                        .owns_id(id)
                        .then(Default::default)
                });

                match cluster.filter(|settings| is_enabled && settings.checker != Checker::None) {
                    Some(cluster) => due_checks.push((due_at, service, id, cluster, instance)),
                    // Without a check, the instance returns to the health with which it was
                    // registered.
                    None => {
                        if health.health_override().is_some() {
                            overrides_to_clear.push((service.clone(), instance.endpoint.clone()));
                        }
                        *health = Health::new(
                            health.is_registered_healthy,
                            now + self.nacos.health_interval,
                        );
                    }
                }
            }
        }

        due_checks.sort_by_key(|(due_at, ..)| *due_at);
        due_checks.truncate(CHECKS_MAX.saturating_sub(running_count));

        for (_, service, id, cluster, instance) in due_checks {
            instance.health.due = None;
            let port = cluster.check_port(instance.endpoint.port);
            tokio::task::spawn_local(self.clone().run_check(DueCheck {
                service: service.clone(),
                id: id.clone(),
                version: instance.version,
                address: data::format_address(&instance.endpoint.ip, port),
                checker: cluster.checker,
            }));
        }

        drop(persistent);
        for (service, endpoint) in overrides_to_clear {
            self.apply_edit(&service, &endpoint);
        }
    }

    async fn run_check(self: Rc<Self>, check: DueCheck) {
        let DueCheck {
            service, address, ..
        } = &check;
        let outcome = check.checker.check(address).await;

        let mut persistent = self.nacos.persistent.borrow_mut();
        let instance = persistent
            .0
            .get_mut(service)
            .and_then(|instances| instances.get_mut(&check.id));
        let Some(instance) = instance.filter(|instance| instance.version == check.version) else {
            return;
        };

        instance.health.due = Some(self.now().monotonic + self.nacos.health_interval);
        // The check may have been changed or turned off while it ran.
        let checker = self.configured_checker(service, &instance.endpoint.cluster);
        if checker.unwrap_or_default() != check.checker {
            return;
        }

        let check_times = self.nacos.switches.borrow().check_times;
        if instance.health.record_outcome(outcome, check_times) {
            let endpoint = instance.endpoint.clone();
            let healthy = instance.health.is_healthy;
            drop(persistent);
            tracing::info!(%service, address, healthy, "the health of a persistent instance has changed");
            self.apply_edit(service, &endpoint);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CheckOutcome::{Doubtful, Down, Up};
    use super::*;

    #[test]
    fn health_changes_after_three_equal_outcomes_or_one_clear_failure() {
        let mut health = Health::new(true, Duration::ZERO);
        for (outcome, is_healthy) in [
            (Doubtful, true),
            (Doubtful, true),
            (Up, true),
            (Doubtful, true),
            (Doubtful, true),
            (Doubtful, false),
            (Up, false),
            (Up, false),
            (Down, false),
            (Up, false),
            (Up, false),
            (Up, true),
            (Down, false),
        ] {
            let before = health.is_healthy;
            assert_eq!(health.record_outcome(outcome, 3), before != is_healthy);
            assert_eq!(health.is_healthy, is_healthy);
        }
    }
}
