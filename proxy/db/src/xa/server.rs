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
pub(crate) trait XaServer: Send {
    /// Returns the name of the data source in the configuration.
    fn name(&self) -> &Arc<str>;

    /// Sends statements. Call [`Self::read_responses`] to read their responses.
    fn send_statements(
        &mut self,
        statements: &[String],
    ) -> impl Future<Output = Result<(), BackendError>> + Send;

    /// Reads the responses to `count` statements and returns the first error.
    fn read_responses(
        &mut self,
        count: usize,
    ) -> impl Future<Output = Result<(), BackendError>> + Send;

    /// Returns all prepared branches that were created by Diwan proxies.
    fn list_prepared(&mut self) -> impl Future<Output = Result<Vec<Branch>, BackendError>> + Send;

    /// Sends the query whose response [`Self::read_readiness`] reads.
    fn request_readiness(&mut self) -> impl Future<Output = Result<(), BackendError>> + Send {
        async { Ok(()) }
    }

    /// Returns the server's readiness. By default, a server is writable and never paused.
    fn read_readiness(&mut self) -> impl Future<Output = Result<Readiness, BackendError>> + Send {
        async { Ok(Readiness::default()) }
    }
}

impl XaServer for Backend {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    async fn send_statements(&mut self, statements: &[String]) -> Result<(), BackendError> {
        self.send_control(statements).await
    }

    async fn read_responses(&mut self, count: usize) -> Result<(), BackendError> {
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

    async fn list_prepared(&mut self) -> Result<Vec<Branch>, BackendError> {
        let rows = self.query_rows(b"XA RECOVER").await?;
        let branch = |row: &Vec<Option<Vec<u8>>>| match &row[..] {
            [Some(format), Some(gtrid_length), _, Some(data)] => {
                Branch::from_recover_row(format, gtrid_length, data)
            }
            _ => None,
        };
        Ok(rows.iter().filter_map(branch).collect())
    }
}

/// Sends statements in one batch and waits for all responses.
pub(crate) async fn run_statements(
    server: &mut impl XaServer,
    statements: &[String],
) -> Result<(), BackendError> {
    server.send_statements(statements).await?;
    server.read_responses(statements.len()).await
}
