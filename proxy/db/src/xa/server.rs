//! The database operations that XA commit and recovery require.

use std::sync::Arc;

use super::Branch;
use super::pause::PAUSE_LOCK;
use crate::backend::{Backend, BackendError, is_on};

/// The state of a server that determines whether its prepared branch may be decided.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Readiness {
    pub(super) is_read_only: bool,
    /// ID of the connection that has paused commits.
    pub(super) paused_by: Option<u64>,
}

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

    /// Sends the query whose response [`Self::read_readiness`] reads.
    fn request_readiness(&mut self) -> impl Future<Output = Result<(), BackendError>> + Send {
        async { Ok(()) }
    }

    /// Returns the server's readiness. By default, a server is writable and never paused.
    fn read_readiness(&mut self) -> impl Future<Output = Result<Readiness, BackendError>> + Send {
        async { Ok(Readiness::default()) }
    }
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

    async fn request_readiness(&mut self) -> Result<(), BackendError> {
        let sql = format!("SELECT @@read_only, IS_USED_LOCK('{PAUSE_LOCK}')");
        self.send_control(&[sql]).await
    }

    async fn read_readiness(&mut self) -> Result<Readiness, BackendError> {
        let [read_only, holder] = self.finish_control_row().await?;
        Ok(Readiness {
            is_read_only: is_on(&read_only),
            paused_by: holder.parse().ok(),
        })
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
