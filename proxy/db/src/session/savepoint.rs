//! Savepoints, applied on every database of a transaction.

use diwan_wire_mysql::ServerError;

use super::transaction::quote_identifier;
use super::{CommandError, Session};
use crate::backend::concat_bytes;

impl Session {
    /// Creates a savepoint on all branches, including those that join the transaction later.
    pub(crate) async fn create_savepoint(&mut self, name: &[u8]) -> Result<(), CommandError> {
        if self.transaction.is_none() && !self.is_autocommit {
            self.begin_transaction(false, false);
        }
        let sql = concat_bytes(&[b"SAVEPOINT ", &quote_identifier(name)[..]]);
        self.run_in_all_branches(&sql).await?;
        if let Some(transaction) = &mut self.transaction {
            let is_other = |existing: &Vec<u8>| !existing.eq_ignore_ascii_case(name);
            transaction.savepoints.retain(is_other);
            transaction.savepoints.push(name.to_vec());
        }
        Ok(())
    }

    /// Handles `ROLLBACK TO`, or `RELEASE SAVEPOINT` if `releases` is true.
    pub(crate) async fn rollback_or_release_savepoint(
        &mut self,
        name: &[u8],
        releases: bool,
    ) -> Result<(), CommandError> {
        let mut savepoints = self
            .transaction
            .as_ref()
            .map(|open| &open.savepoints[..])
            .unwrap_or_default()
            .iter();
        let Some(position) = savepoints.position(|existing| existing.eq_ignore_ascii_case(name))
        else {
            let name = String::from_utf8_lossy(name);
            let text = format!("SAVEPOINT {name} does not exist");
            return Err(ServerError::new(1305, b"42000", text).into());
        };

        let verb: &[u8] = if releases {
            b"RELEASE SAVEPOINT "
        } else {
            b"ROLLBACK TO "
        };
        self.run_in_all_branches(&concat_bytes(&[verb, &quote_identifier(name)]))
            .await?;
        if let Some(transaction) = &mut self.transaction {
            transaction
                .savepoints
                .truncate(position + usize::from(!releases));
        }
        Ok(())
    }

    async fn run_in_all_branches(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        let mut failure = None;
        for held in self.held.values_mut().filter(|held| held.branch.is_some()) {
            if let Err(error) = held.backend.run_control(&[sql]).await {
                failure.get_or_insert(error);
            }
        }

        match failure {
            None => Ok(()),
            // The branches may now differ in their savepoints, so roll back the whole transaction.
            Some(error) => {
                self.roll_back().await;
                Err(self.convert_backend_error(error, true))
            }
        }
    }
}
