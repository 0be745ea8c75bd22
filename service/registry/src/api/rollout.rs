//! Stores the lanes, drains and zone affinity in the registry's log, and derives the node's routing.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_rollout::{DrainPhase, Routing, Rules};
use diwan_service_role::{ConnectionQuery, LocalRouting, RulesError};
use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_registry::Version;

use super::{Handle, RegistryContext, RegistryHttp};
use crate::settings::{SettingChange, Settings, VERSION_CONFLICT};
use crate::state::ServiceName;

const LOG_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a derivation, as a multiple of its duration. It limits the share of the
/// registry's thread that a large and changing registry spends on derivations.
const PAUSE_FACTOR: u32 = 10;

/// Returns the name of the setting that holds the [`Rules`] as JSON.
pub(super) fn rules_setting() -> ServiceName {
    ServiceName::new("rules", None, Some("diwan.rollout"))
}

/// The state of the derivation on the registry's thread.
pub(super) struct Derivation {
    settings: Settings,
    target: RefCell<Option<Arc<LocalRouting>>>,
    /// The registry's version at the last derivation.
    derived_at: Cell<Version>,
    paused_until: Cell<Duration>,
}

impl Derivation {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            target: RefCell::default(),
            derived_at: Cell::default(),
            paused_until: Cell::default(),
        }
    }
}

impl RegistryContext {
    /// Applies the stored rules, if they have changed.
    pub(super) fn load_rules(&self) {
        let Some(setting) = self.derivation.settings.get(&rules_setting()) else {
            return;
        };
        let routing = self.registry.borrow().routing().clone();
        let revision = setting.version.0.unsigned_abs();
        if revision == routing.revision() {
            return;
        }

        let rules = setting.json().map(Arc::new).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot parse the lanes and drains; keeping the previous ones");
            routing.rules().clone()
        });
        self.derive_routing(rules, revision);
    }

    /// Follows the registered instances and the progress of warm-ups.
    pub(super) fn update_routing(&self) {
        let routing = self.registry.borrow().routing().clone();
        let mut drains = routing.rules().drains.iter();
        let is_outdated = self.registry.borrow().version() != self.derivation.derived_at.get()
            || drains.any(|drain| drain.phase == DrainPhase::WarmingUp);

        if !routing.is_empty()
            && is_outdated
            && self.now().monotonic >= self.derivation.paused_until.get()
        {
            self.derive_routing(routing.rules().clone(), routing.revision());
        }
    }

    fn derive_routing(&self, rules: Arc<Rules>, revision: u64) {
        let started = self.now();
        let has_only_drains = rules.lanes.is_empty() && !rules.zone_affinity.is_enabled;
        let drained_hosts = rules.drains.iter().map(|drain| drain.host.clone());
        let query = ConnectionQuery {
            hosts: has_only_drains.then(|| drained_hosts.collect()),
            ..ConnectionQuery::default()
        };

        let mut registrations = self.registry.borrow().registrations(&query);
        // Only a client's own node has its source address, and all nodes must derive the same.
        registrations
            .iter_mut()
            .for_each(|it| (it.peer, it.source) = (None, None));
        let routing = Arc::new(Routing::derive(
            rules,
            revision,
            registrations,
            started.unix_ms,
        ));

        if routing != *self.registry.borrow().routing() {
            self.update_registry(|registry, now| registry.set_routing(routing.clone(), now));
            if let Some(target) = &*self.derivation.target.borrow() {
                target.publish(routing);
            }
        }

        let finished = self.now().monotonic;
        let pause = finished.saturating_sub(started.monotonic) * PAUSE_FACTOR;
        self.derivation.paused_until.set(finished + pause);
        self.derivation
            .derived_at
            .set(self.registry.borrow().version());
    }
}

impl Handle {
    /// Passes the current routing and all later ones to `target`.
    pub fn publish_routing_to(&self, target: Arc<LocalRouting>) {
        let _ = self.tasks.send(Box::new(move |context| {
            target.publish(context.registry.borrow().routing().clone());
            context.derivation.target.replace(Some(target));
        }));
    }

    pub(crate) async fn application_connections(
        &self,
        query: ConnectionQuery,
    ) -> Vec<InstanceConnection> {
        let connections = self.run_on_registry_thread(move |context| {
            let registry = context.registry.borrow();
            let mut connections = registry.registrations(&query);
            connections.extend(registry.discovery_clients(&query));
            connections
        });
        connections.await.unwrap_or_default()
    }
}

impl RegistryHttp {
    pub(crate) async fn load_committed_rules(&self) -> Result<(), RulesError> {
        if !self.settings.read_barrier(LOG_TIMEOUT).await {
            return Err(RulesError::Unavailable("it has no leader".to_owned()));
        }

        let loaded = self
            .registry
            .run_on_registry_thread(|context| context.load_rules());
        loaded
            .await
            .ok_or_else(|| RulesError::Unavailable("the registry has stopped".to_owned()))
    }

    pub(crate) async fn store_rules(&self, rules: &Rules, revision: u64) -> Result<(), RulesError> {
        // Serialising strings and numbers cannot fail.
        let value = serde_json::to_string(rules).unwrap_or_default();
        let change =
            SettingChange::new(rules_setting(), Some(value)).map_err(|_| RulesError::TooLarge)?;
        let change = change.if_version(Some(Version(revision.cast_signed())));

        let response = self
            .settings
            .submit_repeatedly(Some(change), LOG_TIMEOUT)
            .await;
        let rejection = response.map_err(|error| RulesError::Unavailable(error.to_string()))?;
        if rejection == VERSION_CONFLICT {
            return Err(RulesError::Conflict);
        }
        if !rejection.is_empty() {
            return Err(RulesError::Unavailable(
                String::from_utf8_lossy(&rejection).into_owned(),
            ));
        }

        // The change is committed even if this node is slow to apply it.
        let _ = self.load_committed_rules().await;
        Ok(())
    }
}
