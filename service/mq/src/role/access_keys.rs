//! Keeps the queue's access keys equal to those of the user store.

use std::time::Duration;

use diwan_core_auth::Authenticator;
use tokio::sync::oneshot;

use crate::api::Users;

/// Without a majority, the user store may not load. The keys of `mq.users_file` must work then too.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Copies the keys now and whenever they change. Waits briefly for the first copy, so that a
/// restarted node does not reject a valid key.
pub(super) async fn start_copying(authenticator: &Authenticator, keys: &Users) {
    let (on_loaded, loaded) = oneshot::channel();
    diwan_core_cold::spawn(copy_changes(authenticator.clone(), keys.clone(), on_loaded));
    let _ = tokio::time::timeout(LOAD_TIMEOUT, loaded).await;
}

async fn copy_changes(authenticator: Authenticator, keys: Users, on_loaded: oneshot::Sender<()>) {
    let store = authenticator.store().await;
    let copy = || {
        let users = store.users();
        if let Err(why) = keys.set_runtime_keys(users.queue_keys()) {
            tracing::error!(
                why = why.to_string(),
                "the new access keys are invalid; keeping the previous ones"
            );
        }
        users
    };

    let mut users = copy();
    let _ = on_loaded.send(());
    loop {
        store.changed(&users).await;
        users = copy();
    }
}
