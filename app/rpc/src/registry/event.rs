use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// An event of a [`RegistryClient`](super::RegistryClient). Services are identified by their unique
/// names.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegistryEvent {
    /// The client connected to a registry server and is sending all its registrations again.
    Connected {
        /// Address of the registry server.
        addr: SocketAddr,
    },
    /// The connection was lost. The current provider lists stay in effect.
    Lost {
        /// Address of the registry server.
        addr: SocketAddr,
        /// Reason why the connection closed.
        reason: String,
    },
    /// The ZooKeeper session expired. This client's services are not listed until it reconnects.
    SessionExpired,
    /// A connection attempt failed.
    ConnectFailed {
        /// Address of the registry server.
        addr: SocketAddr,
        /// Cause of the failure.
        reason: String,
    },
    /// No endpoint returned a list of registry servers.
    NoServers {
        /// Cause of the failure.
        reason: String,
    },
    /// The registry accepted a publisher or subscriber.
    Registered {
        /// Unique name of the service.
        service: String,
        /// ID of the registration.
        regist_id: String,
    },
    /// The registry permanently rejected a registration. It is retried only on the next connection.
    Refused {
        /// Unique name of the service.
        service: String,
        /// ID of the registration.
        regist_id: String,
        /// Reason that the registry gave.
        reason: String,
    },
    /// A registration timed out or failed temporarily, and will be retried.
    NotRegistered {
        /// Unique name of the service.
        service: String,
        /// ID of the registration.
        regist_id: String,
        /// Cause of the failure.
        reason: String,
    },
    /// Consumers received a new provider list.
    ListChanged {
        /// Unique name of the service.
        service: String,
        /// Number of instances in the list.
        instances: usize,
    },
    /// A provider list shrank sharply right after connecting, so it is not applied yet. See
    /// [`GuardRule`](super::GuardRule).
    ListHeldBack {
        /// Unique name of the service.
        service: String,
        /// Number of instances in the list that stays in effect.
        kept: usize,
        /// Number of instances in the received list.
        came: usize,
    },
    /// A held-back provider list was applied, because no larger list arrived in time.
    ListReleased {
        /// Unique name of the service.
        service: String,
        /// Number of instances in the list.
        instances: usize,
    },
    /// The registry sent no provider list in time, so consumers use the list from the snapshot.
    SnapshotUsed {
        /// Unique name of the service.
        service: String,
        /// Number of instances in the list.
        instances: usize,
    },
    /// The snapshot could not be read or written.
    SnapshotFailed {
        /// Path of the snapshot file.
        path: PathBuf,
        /// Cause of the failure.
        reason: String,
    },
    /// A push was ignored because it was not newer than the current list.
    PushOutdated {
        /// Unique name of the service.
        service: String,
        /// Version of the ignored push.
        version: i64,
    },
    /// A push was invalid. The current list stays in effect.
    PushRefused {
        /// Reason why the push was rejected.
        reason: String,
    },
    /// An invalid or unsupported instance in a provider list was skipped.
    InstanceUnreadable {
        /// Unique name of the service.
        service: String,
        /// Reason why the instance was skipped.
        reason: String,
    },
}

/// Callback for every [`RegistryEvent`]. It runs on a network worker thread and must not block.
pub type RegistryEvents = Arc<dyn Fn(&RegistryEvent) + Send + Sync>;

macro_rules! stats {
    ($($(#[$doc:meta])* $name:ident = $event:ident,)*) => {
        /// Counters for each kind of [`RegistryEvent`]. Read them with
        /// [`snapshot`](Self::snapshot).
        #[derive(Debug, Default)]
        pub struct RegistryStats {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        impl RegistryStats {
            /// Returns the name and value of every counter.
            pub fn snapshot(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Relaxed)),)*]
            }

            pub(super) fn count(&self, event: &RegistryEvent) {
                let counter = match event {
                    $(RegistryEvent::$event { .. } => &self.$name,)*
                };
                counter.fetch_add(1, Relaxed);
            }
        }
    };
}

stats! {
    /// Number of connections established.
    connected = Connected,
    /// Number of connections lost.
    lost = Lost,
    /// Number of expired ZooKeeper sessions.
    sessions_expired = SessionExpired,
    /// Number of failed connection attempts.
    connect_failed = ConnectFailed,
    /// Number of failed lookups of the server list.
    no_servers = NoServers,
    /// Number of accepted registrations.
    registered = Registered,
    /// Number of permanently rejected registrations.
    refused = Refused,
    /// Number of registrations that had to be retried.
    not_registered = NotRegistered,
    /// Number of provider list updates delivered to consumers.
    lists_changed = ListChanged,
    /// Number of provider lists held back because they shrank sharply.
    lists_held_back = ListHeldBack,
    /// Number of held-back provider lists that were later applied.
    lists_released = ListReleased,
    /// Number of provider lists loaded from the snapshot.
    snapshots_used = SnapshotUsed,
    /// Number of failures to read or write the snapshot.
    snapshots_failed = SnapshotFailed,
    /// Number of pushes ignored as outdated.
    pushes_outdated = PushOutdated,
    /// Number of pushes rejected as invalid.
    pushes_refused = PushRefused,
    /// Number of instances skipped as invalid.
    instances_unreadable = InstanceUnreadable,
}

impl RegistryEvent {
    /// Logs the event at the level that fits its severity.
    pub(super) fn log(&self) {
        match self {
            Self::Connected { addr } => tracing::info!(%addr, "connected to the registry"),
            Self::Lost { addr, reason } => {
                tracing::warn!(%addr, reason, "lost the connection to the registry")
            }
            Self::SessionExpired => {
                tracing::warn!("the ZooKeeper session expired; registering everything again")
            }
            Self::ConnectFailed { addr, reason } => {
                tracing::warn!(%addr, reason, "failed to connect to the registry");
            }
            Self::NoServers { reason } => {
                tracing::warn!(reason, "failed to get the list of registry servers")
            }
            Self::Registered { service, regist_id } => {
                tracing::info!(service, regist_id, "registered");
            }
            Self::Refused {
                service,
                regist_id,
                reason,
            } => tracing::error!(
                service,
                regist_id,
                reason,
                "the registry rejected a registration"
            ),
            Self::NotRegistered {
                service,
                regist_id,
                reason,
            } => tracing::warn!(service, regist_id, reason, "registration failed; retrying"),
            Self::ListChanged { service, instances } => {
                tracing::info!(service, instances, "provider list changed");
            }
            Self::ListHeldBack {
                service,
                kept,
                came,
            } => tracing::warn!(
                service,
                kept,
                came,
                "the provider list shrank sharply after connecting; keeping the previous list for now"
            ),
            Self::ListReleased { service, instances } => {
                tracing::warn!(
                    service,
                    instances,
                    "applying the provider list that was held back"
                );
            }
            Self::SnapshotUsed { service, instances } => {
                tracing::warn!(
                    service,
                    instances,
                    "no provider list from the registry yet; using the snapshot"
                );
            }
            Self::SnapshotFailed { path, reason } => {
                tracing::warn!(path = %path.display(), reason, "failed to read or write the registry snapshot");
            }
            Self::PushOutdated { service, version } => {
                tracing::debug!(
                    service,
                    version,
                    "ignored an outdated push from the registry"
                );
            }
            Self::PushRefused { reason } => {
                tracing::warn!(reason, "rejected an invalid push from the registry")
            }
            Self::InstanceUnreadable { service, reason } => {
                tracing::warn!(
                    service,
                    reason,
                    "skipped an invalid instance in the provider list"
                );
            }
        }
    }
}
