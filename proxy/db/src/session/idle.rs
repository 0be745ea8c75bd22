//! The wait for a client's next command, during which the session's server connections can fail.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::future::select_all;
use tokio::time::Sleep;

use super::transaction::TransactionScope;
use super::{HeldConnection, Session};

/// Waits until a connection with changes or locks closes.
async fn wait_for_stateful_close(held: &mut BTreeMap<usize, HeldConnection>) {
    let stateful = held
        .values_mut()
        .filter(|held| held.pin.is_some() || held.has_changed || held.backend.has_written());
    let closures: Vec<_> = stateful
        .map(|held| Box::pin(held.backend.closed()))
        .collect();
    if closures.is_empty() {
        return std::future::pending().await;
    }
    select_all(closures).await;
}

impl Session {
    /// Reads a command. Returns `None` if the timer expires or the session must close.
    pub(super) async fn next_input(
        &mut self,
        mut timer: Pin<&mut Sleep>,
    ) -> Option<io::Result<Bytes>> {
        loop {
            tokio::select! {
                biased;
                () = wait_for_stateful_close(&mut self.held), if !self.held.is_empty() => {}
                // Serve a command that has already arrived, even during shutdown.
                input = self.client.packets.read() => return Some(input),
                () = self.handle.close_requested.notified() => return None,
                () = &mut timer => return None,
            }

            // Another client may own the session's named locks by now.
            if self.held.values().any(|held| held.pin.is_some()) {
                self.handle.request_close();
                return None;
            }

            // The transaction cannot commit, so its locks on the other servers are released now.
            self.held.clear();
            self.release_connections();
            self.set_scope(TransactionScope::Lost(
                "a connection of the transaction was lost",
            ));
        }
    }
}
