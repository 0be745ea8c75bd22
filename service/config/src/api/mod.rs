//! Configurations for their clients.

mod admin;
mod apollo;
mod console;
mod encoded;
pub(crate) mod export;
pub mod export_format;
mod grpc;
mod http;
mod login;
mod nacos;
mod nodes;
mod operations;
mod pace;
mod payloads;
mod polling_clients;
pub(crate) mod properties;
mod reads;
mod rejections;
mod store;
mod users;
mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use diwan_auth::{Authenticator, Denied};
use diwan_service_host::{OnChange, Options, SubmitError};
use encoded::Encoded;
use pace::Pace;
use polling_clients::PollingClients;
use store::Store;
use tokio::sync::watch as signal;

pub use apollo::apollo;
pub use grpc::{Connection, Naming, serve, serve_streams};
pub use http::nacos;
pub use login::{forbidden, guarded};
pub use nodes::{Nodes, WATCHERS_CLASS};
pub use operations::import_namespace;
pub use reads::Unconfirmed;
pub use rejections::Rejections;
pub use watch::{ClientValue, Watcher, Watchers, Watching};

use crate::format::FormError;
use crate::state::{Configs, Rejection};

/// As long as the original's limit allows, less what fits into a command of the log.
pub const CONTENT_BYTES_MAX: usize = 4 << 20;
/// Maximum body of a Nacos HTTP request. Percent-encoding can triple the size of a value.
pub const NACOS_BODY_BYTES_MAX: usize = 4 * CONTENT_BYTES_MAX;
/// Maximum body of an admin API request. JSON escapes can make a value six times as long.
pub const ADMIN_BODY_BYTES_MAX: usize = 8 * CONTENT_BYTES_MAX;

/// Why a change has not been made, as far as is known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// It does not fit what is there.
    #[error(transparent)]
    Refused(#[from] Rejection),
    /// It has not the form that its type says.
    #[error(transparent)]
    Form(#[from] FormError),
    /// It is longer than a value may be. These are the original's words, by which people find what to do.
    /// Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/utils/ParamUtils.java
    #[error("invalid content, over {CONTENT_BYTES_MAX}")]
    TooLarge,
    /// The log did not take it, or nobody knows.
    #[error("{0}")]
    Log(#[from] SubmitError),
    /// It is made, and this node does not have it yet.
    #[error("changed, but this node's copy of the log is behind")]
    Behind,
    /// The caller lacks the permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// A node of an earlier release could not apply the change.
    #[error("this operation is available once all nodes of the cluster are upgraded")]
    NotUpgraded,
}

/// All configurations on this node. Cheap to clone.
#[derive(Clone)]
pub struct Configuration {
    store: Store,
    watchers: Watchers,
    visitors: Arc<PollingClients>,
    validates_format: bool,
    /// Authenticates clients. `None` if they do not have to log in.
    login: Option<Authenticator>,
    nodes: Option<Nodes>,
    encoded: Arc<Encoded>,
    pace: Arc<Pace>,
    refusals: Arc<Rejections>,
    on_change: Arc<OnceLock<OnChange>>,
    /// Set when this node stops: clients go to another one.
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
        let changed = watchers.clone();
        let host = diwan_service_host::start(options, |_, ()| {}, move |key| changed.changed(&key));
        Self {
            store: Store::new(host),
            watchers,
            visitors: Arc::default(),
            validates_format,
            login,
            nodes: None,
            encoded: Arc::default(),
            pace: Arc::default(),
            refusals: Arc::default(),
            on_change: Arc::default(),
            stopping: signal::Sender::new(false),
        }
    }

    /// Whom to tell of values that clients change over gRPC; said before they are served.
    pub fn on_change(&self, tell: OnChange) {
        // Nobody does so twice.
        let _ = self.on_change.set(tell);
    }

    /// How often clients were refused.
    pub fn refusals(&self) -> &Rejections {
        &self.refusals
    }

    /// Sends Nacos' clients to other nodes: this one stops.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Who watches.
    pub fn watchers(&self) -> &Watchers {
        &self.watchers
    }
}

/// What an application says of itself, by name.
type Labels = BTreeMap<String, String>;

/// Cheap to hand to each request.
type Shared = Arc<Configuration>;
