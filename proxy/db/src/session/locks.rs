//! `LOCK TABLES` and `UNLOCK TABLES`.
//!
//! A server does not allow XA under `LOCK TABLES`, and `START TRANSACTION` would release the locks.
//! While a session holds locks, its transactions therefore run with `autocommit = 0`.

use diwan_proxy_sharding::Part;
use diwan_wire_mysql::OkPacket;

use super::statement::send_part;
use super::{CommandError, Session};

impl Session {
    pub(super) fn has_table_locks(&self) -> bool {
        self.held
            .values()
            .any(|held| held.backend.has_locked_tables())
    }

    /// Replaces the session's table locks.
    pub(super) async fn lock_tables(
        &mut self,
        parts: &[Part],
        sources: &[usize],
    ) -> Result<OkPacket, CommandError> {
        self.unlock_tables().await?;

        // Lock in data source order, because no server could detect a deadlock across databases.
        let mut ordered: Vec<_> = sources.iter().zip(parts).collect();
        ordered.sort_by_key(|(source, _)| **source);
        for (&source, part) in ordered {
            let locked = async {
                let mut held = self.acquire_connection(source).await?;
                let outcome = async {
                    send_part(&mut held.backend, part, None).await?;
                    held.backend.discard_response().await
                };
                let outcome = outcome.await;
                held.backend.is_locked = outcome.is_ok();
                self.hold_and_check(held, outcome).await
            };

            if let Err(error) = locked.await {
                self.unlock_tables().await?;
                return Err(error);
            }
            self.pin_connection(source, b"LOCK TABLES", &[]);
        }

        Ok(OkPacket::default())
    }

    /// Releases the table locks and the lock of `FLUSH TABLES WITH READ LOCK`. As on one server,
    /// this commits the transaction if there are table locks.
    pub(super) async fn unlock_tables(&mut self) -> Result<(), CommandError> {
        if self.has_table_locks() {
            self.commit_or_report().await?;
        }

        let mut failure = None;
        for held in self.held.values_mut().filter(|held| held.branch.is_none()) {
            if held.pin.is_some()
                && let Err(error) = held.backend.run_control(&["UNLOCK TABLES"]).await
            {
                failure = Some(error);
            }
            held.pin.take_if(|pin| pin.states.is_empty());
            held.backend.is_locked = false;
        }

        self.publish_pins();
        match failure {
            Some(error) => Err(self.handle_backend_error(error).await),
            None => Ok(()),
        }
    }
}
