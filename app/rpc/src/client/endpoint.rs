use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::{Instant, SystemTime};

use diwan_net::bolt::{Client, ClientOptions, PeerState};

use super::Provider;
use crate::SetupError;

/// A provider with its connections and health statistics.
pub(super) struct Endpoint {
    pub(super) provider: Provider,
    pub(super) client: Arc<Client>,
    pub(super) health: Health,
}

/// Fault tolerance state of an endpoint: the counters of the current window and the remaining share
/// of its weight.
pub(super) struct Health {
    pub(super) calls: AtomicU32,
    pub(super) errors: AtomicU32,
    /// Remaining weight, in thousandths of the provider's full weight.
    pub(super) permille: AtomicU32,
    /// Time of the last busy response, in milliseconds since [`epoch`], or 0 if there was none.
    busy_at_ms: AtomicU64,
}

/// Time for which a busy server is avoided if others are available. The server may be stopping, and
/// it closes its connections once they are idle.
const REST_MS: u64 = 1000;

fn epoch() -> Instant {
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
    pub(super) fn new(provider: Provider, client: Arc<Client>) -> Self {
        let health = Health {
            calls: AtomicU32::new(0),
            errors: AtomicU32::new(0),
            permille: AtomicU32::new(PERMILLE_FULL),
            busy_at_ms: AtomicU64::new(0),
        };
        Self {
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
        let left = u64::from(full) * u64::from(permille) / u64::from(PERMILLE_FULL);
        (left as u32).max(full.min(1))
    }

    /// Records a busy response.
    pub(super) fn on_busy(&self) {
        self.health
            .busy_at_ms
            .store(epoch().elapsed().as_millis() as u64 + 1, Relaxed);
    }

    /// Returns true if the server was recently busy and should be avoided.
    pub(super) fn is_resting(&self) -> bool {
        let busy_at_ms = self.health.busy_at_ms.load(Relaxed);
        busy_at_ms > 0 && (epoch().elapsed().as_millis() as u64) < busy_at_ms + REST_MS
    }

    /// Returns true if the endpoint is connected or is still connecting.
    pub(super) fn is_available(&self) -> bool {
        matches!(
            self.client.state(),
            PeerState::Connected | PeerState::Connecting
        )
    }
}

/// Returns the client for `addr`. Consumers with equal connection options share it. A consumer with
/// its own handler, TLS or event callback gets a dedicated client.
pub(super) fn shared_client(
    addr: SocketAddr,
    options: &ClientOptions,
) -> Result<Arc<Client>, SetupError> {
    type Clients = Mutex<HashMap<(SocketAddr, String), Weak<Client>>>;
    static CLIENTS: OnceLock<Clients> = OnceLock::new();
    let connect = || {
        let client = Client::connect(addr, options.clone());
        client.map(Arc::new).map_err(|error| SetupError::Io {
            addr: addr.to_string(),
            error,
        })
    };
    if options.handler.is_some() || options.tls.is_some() || options.events.is_some() {
        return connect();
    }
    let key = (addr, format!("{options:?}"));
    let mut clients = CLIENTS
        .get_or_init(Clients::default)
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    clients.retain(|_, client| client.strong_count() > 0);
    if let Some(client) = clients.get(&key).and_then(Weak::upgrade) {
        return Ok(client);
    }
    let client = connect()?;
    clients.insert(key, Arc::downgrade(&client));
    Ok(client)
}
