//! A plain client connection, with which tools read tables of a MySQL or MariaDB server.

use crate::DataSource;
use crate::backend::{Backend, BackendError};

/// MySQL's `ER_NO_SUCH_TABLE`.
const NO_SUCH_TABLE: u16 = 1146;

/// The server cannot be reached, or has rejected the login or a query.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(String);

impl From<BackendError> for ReadError {
    fn from(error: BackendError) -> Self {
        Self(error.to_string())
    }
}

/// One row of a result: the name and the value of each column.
pub type NamedRow = Vec<(String, Option<Vec<u8>>)>;

/// A connection whose queries all see one consistent snapshot and cannot write.
pub struct TableReader(Backend);

impl TableReader {
    /// Logs in and starts the snapshot. `url` has the form and the options of a JDBC URL.
    ///
    /// # Errors
    /// The URL is invalid, or the login fails.
    pub async fn connect(url: &str, user: &str, password: &str) -> Result<Self, ReadError> {
        let source = DataSource::from_url(url, user, password)
            .map_err(|error| ReadError(error.to_string()))?;
        let mut backend = Backend::connect_internal(0, &source).await?;
        let start = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
        backend.run_control(&[start]).await?;
        Ok(Self(backend))
    }

    /// Runs a query and returns its rows in UTF-8, or `None` if its table does not exist.
    ///
    /// # Errors
    /// The server rejects the query for another reason, or the connection fails.
    pub async fn query_rows(&mut self, sql: &str) -> Result<Option<Vec<NamedRow>>, ReadError> {
        let mut rows = Vec::new();
        let visit = |names: &[String], row: Vec<Option<Vec<u8>>>| {
            rows.push(names.iter().cloned().zip(row).collect())
        };
        match self.0.for_each_row(sql.as_bytes(), visit).await {
            Ok(()) => Ok(Some(rows)),
            Err(error) if error.error_number() == Some(NO_SUCH_TABLE) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
