//! The database operations that XA commit and recovery require.

use std::sync::Arc;

use super::Branch;
use crate::backend::{Backend, BackendError};

/// A connection to a database.
pub(crate) trait Server: Send {
    /// Returns the name of the data source in the configuration.
    fn name(&self) -> &Arc<str>;

    /// Sends statements. Call [`Self::hear`] to read their responses.
    fn tell(&mut self, all: &[String]) -> impl Future<Output = Result<(), BackendError>> + Send;

    /// Reads the responses to `count` statements and returns the first error.
    fn hear(&mut self, count: usize) -> impl Future<Output = Result<(), BackendError>> + Send;

    /// Returns all prepared branches that were created by Diwan proxies.
    fn branches(&mut self) -> impl Future<Output = Result<Vec<Branch>, BackendError>> + Send;
}

impl Server for Backend {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    async fn tell(&mut self, all: &[String]) -> Result<(), BackendError> {
        self.send_control(all).await
    }

    async fn hear(&mut self, count: usize) -> Result<(), BackendError> {
        self.finish_control(count).await
    }

    async fn branches(&mut self) -> Result<Vec<Branch>, BackendError> {
        let rows = self.rows(b"XA RECOVER").await?;
        let branch = |row: &Vec<Option<Vec<u8>>>| match &row[..] {
            [Some(format), Some(first_bytes), _, Some(data)] => {
                Branch::read(format, first_bytes, data)
            }
            _ => None,
        };
        Ok(rows.iter().filter_map(branch).collect())
    }
}

/// Sends statements in one batch and waits for all responses.
pub(crate) async fn say(server: &mut impl Server, all: &[String]) -> Result<(), BackendError> {
    server.tell(all).await?;
    server.hear(all.len()).await
}
