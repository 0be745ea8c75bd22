//! Savepoints, applied on every database of a transaction.

use diwan_mysql::ServerError;

use super::transaction::identifier;
use super::{CommandError, Session};
use crate::backend::joined;

impl Session {
    /// Creates a savepoint on all branches, including those that join the transaction later.
    pub(crate) async fn save(&mut self, name: &[u8]) -> Result<(), CommandError> {
        if self.transaction.is_none() && !self.commits_itself {
            self.begin(false, false);
        }
        let sql = joined(&[b"SAVEPOINT ", &identifier(name)[..]]);
        self.in_all_branches(&sql).await?;
        if let Some(transaction) = &mut self.transaction {
            let is_other = |known: &Vec<u8>| !known.eq_ignore_ascii_case(name);
            transaction.savepoints.retain(is_other);
            transaction.savepoints.push(name.to_vec());
        }
        Ok(())
    }

    /// Handles `ROLLBACK TO`, or `RELEASE SAVEPOINT` if `releases` is true.
    pub(crate) async fn back_to(
        &mut self,
        name: &[u8],
        releases: bool,
    ) -> Result<(), CommandError> {
        let savepoints = self.transaction.as_ref().map(|open| &open.savepoints[..]);
        let mut savepoints = savepoints.unwrap_or_default().iter();
        let Some(at) = savepoints.position(|known| known.eq_ignore_ascii_case(name)) else {
            let name = String::from_utf8_lossy(name);
            let text = format!("SAVEPOINT {name} does not exist");
            return Err(ServerError::new(1305, b"42000", text).into());
        };
        let verb: &[u8] = if releases {
            b"RELEASE SAVEPOINT "
        } else {
            b"ROLLBACK TO "
        };
        self.in_all_branches(&joined(&[verb, &identifier(name)]))
            .await?;
        if let Some(transaction) = &mut self.transaction {
            transaction.savepoints.truncate(at + usize::from(!releases));
        }
        Ok(())
    }

    async fn in_all_branches(&mut self, sql: &[u8]) -> Result<(), CommandError> {
        let mut failed = None;
        for held in self.held.values_mut().filter(|held| held.branch.is_some()) {
            if let Err(error) = held.backend.control(&[sql]).await {
                failed.get_or_insert(error);
            }
        }
        match failed {
            None => Ok(()),
            // The branches may now differ in their savepoints, so roll back the whole transaction.
            Some(error) => {
                self.roll_back().await;
                Err(self.after(error, true))
            }
        }
    }
}
