//! Where several proxies keep their decisions: an engine, or the nodes of a cluster.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_db::{
    LogFuture, LogReply, LogRequest, LogStore, NODE_CLASS, SharedLogs, read_reply, write_request,
};
use diwan_external::{Address, Client, Failure};
use diwan_raft::PeerId;
use diwan_runtime::{CliClient, ServiceError};
use tokio::sync::Mutex;
use tokio::time::sleep;

/// A proxy cannot use the store of its decisions.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{0}: {1}")]
    Store(String, Failure),
    #[error(transparent)]
    Config(#[from] crate::ConfigError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Whoever does not answer within this is asked again.
const TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(1);

/// etcd or PostgreSQL. Waits until it answers.
pub async fn engine(address: &Address) -> Result<SharedLogs, ConnectError> {
    loop {
        match Client::connect(address, TIMEOUT).await {
            Ok(client) => return Ok(SharedLogs::new(Engine(client))),
            Err(Failure::Unknown(why)) => {
                tracing::warn!(engine = %address, why, "does not answer");
                sleep(PAUSE).await;
            }
            Err(failure) => return Err(ConnectError::Store(address.to_string(), failure)),
        }
    }
}

struct Engine(Client);

impl LogStore for Engine {
    fn open<'a>(&'a self, log: &'a str) -> LogFuture<'a, ()> {
        Box::pin(self.0.open(log))
    }

    fn has<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool> {
        Box::pin(self.0.has(log))
    }

    fn call<'a>(&'a self, log: &'a str, request: LogRequest) -> LogFuture<'a, LogReply> {
        Box::pin(self.0.call(log, request))
    }
}

/// Nodes with the role `db`; `configuration` is a node's own file, which names the cluster's token and TLS.
pub fn nodes(nodes: &[PeerId], configuration: Option<&Path>) -> Result<SharedLogs, ConnectError> {
    let security = configuration.map(crate::security).transpose();
    let security = security?.unwrap_or_default();
    let client = CliClient::new(TIMEOUT, security.token, security.tls.as_ref())?;
    Ok(SharedLogs::new(Nodes {
        nodes: nodes.to_vec(),
        current: AtomicUsize::new(0),
        client: Mutex::new(client),
    }))
}

struct Nodes {
    nodes: Vec<PeerId>,
    /// The one that answered last.
    current: AtomicUsize,
    client: Mutex<CliClient>,
}

impl Nodes {
    async fn ask(&self, log: &str, request: &LogRequest) -> Result<LogReply, Failure> {
        let current = self.current.load(Relaxed);
        let node = &self.nodes[current % self.nodes.len()];
        let content = write_request(log, request);
        let answer = {
            let mut client = self.client.lock().await;
            client.call(node, NODE_CLASS, &content).await
        };
        let answer = match answer {
            Ok(answer) => answer.await,
            Err(error) => Err(error),
        };
        match answer {
            // It refuses strangers in words of its own.
            Ok(answer) => read_reply(answer).map_err(|failure| match failure {
                Failure::Foreign(_) => Failure::Foreign(format!(
                    "{node} wants a token (--cluster-config FILE), or is of another version than this program"
                )),
                failure => failure,
            }),
            Err(ServiceError::Unsendable(why)) => Err(Failure::TooLarge(why)),
            Err(error) => {
                // Another one may know more. Several requests that fail together go on by one.
                let next = current.wrapping_add(1);
                let _ = self
                    .current
                    .compare_exchange(current, next, Relaxed, Relaxed);
                Err(Failure::Unknown(format!("{node}: {error}")))
            }
        }
    }
}

impl LogStore for Nodes {
    fn open<'a>(&'a self, _: &'a str) -> LogFuture<'a, ()> {
        // It begins with its first owner.
        Box::pin(async { Ok(()) })
    }

    fn has<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool> {
        Box::pin(async move {
            let head = self.ask(log, &LogRequest::Look).await?;
            Ok(!matches!(head, LogReply::Head(head) if head.seen == Default::default()))
        })
    }

    fn call<'a>(&'a self, log: &'a str, request: LogRequest) -> LogFuture<'a, LogReply> {
        Box::pin(async move { self.ask(log, &request).await })
    }
}
