//! Shared decision logs for database proxies, stored in an external log store or on the nodes of a
//! cluster.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_proxy_db::{
    LogFuture, LogReply, LogRequest, LogStore, NODE_CLASS, SharedLogs, read_reply, write_request,
};
use diwan_storage_external_runtime::{Address, Client, Failure};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{CliClient, ServiceError};
use tokio::sync::Mutex;
use tokio::time::sleep;

/// Error from connecting a proxy to the store of its decision log.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("{0}: {1}")]
    Store(String, Failure),
    #[error(transparent)]
    Config(#[from] diwan_node::ConfigError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Timeout of a request to the store, after which the request is retried.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Connects to etcd or PostgreSQL, and retries until it responds.
pub(super) async fn connect_external_store(address: &Address) -> Result<SharedLogs, ConnectError> {
    loop {
        match Client::connect(address, REQUEST_TIMEOUT).await {
            Ok(client) => return Ok(SharedLogs::new(ExternalLogStore(client))),
            Err(Failure::Unknown(why)) => {
                tracing::warn!(engine = %address, why, "the external log store is not responding; retrying");
                sleep(RETRY_INTERVAL).await;
            }
            Err(failure) => return Err(ConnectError::Store(address.to_string(), failure)),
        }
    }
}

struct ExternalLogStore(Client);

impl LogStore for ExternalLogStore {
    fn open<'a>(&'a self, log: &'a str) -> LogFuture<'a, ()> {
        Box::pin(self.0.open(log))
    }

    fn exists<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool> {
        Box::pin(self.0.has(log))
    }

    fn call<'a>(&'a self, log: &'a str, request: LogRequest) -> LogFuture<'a, LogReply> {
        Box::pin(self.0.call(log, request))
    }
}

/// Returns the logs stored on nodes that have the `db` role.
///
/// `configuration` is a node's settings file, which supplies the cluster token and the TLS
/// settings.
pub(super) fn connect_cluster(
    nodes: &[PeerId],
    configuration: Option<&Path>,
) -> Result<SharedLogs, ConnectError> {
    let security = configuration.map(diwan_node::security).transpose();
    let security = security?.unwrap_or_default();
    let client = CliClient::new(REQUEST_TIMEOUT, security.token, security.tls.as_ref())?;
    Ok(SharedLogs::new(ClusterLogStore {
        nodes: nodes.to_vec(),
        current: AtomicUsize::new(0),
        client: Mutex::new(client),
    }))
}

struct ClusterLogStore {
    nodes: Vec<PeerId>,
    /// Index of the node that receives requests. It advances after a failure.
    current: AtomicUsize,
    client: Mutex<CliClient>,
}

impl ClusterLogStore {
    async fn send_request(&self, log: &str, request: &LogRequest) -> Result<LogReply, Failure> {
        let current = self.current.load(Relaxed);
        let node = &self.nodes[current % self.nodes.len()];
        let content = write_request(log, request);

        let response = {
            let mut client = self.client.lock().await;
            client.call(node, NODE_CLASS, &content).await
        };
        let response = match response {
            Ok(response) => response.await,
            Err(error) => Err(error),
        };

        match response {
            // A node rejects an unauthenticated client with a response in another format.
            Ok(response) => read_reply(response).map_err(|failure| match failure {
                Failure::Foreign(_) => Failure::Foreign(format!(
                    "{node} requires the cluster token (--cluster-config FILE), or runs a \
                     different version of Diwan"
                )),
                failure => failure,
            }),
            Err(ServiceError::Unsendable(why)) => Err(Failure::TooLarge(why)),
            Err(error) => {
                // Fail over to the next node. The compare-exchange makes concurrent failures
                // advance by only one node.
                let next = current.wrapping_add(1);
                let _ = self
                    .current
                    .compare_exchange(current, next, Relaxed, Relaxed);
                Err(Failure::Unknown(format!("{node}: {error}")))
            }
        }
    }
}

impl LogStore for ClusterLogStore {
    fn open<'a>(&'a self, _: &'a str) -> LogFuture<'a, ()> {
        // Nothing to do: the log is created when its first owner claims it.
        Box::pin(async { Ok(()) })
    }

    fn exists<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool> {
        Box::pin(async move {
            let head = self.send_request(log, &LogRequest::Look).await?;
            Ok(!matches!(head, LogReply::Head(head) if head.seen == Default::default()))
        })
    }

    fn call<'a>(&'a self, log: &'a str, request: LogRequest) -> LogFuture<'a, LogReply> {
        Box::pin(async move { self.send_request(log, &request).await })
    }
}
