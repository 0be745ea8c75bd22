//! The move of a session to the newest configuration, before each of its commands.

use std::sync::Arc;

use diwan_mysql::ServerError;

use super::{CommandError, Session};
use crate::backend::{BackendError, INTERRUPTED};

impl Session {
    /// Fails if the session has lost its user, its default database or state on a server.
    pub(super) async fn refresh(&mut self) -> Result<(), CommandError> {
        if !self.cluster.lease.is_valid() {
            Box::pin(self.cluster.lease.wait_until_valid())
                .await
                .map_err(CommandError::Ended)?;
        }
        if self.cluster.is_retired() {
            self.adopt_configuration().map_err(CommandError::Ended)?;
        }

        self.require_connections()
    }

    /// Fails if a held connection has been interrupted. The next statement could otherwise reach a
    /// new primary, which lacks the session's changes and locks.
    pub(super) fn require_connections(&self) -> Result<(), CommandError> {
        if let Some(held) = self
            .held
            .values()
            .find(|held| held.backend.is_interrupted())
        {
            let lost = BackendError::Lost {
                name: held.backend.name.clone(),
                why: INTERRUPTED.into(),
            };
            return Err(CommandError::Ended(lost.to_client()));
        }
        Ok(())
    }

    fn adopt_configuration(&mut self) -> Result<(), ServerError> {
        let cluster = self.live.cluster();
        let mut users = cluster.settings.users.iter();
        let Some(user) =
            users.find(|user| user.name == self.user.name && user.host == self.user.host)
        else {
            let text = format!(
                "Access denied for user '{}': the account has been removed",
                self.user.name
            );
            return Err(ServerError::new(1045, b"28000", text));
        };
        let selected = self
            .selected
            .as_ref()
            .map(|database| cluster.open_database(user, database.name.as_bytes()))
            .transpose()?;

        self.user = user.clone();
        self.cluster = Arc::clone(&cluster);
        self.select(selected);
        Ok(())
    }

    /// Reads the schemas of `sources` after DDL, and waits until the other proxies have done so.
    pub(super) async fn publish_schema(&mut self, sources: &[usize]) {
        self.live.cluster().read_schemas(sources, self.core).await;

        let live = self.live.clone();
        let announced = self
            .live
            .runtime
            .spawn(async move { live.announce_schema().await });
        // The DDL has taken effect, so an error would mislead a migration tool.
        if let Ok(Err(error)) = announced.await {
            tracing::warn!(%error, "other proxies may use the previous schema for up to a minute");
            self.warn(format!(
                "Other proxies may use the previous schema for up to a minute: {error}"
            ));
        }
    }
}
