//! Loading of users from the `config` log. A node that serves no configurations also runs this log
//! if it needs the users.

use std::time::Duration;

use axum::Router;
use diwan_metrics::Readings;
use diwan_role::{Node, Prepared, Role, RoleError, Running, Storage, Task};

use super::GROUP;
use crate::api::Configuration;
use crate::state::Configs;

/// Interval of the warning that the log has no leader yet.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until this node's copy of the log is current, and then enables logins on all ports.
pub(crate) async fn load(node: &Node, configuration: &Configuration) {
    // An outdated copy could lack values, or still have a user who was removed.
    while !configuration.read(WARNING_INTERVAL).await {
        tracing::warn!(
            "the configuration service is waiting for Raft group `{GROUP}` to elect a leader"
        );
    }
    node.users.attach(configuration.user_store());
}

/// Returns the role for a node that runs with `--no-config` but requires logins. The role opens no
/// ports.
pub fn users_only() -> Box<dyn Role> {
    Box::new(UsersOnly)
}

#[derive(Debug)]
struct UsersOnly;

impl Role for UsersOnly {
    fn is_enabled(&self) -> bool {
        true
    }

    fn prepare(self: Box<Self>, storage: &Storage) -> Result<Prepared, RoleError> {
        storage.host(GROUP, Configs::default(), |node, options| async move {
            let configuration = Configuration::start(options, true, None);
            load(&node, &configuration).await;
            Ok(RunningUsers(configuration))
        })
    }
}

struct RunningUsers(Configuration);

impl Running for RunningUsers {
    fn routes(&self) -> Router {
        self.0.clone().user_routes().fallback(async || {
            let why = "the configuration service is disabled on this node, which stores only users";
            diwan_auth::json_rejection(axum::http::StatusCode::SERVICE_UNAVAILABLE, why)
        })
    }

    fn metrics<'a>(&'a self, _: &'a Readings) -> Task<'a, ()> {
        Box::pin(async {})
    }
}
