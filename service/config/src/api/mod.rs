//! The client and admin APIs of the configuration service: Nacos (HTTP and gRPC), Apollo and
//! `/config/v1`.

mod admin;
mod ai;
mod announcements;
mod apollo;
mod availability;
mod connections;
pub mod export_format;
mod fuzzy;
mod grants;
mod grpc;
mod grpc_transport;
mod keyring;
mod lanes;
mod listened_keys;
mod load;
mod locks;
mod login;
mod lost_registrations;
mod members;
mod message_cache;
mod nacos;
mod namespaces;
mod nodes;
mod open_api;
mod pacer;
mod payloads;
mod polling_clients;
mod reads;
mod rejections;
mod secrets;
mod spellings;
mod store;
mod users;
mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use connections::ConnectionTable;
use diwan_core_auth::{Authenticator, Denied};
use diwan_service_role::{LocalRegistry, LocalRouting, RegistryService};
use diwan_storage_service_host::{OnChange, Options, SubmitError};
use diwan_wire_nacos::{Code, Failure};
use members::MemberCache;
use message_cache::MessageCache;
use pacer::NotificationPacer;
use polling_clients::PollingClients;
use store::{ConfigStore, FormatCheck};
use tokio::sync::{SetOnce, watch as signal};

pub use apollo::apollo_router;
pub use grpc::{Connection, NamingHandler, serve_grpc, serve_streams};

pub(crate) use keyring::Keyring;
pub use login::{forbidden_failure, with_login};
pub use members::Endpoints;
pub use namespaces::NAMESPACES_GROUP;
pub use nodes::{ClusterNodes, NODE_CLASS, WATCHERS_CLASS};
pub(crate) use open_api::FILE_BYTES_MAX;
pub use open_api::{nacos_console_probes, nacos_public_router, nacos_router};
pub use reads::UnconfirmedRead;
pub use rejections::Rejections;
pub use secrets::SecretError;
pub use users::PASSWORD_BYTES_MIN;
pub use watch::{ClientValue, Watcher, Watchers, WatchingClient};

use crate::format::FormatError;
use crate::state::{Configs, Rejection};

/// Maximum size of a configuration's content, in bytes. It is lower than the Nacos limit because
/// the content must fit into one log command.
pub const CONTENT_BYTES_MAX: usize = 4 << 20;
/// Maximum body size of a Nacos HTTP request, in bytes. Percent-encoding can triple the size of a
/// value.
pub const NACOS_BODY_BYTES_MAX: usize = 4 * CONTENT_BYTES_MAX;
/// Maximum body size of an admin API request, in bytes. JSON escapes can make a value six times as
/// long.
pub const ADMIN_BODY_BYTES_MAX: usize = 8 * CONTENT_BYTES_MAX;

pub(crate) const NO_REGISTRY_MESSAGE: &str =
    "the service registry on this node is disabled or still starting";

/// Error from changing a configuration. After some of these errors, the change may still have been
/// committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The state machine rejected the change.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// The content is not valid in its declared format.
    #[error("{0} (config.validate_format = false turns this check off)")]
    Form(#[from] FormatError),
    /// The content exceeds the maximum size. The message is copied from Nacos, because users search
    /// for it.
    ///
    /// Source:
    /// alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/utils/ParamUtils.java
    #[error("invalid content, over {CONTENT_BYTES_MAX}")]
    TooLarge,
    /// The log did not accept the change, or the outcome is unknown.
    #[error("{0}")]
    Log(#[from] SubmitError),
    /// The change is committed, but this node did not apply it in time.
    #[error("the change is committed, but this node is lagging and has not applied it yet")]
    Behind,
    /// The caller lacks permission for the change.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Clients could not receive the content with the values of its secrets.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The changes of a batch do not fit into one log entry.
    #[error("the changes together exceed {} bytes", store::ENTRY_BYTES_MAX)]
    BatchTooLarge,
    /// The cluster has a node that runs an earlier Diwan release and could not apply the change.
    #[error("this operation is available once all nodes of the cluster are upgraded")]
    NotUpgraded,
}

/// Handle to the configuration service on this node. Cheap to clone.
#[derive(Clone)]
pub struct Configuration {
    store: ConfigStore,
    watchers: Watchers,
    polling_clients: Arc<PollingClients>,
    validates_format: bool,
    /// Authenticates clients. `None` if they do not have to log in.
    login: Option<Authenticator>,
    nodes: Option<ClusterNodes>,
    members: Arc<MemberCache>,
    connections: Arc<ConnectionTable>,
    rejection_log: Arc<rejections::RejectionLog>,
    message_cache: Arc<MessageCache>,
    pacer: Arc<NotificationPacer>,
    rejections: Arc<Rejections>,
    on_change: Arc<OnceLock<OnChange>>,
    gate: availability::AvailabilityGate,
    routing: Arc<LocalRouting>,
    registry: Arc<LocalRegistry>,
    secret_keys: Arc<secrets::SecretKeys>,
    announcer: Arc<SetOnce<announcements::Announcer>>,
    /// The names for fuzzy watches, by kind.
    name_indexes: Arc<[fuzzy::NameIndex; 2]>,
    /// Set to true when this node shuts down, which redirects its clients to other nodes.
    stopping: signal::Sender<bool>,
}

impl Configuration {
    /// Starts the service on this thread's runtime. With `validates_format`, a value must be valid in
    /// its declared format. With `login`, clients must authenticate.
    pub fn start(
        options: Options<Configs>,
        validates_format: bool,
        login: Option<Authenticator>,
    ) -> Self {
        let watchers = Watchers::default();
        let notified_watchers = watchers.clone();
        let announcer = Arc::new(SetOnce::new());
        let awaited_announcer = announcer.clone();
        let host = diwan_storage_service_host::start(
            options,
            move |host, announcement| {
                let announcer = awaited_announcer.clone();
                diwan_core_cold::spawn(announcements::send_announcement(
                    announcer,
                    host.clone(),
                    announcement,
                ));
            },
            move |key| notified_watchers.notify_changed(&key),
        );

        Self {
            store: ConfigStore::new(host),
            watchers,
            polling_clients: Arc::default(),
            validates_format,
            login,
            nodes: None,
            members: Arc::default(),
            connections: Arc::default(),
            rejection_log: Arc::default(),
            message_cache: Arc::default(),
            pacer: Arc::default(),
            rejections: Arc::default(),
            on_change: Arc::default(),
            gate: availability::AvailabilityGate::default(),
            routing: Arc::default(),
            registry: Arc::default(),
            secret_keys: Arc::default(),
            announcer,
            name_indexes: Arc::default(),
            stopping: signal::Sender::new(false),
        }
    }

    /// Gives the service the registry that has the services and the endpoints of MCP servers.
    #[must_use]
    pub(crate) fn with_registry(self, registry: Arc<LocalRegistry>) -> Self {
        Self { registry, ..self }
    }

    fn registry(&self) -> Result<&dyn RegistryService, Failure> {
        let missing = || Failure::new(Code::ServerError, NO_REGISTRY_MESSAGE);
        Ok(&**self.registry.service.get().ok_or_else(missing)?)
    }

    /// Registers the callback that is invoked when a gRPC client publishes or removes a
    /// configuration. Call this before serving clients.
    pub fn on_change(&self, callback: OnChange) {
        // This is called only once, so `set` cannot fail.
        let _ = self.on_change.set(callback);
    }

    /// Returns the counters of rejected client requests.
    pub fn rejections(&self) -> &Rejections {
        &self.rejections
    }

    /// Tells the connected Nacos clients to reconnect to another node, because this node is
    /// shutting down.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Returns the clients that watch configurations on this node.
    pub fn watchers(&self) -> &Watchers {
        &self.watchers
    }
}

/// Labels that a client reports about itself, by name.
type Labels = BTreeMap<String, String>;

/// Shared handle to the service, cloned for each request.
type SharedConfiguration = Arc<Configuration>;
