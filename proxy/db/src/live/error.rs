//! Errors of changes to the configuration.

use std::io;
use std::path::PathBuf;

use diwan_proxy_sharding::Rejection;
use diwan_storage_external_protocol::Failure;

/// The reason why a change of the configuration was rejected, or has not reached all proxies.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The resulting configuration has errors.
    #[error("the configuration is invalid: {0}")]
    Invalid(String),
    /// A DistSQL statement does not fit the configuration.
    #[error(transparent)]
    Statement(#[from] Rejection),
    /// The new rules would not find existing rows.
    #[error(
        "the change would misplace rows of {table}: {cause}. Move the rows with `diwan db move`, or convert them first"
    )]
    Misplaced {
        /// Name of the logical table.
        table: String,
        /// Description of the first row or table that was found.
        cause: String,
    },
    /// A server that the verification needs has failed.
    #[error("cannot verify the change: {0}")]
    Unverified(String),
    /// A proxy cannot apply DDL yet.
    #[error("cannot read the schema of all data sources")]
    Schema,
    /// The files of a starting proxy lack a database of the shared configuration.
    #[error(
        "the proxies of this log store serve the database {0}, which these files lack: use another log store, or remove it with a reload of a running proxy"
    )]
    MissingDatabase(String),
    /// The files were edited from a version that another proxy has since replaced.
    #[error(
        "these files would undo a change that another proxy has loaded: copy that proxy's files, reload, and repeat the edit"
    )]
    OutdatedFiles,
    /// The change concerns the rules of a database that is being moved.
    #[error(
        "the rules and the shards of {0} cannot change until `diwan db move finish`: the files must have those of the tables that clients use"
    )]
    Moving(String),
    /// Another proxy was faster.
    #[error("another proxy is changing the configuration, or a move is switching; try again")]
    Concurrent,
    /// The proxy has nowhere to store a change.
    #[error(
        "the change would be lost at a restart: start the proxy with --data, --log or --cluster"
    )]
    NoStore,
    /// The named proxies are running, but have not applied the change in time.
    #[error("the change is stored, but these proxies have not applied it yet: {0}")]
    Unconfirmed(String),
    /// This number of relayed connections have not been idle since the change.
    #[error(
        "the change applies to new connections, but {0} busy connections keep the previous settings until they are idle"
    )]
    BusyConnections(usize),
    /// The log store has failed while it stored the change.
    #[error("the change may have been stored: {0}")]
    InDoubt(Failure),
    /// The log store has failed before the change was stored.
    #[error(transparent)]
    Store(#[from] Failure),
    /// The shared configuration has an unknown format.
    #[error("cannot decode the shared configuration: {0}")]
    Format(#[from] serde_json::Error),
    /// The file in the data directory cannot be read or written.
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
}
