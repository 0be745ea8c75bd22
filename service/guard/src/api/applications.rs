//! Registered Sentinel applications: pushing their rules and failing them over.
//!
//! A Sentinel client is configured with a single token server. When that node fails, the leader
//! redirects the client to a live node.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::delivery::{Delivery, DeliveryStatus};
use super::nodes::NodeRequest;
use super::{Quota, now_ms};
use crate::command_centre::{CommandCentre, encode_data};
use crate::state::{Namespace, Quotas};

/// Time after its last heartbeat at which an application is removed, in milliseconds. Sentinel's
/// dashboard uses the same value, and applications send a heartbeat every 10 s.
const HEARTBEAT_TIMEOUT_MS: u64 = 60_000;
const APPLICATIONS_MAX: usize = 100_000;
/// Minimum interval between queries for an application's token server, in milliseconds.
const QUERY_INTERVAL_MS_MIN: u64 = 300;
/// Minimum interval between deliveries of the same revision to an application, in milliseconds.
const REDELIVERY_INTERVAL_MS_MIN: u64 = 2_000;

/// A process that runs Sentinel's client and has registered by heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) app: String,
    /// IP address of the application's command centre.
    pub(super) ip: IpAddr,
    pub(super) port: u16,
    pub(super) version: String,
}

impl Application {
    pub(super) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port)
    }
}

struct ApplicationState {
    application: Application,
    seen_ms: u64,
    /// Time of the last query for the application's token server, in milliseconds.
    queried_ms: u64,
    delivery: Delivery,
    is_delivering: bool,
    /// Revision and start time of the latest delivery.
    attempt: Option<(u64, u64)>,
}

impl ApplicationState {
    /// A new revision is delivered immediately. The same revision is verified after each heartbeat,
    /// so an application that has stopped is not contacted.
    fn is_due(&self, revision: u64, now_ms: u64) -> bool {
        !self.is_delivering
            && self.attempt.is_none_or(|(attempted, attempted_ms)| {
                attempted != revision
                    || self.seen_ms > attempted_ms
                        && now_ms >= attempted_ms + REDELIVERY_INTERVAL_MS_MIN
            })
    }
}

#[derive(Default)]
pub(super) struct Applications(Mutex<HashMap<SocketAddr, ApplicationState>>);

impl Applications {
    pub(super) fn add(&self, application: Application, now_ms: u64) {
        let mut applications = self.0.lock();
        let address = application.address();
        if applications.len() >= APPLICATIONS_MAX && !applications.contains_key(&address) {
            applications.retain(|_, state| now_ms < state.seen_ms + HEARTBEAT_TIMEOUT_MS);
            if applications.len() >= APPLICATIONS_MAX {
                return;
            }
        }

        if let Some(state) = applications.get_mut(&address)
            && state.application.app == application.app
        {
            (state.application, state.seen_ms) = (application, now_ms);
            return;
        }

        let state = ApplicationState {
            application,
            seen_ms: now_ms,
            queried_ms: 0,
            delivery: Delivery::new(),
            is_delivering: false,
            attempt: None,
        };
        applications.insert(address, state);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Removes the applications that have stopped sending heartbeats, and returns the others.
    fn lock_and_expire(
        &self,
        now_ms: u64,
    ) -> MutexGuard<'_, HashMap<SocketAddr, ApplicationState>> {
        let mut applications = self.0.lock();
        applications.retain(|_, state| now_ms < state.seen_ms + HEARTBEAT_TIMEOUT_MS);
        applications
    }

    pub(super) fn list_live(&self) -> Vec<(Application, u64)> {
        let applications = self.lock_and_expire(now_ms());
        applications
            .values()
            .map(|state| (state.application.clone(), state.seen_ms))
            .collect()
    }

    pub(super) fn delivery_statuses(&self) -> HashMap<SocketAddr, DeliveryStatus> {
        let applications = self.0.lock();
        applications
            .iter()
            .map(|(address, state)| (*address, state.delivery.status.clone()))
            .collect()
    }

    /// Returns the applications whose token server is due to be queried.
    fn take_due_for_query(&self, now_ms: u64) -> Vec<SocketAddr> {
        let mut applications = self.lock_and_expire(now_ms);
        let due = applications
            .iter_mut()
            .filter(|(_, state)| now_ms >= state.queried_ms + QUERY_INTERVAL_MS_MIN);
        due.map(|(address, state)| {
            state.queried_ms = now_ms;
            *address
        })
        .collect()
    }

    /// Marks the applications that are due for a delivery, and returns them with their rules.
    fn start_deliveries(
        &self,
        quotas: &Quotas,
        now_ms: u64,
    ) -> Vec<(Application, Delivery, Arc<Namespace>)> {
        let mut applications = self.lock_and_expire(now_ms);
        let due = applications.values_mut().filter_map(|state| {
            let namespace = quotas.namespaces().get(&state.application.app)?;
            if !state.is_due(namespace.revision, now_ms) || !namespace.has_had_local_rules() {
                return None;
            }

            state.is_delivering = true;
            state.attempt = Some((namespace.revision, now_ms));
            let application = state.application.clone();
            let delivery = state.delivery.clone();
            Some((application, delivery, namespace.clone()))
        });
        due.collect()
    }

    fn finish_delivery(&self, application: &Application, delivery: Delivery) {
        if let Some(state) = self.0.lock().get_mut(&application.address())
            && state.application.app == application.app
        {
            (state.delivery, state.is_delivering) = (delivery, false);
        }
    }
}

/// A Sentinel client's token server settings, in the format of
/// `cluster/client/{fetch,modify}Config`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientConfig {
    server_host: Option<String>,
    server_port: Option<u16>,
    request_timeout: Option<u32>,
}

impl Quota {
    /// Records an application's heartbeat and forwards it to all other nodes.
    pub(super) fn register_application(&self, application: Application) {
        let members = self.inner.members.borrow().clone();
        for node in members.into_iter().filter(|node| *node != self.inner.node) {
            let quota = self.clone();
            let message = NodeRequest::Application(application.clone());
            self.inner
                .runtime
                .spawn(async move { drop(quota.send_to_node(&node, &message).await) });
        }
        self.inner.applications.add(application, now_ms());
    }

    fn deliver_rules(&self, now_ms: u64) {
        let due =
            self.with_rules(|quotas| self.inner.applications.start_deliveries(quotas, now_ms));
        for (application, mut delivery, namespace) in due {
            let inner = self.inner.clone();
            tokio::spawn(async move {
                delivery.run(application.address(), &namespace).await;
                inner.applications.finish_delivery(&application, delivery);
            });
        }
    }

    /// Pushes rules to applications, and redirects the clients of failed nodes to live ones.
    pub(super) fn manage_applications(&self) {
        let now_ms = now_ms();
        if self.inner.applications.is_empty() {
            return;
        }

        self.deliver_rules(now_ms);

        let mut dead_servers = Vec::new();
        let mut live_servers = vec![self.inner.advertise.clone()];
        let voters = self.inner.voters.borrow().clone();
        for (name, peer) in &*self.inner.peers.lock() {
            if !peer.is_alive(now_ms) {
                dead_servers.push(peer.token_address.clone());
            } else if voters.contains(name) {
                live_servers.push(peer.token_address.clone());
            }
        }
        if dead_servers.is_empty() {
            return;
        }

        live_servers.sort_unstable();
        for (index, address) in self
            .inner
            .applications
            .take_due_for_query(now_ms)
            .into_iter()
            .enumerate()
        {
            let quota = self.clone();
            let dead_servers = dead_servers.clone();

            // The applications are spread evenly over the live nodes.
            let new_server = live_servers[index % live_servers.len()].clone();
            diwan_core_cold::spawn(async move {
                if redirect_client(address, &dead_servers, &new_server).await == Some(true) {
                    quota.inner.totals.lock().redirected += 1;
                    tracing::info!(application = %address, to = %new_server, "redirected a Sentinel client to a live token server");
                }
            });
        }
    }
}

/// Redirects an application to `live_server` if its token server is in `dead_servers`. Returns
/// whether it was redirected, or `None` on error.
async fn redirect_client(
    address: SocketAddr,
    dead_servers: &[String],
    live_server: &str,
) -> Option<bool> {
    let centre = CommandCentre::new(address);
    let config = centre.query("cluster/client/fetchConfig").await?;
    let mut config: ClientConfig = serde_json::from_str(&config).ok()?;

    let server = format!("{}:{}", config.server_host?, config.server_port?);
    if !dead_servers.contains(&server) {
        return Some(false);
    }

    let (host, port) = live_server.rsplit_once(':')?;
    config.server_host = Some(host.trim_matches(['[', ']']).to_owned());
    config.server_port = Some(port.parse().ok()?);
    let data = encode_data(&serde_json::to_string(&config).ok()?);
    let command = format!("cluster/client/modifyConfig?{data}");
    Some(centre.query(&command).await?.trim() == "success")
}
