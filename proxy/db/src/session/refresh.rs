//! The move of a session to the newest configuration, before each of its commands.

use std::sync::Arc;
use std::time::Instant;

use diwan_proxy_sharding::Plan;
use diwan_wire_mysql::ServerError;

use super::{CommandError, HeldConnection, Session};
use crate::LogicalDatabase;
use crate::backend::{BackendError, INTERRUPTED};
use crate::cluster::Database;

impl Session {
    /// Returns whether a server has an open transaction or table locks of this session.
    pub(super) fn is_using_tables(&self) -> bool {
        self.held.values().any(HeldConnection::is_using_tables)
    }

    /// Waits while a move switches the tables, unless the session must first finish a transaction.
    pub(super) async fn pass_gate(&mut self) {
        self.handle.set_admitted(true);
        if self.live.gate.is_closed() && !self.is_using_tables() {
            self.release_connections();
            let database = self.selected.as_ref().map(|database| &*database.name);
            Box::pin(self.live.gate.wait(&self.handle, database)).await;
        }
    }

    /// Fails if the session has lost its user, its default database or state on a server.
    pub(super) async fn refresh_configuration(&mut self) -> Result<(), CommandError> {
        if !self.cluster.lease.is_valid() {
            Box::pin(self.cluster.lease.wait_until_valid())
                .await
                .map_err(CommandError::Fatal)?;
        }
        if self.cluster.is_retired() && !self.may_keep_periods() {
            self.adopt_configuration().map_err(CommandError::Fatal)?;
        }

        self.require_connections()?;
        if !self.held.is_empty() && self.kept_alive_at.elapsed() > self.idle_timeout / 8 {
            Box::pin(self.keep_connections_alive()).await?;
        }
        Ok(())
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
                reason: INTERRUPTED.into(),
            };
            return Err(CommandError::Fatal(lost.to_client_error()));
        }
        Ok(())
    }

    /// Returns whether the session may finish its transaction, or use its table locks, before it
    /// sees the periods that `createAhead` has added. A server rejects a table that is newer than a
    /// snapshot, or that is not among the locked ones.
    fn may_keep_periods(&self) -> bool {
        let current = self.live.cluster();
        self.is_using_tables()
            && current.databases_with_periods().next().is_some()
            && current.settings.files == self.cluster.settings.files
    }

    /// Adds the periods that are due, and returns whether the session must adopt a newer
    /// configuration. DDL must reach all periods, also those that another proxy has created or the
    /// open transaction has not used so far.
    pub(super) async fn lacks_periods(&mut self, plan: &Plan) -> bool {
        let mut databases = self.cluster.settings.databases.iter();
        let has_periods =
            databases.any(|config| config.rules.tables_created_ahead().next().is_some());
        // The update would wait for the session's own locks.
        let has_locks = self
            .held
            .values()
            .any(|held| held.backend.has_locked_tables());
        if has_periods && !plan.pins_connection && !has_locks {
            let sources = self.database.primaries();
            self.live.cluster().read_schemas(&sources, self.core).await;
            let live = self.live.clone();
            let update = async move { live.update_periods().await };
            let _ = self.live.runtime.spawn(update).await;
        }
        self.cluster.is_retired()
    }

    /// Keeps a server's `wait_timeout` from closing a connection that the session holds, while the
    /// client only sends pings or uses other shards.
    async fn keep_connections_alive(&mut self) -> Result<(), CommandError> {
        self.kept_alive_at = Instant::now();
        for held in self.held.values_mut() {
            if (held.branch.is_some() || held.pin.is_some())
                && held.backend.is_ready()
                && let Err(lost @ BackendError::Lost { .. }) =
                    held.backend.run_control(&["DO 0"]).await
            {
                return Err(CommandError::Fatal(lost.to_client_error()));
            }
        }
        Ok(())
    }

    /// Returns whether the session's view of the rows may predate the end of a move's copy.
    fn is_using_moved_tables(&self) -> bool {
        let settings = &self.cluster.settings;
        let may_be_moved = |database: &&LogicalDatabase| {
            let moving = settings.moving.as_ref();
            moving.is_none_or(|record| record.database == database.name)
        };
        let databases = settings.databases.iter().filter(may_be_moved);
        databases
            .flat_map(|database| &database.sources)
            .any(|(_, source)| {
                self.held
                    .get(source)
                    .is_some_and(HeldConnection::is_using_tables)
            })
    }

    pub(super) fn adopt_configuration(&mut self) -> Result<(), ServerError> {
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

        // The transaction's view of the rows may predate the values of the new columns.
        let has_other_encryption = |new: &Arc<Database>| {
            let old = self.cluster.find_database(new.name.as_bytes());
            old.is_some_and(|old| !new.planner.has_encryption_of(&old.planner))
        };
        if self.is_in_transaction() && cluster.databases_of(user).any(has_other_encryption) {
            return Err(ServerError::new(
                1412,
                b"HY000",
                "The !ENCRYPT rule has changed, please retry transaction",
            ));
        }

        if cluster.settings.switches != self.cluster.settings.switches
            && self.is_using_moved_tables()
        {
            let text = "The tables have been moved, please retry transaction";
            return Err(ServerError::new(1412, b"HY000", text));
        }

        self.user = user.clone();
        self.cluster = Arc::clone(&cluster);
        self.select_database(selected);
        Ok(())
    }

    /// Reads the schemas of `sources` after DDL, and waits until the other proxies have done so.
    pub(super) async fn publish_schema(&mut self, sources: &[usize]) {
        self.live.cluster().read_schemas(sources, self.core).await;

        // The announcement waits for a suspension of writes, which must not wait for this
        // statement.
        self.handle.begin_activity(Some(b"REFRESH TABLE METADATA"));
        let live = self.live.clone();
        let announced = self
            .live
            .runtime
            .spawn(async move { live.announce_schema().await });
        // The DDL has taken effect, so an error would mislead a migration tool.
        if let Ok(Err(error)) = announced.await {
            tracing::warn!(%error, "other proxies may use the previous schema for up to a minute");
            self.add_warning(format!(
                "Other proxies may use the previous schema for up to a minute: {error}"
            ));
        }
    }
}
