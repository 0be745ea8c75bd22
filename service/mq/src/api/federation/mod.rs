//! Several broker groups behind the same name servers.
//!
//! [`registrar`] registers this node with external name servers. [`directory`] holds the brokers
//! that have registered with this node's name server. Neither is replicated: as in RocketMQ, every
//! broker registers with every name server.

mod automatic_topics;
mod connection;
pub(super) mod directory;
mod join;
mod lookup;
mod registrar;

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use diwan_core_auth::AllowList;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinHandle;

use super::MessageLog;
use directory::{BrokerDirectory, RegistrationError};

/// A system topic that every Diwan cluster has, and that no client uses.
pub(super) const COMMON_TOPIC: &str = "SELF_TEST_TOPIC";
const MASTER_ID: u64 = 0;
/// Interval between checks for brokers that have disconnected or expired.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between audit entries for rejected registrations. All of them are counted.
const REJECTION_AUDIT_INTERVAL: Duration = Duration::from_secs(1);

/// Settings and state for registering with external name servers, and for accepting the
/// registrations of other brokers. All logs of a node share the state.
#[derive(Clone, Default)]
pub struct Federation {
    /// External name servers, as `host:port`.
    pub(crate) register_with: Vec<String>,
    /// Access key and secret that sign this node's registrations.
    pub(crate) access_key: Option<(String, String)>,
    /// Time for which a name server lists this cluster's queues as read-only after it has joined.
    pub(crate) join_read_only: Duration,
    pub(crate) accepts_brokers: bool,
    /// Networks from which brokers may register without an access key.
    pub(crate) accept_from: AllowList,
    /// Whether routes omit the write permission of this cluster's queues.
    pub(crate) is_draining: bool,
    pub(crate) shared: Arc<FederationState>,
}

#[derive(Default)]
pub(crate) struct FederationState {
    directory: Mutex<BrokerDirectory>,
    routes: lookup::RouteCache,
    /// Held while the record of the joined name servers is read and replaced.
    join_record: tokio::sync::Mutex<()>,
    /// Broker names whose write permission an operator has removed from this node's routes.
    read_only: Mutex<BTreeSet<String>>,
    /// Pairs of a log number and a name server whose last registration has succeeded.
    registered: Mutex<BTreeSet<(u16, String)>>,
    /// Rejected requests of other brokers, in the order of [`RegistrationError::REASONS`].
    rejected: [AtomicU64; RegistrationError::REASONS.len()],
    rejection_audited: Mutex<Option<Instant>>,
    failures: AtomicU64,
    name_conflicts: AtomicU64,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl fmt::Debug for Federation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Federation")
            .field("register_with", &self.register_with)
            .field("accepts_brokers", &self.accepts_brokers)
            .finish_non_exhaustive()
    }
}

impl Federation {
    /// Returns whether clients may get this cluster's routes from the name servers of other broker
    /// groups, or the other way round.
    pub(super) fn is_enabled(&self) -> bool {
        self.accepts_brokers || !self.register_with.is_empty()
    }

    pub(super) fn directory(&self) -> MutexGuard<'_, BrokerDirectory> {
        self.shared.directory.lock()
    }

    /// Returns the broker names for which this node's routes have no write permission.
    pub(super) fn read_only_brokers(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.shared.read_only.lock()
    }

    /// Counts a rejected request, and returns whether it should also be audited.
    pub(super) fn count_rejection(&self, error: &RegistrationError) -> bool {
        self.shared.rejected[error.reason_index()].fetch_add(1, Relaxed);
        let mut last_audit = self.shared.rejection_audited.lock();
        let is_due = last_audit.is_none_or(|time| time.elapsed() >= REJECTION_AUDIT_INTERVAL);
        if is_due {
            *last_audit = Some(Instant::now());
        }
        is_due
    }

    /// Returns the number of rejected requests of other brokers, by reason.
    pub(crate) fn rejection_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.shared.rejected.iter().map(|count| count.load(Relaxed));
        RegistrationError::REASONS.into_iter().zip(counts)
    }

    /// Returns the number of this node's failed registrations, by reason.
    pub(crate) fn failure_counts(&self) -> [(&'static str, u64); 2] {
        [
            ("request", self.shared.failures.load(Relaxed)),
            ("name_conflict", self.shared.name_conflicts.load(Relaxed)),
        ]
    }

    /// Returns the number of broker addresses that are registered with this node.
    pub(crate) fn broker_count(&self) -> usize {
        self.directory().member_count()
    }

    /// Returns the number of external name servers that have accepted all `logs` logs.
    pub(crate) fn joined_count(&self, logs: usize) -> usize {
        let registered = self.shared.registered.lock();
        let count = |address: &String| {
            registered
                .iter()
                .filter(|(_, name_server)| name_server == address)
                .count()
        };
        let name_servers = self.register_with.iter();
        name_servers
            .filter(|name_server| count(name_server) == logs)
            .count()
    }

    /// Stops registering. This closes the connections, on which a name server removes this node's
    /// address. An explicit request is not sent, because RocketMQ 4 would apply it to the broker
    /// ID, which another node may have by then.
    pub(crate) async fn stop_registering(&self) {
        let tasks = std::mem::take(&mut *self.shared.tasks.lock());
        for task in tasks {
            task.abort();
            // The only possible result is the cancellation.
            let _ = task.await;
        }
    }
}

impl MessageLog {
    pub(crate) fn federation(&self) -> &Federation {
        &self.settings().federation
    }

    /// Starts this log's registration with the external name servers. The first log also removes
    /// expired brokers.
    pub(crate) fn start_federation_tasks(&self) {
        let federation = self.federation();
        let mut tasks = federation.shared.tasks.lock();
        for address in &federation.register_with {
            tasks.push(diwan_core_cold::spawn(registrar::run_registrar(
                self.clone(),
                address.clone(),
            )));
        }

        tasks.push(diwan_core_cold::spawn(
            self.clone().prune_joined_name_servers(),
        ));
        if federation.accepts_brokers && self.settings().number == 0 {
            let messages = self.clone();
            tasks.push(diwan_core_cold::spawn(async move {
                loop {
                    tokio::time::sleep(EXPIRY_CHECK_INTERVAL).await;
                    messages.expire_brokers();
                }
            }));
        }
    }

    /// Removes the brokers that have disconnected or have stopped registering.
    pub(super) fn expire_brokers(&self) {
        let removed = self.federation().directory().remove_expired(Instant::now());
        for (peer, broker) in removed {
            tracing::info!(broker, "removed a broker that disconnected or expired");
            self.record_audit(peer, None, &format!("expire broker {broker}"), true);
        }
    }

    pub(super) fn record_audit(
        &self,
        peer: SocketAddr,
        key: Option<&str>,
        action: &str,
        has_succeeded: bool,
    ) {
        if let Some(record) = self.0.on_change.get() {
            record(peer, key, action, has_succeeded);
        }
    }
}
