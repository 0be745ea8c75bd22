//! `KILL` and `KILL QUERY`, for the sessions of this proxy and of those that share its log store.

use std::sync::Arc;

use diwan_wire_mysql::ServerError;
use serde::{Deserialize, Serialize};

use super::{CommandError, Session};
use crate::cluster::Cluster;

/// A user's order to end a session or its statement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KillRequest {
    pub(crate) session: u64,
    is_query_only: bool,
    user: String,
    is_admin: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum KillOutcome {
    Killed,
    /// The session belongs to another user.
    Denied,
}

impl KillRequest {
    /// Executes the request, or returns `None` if this proxy does not have the session.
    pub(crate) fn execute(&self, cluster: &Arc<Cluster>) -> Option<KillOutcome> {
        let session = cluster.sessions.get(self.session)?;
        if session.user() != self.user && !self.is_admin {
            return Some(KillOutcome::Denied);
        }

        tracing::info!(
            session = self.session,
            by = self.user,
            only_query = self.is_query_only,
            "killing a session or its query"
        );
        if !self.is_query_only {
            session.kill();
        }
        cluster.cancel_statement(&session);
        Some(KillOutcome::Killed)
    }
}

impl Session {
    /// Handles `KILL`. A session may also kill itself.
    pub(super) async fn kill_session(
        &mut self,
        id: u64,
        is_query_only: bool,
    ) -> Result<(), CommandError> {
        let request = KillRequest {
            session: id,
            is_query_only,
            user: self.user.name.clone(),
            is_admin: self.user.is_admin,
        };

        // A driver cancels on a new connection, which a load balancer may give to another proxy.
        let outcome = match request.execute(&self.cluster) {
            None => {
                let live = self.live.clone();
                let forward = async move { live.forward_kill(request).await };
                let forwarded = self.live.runtime.spawn(forward).await;
                forwarded.map_err(std::io::Error::other)?
            }
            outcome => Ok(outcome),
        };

        let (number, text) = match outcome {
            Ok(Some(KillOutcome::Killed)) => return Ok(()),
            Ok(Some(KillOutcome::Denied)) => (1095, format!("You are not owner of thread {id}")),
            Ok(None) => (1094, format!("Unknown thread id: {id}")),
            Err(error) => (
                1094,
                format!("Unknown thread id: {id}; cannot reach the other proxies: {error}"),
            ),
        };
        Err(ServerError::new(number, b"HY000", text).into())
    }
}
