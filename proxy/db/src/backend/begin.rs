//! Deferred transaction start: the opening statement is sent together with the first query.

use diwan_mysql::Command;

use super::connection::{Backend, BackendError};
use super::variables::joined;

impl Backend {
    /// Schedules `begin` to be sent with the next command.
    ///
    /// A `COM_QUERY` shares a round trip with `begin` and does not run if `begin` fails. Other
    /// commands wait for its response. A failed `begin` is retried with the following command.
    pub(crate) fn begin_with(&mut self, begin: String) {
        self.before = Some(begin.into_bytes());
    }

    pub(super) async fn begin_alone(&mut self) -> Result<(), BackendError> {
        let Some(before) = self.before.take() else {
            return Ok(());
        };
        self.awaited += 1;
        let payload = joined(&[&[Command::QUERY], &before[..]]);
        self.packets.write_command(&payload);
        let begun = match self.packets.flush().await {
            Ok(()) => self.finish_control(1).await,
            Err(error) => Err(self.lost(error)),
        };
        if begun.is_err() {
            self.before = Some(before);
        }
        begun
    }

    /// Disables multi-statement support on the connection if `sql` contains a semicolon.
    ///
    /// This prevents the injection of a second statement, even if the server and the proxy disagree
    /// about where a literal ends.
    pub(super) async fn keep_whole(&mut self, sql: &[u8]) -> Result<(), BackendError> {
        if self.takes_several && sql.contains(&b';') {
            self.send(&[Command::SET_OPTION, 1, 0]).await?;
            self.next().await?;
            self.awaited -= 1;
            self.takes_several = false;
        }
        Ok(())
    }

    /// Sends a `COM_QUERY`, together with a pending transaction start if both fit into one command.
    pub(crate) async fn send_query(&mut self, sql: &[u8]) -> Result<(), BackendError> {
        self.keep_whole(sql).await?;
        let fits = |before: &mut Vec<u8>| {
            self.takes_several && before.len() + sql.len() + 2 <= self.command_bytes_max
        };
        let Some(before) = self.before.take_if(fits) else {
            return self.send(&joined(&[&[Command::QUERY], sql])).await;
        };
        let payload = joined(&[&[Command::QUERY], &before[..], b";", sql]);
        let sent = self.send(&payload).await;
        match sent {
            Ok(()) => self.beginning = Some(before),
            Err(_) => self.before = Some(before),
        }
        sent
    }
}
