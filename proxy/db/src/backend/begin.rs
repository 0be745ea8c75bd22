//! Deferred transaction start: the opening statement is sent together with the first query.

use diwan_wire_mysql::Command;

use super::connection::{Backend, BackendError};
use super::variables::concat_bytes;

impl Backend {
    /// Schedules `begin` to be sent with the next command.
    ///
    /// A `COM_QUERY` shares a round trip with `begin` and does not run if `begin` fails. Other
    /// commands wait for its response. A failed `begin` is retried with the following command.
    pub(crate) fn schedule_begin(&mut self, begin: String) {
        self.pending_begin = Some(begin.into_bytes());
    }

    pub(super) async fn send_pending_begin(&mut self) -> Result<(), BackendError> {
        let Some(begin_sql) = self.pending_begin.take() else {
            return Ok(());
        };

        self.pending_responses += 1;
        let payload = concat_bytes(&[&[Command::QUERY], &begin_sql[..]]);
        self.packets.write_command(&payload);
        let result = match self.packets.flush().await {
            Ok(()) => self.finish_control(1).await,
            Err(error) => Err(self.connection_lost(error)),
        };

        if result.is_err() {
            self.pending_begin = Some(begin_sql);
        }
        result
    }

    /// Disables multi-statement support on the connection if `sql` contains a semicolon.
    ///
    /// This prevents the injection of a second statement, even if the server and the proxy disagree
    /// about where a literal ends.
    pub(super) async fn guard_against_multi_statements(
        &mut self,
        sql: &[u8],
    ) -> Result<(), BackendError> {
        if self.allows_multi_statements && sql.contains(&b';') {
            self.send(&[Command::SET_OPTION, 1, 0]).await?;
            self.next_packet().await?;
            self.pending_responses -= 1;
            self.allows_multi_statements = false;
        }
        Ok(())
    }

    /// Sends a `COM_QUERY`, together with a pending transaction start if both fit into one command.
    pub(crate) async fn send_query(&mut self, sql: &[u8]) -> Result<(), BackendError> {
        self.guard_against_multi_statements(sql).await?;

        let fits = |begin_sql: &mut Vec<u8>| {
            self.allows_multi_statements
                && begin_sql.len() + sql.len() + 2 <= self.command_bytes_max
        };
        let Some(begin_sql) = self.pending_begin.take_if(fits) else {
            return self.send(&concat_bytes(&[&[Command::QUERY], sql])).await;
        };

        let payload = concat_bytes(&[&[Command::QUERY], &begin_sql[..], b";", sql]);
        let sent = self.send(&payload).await;
        match sent {
            Ok(()) => self.sent_begin = Some(begin_sql),
            Err(_) => self.pending_begin = Some(begin_sql),
        }
        sent
    }
}
