use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Instant, SystemTime};

use diwan_core_net::bolt::{Client, ClientOptions, PeerState};
use parking_lot::Mutex;

use super::{Channel, Provider};
use crate::{Binding, SetupError};

/// A provider with its connections and health statistics.
pub(super) struct Endpoint {
    pub(super) provider: Provider,
    pub(super) client: Transport,
    pub(super) health: Health,
    /// Whether the provider has a timeout for a method or from a rule. Most have neither.
    pub(super) has_special_timeouts: bool,
}

/// The connections to a provider.
pub(super) enum Transport {
    Bolt(Arc<Client>),
    Other(Arc<dyn Channel>),
}

/// Fault tolerance state of an endpoint: the counters of the current window and the remaining share
/// of its weight.
pub(super) struct Health {
    pub(super) calls: AtomicU32,
    pub(super) errors: AtomicU32,
    /// Remaining weight, in thousandths of the provider's full weight.
    pub(super) permille: AtomicU32,
    /// Time of the last busy response, in milliseconds since [`process_epoch`], or 0 if there was
    /// none.
    busy_at_ms: AtomicU64,
}

/// Time for which a busy server is avoided if others are available. The server may be stopping, and
/// it closes its connections once they are idle.
const BUSY_AVOIDANCE_MS: u64 = 1000;

fn process_epoch() -> Instant {
    static EPOCH: OnceLock<Instant> = OnceLock::new();
    *EPOCH.get_or_init(Instant::now)
}

pub(super) const PERMILLE_FULL: u32 = 1000;

impl Health {
    /// Counts one call of the current window.
    pub(super) fn record(&self, failed: bool) {
        self.calls.fetch_add(1, Relaxed);
        if failed {
            self.errors.fetch_add(1, Relaxed);
        }
    }
}

impl Endpoint {
    pub(super) fn new(provider: Provider, client: Transport) -> Self {
        let health = Health {
            calls: AtomicU32::new(0),
            errors: AtomicU32::new(0),
            permille: AtomicU32::new(PERMILLE_FULL),
            busy_at_ms: AtomicU64::new(0),
        };
        Self {
            has_special_timeouts: provider
                .attributes
                .keys()
                .any(|key| key.ends_with(".timeout")),
            provider,
            client,
            health,
        }
    }

    /// Returns the effective weight, including warm-up and fault tolerance. Degradation alone never
    /// reduces it to 0.
    pub(super) fn weight(&self, now: SystemTime) -> u32 {
        let full = self.provider.weight_at(now);
        let permille = self.health.permille.load(Relaxed);
        let scaled = u64::from(full) * u64::from(permille) / u64::from(PERMILLE_FULL);
        (scaled as u32).max(full.min(1))
    }

    /// Records a busy response.
    pub(super) fn on_busy(&self) {
        self.health
            .busy_at_ms
            .store(process_epoch().elapsed().as_millis() as u64 + 1, Relaxed);
    }

    /// Returns true if the server was recently busy and should be avoided.
    pub(super) fn was_recently_busy(&self) -> bool {
        let busy_at_ms = self.health.busy_at_ms.load(Relaxed);
        busy_at_ms > 0
            && (process_epoch().elapsed().as_millis() as u64) < busy_at_ms + BUSY_AVOIDANCE_MS
    }

    /// Returns true if the endpoint is connected or is still connecting.
    pub(super) fn is_available(&self) -> bool {
        let state = match &self.client {
            Transport::Bolt(client) => client.state(),
            Transport::Other(channel) => channel.state(),
        };
        matches!(state, PeerState::Connected | PeerState::Connecting)
    }
}

/// Open connections by their address and options.
type Pool<C> = Mutex<BTreeMap<(SocketAddr, String), Weak<C>>>;

/// Returns the connections to a provider. Consumers with equal connection options share them. A
/// consumer with its own handler, TLS or event callback gets dedicated connections.
pub(super) fn connect_to_provider(
    provider: &Provider,
    options: &ClientOptions,
) -> Result<Transport, SetupError> {
    static CLIENTS: Pool<Client> = Mutex::new(BTreeMap::new());
    #[cfg(any(feature = "dubbo", feature = "triple", feature = "rest"))]
    static CHANNELS: Pool<dyn Channel> = Mutex::new(BTreeMap::new());

    let addr = provider.addr;
    let binding = provider.binding();
    match binding {
        Binding::Bolt => pooled_connection(&CLIENTS, provider, options, || {
            let client = Client::connect(addr, options.clone());
            client.map(Arc::new).map_err(|error| SetupError::Io {
                addr: addr.to_string(),
                error,
            })
        })
        .map(Transport::Bolt),
        #[cfg(feature = "dubbo")]
        Binding::Dubbo => pooled_connection(&CHANNELS, provider, options, || {
            crate::dubbo::connect_dubbo(addr, options)
        })
        .map(Transport::Other),
        #[cfg(feature = "triple")]
        Binding::Triple => pooled_connection(&CHANNELS, provider, options, || {
            crate::triple::connect_triple(provider, options)
        })
        .map(Transport::Other),
        #[cfg(feature = "rest")]
        Binding::Rest => pooled_connection(&CHANNELS, provider, options, || {
            crate::rest::connect_rest(provider, options)
        })
        .map(Transport::Other),
    }
}

fn pooled_connection<C: ?Sized>(
    pool: &Pool<C>,
    provider: &Provider,
    options: &ClientOptions,
    connect: impl FnOnce() -> Result<Arc<C>, SetupError>,
) -> Result<Arc<C>, SetupError> {
    if options.handler.is_some() || options.tls.is_some() || options.events.is_some() {
        return connect();
    }

    let binding = provider.binding();
    // HTTP requests also contain the host name, and depend on the server's variant.
    let http = (binding != Binding::Bolt).then(|| (&provider.host, provider.is_sofa()));
    let key = (provider.addr, format!("{binding} {http:?} {options:?}"));

    let mut pool = pool.lock();
    pool.retain(|_, client| client.strong_count() > 0);
    if let Some(client) = pool.get(&key).and_then(Weak::upgrade) {
        return Ok(client);
    }

    let client = connect()?;
    pool.insert(key, Arc::downgrade(&client));
    Ok(client)
}
