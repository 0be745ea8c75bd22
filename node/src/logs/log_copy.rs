//! Copies the logs of stopped nodes between data directories, etcd and PostgreSQL.

use std::time::Duration;

use diwan_storage_external_runtime::{AddressError, Client, Copied, CopyError, Failure};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{StartError, Stopped};

/// Error from copying logs.
#[derive(Debug, thiserror::Error)]
pub enum LogCopyError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Store(#[from] Failure),
    #[error(transparent)]
    Directory(#[from] StartError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error("log {0}: {1}")]
    Log(String, CopyError),
    #[error(
        "the data directory contains logs with non-standard names; list all logs to copy explicitly"
    )]
    UnknownLogs,
    #[error("copying to a data directory requires the node's name; add --as IP:PORT")]
    NodeMissing,
    #[error(
        "source and destination are both data directories; to replicate a data directory, use \
         `diwan raft add-peer`"
    )]
    BothLocal,
}

/// Returns the standard log names. The first, `system`, can be renamed with `raft.group`.
fn standard_log_names() -> impl Iterator<Item = &'static str> {
    std::iter::once("system").chain(crate::roles::external_logs())
}

/// Copies `logs`, or all known logs if it is empty. `from` and `to` are URLs of etcd or PostgreSQL,
/// or data directories. `report` is called for each log, with `None` if a named log does not exist.
pub async fn copy(
    from: &str,
    to: &str,
    node: Option<&PeerId>,
    logs: &[String],
    timeout: Duration,
    report: impl Fn(&str, Option<&Copied>),
) -> Result<(), LogCopyError> {
    let connect = async |url: &str| -> Result<Client, LogCopyError> {
        Ok(Client::connect(&url.parse()?, timeout).await?)
    };
    let log_error = |log: &String, error: CopyError| LogCopyError::Log(log.clone(), error);

    // Returns the requested logs, or all known logs that exist in the store if none was requested.
    let logs_in_store = async |client: &Client| -> Result<Vec<String>, LogCopyError> {
        let mut names = Vec::new();
        for log in standard_log_names().filter(|_| logs.is_empty()) {
            if client.has(log).await? {
                names.push(log.to_owned());
            }
        }
        names.extend_from_slice(logs);
        Ok(names)
    };

    match (from.contains("://"), to.contains("://")) {
        // From one external store to another.
        (true, true) => {
            let from = connect(from).await?;
            let to = connect(to).await?;
            for log in &logs_in_store(&from).await? {
                let copied = diwan_storage_external_runtime::copy(&from, &to, log).await;
                report(log, Some(&copied.map_err(|error| log_error(log, error))?));
            }
        }
        // From the comma-separated data directories of stopped nodes to an external store.
        (false, true) => {
            let nodes = from
                .split(',')
                .map(|path| Stopped::open(path.as_ref()))
                .collect::<Result<Vec<_>, _>>()?;
            let to = connect(to).await?;
            let standard_logs: Vec<String> = standard_log_names().map(str::to_owned).collect();
            if logs.is_empty() && nodes.iter().any(|node| node.has_others(&standard_logs)) {
                return Err(LogCopyError::UnknownLogs);
            }

            for log in if logs.is_empty() {
                &standard_logs
            } else {
                logs
            } {
                let copied = diwan_storage_external_runtime::copy_to_engine(&nodes, &to, log).await;
                match copied.map_err(|error| log_error(log, error))? {
                    Some(copied) => report(log, Some(&copied)),
                    None if logs.is_empty() => {}
                    None => report(log, None),
                }
            }
        }
        // From an external store to the data directory of a new node.
        (true, false) => {
            let node = node.ok_or(LogCopyError::NodeMissing)?;
            let from = connect(from).await?;
            let logs = logs_in_store(&from).await?;
            let copied =
                diwan_storage_external_runtime::copy_to_node(&from, to.as_ref(), node, &logs)
                    .await?;
            for (log, copied) in logs.iter().zip(&copied) {
                report(log, Some(copied));
            }
        }
        (false, false) => {
            return Err(LogCopyError::BothLocal);
        }
    }

    Ok(())
}
