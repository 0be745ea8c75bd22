//! KILL QUERY for a statement that runs on any number of databases.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Cluster;
use crate::backend::BackendError;
use crate::session::SessionHandle;

/// Initial delay before `KILL QUERY` is repeated. The delay doubles after each attempt.
const INITIAL_KILL_DELAY: Duration = Duration::from_millis(100);

impl Cluster {
    /// Cancels a session's current statement on all databases that run it.
    pub(crate) fn cancel_statement(self: &Arc<Self>, session: &Arc<SessionHandle>) {
        let mut activity = session.activity();
        if activity.statement.is_some() {
            activity.is_interrupted = true;
            activity.is_cancelled = true;
            tokio::spawn(self.clone().kill_until_finished(Arc::downgrade(session)));
        }
    }

    /// Repeats `KILL QUERY` until the statement finishes, because a server ignores a kill that
    /// arrives before the statement.
    async fn kill_until_finished(self: Arc<Self>, session: Weak<SessionHandle>) {
        let mut delay = INITIAL_KILL_DELAY;
        while let Some(session) = session.upgrade() {
            let kill_guard = session.kill_lock.lock().await;
            let backends = match session.activity() {
                activity if activity.is_cancelled => activity.backends.clone(),
                _ => return,
            };

            let kill = |(source, connection)| self.clone().kill_query(source, connection);
            let kills: JoinSet<_> = backends.into_iter().map(kill).collect();
            for error in kills.join_all().await.into_iter().filter_map(Result::err) {
                tracing::warn!(session = session.id, %error, "failed to cancel a statement with KILL QUERY");
            }

            drop(kill_guard);
            sleep(delay).await;
            delay *= 2;
        }
    }

    pub(crate) async fn kill_query(
        self: Arc<Self>,
        source: usize,
        connection: u32,
    ) -> Result<(), BackendError> {
        // Bypass the pool, because the statement may have exhausted it.
        let mut backend = self.connect(source).await?;
        backend
            .run_control(&[format!("KILL QUERY {connection}")])
            .await
    }
}
