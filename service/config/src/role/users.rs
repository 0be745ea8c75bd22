//! Loading of users from the `config` log. A node that serves no configurations also runs this log
//! if it needs the users.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use diwan_core_auth::{Authenticator, UserStore, Users};
use diwan_core_metrics::Readings;
use diwan_service_role::{Node, Prepared, Role, RoleError, Running, Storage, Task};

use super::GROUP;
use crate::api::Configuration;
use crate::state::Configs;

/// Interval of the warning that the log has no leader yet.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Name of the file with the last applied users. A node that restarts without a leader cannot read
/// them from its log, because it does not know which entries are committed.
const SAVED_USERS_FILE: &str = "users";

/// Waits until this node's copy of the log is current, and then enables logins on all ports.
pub(crate) async fn load_users(node: &Node, configuration: &Configuration) {
    // An outdated copy could lack values, or still have a user who was removed.
    while !configuration.wait_until_current(WARNING_INTERVAL).await {
        tracing::warn!(
            "the configuration service is waiting for Raft group `{GROUP}` to elect a leader"
        );
    }
    node.users.attach(configuration.user_store());
    diwan_core_cold::spawn(save_users_on_change(
        node.data.join(SAVED_USERS_FILE),
        configuration.user_store(),
    ));
}

/// Returns an authenticator that uses the users from before the restart until the log is loaded.
/// Only discovery is served during that time.
pub(crate) fn authenticator_with_saved_users(node: &Node) -> Authenticator {
    let saved = diwan_storage_state_file::load::<Users>(&node.data.join(SAVED_USERS_FILE));
    node.users.with_fallback(saved.map(Arc::new))
}

async fn save_users_on_change(path: PathBuf, store: impl UserStore) {
    loop {
        let users = store.users();
        if let Err(error) = diwan_storage_state_file::save(&path, &*users).await {
            tracing::warn!(path = %path.display(), %error, "cannot save the users; will retry");
            // An outdated copy could admit a deleted user. There may be no copy to remove.
            let _ = std::fs::remove_file(&path);
            tokio::time::sleep(WARNING_INTERVAL).await;
            continue;
        }
        store.changed(&users).await;
    }
}

/// Returns the role for a node that runs with `--no-config` but requires logins. The role opens no
/// ports.
pub fn users_only_role() -> Box<dyn Role> {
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
            configuration.announce_through(&node);
            load_users(&node, &configuration).await;
            Ok(RunningUsers(configuration))
        })
    }
}

struct RunningUsers(Configuration);

impl Running for RunningUsers {
    fn routes(&self) -> Router {
        self.0.clone().user_routes().fallback(async || {
            let message =
                "the configuration service is disabled on this node, which stores only users";
            diwan_core_auth::json_rejection(axum::http::StatusCode::SERVICE_UNAVAILABLE, message)
        })
    }

    fn metrics<'a>(&'a self, _: &'a Readings) -> Task<'a, ()> {
        Box::pin(async {})
    }
}
