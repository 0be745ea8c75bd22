//! Provider selection for each call.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::timeout;

use super::balance::BalancerState;
use super::block_on::run_on_worker;
use super::consumer::ConsumerOptions;
use super::endpoint::{Endpoint, connect_to_provider};
use super::response::Failure;
use super::{CallInfo, Discovery, Provider, RoutedCall, Routing};
use crate::{ErrorKind, SetupError};

/// A consumer's providers, with their connection and load balancing state.
pub(super) struct ProviderSelector {
    providers: watch::Receiver<Arc<[Provider]>>,
    /// If set, the provider list is unknown until its first change, and calls wait up to this long
    /// for it.
    first_list_timeout: Option<Duration>,
    routing: Option<Routing>,
    cached: RwLock<CachedEndpoints>,
    balance: BalancerState,
    sticky: Mutex<Weak<Endpoint>>,
    /// End of the fault tolerance window, in milliseconds since `created_at`.
    window_ends_ms: AtomicU64,
    created_at: Instant,
}

/// Cached endpoints, with the provider list that they were built from.
#[derive(Default)]
struct CachedEndpoints {
    providers: Arc<[Provider]>,
    endpoints: Endpoints,
}

type Endpoints = Arc<[Arc<Endpoint>]>;

impl ProviderSelector {
    pub(super) fn new(
        service: &str,
        discovery: &dyn Discovery,
        options: &ConsumerOptions,
    ) -> Result<Self, SetupError> {
        let window_ms = options
            .tolerance
            .map_or(0, |rule| rule.window.as_millis() as u64);
        let selection = Self {
            providers: discovery.subscribe(service),
            first_list_timeout: discovery.first_list_timeout(),
            routing: discovery.routing(service),
            cached: RwLock::default(),
            balance: BalancerState::default(),
            sticky: Mutex::default(),
            window_ends_ms: AtomicU64::new(window_ms),
            created_at: Instant::now(),
        };

        // Connect eagerly instead of on the first call.
        selection.endpoints(options)?;
        Ok(selection)
    }

    /// Returns true if the providers come from a registry instead of a static list.
    pub(super) fn is_discovered(&self) -> bool {
        self.first_list_timeout.is_some()
    }

    pub(super) fn providers(&self) -> Arc<[Provider]> {
        self.providers.borrow().clone()
    }

    /// Returns the timeout for the first provider list, or `None` if the list has arrived.
    pub(super) fn pending_first_list_timeout(&self) -> Option<Duration> {
        // This receiver never marks a change as seen, so "unchanged" means that no list has
        // arrived. An error means that the sender is gone.
        self.first_list_timeout
            .filter(|_| matches!(self.providers.has_changed(), Ok(false)))
    }

    /// Waits for the first provider list. Needs no runtime.
    pub(super) async fn wait_for_first_list(&self, limit: Duration) -> Result<(), Failure> {
        let mut providers = self.providers.clone();
        let wait = move || async move { timeout(limit, providers.changed()).await.is_ok() };
        match run_on_worker(wait).await {
            Some(true) => Ok(()),
            _ => {
                let reason = format!("no provider list arrived within {limit:?}");
                Err(Failure::new(ErrorKind::NoList, reason))
            }
        }
    }

    /// Selects the provider for the next attempt. `tried` lists the providers that have already
    /// failed.
    pub(super) fn select(
        &self,
        options: &ConsumerOptions,
        (info, call): (&CallInfo<'_>, Option<&RoutedCall<'_>>),
        is_wanted: &dyn Fn(&Endpoint) -> bool,
        key: &str,
        tried: &[Arc<Endpoint>],
    ) -> Result<Arc<Endpoint>, Failure> {
        let no_provider = |reason: &str| Failure::new(ErrorKind::NoProvider, reason);
        let endpoints = self
            .endpoints(options)
            .map_err(|error| no_provider(&error.to_string()))?;
        if endpoints.is_empty() {
            return Err(no_provider("no server offers the service"));
        }

        let allowed = |endpoint: &&Arc<Endpoint>| {
            is_wanted(endpoint)
                && options
                    .routers
                    .iter()
                    .all(|router| router.allows(info, &endpoint.provider))
        };
        let routed: Vec<Arc<Endpoint>> = match self.routing.as_ref().zip(call) {
            None => endpoints.iter().filter(allowed).cloned().collect(),
            Some((routing, call)) => {
                let providers = endpoints.iter().map(|endpoint| &endpoint.provider);
                let mut candidates = providers.enumerate().collect();
                routing.0.route(call, &mut candidates);

                let remaining = candidates.into_iter().map(|(index, _)| &endpoints[index]);
                remaining.filter(allowed).cloned().collect()
            }
        };
        if routed.is_empty() {
            return Err(no_provider("the routing rules exclude every provider"));
        }

        let candidates = most_preferred(routed, tried);
        if candidates.is_empty() {
            return Err(no_provider("no provider is left to try"));
        }

        if !options.sticky {
            return Ok(self.choose(options, info, key, &candidates));
        }

        // A sticky consumer keeps its provider for as long as that remains a candidate.
        let mut sticky = self.sticky.lock();
        if let Some(existing) = sticky.upgrade()
            && candidates
                .iter()
                .any(|candidate| Arc::ptr_eq(candidate, &existing))
        {
            return Ok(existing);
        }

        let chosen = self.choose(options, info, key, &candidates);
        *sticky = Arc::downgrade(&chosen);
        Ok(chosen)
    }

    fn choose(
        &self,
        options: &ConsumerOptions,
        info: &CallInfo<'_>,
        key: &str,
        candidates: &[Arc<Endpoint>],
    ) -> Arc<Endpoint> {
        self.balance
            .select(
                options.balancer,
                info.method,
                key,
                candidates,
                SystemTime::now(),
            )
            .clone()
    }

    /// Returns true if there is a provider other than `endpoint`.
    pub(super) fn has_other_provider(
        &self,
        options: &ConsumerOptions,
        endpoint: &Arc<Endpoint>,
    ) -> bool {
        let is_other = |other: &Arc<Endpoint>| !Arc::ptr_eq(other, endpoint);
        self.endpoints(options)
            .is_ok_and(|endpoints| endpoints.iter().any(is_other))
    }

    /// Records the outcome of an attempt for fault tolerance.
    pub(super) fn record_outcome(
        &self,
        options: &ConsumerOptions,
        endpoint: &Endpoint,
        failure: Option<ErrorKind>,
    ) {
        let Some(rule) = &options.tolerance else {
            return;
        };

        let failed = matches!(
            failure,
            Some(
                ErrorKind::Timeout
                    | ErrorKind::Busy
                    | ErrorKind::ConnectionClosed
                    | ErrorKind::NoProvider
            )
        );
        endpoint.health.record(failed);

        let now_ms = self.created_at.elapsed().as_millis() as u64;
        let ends_ms = self.window_ends_ms.load(Relaxed);
        let next_ms = now_ms + rule.window.as_millis() as u64;
        if now_ms >= ends_ms
            && self
                .window_ends_ms
                .compare_exchange(ends_ms, next_ms, Relaxed, Relaxed)
                .is_ok()
            && let Ok(endpoints) = self.endpoints(options)
        {
            rule.close_window(&endpoints);
        }
    }

    /// Returns the endpoints of the current provider list. Unchanged providers keep their
    /// connections and health statistics.
    fn endpoints(&self, options: &ConsumerOptions) -> Result<Endpoints, SetupError> {
        let current = self.providers.borrow().clone();
        {
            let cached = self.cached.read();
            if Arc::ptr_eq(&cached.providers, &current) {
                return Ok(cached.endpoints.clone());
            }
        }

        let mut cached = self.cached.write();
        let endpoints = current
            .iter()
            .map(|provider| {
                if let Some(existing) = cached
                    .endpoints
                    .iter()
                    .find(|endpoint| endpoint.provider == *provider)
                {
                    return Ok(existing.clone());
                }
                let client = connect_to_provider(provider, &options.connection)?;
                Ok(Arc::new(Endpoint::new(provider.clone(), client)))
            })
            .collect::<Result<Endpoints, SetupError>>()?;

        *cached = CachedEndpoints {
            providers: current,
            endpoints: endpoints.clone(),
        };
        Ok(endpoints)
    }
}

/// How suitable an endpoint is for the next attempt, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Preference {
    Available,
    RecentlyBusy,
    /// Believed to be down. An attempt yields a precise error.
    Down,
    /// Allows retries with a single provider.
    AlreadyTried,
}

/// Returns the endpoints that share the best [`Preference`]. An endpoint that has been tried and is
/// down is never returned.
fn most_preferred(endpoints: Vec<Arc<Endpoint>>, tried: &[Arc<Endpoint>]) -> Vec<Arc<Endpoint>> {
    let untried = |endpoint: &Endpoint| !tried.iter().any(|other| std::ptr::eq(&**other, endpoint));
    let rank = |endpoint: &Endpoint| match (untried(endpoint), endpoint.is_available()) {
        (true, true) if !endpoint.was_recently_busy() => Some(Preference::Available),
        (true, true) => Some(Preference::RecentlyBusy),
        (true, false) => Some(Preference::Down),
        (false, true) => Some(Preference::AlreadyTried),
        (false, false) => None,
    };

    // Rank each endpoint only once, because its connection state can change concurrently.
    let ranked: Vec<(Preference, Arc<Endpoint>)> = endpoints
        .into_iter()
        .filter_map(|endpoint| Some((rank(&endpoint)?, endpoint)))
        .collect();
    let best = ranked.iter().map(|(rank, _)| *rank).min();
    let candidates = ranked.into_iter().filter(|(rank, _)| Some(*rank) == best);
    candidates.map(|(_, endpoint)| endpoint).collect()
}
