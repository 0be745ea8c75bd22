use std::fmt;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use diwan_core_net::{Address, ClientTls, CloseReason, ConnectionLimits, Dialer, Socket};
use diwan_core_rollout::{BASE_LANE, LANE_LABEL};

use super::outlier::ErrorCounts;
use super::{Cluster, Metadata, NEXT_HOST, SlowStart};
use crate::metrics::ShardedMetrics;

/// Time for which other hosts are preferred after a host refuses a connection.
const AVOID_DURATION: Duration = Duration::from_secs(1);

/// An upstream server. The instance survives reloads that leave its settings unchanged.
pub(crate) struct Host {
    /// ID that is unique within this process.
    pub(crate) id: usize,
    /// Address as written in the configuration.
    pub(crate) address: String,
    /// Resolved address, or `None` if the name does not resolve.
    pub(crate) addr: Option<Address>,
    pub(crate) hostname: Option<String>,
    pub(crate) weight: u32,
    pub(crate) metadata: Metadata,
    pub(crate) tls: Option<HostTls>,
    pub(crate) dialer: Dialer,
    pub(crate) metrics: Arc<ShardedMetrics>,
    /// Health according to the active health checks.
    healthy: AtomicBool,
    /// Whether the last attempt to connect has failed.
    unreachable: AtomicBool,
    /// Whether the host has been removed from its cluster.
    removed: AtomicBool,
    /// Tick until which other hosts are preferred.
    avoid_until: AtomicU64,
    /// Tick until which the host is ejected as an outlier.
    ejected_until: AtomicU64,
    pub(super) errors: ErrorCounts,
    /// Tick from which slow start is measured.
    slow_start_tick: AtomicU64,
    requests: AtomicU32,
    /// Peak-sensitive moving average of the response time, in microseconds.
    latency: AtomicU32,
    /// Numbers of attempted and of successful health checks.
    checks: [AtomicU64; 2],
}

/// TLS settings for connections to a host.
#[derive(Clone)]
pub(crate) struct HostTls {
    pub(crate) tls: ClientTls,
    /// Hash of the TLS configuration, used to detect changes on reload.
    pub(crate) fingerprint: u64,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

/// Returns the milliseconds between the first call of this function and `now`.
pub(crate) fn to_tick(now: Instant) -> u64 {
    static START: OnceLock<Instant> = OnceLock::new();
    let start = *START.get_or_init(|| now);
    now.saturating_duration_since(start).as_millis() as u64
}

impl Host {
    pub(crate) fn new(address: String, addr: Option<Address>, weight: u32, workers: usize) -> Self {
        let limits = ConnectionLimits {
            // Heartbeats detect dead hosts; see `rpc/upstream.rs`.
            idle_timeout: Duration::from_secs(600),
            ..ConnectionLimits::default()
        };

        Self {
            id: NEXT_HOST.fetch_add(1, Relaxed),
            address,
            addr,
            hostname: None,
            weight,
            metadata: Metadata::new(),
            tls: None,
            dialer: Dialer::new(limits),
            metrics: ShardedMetrics::new(workers),
            healthy: AtomicBool::new(true),
            unreachable: AtomicBool::new(false),
            removed: AtomicBool::new(false),
            avoid_until: AtomicU64::new(0),
            ejected_until: AtomicU64::new(0),
            errors: ErrorCounts::default(),
            slow_start_tick: AtomicU64::new(0),
            requests: AtomicU32::new(0),
            latency: AtomicU32::new(0),
            checks: Default::default(),
        }
    }

    /// Returns whether `new` has the same settings, so that this host can be reused.
    pub(super) fn has_same_settings(&self, new: &Self) -> bool {
        self.address == new.address
            && self.addr == new.addr
            && self.hostname == new.hostname
            && self.weight == new.weight
            && self.metadata == new.metadata
            && match (&self.tls, &new.tls) {
                (None, None) => true,
                (Some(old), Some(new)) => old.fingerprint == new.fingerprint,
                _ => false,
            }
    }

    /// Returns the host's lane, or `None` for a host of the base.
    pub(crate) fn lane(&self) -> Option<&str> {
        let lane = self.metadata.get(LANE_LABEL)?;
        (lane != BASE_LANE).then_some(lane)
    }

    /// Marks the host as removed. Its connections close after their last responses.
    pub(crate) fn mark_removed(&self) {
        self.removed.store(true, Relaxed);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Relaxed)
    }

    pub(crate) fn client_tls(&self) -> Option<&ClientTls> {
        self.tls.as_ref().map(|tls| &tls.tls)
    }

    /// Connects to the host. With TLS, `alpn` lists the protocols to offer.
    pub(crate) async fn connect(
        &self,
        cluster: &Cluster,
        alpn: &[&[u8]],
    ) -> Result<Socket, CloseReason> {
        let Some(addr) = self.addr.clone() else {
            let error = std::io::Error::other("the host name does not resolve to any address");
            return Err(CloseReason::Io(error));
        };

        let connect_timeout = cluster.connect_timeout;
        let tls = self.client_tls();
        let connected = match tls.filter(|_| !alpn.is_empty()) {
            Some(tls) => {
                let tls = tls.with_alpn(alpn);
                self.dialer.connect(addr, Some(&tls), connect_timeout).await
            }
            None => self.dialer.connect(addr, tls, connect_timeout).await,
        };

        self.unreachable.store(connected.is_err(), Relaxed);
        connected
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.unreachable.load(Relaxed)
    }

    pub(crate) fn record_health_check(&self, is_passing: bool) {
        self.checks[0].fetch_add(1, Relaxed);
        self.checks[1].fetch_add(u64::from(is_passing), Relaxed);
    }

    /// Returns the numbers of attempted and of successful health checks.
    pub(crate) fn health_check_counts(&self) -> [u64; 2] {
        [self.checks[0].load(Relaxed), self.checks[1].load(Relaxed)]
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.addr.is_some() && self.healthy.load(Relaxed)
    }

    /// Returns whether the host is healthy, and neither avoided nor ejected at `tick`.
    pub(crate) fn is_ready(&self, tick: u64) -> bool {
        self.is_healthy() && tick >= self.avoid_until.load(Relaxed) && !self.is_ejected(tick)
    }

    pub(super) fn is_ejected(&self, tick: u64) -> bool {
        tick < self.ejected_until.load(Relaxed)
    }

    pub(super) fn eject(&self, until: u64) {
        self.ejected_until.store(until, Relaxed);
    }

    /// Sets the health state and returns true if it changed.
    pub(crate) fn set_healthy(&self, healthy: bool) -> bool {
        let changed = self.healthy.swap(healthy, Relaxed) != healthy;
        if changed && healthy {
            self.slow_start_tick.store(to_tick(Instant::now()), Relaxed);
            self.avoid_until.store(0, Relaxed);
            self.unreachable.store(false, Relaxed);
        }
        changed
    }

    /// Temporarily prefers other hosts, after this one refused a connection or stopped accepting
    /// requests. Returns false if it was already being avoided.
    pub(crate) fn avoid(&self) -> bool {
        let now = to_tick(Instant::now());
        let until = now + AVOID_DURATION.as_millis() as u64;
        self.avoid_until.swap(until, Relaxed) <= now
    }

    /// Returns the fraction of its normal traffic that the host receives during slow start.
    pub(super) fn slow_start_share(&self, tick: u64, slow_start: SlowStart) -> f64 {
        let age = tick.saturating_sub(self.slow_start_tick.load(Relaxed));
        let elapsed = age as f64 / slow_start.duration.as_millis().max(1) as f64;
        elapsed
            .powf(slow_start.aggression.recip())
            .max(slow_start.share_min)
            .min(1.0)
    }

    pub(crate) fn request_started(&self) {
        self.requests.fetch_add(1, Relaxed);
    }

    pub(crate) fn request_finished(&self, duration: Duration) {
        self.requests.fetch_sub(1, Relaxed);
        let duration = u32::try_from(duration.as_micros()).unwrap_or(u32::MAX / 8);
        let old = self.latency.load(Relaxed);
        // A latency peak takes effect immediately and decays slowly.
        let new = if duration > old {
            duration
        } else {
            old - (old - duration) / 8
        };
        self.latency.store(new, Relaxed);
    }

    /// Returns the in-flight requests per unit of weight, optionally multiplied by the latency.
    pub(crate) fn load(&self, by_latency: bool) -> f64 {
        let requests = f64::from(self.requests.load(Relaxed)) + 1.0;
        let latency = if by_latency {
            f64::from(self.latency.load(Relaxed)) + 1.0
        } else {
            1.0
        };
        requests * latency / f64::from(self.weight)
    }
}
